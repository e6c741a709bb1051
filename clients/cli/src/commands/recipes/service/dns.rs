//! Prepares a registration for DNS, which needs an IP address and cannot carry every name.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use coracle_client::api::InstanceSpec;
use coracle_server::DNS_IP_META_KEY;
use coracle_server::config::dns::is_name;
use nix::net::if_::InterfaceFlags;

/// The server's limit for the tags and metadata of an instance.
const METADATA_BYTES: usize = 4096;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Warns about each name or address by which DNS clients cannot find the instance.
pub fn warn_about_names(service: &str, registration: &InstanceSpec) {
    let warn = |kind: &str, name: &str| {
        report!(
            "coracle: DNS cannot serve this name; if you use DNS, choose one of lower-case letters, digits, - and dots {kind}={name:?}"
        );
    };
    if !is_name(service) || service.starts_with('_') {
        warn("service", service);
    }
    registration.zone.iter().filter(|zone| !is_name(zone)).for_each(|zone| warn("zone", zone));
    registration.tags.iter().filter(|tag| !is_name(tag)).for_each(|tag| warn("tag", tag));
    let is_usable = |text: &str| text.parse::<IpAddr>().is_ok_and(|ip| !ip.to_canonical().is_unspecified());
    if let Some(ip) = registration.meta.get(DNS_IP_META_KEY).filter(|ip| !is_usable(ip)) {
        report!(
            "coracle: DNS ignores this value; set the IP address that callers use {DNS_IP_META_KEY}={ip:?}"
        );
    }
}

/// Adds this machine's IP address to a registration whose address is this machine's host name.
pub async fn add_own_ip(registration: &mut InstanceSpec) {
    if registration.meta.contains_key(DNS_IP_META_KEY) || registration.address.parse::<IpAddr>().is_ok() {
        return;
    }
    let InstanceSpec { address, tags, meta, .. } = registration;
    let used = tags.iter().map(|tag| tag.len() + 1).sum::<usize>()
        + meta.iter().map(|(name, value)| name.len() + value.len() + 2).sum::<usize>();
    let reason = match own_ip(address).await.map(|ip| ip.to_string()) {
        Ok(ip) if used + DNS_IP_META_KEY.len() + ip.len() + 2 <= METADATA_BYTES => {
            meta.insert(DNS_IP_META_KEY.to_owned(), ip);
            return;
        }
        Ok(_) => "the tags and metadata leave no space for it".to_owned(),
        Err(error) => format!("cannot list the network interfaces: {error}"),
    };
    report!("coracle: DNS gets no IP address for this instance, unless you pass one as --address: {reason}");
}

async fn own_ip(host_name: &str) -> nix::Result<IpAddr> {
    let is_up = InterfaceFlags::IFF_UP | InterfaceFlags::IFF_RUNNING;
    let interfaces = nix::ifaddrs::getifaddrs()?
        .filter(|it| it.flags.contains(is_up) && !it.flags.contains(InterfaceFlags::IFF_LOOPBACK));
    let addresses = interfaces.filter_map(|it| {
        let address = it.address?;
        let ipv4 = address.as_sockaddr_in().map(|it| IpAddr::V4(it.ip()));
        ipv4.or_else(|| address.as_sockaddr_in6().map(|it| IpAddr::V6(it.ip())))
    });
    let resolve =
        async || match tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((host_name, 0))).await {
            Ok(Ok(found)) => found.map(|it| it.ip()).collect(),
            Ok(Err(_)) | Err(_) => Vec::new(),
        };
    Ok(choose(addresses.collect(), resolve).await)
}

/// Chooses among the addresses of the network interfaces: IPv4 if possible, and of several the one that the host name
/// resolves to, or else the first. The host name alone cannot decide, because many systems map it to 127.0.1.1.
async fn choose(mut addresses: Vec<IpAddr>, resolve_host_name: impl AsyncFnOnce() -> Vec<IpAddr>) -> IpAddr {
    addresses.retain(|ip| match ip {
        IpAddr::V4(ip) => !ip.is_link_local(),
        IpAddr::V6(ip) => !ip.is_unicast_link_local(),
    });
    if addresses.iter().any(IpAddr::is_ipv4) {
        addresses.retain(IpAddr::is_ipv4);
    }
    let resolved = if addresses.len() > 1 { resolve_host_name().await } else { Vec::new() };
    let chosen = addresses.iter().find(|ip| resolved.contains(ip)).or(addresses.first());
    chosen.copied().unwrap_or(Ipv4Addr::LOCALHOST.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_ip_address_is_one_that_other_machines_can_reach() {
        let parse = |list: &str| list.split_whitespace().map(|ip| ip.parse().unwrap()).collect::<Vec<_>>();
        for (interfaces, resolved, expected) in [
            ("fd00::7 169.254.0.7 10.0.0.7 172.17.0.1", "127.0.1.1", "10.0.0.7"),
            ("172.17.0.1 10.0.0.7", "10.0.0.9 10.0.0.7", "10.0.0.7"),
            ("fe80::7 fd00::7", "", "fd00::7"),
            ("fe80::7", "", "127.0.0.1"),
        ] {
            assert_eq!(choose(parse(interfaces), async || parse(resolved)).await.to_string(), expected);
        }
    }
}
