//! Finds the client of a request that came through a trusted proxy, from `X-Forwarded-For` or `Forwarded`.
//!
//! Each proxy appends the address of its own client to the header, so only the right end of the list can be trusted. The
//! list is parsed from the right, so that nothing a client wrote on the left can change how the rest is read.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use coracle_app::auth::ClientIdentity;
use coracle_host::Config;
use coracle_host::config::proxies::{ProxyHeader, TrustedProxies};
use http::HeaderMap;

use crate::message::IncomingRequest;
use crate::request::call::ClientInfo;

/// A request extension with the `Host` that the client sent to a trusted proxy. If the proxy does not set it, the client
/// can. That is harmless: it is checked in addition to `Host`, and a page of another origin cannot add a header.
#[derive(Clone)]
pub struct ForwardedHost(pub String);

/// One entry of the header: a proxy's client, and the host that this client requested.
struct Hop {
    address: IpAddr,
    host: Option<String>,
}

/// Returns the client of one request. A proxy sends the requests of many clients over the same `connection`.
pub fn client(
    config: &Config,
    request: &mut IncomingRequest,
    connection: Arc<ClientInfo>,
) -> Arc<ClientInfo> {
    let proxies = &config.trusted_proxy;
    let header = config.trusted_proxy_header;
    let Some(peer) = connection.identity.from.filter(|peer| proxies.contains(*peer)) else {
        return connection;
    };
    if !request.headers().contains_key(header.name()) {
        return connection;
    }

    let Hop { address, host } = first_hop(proxies, header, request.headers(), peer);
    if let Some(host) = host {
        request.extensions_mut().insert(ForwardedHost(host));
    }

    // The connection's certificate identifies the proxy, not its clients.
    let identity = Arc::new(ClientIdentity::new(Some(address), &[], None, false));
    Arc::new(ClientInfo { identity, ..ClientInfo::clone(&connection) })
}

/// Returns the rightmost entry that is not a trusted proxy. If an entry on the way has no valid address, such as
/// `unknown`, the result is the proxy that wrote it.
fn first_hop(proxies: &TrustedProxies, header: ProxyHeader, headers: &HeaderMap, peer: IpAddr) -> Hop {
    let lines = headers.get_all(header.name()).into_iter().rev();
    let mut hop = Hop { address: peer, host: None };
    for entry in lines.flat_map(|line| split_from_right(line.as_bytes(), b',')) {
        let earlier = match header {
            ProxyHeader::XForwardedFor => address(entry).map(|address| Hop { address, host: None }),
            ProxyHeader::Forwarded => forwarded_element(entry),
        };
        let Some(earlier) = earlier else { break };
        hop = earlier;
        if !proxies.contains(hop.address) {
            break;
        }
    }

    if header == ProxyHeader::XForwardedFor {
        let line = headers.get_all("x-forwarded-host").into_iter().next_back();
        hop.host = line.and_then(|line| text(split_from_right(line.as_bytes(), b',').next()?));
    }
    hop
}

/// Parses an element of `Forwarded`, such as `for="[2001:db8::1]:4711";host=coracle.example`.
fn forwarded_element(element: &[u8]) -> Option<Hop> {
    let parameter = |name: &[u8]| {
        let mut values = split_from_right(element, b';').filter_map(|pair| {
            let (key, value) = pair.split_at_checked(name.len())?;
            let unquoted = value.strip_prefix(b"\"").and_then(|value| value.strip_suffix(b"\""));
            key.eq_ignore_ascii_case(name).then(|| unquoted.unwrap_or(value))
        });
        // A repeated parameter was probably injected through another one.
        values.next().filter(|_| values.next().is_none())
    };
    Some(Hop { address: address(parameter(b"for=")?)?, host: parameter(b"host=").and_then(text) })
}

/// Splits at each `separator` outside quoted strings, and returns the trimmed parts, last one first. Empty parts are kept,
/// because skipping one would promote an entry that the client wrote.
fn split_from_right(text: &[u8], separator: u8) -> impl Iterator<Item = &[u8]> {
    let mut rest = Some(text);
    std::iter::from_fn(move || {
        let text = rest?;
        let mut is_quoted = false;
        let is_escaped =
            |at: usize| text[..at].iter().rev().take_while(|byte| **byte == b'\\').count() % 2 == 1;
        let found = (0..text.len()).rev().find(|&at| {
            is_quoted ^= text[at] == b'"' && !is_escaped(at);
            text[at] == separator && !is_quoted
        });
        rest = found.map(|at| &text[..at]);
        Some(text[found.map_or(0, |at| at + 1)..].trim_ascii())
    })
}

/// Parses an IP address with an optional port, which RFC 7239 allows to be obfuscated as `_name`.
fn address(node: &[u8]) -> Option<IpAddr> {
    let node = str::from_utf8(node).ok()?;
    let node = node.split_once(":_").map_or(node, |(address, _)| address);
    let bracketed = || node.strip_prefix('[')?.strip_suffix(']')?.parse::<Ipv6Addr>().ok().map(IpAddr::V6);
    let with_port = || node.parse::<SocketAddr>().ok().map(|it| it.ip());
    node.parse().ok().or_else(with_port).or_else(bracketed).map(|it| it.to_canonical())
}

fn text(bytes: &[u8]) -> Option<String> {
    (!bytes.is_empty()).then(|| String::from_utf8_lossy(bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    const PEER: &str = "10.0.0.1";

    /// `lines` has the header's lines, separated by newlines.
    fn hop(header: ProxyHeader, lines: &str) -> Hop {
        let mut headers = HeaderMap::new();
        for line in lines.split('\n') {
            headers.append(header.name(), HeaderValue::from_bytes(line.as_bytes()).unwrap());
        }
        first_hop(&"10.0.0.0/8,fd00::/8".parse().unwrap(), header, &headers, PEER.parse().unwrap())
    }

    #[test]
    fn x_forwarded_for_gives_the_rightmost_untrusted_address() {
        for (lines, client) in [
            ("192.0.2.1", "192.0.2.1"),
            ("6.6.6.6, 192.0.2.1,10.0.0.2 , fd00::1", "192.0.2.1"),
            ("6.6.6.6\n192.0.2.1\n10.0.0.2", "192.0.2.1"),
            ("10.0.0.3, 10.0.0.2", "10.0.0.3"),
            ("192.0.2.1:4711", "192.0.2.1"),
            ("2001:db8::1", "2001:db8::1"),
            ("[2001:db8::1]", "2001:db8::1"),
            ("[2001:db8::1]:4711", "2001:db8::1"),
            ("::ffff:192.0.2.1, ::ffff:10.0.0.2", "192.0.2.1"),
            ("é\"\\, 192.0.2.1", "192.0.2.1"),
            ("6.6.6.6, unknown, 10.0.0.2", "10.0.0.2"),
            ("6.6.6.6, 192.0.2.1:port", PEER),
            ("6.6.6.6, ", PEER),
            ("6.6.6.6 192.0.2.1", PEER),
            ("", PEER),
        ] {
            assert_eq!(hop(ProxyHeader::XForwardedFor, lines).address.to_string(), client, "{lines}");
        }
    }

    #[test]
    fn forwarded_gives_the_rightmost_untrusted_address() {
        for (lines, client) in [
            ("for=192.0.2.1", "192.0.2.1"),
            ("for=6.6.6.6, proto=https; For=\"192.0.2.1:80\";by=6.6.6.6\nfor=10.0.0.2", "192.0.2.1"),
            (r#"for="[2001:db8::1]:4711""#, "2001:db8::1"),
            (r#"for="[::ffff:192.0.2.1]:_hidden""#, "192.0.2.1"),
            (r#"for=6.6.6.6;x=", for=192.0.2.1"#, "192.0.2.1"),
            (r#"for=6.6.6.6;x="\, for="192.0.2.1""#, "192.0.2.1"),
            (r#"for=192.0.2.1;host="a,for=6.6.6.6;b""#, "192.0.2.1"),
            (r#"for=192.0.2.1;host="a\",for=6.6.6.6;b\\""#, "192.0.2.1"),
            ("for=192.0.2.1;host=a;for=6.6.6.6", PEER),
            ("for=6.6.6.6, for=_hidden", PEER),
            ("for=6.6.6.6, proto=https", PEER),
            ("192.0.2.1", PEER),
        ] {
            assert_eq!(hop(ProxyHeader::Forwarded, lines).address.to_string(), client, "{lines}");
        }
    }

    #[test]
    fn forwarded_gives_the_host_that_the_client_requested() {
        let lines = r#"for=6.6.6.6;host=forged, for=192.0.2.1;host="outer:8080", for=10.0.0.2;host=inner"#;
        assert_eq!(hop(ProxyHeader::Forwarded, lines).host.as_deref(), Some("outer:8080"));
    }
}
