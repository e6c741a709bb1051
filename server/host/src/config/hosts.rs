//! Parses the host name patterns of `--allowed-host`. A pattern that no `Host` header could match is rejected.

use std::net::IpAddr;
use std::str::FromStr;

use super::value::SettingValue;

/// `coracle.example`, `*.svc.local` for all subdomains, or `*`. Case, a port and a trailing dot are ignored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostPattern(String);

impl HostPattern {
    /// Whether the pattern is literally the host of a `host` or `host:port`.
    #[must_use]
    pub fn is(&self, authority: &str) -> bool {
        self.0.eq_ignore_ascii_case(host_of(authority))
    }

    /// Whether the pattern matches a `host` or `host:port`.
    #[must_use]
    pub fn matches(&self, authority: &str) -> bool {
        let host = host_of(authority).to_ascii_lowercase();
        self.0.strip_prefix('*').map_or(host == self.0, |end| host.ends_with(end))
    }
}

/// Strips the port, brackets and a trailing dot: `[::1]:7070` becomes `::1`, and `a.b.:7070` becomes `a.b`.
#[must_use]
pub fn host_of(authority: &str) -> &str {
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    };
    let address = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    address.or(host.strip_suffix('.')).unwrap_or(host)
}

impl FromStr for HostPattern {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_address = |text: &str| text.parse::<IpAddr>().is_ok();
        let is_label = |label: &str| {
            !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'))
        };

        // `HOST:*` is accepted, because the port is ignored anyway.
        let host = if is_address(text) { text } else { host_of(text.trim_end_matches(":*")) };
        let name = host.strip_prefix("*.").unwrap_or(host);
        if host == "*" || is_address(host) || name.split('.').all(is_label) {
            return Ok(Self(host.to_ascii_lowercase()));
        }

        let within_url = text.rsplit("://").next().and_then(|rest| rest.split('/').next());
        let within_url = host_of(within_url.unwrap_or_default());
        let advice = if text.contains([' ', '\t', '\n', ';']) {
            "separate names with commas".to_owned()
        } else if is_address(&within_url.replace('*', "0")) {
            "list only host names; all IP addresses are always allowed".to_owned()
        } else if text.contains('/') {
            format!("write the name alone, {within_url}")
        } else if host.starts_with('.') {
            format!("to match all of its subdomains, write *{host}")
        } else if !text.is_ascii() {
            "write it in Punycode (xn--), as clients send it".to_owned()
        } else {
            "write a name such as coracle.example, a pattern such as *.svc.local, or *".to_owned()
        };
        Err(format!("{text:?} cannot match any host: {advice}"))
    }
}

impl SettingValue for Vec<HostPattern> {
    fn parse(text: &str) -> Result<Self, String> {
        text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::parse).collect()
    }
    fn show(&self) -> String {
        self.iter().map(|pattern| pattern.0.as_str()).collect::<Vec<_>>().join(",")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_patterns_are_accepted() {
        let taken = Vec::<HostPattern>::parse("A.example.:80, *.svc.local,*,my_app:*,::1,[::1]:7,").unwrap();
        assert_eq!(taken.show(), "a.example,*.svc.local,*,my_app,::1,::1");
    }

    #[test]
    fn invalid_patterns_are_rejected_with_advice() {
        for (text, advice) in [
            ("https://a.example:7070/", "alone, a.example"),
            ("a.example/coracle", "alone, a.example"),
            ("a.example b.example", "commas"),
            ("a:1;b:1", "commas"),
            ("10.0.0.0/8", "addresses"),
            ("10.0.0.*", "addresses"),
            (".example", "*.example"),
            ("bücher.example", "xn--"),
            ("a.*", "*.svc.local"),
            ("*example", "*.svc.local"),
            (":7070", "a name"),
        ] {
            let message = text.parse::<HostPattern>().unwrap_err();
            assert!(message.contains(advice), "{message}");
        }
    }
}
