//! Parses the addresses in settings: listen addresses, peer addresses (`HOST:PORT`) and node URLs.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};

/// Parses a listen address. `PORT` alone means loopback, and `:PORT` means all interfaces, as in Go programs.
pub fn listen(text: &str) -> Result<SocketAddr, String> {
    if let Ok(address) = text.parse() {
        return Ok(address);
    }
    if text.contains(',') {
        return Err("expected one address; --etcd-listen adds further client ports".to_owned());
    }
    without_scheme(text)?;

    let wrong = "not an address with a port up to 65535, such as 127.0.0.1:7070, 0.0.0.0:7070 or [::]:7070";
    let (host, port) = text.rsplit_once(':').unwrap_or(("localhost", text));
    let port: u16 = port.parse().map_err(|_| wrong)?;
    match host {
        "" => Ok((Ipv4Addr::UNSPECIFIED, port).into()),
        "*" => Err(format!("to listen on all interfaces, write 0.0.0.0:{port} or [::]:{port}")),
        _ if host.eq_ignore_ascii_case("localhost") => Ok((Ipv4Addr::LOCALHOST, port).into()),
        _ if is_name(host) => {
            let unknown =
                || format!("cannot resolve {host}; to listen on all interfaces, write 0.0.0.0:{port}");
            let found = (host, port).to_socket_addrs().map_err(|_| unknown())?;
            found.min_by_key(SocketAddr::is_ipv6).ok_or_else(unknown)
        }
        _ => Err(wrong.to_owned()),
    }
}

/// Whether listening on both addresses would conflict.
pub fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let is_all = |address: SocketAddr| address.ip().is_unspecified();
    one.port() != 0 && one.port() == other.port() && (one.ip() == other.ip() || is_all(one) || is_all(other))
}

/// Validates `HOST:PORT`. It is never normalized, because the cluster ID is derived from this text.
pub fn peer(text: &str) -> Result<(), String> {
    without_scheme(text)?;
    if has_port(text) { Ok(()) } else { Err("expected HOST:PORT, such as 10.0.0.1:7071".to_owned()) }
}

/// Check the URL of a node, with or without its scheme.
pub fn url(text: &str) -> Result<(), String> {
    let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
    let authority = rest.split('/').next().unwrap_or_default();
    let wrong = if !["http", "https"].iter().any(|known| scheme.eq_ignore_ascii_case(known)) {
        "a URL must begin with http:// or https://"
    } else if rest.contains([';', ',', '?', '#'])
        || rest.contains(char::is_whitespace)
        || !(has_port(authority) || is_host(authority))
    {
        "expected a URL such as http://10.0.0.1:7070"
    } else {
        return Ok(());
    };
    Err(wrong.to_owned())
}

/// Validates a base URL, to which clients append API paths.
pub fn base_url(text: &str) -> Result<(), String> {
    url(text)?;
    match text.split_once("://") {
        None if !has_port(text.trim_end_matches('/')) => {
            Err("include the scheme and port, such as http://10.0.0.1:7070".to_owned())
        }
        Some((_, rest)) if rest.trim_end_matches('/').ends_with("/v1") => {
            Err("write it without /v1, which clients add".to_owned())
        }
        _ => Ok(()),
    }
}

fn without_scheme(text: &str) -> Result<(), String> {
    match text.split_once("://") {
        Some((_, rest)) => {
            Err(format!("expected an address without a scheme: write {}", rest.trim_end_matches('/')))
        }
        None => Ok(()),
    }
}

fn has_port(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| is_host(host) && port.parse::<u16>().is_ok())
}

fn is_host(host: &str) -> bool {
    let within = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let without_zone = within.split('%').next().unwrap_or_default();
    is_name(host) || host.parse::<Ipv4Addr>().is_ok() || without_zone.parse::<Ipv6Addr>().is_ok()
}

/// Whether `host` is a host name. Digits alone are not, because a resolver would turn `7070` into 0.0.27.158.
fn is_name(host: &str) -> bool {
    let is_label =
        |label: &str| !label.is_empty() && label.chars().all(|c| c.is_alphanumeric() || "-_".contains(c));
    host.strip_suffix('.').unwrap_or(host).split('.').all(is_label)
        && !host.chars().all(|c| c.is_ascii_digit() || c == '.')
}
