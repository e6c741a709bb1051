//! Counts v2 requests by kind. Successful writes are counted in the replicated state, and everything else by the node
//! that served the request.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use coracle_recipes::etcd_v2::{self, Action, ActionCounts};

use crate::App;

/// What this node has counted since it started.
#[derive(Debug, Default)]
pub struct V2Counters {
    found: AtomicU64,
    not_found: AtomicU64,
    rejected: [AtomicU64; Action::KINDS],
    pub(super) waiters: AtomicU64,
}

impl V2Counters {
    pub(super) fn count_read(&self, was_found: bool) {
        if was_found { &self.found } else { &self.not_found }.fetch_add(1, Relaxed);
    }

    pub(super) fn rejected(&self, action: Action) {
        self.rejected[action as usize].fetch_add(1, Relaxed);
    }
}

/// The request counts of the v2 API.
#[derive(Debug)]
pub struct V2Statistics {
    pub applied: ActionCounts,
    pub rejected: ActionCounts,
    /// Reads that found their node.
    pub found: u64,
    pub not_found: u64,
    /// The current number of waiters.
    pub waiters: u64,
}

#[must_use]
pub fn statistics(app: &App) -> V2Statistics {
    let V2Counters { found, not_found, rejected: refused, waiters } = &app.v2;
    V2Statistics {
        applied: app.node.read(|store| etcd_v2::counts(store.view())),
        rejected: ActionCounts(refused.each_ref().map(|count| count.load(Relaxed))),
        found: found.load(Relaxed),
        not_found: not_found.load(Relaxed),
        waiters: waiters.load(Relaxed),
    }
}
