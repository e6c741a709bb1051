//! Counts the proposals that this node has accepted as the leader and not yet completed.
//!
//! A proposal counts until it is applied or dropped, also after its request has timed out, because the log holds it
//! in memory until then.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

/// A command above this size is *large*.
pub const SMALL_COMMAND_BYTES: u64 = 4 << 10;
/// The pending large commands should take this long to commit, because a lock's entry waits behind them.
const TARGET_DELAY: Duration = Duration::from_millis(500);
/// However slow commits are, large commands are accepted while fewer of their bytes are pending.
const MIN_WINDOW_BYTES: u64 = 1 << 20;

/// The number and size of the pending proposals.
#[derive(Default)]
pub struct PendingWrites {
    accepted: AtomicU64,
    completed: AtomicU64,
    has_completed: Notify,
    bytes: AtomicU64,
    large_bytes: AtomicU64,
    /// How many bytes commit within [`TARGET_DELAY`], as the last large command has measured it.
    window_bytes: AtomicU64,
}

impl PendingWrites {
    /// Counts a command of this size until the result is dropped.
    pub fn add(self: &Arc<Self>, bytes: u64) -> PendingWrite {
        self.accepted.fetch_add(1, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);

        let large = (bytes > SMALL_COMMAND_BYTES).then(|| LargeWrite {
            accepted: Instant::now(),
            bytes_to_commit: self.large_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes,
        });
        PendingWrite { all: self.clone(), bytes, large }
    }

    /// The number of proposals since the node started.
    pub fn accepted(&self) -> u64 {
        self.accepted.load(Ordering::Relaxed)
    }

    pub fn count(&self) -> u64 {
        let completed = self.completed.load(Ordering::Acquire);
        self.accepted().saturating_sub(completed)
    }

    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Whether another large command would make later entries wait too long.
    pub fn is_window_full(&self) -> bool {
        let window = self.window_bytes.load(Ordering::Relaxed).max(MIN_WINDOW_BYTES);
        self.large_bytes.load(Ordering::Relaxed) >= window
    }

    /// Waits until `count` proposals have completed since the node started. Only one task may wait at a time.
    pub async fn wait_for_completed(&self, count: u64) {
        while self.completed.load(Ordering::Acquire) < count {
            self.has_completed.notified().await;
        }
    }
}

/// One pending proposal, which is complete when this is dropped.
pub struct PendingWrite {
    all: Arc<PendingWrites>,
    bytes: u64,
    large: Option<LargeWrite>,
}

struct LargeWrite {
    accepted: Instant,
    /// Its own bytes, and those of the large commands before it.
    bytes_to_commit: u64,
}

impl PendingWrite {
    /// Adjusts the window to the rate at which this proposal was committed.
    pub fn record_commit(&self) {
        let Some(large) = &self.large else { return };
        let took = large.accepted.elapsed().as_micros().max(1);
        let window = u128::from(large.bytes_to_commit) * TARGET_DELAY.as_micros() / took;
        self.all.window_bytes.store(u64::try_from(window).unwrap_or(u64::MAX), Ordering::Relaxed);
    }
}

impl Drop for PendingWrite {
    fn drop(&mut self) {
        if self.large.is_some() {
            self.all.large_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        }
        self.all.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        self.all.completed.fetch_add(1, Ordering::AcqRel);
        self.all.has_completed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_window_follows_the_rate_of_commits() {
        let pending = Arc::new(PendingWrites::default());
        for (millis, expected) in [(50, 1), (250, 10), (5000, 20), (5000, 2), (50, 1), (50, 10)] {
            let mut writes = Vec::new();
            while !pending.is_window_full() {
                writes.push(pending.add(1 << 20));
            }
            assert_eq!(pending.count(), expected);

            tokio::time::advance(Duration::from_millis(millis)).await;
            for write in writes {
                write.record_commit();
            }
            assert_eq!(pending.bytes(), 0);
        }
    }
}
