//! Checks that a connection comes from an address that its certificate names, by etcd's rules.

use std::io;
use std::net::{IpAddr, ToSocketAddrs};

use coracle_tls::Facts;

/// Whether the certificate names `from` or a host with that address, or names no host at all.
pub async fn is_certified(certificate: &[u8], from: IpAddr) -> io::Result<bool> {
    let Some(facts) = Facts::of(certificate) else { return Ok(false) };
    let ((addresses, names), from) = (facts.hosts(), from.to_canonical());
    let is_listed = addresses.contains(&from);
    if is_listed || names.is_empty() {
        return Ok(is_listed || addresses.is_empty());
    }
    // The lookups have their own thread, so that the runtime's shutdown does not wait for them.
    let (sender, result) = tokio::sync::oneshot::channel();
    std::thread::Builder::new().name("look-up".into()).spawn(move || {
        let resolves = |name: &String| {
            let mut found = (name.as_str(), 0).to_socket_addrs().into_iter().flatten();
            found.any(|address| address.ip().to_canonical() == from)
        };
        let is_found = names.iter().filter(|name| !name.starts_with('*')).any(resolves)
            || dns_lookup::lookup_addr(&from).is_ok_and(|host| names.iter().any(|name| covers(name, &host)));
        let _ = sender.send(is_found);
    })?;
    result.await.map_err(io::Error::other)
}

fn covers(name: &str, host: &str) -> bool {
    name.strip_prefix('*').filter(|end| end.starts_with('.')).map_or(name == host, |end| host.ends_with(end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_covers_only_subdomains() {
        assert!(covers("*.etcd.svc", "a.etcd.svc") && covers("*.svc", "a.etcd.svc") && covers("a", "a"));
        assert!(!covers("*.etcd.svc", "aetcd.svc") && !covers("*", "a") && !covers("svc", "a.svc"));
    }
}
