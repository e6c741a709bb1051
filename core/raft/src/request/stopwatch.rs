//! Times one proposal on the leader, from its submission until it is applied.

use std::sync::Arc;

use tokio::time::Instant;

use crate::state::shared::NodeShared;
use crate::storage::wal::WalStats;
use crate::telemetry::entry_timing::EntryTiming;

/// Measures one entry from the moment it is submitted.
pub struct EntryStopwatch {
    submitted: Instant,
    wal: Arc<WalStats>,
    shared: Arc<NodeShared>,
}

impl EntryStopwatch {
    pub fn start(wal: Arc<WalStats>, shared: Arc<NodeShared>) -> Self {
        Self { submitted: Instant::now(), wal, shared }
    }

    /// Called on the applying task when the entry completes. Returns `None` if the log no longer has its append time.
    pub fn stop(&self, index: u64) -> Option<EntryTiming> {
        Some(EntryTiming::new(
            self.submitted,
            self.wal.appends.times_of(index)?,
            self.shared.applying(),
            Instant::now(),
        ))
    }
}
