//! Counts the calls of etcd's v3 methods, for the metrics that etcd's gRPC server has.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, PoisonError, RwLock};

use coracle_raft::storage::wal::Histogram;

/// The counters of the methods that have been called, by gRPC path.
#[derive(Default)]
pub struct CallCounts(RwLock<BTreeMap<&'static str, Arc<MethodCounts>>>);

/// The totals of one method since the node started.
#[derive(Default)]
pub struct MethodCounts {
    /// `unary`, `server_stream` or `bidi_stream`.
    pub kind: &'static str,
    pub started: AtomicU64,
    /// The calls that have ended, by the number of their gRPC status code.
    pub handled: [AtomicU64; 17],
    /// The durations of unary calls that do not wait for a lock or an election, in microseconds.
    pub micros: Histogram,
    pub received_bytes: AtomicU64,
    pub sent_bytes: AtomicU64,
}

impl CallCounts {
    pub fn of(&self, path: &'static str, kind: &'static str) -> Arc<MethodCounts> {
        let known = self.0.read().unwrap_or_else(PoisonError::into_inner).get(path).cloned();
        known.unwrap_or_else(|| {
            let mut all = self.0.write().unwrap_or_else(PoisonError::into_inner);
            all.entry(path)
                .or_insert_with(|| Arc::new(MethodCounts { kind, ..MethodCounts::default() }))
                .clone()
        })
    }

    pub fn all(&self) -> BTreeMap<&'static str, Arc<MethodCounts>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl MethodCounts {
    pub fn received(&self, bytes: usize) {
        self.received_bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub fn sent(&self, bytes: usize) {
        self.sent_bytes.fetch_add(bytes as u64, Relaxed);
    }
}
