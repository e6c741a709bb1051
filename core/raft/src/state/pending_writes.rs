//! Counts the proposals that this node has accepted as the leader and not yet completed.
//!
//! A proposal counts until it is applied or dropped, also after its request has timed out, because the log holds it
//! in memory until then.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

/// The pending commands of one size class should take this long to commit, because a lock's entry waits behind them.
const TARGET_DELAY: Duration = Duration::from_millis(500);

/// The sizes of commands that are paced by the rate of commits. Each class has its own window, so that neither starves
/// the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SizeClass {
    Medium,
    Large,
}

impl SizeClass {
    /// Returns `None` for a small command. The limit on their number also bounds their bytes.
    pub fn of(bytes: u64) -> Option<Self> {
        match bytes {
            0..=1024 => None,
            1025..=65_536 => Some(Self::Medium),
            _ => Some(Self::Large),
        }
    }

    /// However slow commits are, commands are accepted while fewer bytes of their class are pending.
    fn min_window_bytes(self) -> u64 {
        match self {
            Self::Medium => 512 << 10,
            Self::Large => 1 << 20,
        }
    }
}

/// The number and size of the pending proposals.
#[derive(Default)]
pub struct PendingWrites {
    accepted: AtomicU64,
    completed: AtomicU64,
    has_completed: Notify,
    bytes: AtomicU64,
    /// The pending bytes of each [`SizeClass`].
    class_bytes: [AtomicU64; 2],
    /// How many bytes commit within [`TARGET_DELAY`], as the last paced command has measured it.
    window_bytes: AtomicU64,
}

impl PendingWrites {
    /// Counts a command of this size until the result is dropped.
    pub fn add(self: &Arc<Self>, bytes: u64) -> PendingWrite {
        self.accepted.fetch_add(1, Ordering::Relaxed);
        let bytes_to_commit = self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;

        let paced = SizeClass::of(bytes).map(|class| {
            self.class_bytes[class as usize].fetch_add(bytes, Ordering::Relaxed);
            PacedWrite { class, accepted: Instant::now(), bytes_to_commit }
        });
        PendingWrite { all: self.clone(), bytes, paced }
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

    /// Whether another command of this class would make later entries wait too long.
    pub fn is_window_full(&self, class: SizeClass) -> bool {
        let window = self.window_bytes.load(Ordering::Relaxed).max(class.min_window_bytes());
        self.class_bytes[class as usize].load(Ordering::Relaxed) >= window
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
    paced: Option<PacedWrite>,
}

struct PacedWrite {
    class: SizeClass,
    accepted: Instant,
    /// Its own bytes, and those of the commands before it.
    bytes_to_commit: u64,
}

impl PendingWrite {
    /// Adjusts the window to the rate at which this proposal was committed.
    pub fn record_commit(&self) {
        let Some(paced) = &self.paced else { return };
        let took = paced.accepted.elapsed().as_micros().max(1);
        let window = u128::from(paced.bytes_to_commit) * TARGET_DELAY.as_micros() / took;
        self.all.window_bytes.store(u64::try_from(window).unwrap_or(u64::MAX), Ordering::Relaxed);
    }
}

impl Drop for PendingWrite {
    fn drop(&mut self) {
        if let Some(paced) = &self.paced {
            self.all.class_bytes[paced.class as usize].fetch_sub(self.bytes, Ordering::Relaxed);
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
            while !pending.is_window_full(SizeClass::Large) {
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
