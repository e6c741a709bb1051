//! When this node was last known to be up to date, and whether it is cut off from the cluster.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

/// The result of the connectivity probes: this node's staleness, and whether it is cut off.
#[derive(Default)]
pub struct Connectivity {
    /// This node has applied every write that was acknowledged before this moment.
    fresh: Mutex<Option<Instant>>,
    is_cut_off: AtomicBool,
    /// Notified after each probe that finds the node cut off.
    pub cut_off: Notify,
}

impl Connectivity {
    pub fn staleness(&self) -> Duration {
        let fresh = *self.fresh.lock().unwrap_or_else(PoisonError::into_inner);
        fresh.map_or(Duration::MAX, |fresh| fresh.elapsed())
    }

    pub fn mark_fresh(&self, at: Instant) {
        let mut fresh = self.fresh.lock().unwrap_or_else(PoisonError::into_inner);
        *fresh = fresh.max(Some(at));
    }

    pub fn set_cut_off(&self, is_cut_off: bool) {
        self.is_cut_off.store(is_cut_off, Ordering::Release);
        if is_cut_off {
            self.cut_off.notify_waiters();
        }
    }

    pub fn is_cut_off(&self) -> bool {
        self.is_cut_off.load(Ordering::Acquire)
    }
}
