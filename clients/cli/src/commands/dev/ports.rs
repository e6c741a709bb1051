//! Assigns the ports of `dev`, and checks them before any node starts. Otherwise another process that listens on one
//! of them would be mistaken for the node.

use std::io;
use std::net::{Ipv4Addr, TcpListener};

use crate::support::exit::Failure;

/// Distance between the ports of two nodes.
const PORT_STEP: u16 = 100;
pub const BASE_MAX: u16 = 60000;

/// Returns the client port and the peer port of the node with this zero-based `index`.
pub fn ports(base: u16, index: u16) -> (u16, u16) {
    let client = base + index * PORT_STEP;
    (client, client + 1)
}

/// Fails if one of the ports cannot be bound. The error suggests a free base port.
pub fn check(base: u16, nodes: u16) -> Result<(), Failure> {
    let Some((port, error)) = first_unavailable(base, nodes) else { return Ok(()) };
    let free = (base..=BASE_MAX).step_by(1000).find(|base| first_unavailable(*base, nodes).is_none());
    let example = free.map_or_default(|base| format!(" {base}"));
    let cause = match error.kind() {
        io::ErrorKind::AddrInUse => "is in use by another process".to_owned(),
        _ => format!("cannot be used: {error}"),
    };
    Err(Failure::Other(format!("port {port} {cause}; choose other ports with --base-port{example}")))
}

fn first_unavailable(base: u16, nodes: u16) -> Option<(u16, io::Error)> {
    let mut all = (0..nodes).flat_map(|index| <[u16; 2]>::from(ports(base, index)));
    all.find_map(|port| Some((port, TcpListener::bind((Ipv4Addr::LOCALHOST, port)).err()?)))
}
