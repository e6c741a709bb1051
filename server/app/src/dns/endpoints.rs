//! The result of a lookup, and how instances and leaders' values become addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use coracle_host::config::dns::is_name;
use coracle_recipes::service::InstanceDescription;

/// The entry of an instance's `meta` with the IP address that DNS serves if `address` is a host name.
pub const IP_META_KEY: &str = "dns_ip";
/// The weight of a leader, which is the default weight of an instance.
const LEADER_WEIGHT: u16 = 100;

/// Selects some instances of a service, and one of their ports.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Selector {
    /// An instance must have all of these.
    pub tags: Vec<String>,
    pub zone: Option<String>,
    /// An entry of `ports`. An instance without that entry uses its `port`.
    pub port_name: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Host {
    Ip(IpAddr),
    /// A valid DNS name in lower case, without a final dot.
    Name(Box<str>),
}

impl Host {
    fn parse(text: &str) -> Option<Self> {
        if let Ok(ip) = text.parse::<IpAddr>() {
            // A client that connects to 0.0.0.0 reaches its own machine.
            return Some(ip.to_canonical()).filter(|ip| !ip.is_unspecified()).map(Self::Ip);
        }
        let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
        is_name(&name).then(|| Self::Name(name.into()))
    }

    /// The host of an instance, or `None` if DNS cannot carry it.
    pub(super) fn of(description: &InstanceDescription) -> Option<Self> {
        let ip = |text: &str| Self::parse(text).filter(|host| matches!(host, Self::Ip(_)));
        ip(&description.address)
            .or_else(|| ip(description.meta.get(IP_META_KEY)?))
            .or_else(|| Self::parse(&description.address))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    pub host: Host,
    /// 0 if there is none.
    pub port: u16,
    /// The share of the traffic, above 0. An instance has at most 1000.
    pub weight: u16,
}

impl Target {
    /// Parses `HOST`, `HOST:PORT`, or a URL with one of those.
    pub(super) fn from_leader_value(value: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(value).ok()?.trim();
        let is_scheme =
            |scheme: &str| scheme.bytes().all(|it| it.is_ascii_alphanumeric() || b"+-.".contains(&it));
        let authority = match text.split_once("://") {
            Some((scheme, rest)) if is_scheme(scheme) => {
                rest.split(['/', '?', '#']).next()?.rsplit('@').next()?
            }
            _ => text,
        };

        let host = |text: &str| {
            Host::parse(text.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(text))
        };
        let (host, port) = if let Some(host) = host(authority) {
            (host, 0)
        } else {
            let (name, port) = authority.rsplit_once(':')?;
            (host(name)?, port.parse().ok()?)
        };

        // A single word is more likely the leader's ID than its address.
        text.contains(['.', ':']).then_some(Self { host, port, weight: LEADER_WEIGHT })
    }
}

/// The addresses behind one name, without duplicates.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Endpoints {
    pub ipv4: Vec<Ipv4Addr>,
    pub ipv6: Vec<Ipv6Addr>,
    pub host_names: Vec<Box<str>>,
    /// The targets that have a port, in the order of their instance IDs, so that every node returns the same ones first.
    pub targets: Vec<Target>,
}

impl Endpoints {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ipv4.is_empty() && self.ipv6.is_empty() && self.host_names.is_empty()
    }
}

impl FromIterator<Target> for Endpoints {
    /// Targets with the same host and port become one, with the sum of their weights.
    fn from_iter<T: IntoIterator<Item = Target>>(targets: T) -> Self {
        let mut endpoints = Self::default();
        let mut ips = BTreeSet::new();
        let mut positions = BTreeMap::new();
        let mut names = BTreeSet::new();

        for target in targets {
            match target.host {
                Host::Ip(ip @ IpAddr::V4(v4)) if ips.insert(ip) => endpoints.ipv4.push(v4),
                Host::Ip(ip @ IpAddr::V6(v6)) if ips.insert(ip) => endpoints.ipv6.push(v6),
                Host::Name(ref name) if names.insert(name.clone()) => endpoints.host_names.push(name.clone()),
                _ => {}
            }

            if target.port != 0 {
                let position =
                    *positions.entry((target.host.clone(), target.port)).or_insert(endpoints.targets.len());
                match endpoints.targets.get_mut(position) {
                    Some(same) => same.weight = same.weight.saturating_add(target.weight),
                    None => endpoints.targets.push(target),
                }
            }
        }
        endpoints
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_values_are_parsed_as_addresses() {
        for (value, expected) in [
            ("10.0.0.7", Some(("10.0.0.7", 0))),
            ("10.0.0.7:5432\n", Some(("10.0.0.7", 5432))),
            ("fd00::7", Some(("fd00::7", 0))),
            ("[fd00::7]:5432", Some(("fd00::7", 5432))),
            ("::ffff:10.0.0.7", Some(("10.0.0.7", 0))),
            ("DB-1.example.:5432", Some(("db-1.example", 5432))),
            ("postgres://ann:secret@10.0.0.7:5432/shop?a=b@c", Some(("10.0.0.7", 5432))),
            ("http://[fd00::7]/", Some(("fd00::7", 0))),
            ("10.0.0.7:65536", None),
            ("0.0.0.0:5432", None),
            ("http://[::]:80", None),
            (r#"{"url":"http://10.0.0.7:80/"}"#, None),
            ("two words:1", None),
            ("ann", None),
            ("", None),
        ] {
            let expected = expected.map(|(host, port)| (Host::parse(host).unwrap(), port));
            assert_eq!(
                Target::from_leader_value(value.as_bytes()).map(|it| (it.host, it.port)),
                expected,
                "{value}"
            );
        }
    }
}
