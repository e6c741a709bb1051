//! Provides the harness for tests of whole clusters, with real processes, sockets and signals.
//!
//! Tests see the program only from outside: its command line, ports, files and exit code. Responses are parsed as plain
//! JSON, not with the crates that serialized them, so that bugs in those crates are visible.

pub mod backup;
pub mod certificates;
pub mod check;
pub mod cluster;
pub mod event_log;
pub mod failover;
pub mod files;
pub mod forwarder;
pub mod history;
pub mod http;
pub mod key_dataset;
pub mod load;
pub mod mass_expiry;
pub mod node;
pub mod peer_links;
pub mod program;
pub mod raw;
pub mod replay;
pub mod rounds;
pub mod seed;
pub mod small_disk;
