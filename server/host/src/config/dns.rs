//! Validates the DNS settings, and defines which names DNS can carry.

use std::net::SocketAddr;

use super::legacy::LegacySettings;
use super::value::SettingValue;
use super::{Config, address_syntax};

/// The longest domain name, without its final dot.
pub const NAME_BYTES: usize = 253;
const LABEL_BYTES: usize = 63;
/// Leaves room for the name of an IPv6 address below the domain.
const DOMAIN_BYTES: usize = 200;

/// Whether `name` consists of labels of lower-case letters, digits, `-` and `_`, and is short enough for DNS.
#[must_use]
pub fn is_name(name: &str) -> bool {
    let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
    let is_label = |label: &str| (1..=LABEL_BYTES).contains(&label.len()) && label.bytes().all(is_allowed);
    name.len() <= NAME_BYTES && name.split('.').all(is_label)
}

/// Parses `--dns-domain` into lower case without a final dot.
pub(super) fn domain(_: &LegacySettings, text: &str) -> Result<String, String> {
    let text = String::read(text)?.to_ascii_lowercase();
    let domain = text.strip_suffix('.').unwrap_or(&text);
    if is_name(domain) && domain.len() <= DOMAIN_BYTES {
        Ok(domain.to_owned())
    } else {
        Err(format!(
            "expected a domain name of at most {DOMAIN_BYTES} bytes, such as coracle or east.example.internal"
        ))
    }
}

/// Parses `--dns-recursors`. The default port is 53.
pub(super) fn recursors(_: &LegacySettings, text: &str) -> Result<Vec<SocketAddr>, String> {
    let parse = |text: &String| text.parse().or_else(|_| text.parse().map(|ip| SocketAddr::new(ip, 53)));
    let all: Result<_, _> = Vec::<String>::read(text)?.iter().map(parse).collect();
    all.map_err(|_| "expected IP addresses with optional ports, such as 10.0.0.2,[fd00::2]:5353".to_owned())
}

/// Checks that the DNS port does not conflict with another port of the node.
pub(super) fn check(config: &Config) -> Result<(), String> {
    let Some(dns) = config.dns_listen else { return Ok(()) };
    let mut others = [config.listen, config.peer_listen]
        .into_iter()
        .chain(config.metrics_listen.iter().map(|port| port.address))
        .chain(config.etcd_listen.iter().map(|port| port.address));
    if others.any(|other| address_syntax::overlap(dns, other)) {
        return Err(format!("dns_listen needs its own port, such as 8600 address={dns}"));
    }
    Ok(())
}

pub(super) fn warnings(config: &Config) -> Vec<String> {
    match config.dns_listen {
        None => ["domain", "role", "recursors", "max-connections"]
            .into_iter()
            .filter(|name| config.is_given(&format!("dns_{}", name.replace('-', "_"))))
            .map(|name| format!("--dns-{name} does nothing without --dns-listen"))
            .collect(),
        Some(address) if address.ip().to_canonical().is_loopback() => Vec::new(),
        Some(address) => vec![format!(
            "DNS queries are not authenticated, and UDP responses are larger than their queries: allow only your own network to reach --dns-listen address={address}"
        )],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(flags: &[(&str, &str)]) -> Result<Config, String> {
        let flags = flags.iter().map(|&(name, text)| (name.to_owned(), text.to_owned()));
        Config::load(flags, [], None).map_err(|error| error.to_string())
    }

    #[test]
    fn the_domain_is_normalized_or_rejected() {
        assert_eq!(load(&[("dns_domain", "East.Example.")]).unwrap().dns_domain, "east.example");
        let long_label = "a".repeat(64);
        let long_name = ["abcdefghi"; 21].join(".");
        for domain in [".", ".coracle", "a..b", "a b", "köln", "*.a", &long_label, &long_name] {
            assert!(load(&[("dns_domain", domain)]).unwrap_err().contains("domain name"), "{domain}");
        }
    }

    #[test]
    fn recursors_are_ip_addresses_with_a_default_port() {
        let parsed = load(&[("dns_recursors", "10.0.0.2, ::1,[::1]:54")]).unwrap().dns_recursors;
        assert_eq!(format!("{parsed:?}"), "[10.0.0.2:53, [::1]:53, [::1]:54]");
        assert!(load(&[("dns_recursors", "dns.example")]).unwrap_err().contains("IP addresses"));
    }

    #[test]
    fn the_port_must_be_unused() {
        assert!(load(&[("dns_listen", "7070")]).unwrap_err().contains("needs its own port"));
        assert!(load(&[("dns_listen", ":9000"), ("metrics_listen", "9000")]).is_err());
    }

    #[test]
    fn idle_settings_and_a_reachable_port_cause_warnings() {
        let warnings = |flags| load(flags).unwrap().warnings().join("\n");
        assert_eq!(warnings(&[("dns_listen", "8600"), ("dns_role", "dns")]), "");
        assert!(warnings(&[("dns_listen", ":8600")]).contains("not authenticated"));
        assert_eq!(warnings(&[("dns_role", "dns")]), "--dns-role does nothing without --dns-listen");
    }
}
