//! Maps the names of the zone to what they refer to, and IP addresses to their names.
//!
//! Services, elections, tags and zones may contain dots, so a name is parsed from the right:
//!
//! ```text
//! [_PORT._tcp.] SERVICE.service. {TAG.tag. | ZONE.zone.} DOMAIN
//! [_PORT._tcp.] ELECTION.leader. DOMAIN
//!               HEX.addr.        DOMAIN
//! ```

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use coracle_app::dns::Selector;
use coracle_host::config::dns::is_name;
use hickory_proto::ProtoError;
use hickory_proto::rr::Name;

/// What a queried name refers to.
#[derive(Debug, PartialEq, Eq)]
pub enum Subject {
    Apex,
    /// The name in the zone's NS record.
    NameServer,
    Service(String, Selector),
    Leader(String),
    Address(IpAddr),
    /// A name without records that may have names below it. NXDOMAIN would tell a resolver that those do not exist.
    Parent,
    /// A name without records, such as `_tcp.web.service`, that exists if this service or leader does.
    ParentIn(Box<Subject>),
    Unknown,
    OutsideZone,
}

/// The zone that the server is authoritative for.
pub struct Zone {
    pub apex: Name,
    pub name_server: Name,
    pub hostmaster: Name,
    /// The parent of the names of IP addresses.
    addresses: Name,
}

impl Zone {
    pub fn new(domain: &str) -> Result<Self, ProtoError> {
        let apex = absolute_name(domain)?;
        Ok(Self {
            name_server: apex.prepend_label("ns")?,
            hostmaster: apex.prepend_label("hostmaster")?,
            addresses: apex.prepend_label("addr")?,
            apex,
        })
    }

    /// The name that resolves to `ip`, for the target of an SRV record.
    pub fn address_name(&self, ip: IpAddr) -> Result<Name, ProtoError> {
        let label = match ip {
            IpAddr::V4(ip) => format!("{:08x}", ip.to_bits()),
            IpAddr::V6(ip) => format!("{:032x}", ip.to_bits()),
        };
        self.addresses.prepend_label(label.as_bytes())
    }

    pub fn subject(&self, name: &Name) -> Subject {
        if !self.apex.zone_of(name) {
            return Subject::OutsideZone;
        }
        let name = name.to_lowercase();
        let below_apex = name.iter().take(name.iter().len() - self.apex.iter().len());
        // A label may contain any byte, including a dot.
        let text = |label| std::str::from_utf8(label).ok().filter(|it| is_name(it) && !it.contains('.'));
        let Some(labels) = below_apex.map(text).collect::<Option<Vec<_>>>() else { return Subject::Unknown };
        match labels[..] {
            [] => Subject::Apex,
            ["ns"] => Subject::NameServer,
            ["addr"] => Subject::Parent,
            [hex, "addr"] => parse_address(hex).map_or(Subject::Unknown, Subject::Address),
            [ref rest @ .., "leader"] => parse_object(rest, |name, _| Subject::Leader(name)),
            [.., "service" | "tag" | "zone"] => parse_service(&labels),
            _ => Subject::Unknown,
        }
    }
}

/// Converts a name that [`is_name`] accepts.
pub fn absolute_name(name: &str) -> Result<Name, ProtoError> {
    Name::from_labels(name.split('.').map(str::as_bytes))
}

fn parse_address(hex: &str) -> Option<IpAddr> {
    match hex.len() {
        8 => u32::from_str_radix(hex, 16).ok().map(|bits| Ipv4Addr::from_bits(bits).into()),
        32 => u128::from_str_radix(hex, 16).ok().map(|bits| Ipv6Addr::from_bits(bits).into()),
        _ => None,
    }
}

/// Parses labels that end with `service`, `tag` or `zone`.
fn parse_service(mut labels: &[&str]) -> Subject {
    let mut selector = Selector::default();
    while let [rest @ .., keyword] = labels {
        if *keyword == "service" {
            return parse_object(rest, |name, port_name| {
                Subject::Service(name, Selector { port_name, ..selector })
            });
        }

        // The value has at least one label, and extends to the next keyword.
        let is_keyword = |label: &&str| matches!(*label, "service" | "tag" | "zone");
        let Some(next) = rest[..rest.len().saturating_sub(1)].iter().rposition(is_keyword) else { break };
        let value = rest[next + 1..].join(".");
        if *keyword == "tag" {
            selector.tags.push(value);
        } else if selector.zone.replace(value).is_some() {
            return Subject::Unknown;
        }
        labels = &rest[..=next];
    }
    Subject::Parent
}

/// Parses `[_PORT._tcp.]NAME`, and passes the name and the port's name to `subject`.
fn parse_object(labels: &[&str], subject: impl FnOnce(String, Option<String>) -> Subject) -> Subject {
    match labels {
        [port, "_tcp" | "_udp", name @ ..] if port.starts_with('_') && !name.is_empty() => {
            subject(name.join("."), Some(port[1..].to_owned()))
        }
        [first, ..] if !first.starts_with('_') => subject(labels.join("."), None),
        [] => Subject::Parent,
        ["_tcp" | "_udp", name @ ..] if !name.is_empty() => {
            Subject::ParentIn(subject(name.join("."), None).into())
        }
        _ => Subject::ParentIn(subject(labels.join("."), None).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subject(name: &str) -> Subject {
        Zone::new("sd.example").unwrap().subject(&absolute_name(name).unwrap())
    }

    fn service(name: &str, tags: &[&str], zone: Option<&str>, port: Option<&str>) -> Subject {
        let tags = tags.iter().map(|&tag| tag.to_owned()).collect();
        Subject::Service(
            name.to_owned(),
            Selector { tags, zone: zone.map(Into::into), port_name: port.map(Into::into) },
        )
    }

    #[test]
    fn names_are_parsed_from_the_right() {
        for (name, expected) in [
            ("wEb.SerViCE", service("web", &[], None, None)),
            ("team-a.api.service", service("team-a.api", &[], None, None)),
            ("a.tag.service.service", service("a.tag.service", &[], None, None)),
            ("_grpc._tcp.web.service", service("web", &[], None, Some("grpc"))),
            ("web.service.v1.2.tag", service("web", &["v1.2"], None, None)),
            ("web.service.zone.tag", service("web", &["zone"], None, None)),
            (
                "_a._udp.web.service.b.tag.c.tag.east.zone",
                service("web", &["c", "b"], Some("east"), Some("a")),
            ),
            ("pg.main.leader", Subject::Leader("pg.main".to_owned())),
            ("_pg._tcp.pg.leader", Subject::Leader("pg".to_owned())),
            ("web", Subject::Unknown),
            ("web.service.a.zone.b.zone", Subject::Unknown),
            ("my svc.service", Subject::Unknown),
            ("7f00001.addr", Subject::Unknown),
            ("-f000001.addr", Subject::Unknown),
        ] {
            assert_eq!(subject(&format!("{name}.sd.example")), expected, "{name}");
        }
        assert_eq!(subject("SD.example"), Subject::Apex);
        assert_eq!(subject("example"), Subject::OutsideZone);
        assert_eq!(subject("web.service.xsd.example"), Subject::OutsideZone);
    }

    #[test]
    fn a_dot_within_a_label_is_not_a_separator() {
        let name = Name::from_labels([&b"a.b"[..], b"service", b"coracle"]).unwrap();
        assert_eq!(Zone::new("coracle").unwrap().subject(&name), Subject::Unknown);
    }

    #[test]
    fn every_parent_of_a_name_exists() {
        for name in ["_grpc._tcp.a.b.service.v1.2.tag.east.zone", "_a._tcp.b.c.leader", "7f000001.addr"] {
            for (dot, _) in name.match_indices('.') {
                let parent = format!("{}.sd.example", &name[dot + 1..]);
                assert_ne!(subject(&parent), Subject::Unknown, "{parent}");
            }
        }
    }

    #[test]
    fn address_names_resolve_to_their_addresses() {
        let zone = Zone::new("coracle").unwrap();
        for ip in ["0.0.0.1", "127.0.0.2", "::1", "fd00::7"].map(|ip| ip.parse().unwrap()) {
            assert_eq!(zone.subject(&zone.address_name(ip).unwrap()), Subject::Address(ip));
        }
    }
}
