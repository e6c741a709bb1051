//! Validates the address of an instance. It must be a reachable host that is safe in `host:port`, because clients paste
//! it into URLs and shell commands.

use std::net::{IpAddr, Ipv4Addr};

/// Length of a Docker container's host name. The name is hexadecimal, so it sometimes consists only of decimal digits.
const CONTAINER_NAME: usize = 12;

/// Returns an error message if clients could not connect to `address`.
pub fn check(address: &str) -> Result<(), String> {
    if address.len() > 255 {
        return Err(format!("must be 1 to 255 bytes actual={}", address.len()));
    }

    let name = address.strip_suffix('.').unwrap_or(address);
    let why = match address.parse().map(|ip: IpAddr| ip.to_canonical()) {
        Ok(ip) if ip.is_unspecified() => {
            "must not be a wildcard listen address; give the address at which clients reach the instance"
        }
        Ok(ip) if ip.is_multicast() || ip == Ipv4Addr::BROADCAST => {
            "must be a single host, not a multicast or broadcast address"
        }
        Err(_) if address.is_empty() => "required",
        Err(_) if address.contains("://") => {
            "must be a host name or an IP address, not a URL; use the scheme and port fields for the rest"
        }
        Err(_) if address.starts_with('[') => {
            "must be an IPv6 address without brackets; use the port field for the port"
        }
        Err(_) if address.contains(':') => {
            "must be a host name or an IP address; use the port field for the port"
        }
        Err(_) if !name.split('.').all(is_label) => "must be a host name or an IP address",
        Err(_) if is_numeric(name) => {
            "an IPv4 address must be four numbers from 0 to 255, without leading zeros"
        }
        _ => return Ok(()),
    };
    Err(why.to_owned())
}

fn is_label(label: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    !label.is_empty() && !label.starts_with('-') && label.chars().all(plain)
}

/// Whether the name is meant as an IPv4 address. Resolvers interpret `10.1` and `010.0.0.1` differently than people do.
fn is_numeric(name: &str) -> bool {
    let is_number = |label: &str| match label.strip_prefix("0x") {
        Some(digits) => digits.chars().all(|c| c.is_ascii_hexdigit()),
        None => label.chars().all(|c| c.is_ascii_digit()),
    };
    name.split('.').all(is_number) && (name.contains('.') || name.len() != CONTAINER_NAME)
}
