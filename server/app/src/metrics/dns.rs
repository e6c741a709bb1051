//! The counters of the DNS listener, which records them here so that `/metrics` can report them.

use std::sync::atomic::AtomicU64;

/// Counts since the node started, except for `open_connections`.
#[derive(Default)]
pub struct DnsMetrics {
    pub no_error: AtomicU64,
    pub name_error: AtomicU64,
    pub server_failure: AtomicU64,
    pub refused: AtomicU64,
    /// Responses to an operation or an EDNS version that is not supported.
    pub not_implemented: AtomicU64,
    pub truncated: AtomicU64,
    pub dropped_malformed: AtomicU64,
    pub dropped_overloaded: AtomicU64,
    pub open_connections: AtomicU64,
    pub refused_connections: AtomicU64,
}
