//! Checks that a connection comes from an address that its certificate names, by etcd's rules.

use std::io;
use std::net::{IpAddr, ToSocketAddrs};

use coracle_tls::Facts;

/// Whether the certificate names `from` or a host with that address, or names no host at all.
///
/// A reverse lookup returns only one name of an address, so a wildcard is also compared with `members` (`host:port`).
pub async fn is_certified(certificate: &[u8], from: IpAddr, members: Vec<String>) -> io::Result<bool> {
    let Some(facts) = Facts::of(certificate) else { return Ok(false) };
    let (addresses, names) = facts.hosts();
    let from = from.to_canonical();
    let is_listed = addresses.contains(&from);
    if is_listed || names.is_empty() {
        return Ok(is_listed || addresses.is_empty());
    }
    // The lookups have their own thread, so that the runtime's shutdown does not wait for them.
    let (sender, result) = tokio::sync::oneshot::channel();
    std::thread::Builder::new().name("look-up".into()).spawn(move || {
        let _ = sender.send(names_address(&names, &members, from));
    })?;
    result.await.map_err(io::Error::other)
}

fn names_address(names: &[String], members: &[String], from: IpAddr) -> bool {
    let is_covered = |host: &str| names.iter().any(|name| covers(name, host));
    let resolves = |host: &str| {
        (host, 0).to_socket_addrs().into_iter().flatten().any(|it| it.ip().to_canonical() == from)
    };
    let members =
        members.iter().filter_map(|peer| Some(peer.rsplit_once(':')?.0)).filter(|host| is_covered(host));
    names.iter().map(String::as_str).filter(|name| !name.starts_with('*')).chain(members).any(resolves)
        || dns_lookup::lookup_addr(&from).is_ok_and(|host| is_covered(&host))
}

fn covers(name: &str, host: &str) -> bool {
    name.strip_prefix('*').filter(|end| end.starts_with('.')).map_or(name == host, |end| host.ends_with(end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_covers_a_member_whose_address_has_another_reverse_name() {
        // An IP address stands in for the host name, because it resolves everywhere.
        let is_named =
            |member: &str| names_address(&["*.0.1".into()], &[member.into()], [127, 0, 0, 1].into());
        assert!(is_named("127.0.0.1:2380"));
        assert!(!is_named("127.1.0.1:2380"));
    }

    #[test]
    fn a_wildcard_covers_only_subdomains() {
        assert!(covers("*.etcd.svc", "a.etcd.svc"));
        assert!(covers("*.svc", "a.etcd.svc"));
        assert!(covers("a", "a"));
        assert!(!covers("*.etcd.svc", "aetcd.svc"));
        assert!(!covers("*", "a"));
        assert!(!covers("svc", "a.svc"));
    }
}
