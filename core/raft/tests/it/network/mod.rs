//! Tests the peer transport over loopback sockets: handshakes, requests, Raft's RPCs, snapshots, TLS and network
//! faults.

mod admission;
mod calls;
mod certificates;
pub mod fixture;
mod greeting;
mod places;
mod raft;
mod raw;
mod revoked;
mod secrets;
mod snapshot;
mod tls;
mod twins;
