//! Counts v2 requests by kind. Successful writes are counted in the replicated state, and everything else by the node
//! that served the request.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use coracle_recipes::v2::{self, Action, Counts};

use crate::App;

/// What this node has counted since it started.
#[derive(Debug, Default)]
pub struct Tally {
    found: AtomicU64,
    not_found: AtomicU64,
    refused: [AtomicU64; Action::KINDS],
    pub(super) waiters: AtomicU64,
}

impl Tally {
    pub(super) fn read(&self, was_found: bool) {
        if was_found { &self.found } else { &self.not_found }.fetch_add(1, Relaxed);
    }

    pub(super) fn refused(&self, action: Action) {
        self.refused[action as usize].fetch_add(1, Relaxed);
    }
}

/// The request counts of the v2 API.
#[derive(Debug)]
pub struct Statistics {
    pub done: Counts,
    pub refused: Counts,
    /// Reads that found their node.
    pub found: u64,
    pub not_found: u64,
    /// The current number of waiters.
    pub waiters: u64,
}

#[must_use]
pub fn statistics(app: &App) -> Statistics {
    let Tally { found, not_found, refused, waiters } = &app.v2;
    Statistics {
        done: app.node.read(|store| v2::counts(store.view())),
        refused: Counts(refused.each_ref().map(|count| count.load(Relaxed))),
        found: found.load(Relaxed),
        not_found: not_found.load(Relaxed),
        waiters: waiters.load(Relaxed),
    }
}
