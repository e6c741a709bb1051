//! Parses `--trusted-proxy` and `--trusted-proxy-header`.

use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;

use super::value::SettingValue;

/// The length of the prefix of an IPv4-mapped IPv6 address, `::ffff:0:0/96`.
const MAPPED_BITS: u8 = 96;

/// The networks of the reverse proxies that may report a client's address.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TrustedProxies(Vec<IpNet>);

impl TrustedProxies {
    /// Whether `address` is a trusted proxy. An IPv4-mapped address counts as its IPv4 address.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(&address.to_canonical()))
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has_every_address(&self) -> bool {
        self.0.iter().any(|network| network.prefix_len() == 0)
    }
}

impl FromStr for TrustedProxies {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Vec::<String>::parse(text)?.iter().map(|item| network(item)).collect::<Result<_, _>>().map(Self)
    }
}

fn network(text: &str) -> Result<IpNet, String> {
    let invalid = || format!("{text:?} is not an IP address or a network such as 10.0.0.0/8 or fd00::/64");
    let (address, bits) = text.split_once('/').map_or((text, None), |(address, bits)| (address, Some(bits)));
    // The parser of `ipnet` accepts leading zeros, which other programs read as octal.
    let address: IpAddr = address.parse().map_err(|_| invalid())?;
    let Some(bits) = bits else { return Ok(address.to_canonical().into()) };
    let mapped_bits = if address.to_canonical() == address { 0 } else { MAPPED_BITS };
    let bits = bits.parse::<u8>().ok().and_then(|bits| bits.checked_sub(mapped_bits));
    let network = bits.and_then(|bits| IpNet::new(address.to_canonical(), bits).ok()).ok_or_else(invalid)?;
    if network == network.trunc() {
        Ok(network)
    } else {
        Err(format!(
            "{text:?} is ambiguous: write {address} for one proxy, or {} for the network",
            network.trunc()
        ))
    }
}

impl SettingValue for TrustedProxies {
    fn parse(text: &str) -> Result<Self, String> {
        text.parse()
    }
    fn show(&self) -> String {
        self.0.iter().map(IpNet::to_string).collect::<Vec<_>>().join(",")
    }
}

/// The header that the trusted proxies set. It cannot be detected, because a proxy passes on whatever a client sent in
/// the other one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProxyHeader {
    XForwardedFor,
    /// RFC 7239.
    Forwarded,
}

impl ProxyHeader {
    /// The header's name in lower case.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::XForwardedFor => "x-forwarded-for",
            Self::Forwarded => "forwarded",
        }
    }
}

impl SettingValue for ProxyHeader {
    fn parse(text: &str) -> Result<Self, String> {
        let known = [Self::XForwardedFor, Self::Forwarded]
            .into_iter()
            .find(|it| text.eq_ignore_ascii_case(it.name()));
        known.ok_or_else(|| "expected x-forwarded-for or forwarded".to_owned())
    }
    fn show(&self) -> String {
        self.name().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_match_addresses_in_either_notation() {
        let proxies: TrustedProxies =
            "10.0.0.0/8, ::1,fd00::/64,::ffff:192.0.2.0/120,::ffff:1.2.3.4".parse().unwrap();
        assert_eq!(proxies.show(), "10.0.0.0/8,::1/128,fd00::/64,192.0.2.0/24,1.2.3.4/32");
        for inside in ["10.255.0.1", "::ffff:10.0.0.1", "::1", "fd00::7", "192.0.2.9", "1.2.3.4"] {
            assert!(proxies.contains(inside.parse().unwrap()), "{inside}");
        }
        for outside in ["11.0.0.1", "127.0.0.1", "fd00:0:0:1::7", "::10.0.0.1", "1.2.3.5"] {
            assert!(!proxies.contains(outside.parse().unwrap()), "{outside}");
        }
    }

    #[test]
    fn invalid_networks_are_rejected_with_advice() {
        for text in
            ["proxy.example", "10.0.0.0/33", "10.0.0.0/", "010.0.0.1", "10.0.0.1:80", "*", "::ffff:0:0/8"]
        {
            assert!(text.parse::<TrustedProxies>().unwrap_err().contains("such as 10.0.0.0/8"), "{text}");
        }
        let error = "10.1.2.3/8".parse::<TrustedProxies>().unwrap_err();
        assert!(error.contains("10.1.2.3 for one proxy, or 10.0.0.0/8"), "{error}");
    }
}
