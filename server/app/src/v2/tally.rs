//! What there has been of each kind of call. Changes are counted in the state, all else by the node that was asked.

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

/// See the module.
#[derive(Debug)]
pub struct Statistics {
    pub done: Counts,
    pub refused: Counts,
    /// Reads.
    pub found: u64,
    pub not_found: u64,
    /// Those who wait now.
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
