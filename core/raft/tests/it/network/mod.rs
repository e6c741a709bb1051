//! The peer transport over loopback sockets: greetings, requests, Raft's RPCs, snapshots, TLS, and wires that break.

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
