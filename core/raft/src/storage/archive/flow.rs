//! Connects the state machine and the checkpoint to the writer: queues changes, limits the queue, and waits for syncs.
//!
//! A slow writer slows down applying. A writer that fails or stalls does not, because the entries that free space must
//! still be applied. Instead, the node rejects other proposals, and as a last resort drops the oldest queued changes.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coracle_store::{Change, Revision};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::catalog::Catalog;
use super::{Archive, Shared, lock};
use crate::runtime::{files, priority};

/// The writer is woken when the queue reaches this many batches.
const WAKE_BATCHES: u64 = 4;
/// Above this size of the queue, the writer does not pause, and syncs less often.
const HURRY_BYTES: u64 = 4 << 20;
/// Above this size of the backlog, applying waits for the writer.
const BEHIND_BYTES: u64 = 16 << 20;
/// The size of the queue while the writer fails or stalls.
const MAX_QUEUE_BYTES: u64 = 96 << 20;
/// A writer that has written nothing for this long, although it is behind, has stalled.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long after the writer's first failure a checkpoint still waits for it. A compaction normally frees space sooner.
const FAILURE_GRACE: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const SYNC_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Archive {
    /// Follows the store: queues the changes that it has evicted, and notes its boundaries. Call it before the state
    /// lock is released. Changes that the archive already has are ignored, and skipped revisions become a hole.
    pub fn advance(&self, evicted: Vec<Arc<Change>>, compacted: Revision, tail_start: Revision) {
        let shared = &self.shared;
        let mut catalog = shared.catalog();
        let before = catalog.queued_bytes;
        for change in evicted {
            if change.revision > catalog.end {
                skip_to(&mut catalog, Revision(change.revision.0 - 1));
                catalog.enqueue(change);
            }
        }
        skip_to(&mut catalog, tail_start);

        let wake_bytes = WAKE_BATCHES * shared.batch_bytes as u64;
        let mut wakes = before < wake_bytes && catalog.queued_bytes >= wake_bytes;
        if compacted > catalog.compacted {
            catalog.compacted = compacted;
            // Below feature level 8 the archive is empty, and the writer has nothing to do.
            wakes |= !catalog.dequeue(compacted).is_empty() || !catalog.segments.is_empty();
        }

        if catalog.queued_bytes > MAX_QUEUE_BYTES && shared.is_stuck() {
            self.drop_oldest(&mut catalog);
        }

        shared.publish_queue(&catalog);
        drop(catalog);
        if wakes {
            shared.wake.notify();
        }
    }

    /// Drops a quarter of the queue's limit more than necessary, so that this is rare.
    fn drop_oldest(&self, catalog: &mut Catalog) {
        let after = catalog.queue_start();
        while catalog.queued_bytes > MAX_QUEUE_BYTES / 4 * 3 {
            catalog.dequeue(catalog.queue_start().next());
        }
        let last = catalog.queue_start();
        self.shared.counters.dropped_changes.fetch_add(last.0 - after.0, Ordering::Relaxed);
        tracing::error!(
            first = after.next().0,
            last = last.0,
            "cannot write history, and its queue is full; these revisions cannot be read here until they are fetched from a peer or compacted"
        );
    }

    /// Waits while the backlog is long and the writer makes progress.
    pub async fn wait_for_writer(&self) {
        let shared = &self.shared;
        let mut progress = None;
        while shared.backlog_bytes.load(Ordering::Acquire) > BEHIND_BYTES && !shared.is_stuck() {
            let written = shared.counters.written_bytes.load(Ordering::Relaxed);
            let now = Instant::now();
            let (_, since) =
                *progress.insert(progress.filter(|(seen, _)| *seen == written).unwrap_or((written, now)));
            if now - since >= STALL_TIMEOUT {
                shared.stalled_at.store(written, Ordering::Release);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns whether the queue is long and does not shrink, so that proposals that add to it should be rejected.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        self.shared.queued_bytes.load(Ordering::Acquire) > BEHIND_BYTES && self.shared.is_stuck()
    }

    /// Returns whether the last write failed because the disk is full.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.shared.is_full.load(Ordering::Acquire)
    }

    /// Makes the changes up to `upto` durable. Returns `false` if writes have been failing for some seconds: a
    /// checkpoint that kept waiting could never free the log's space.
    ///
    /// # Errors
    /// If the archive has [failed](Self::failed) or is closed.
    pub async fn sync(&self, upto: Revision) -> io::Result<bool> {
        let mut status = self.shared.status.subscribe();
        {
            let mut catalog = self.shared.catalog();
            catalog.sync_wanted = catalog.sync_wanted.max(upto.min(catalog.end));
            if catalog.segments.is_empty() && catalog.queue.is_empty() && status.borrow().failure.is_none() {
                return Ok(true);
            }
        }

        self.shared.wake.notify();
        loop {
            let seen = status.borrow_and_update().clone();
            if let Some(reason) = seen.failure {
                return Err(io::Error::other(reason.to_string()));
            } else if seen.synced >= upto {
                return Ok(true);
            } else if seen.is_closed {
                return Err(closed());
            } else if seen.failing_since.is_some_and(|since| since.elapsed() >= FAILURE_GRACE) {
                return Ok(false);
            }
            let _ = timeout(SYNC_POLL_INTERVAL, status.changed()).await;
        }
    }

    /// Stores changes from a peer, durably. They must be consecutive and oldest first. Those that are not in a hole
    /// are ignored. Each call creates a segment, so pass about [`Self::segment_bytes`] at once.
    ///
    /// # Errors
    /// If the changes are not consecutive or cannot be written.
    pub async fn fill(&self, changes: Vec<Arc<Change>>) -> io::Result<()> {
        if !changes.windows(2).all(|two| two[0].revision.0.checked_add(1) == Some(two[1].revision.0)) {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "the fetched changes are not consecutive",
            ));
        }
        let (done, result) = oneshot::channel();
        lock(&self.shared.fills).push_back((changes, done));
        self.shared.wake.notify();
        if self.shared.status.borrow().is_closed || self.shared.failure().is_some() {
            lock(&self.shared.fills).clear();
        }
        result.await.unwrap_or_else(|_| Err(io::Error::other("the history archive cannot be written now")))
    }
}

fn closed() -> io::Error {
    io::Error::other("the history archive is closed")
}

/// Moves the end over revisions that this node has not applied, as after a snapshot. The queue must be consecutive, so
/// its changes become part of the hole.
fn skip_to(catalog: &mut Catalog, revision: Revision) {
    if revision > catalog.end {
        catalog.dequeue(revision);
        catalog.end = revision;
    }
}

impl Shared {
    pub(super) fn publish_queue(&self, catalog: &Catalog) {
        self.queued_bytes.store(catalog.queued_bytes, Ordering::Release);
        self.backlog_bytes.store(catalog.backlog_bytes, Ordering::Release);
    }

    /// Returns whether the queue is so long that the writer's throughput matters more than its effect on requests.
    pub(super) fn must_hurry(&self) -> bool {
        self.queued_bytes.load(Ordering::Relaxed) >= HURRY_BYTES
    }

    pub(super) fn pause_unless_behind(&self) {
        if !self.must_hurry() {
            priority::pause_if_due();
        }
    }

    pub(super) fn failing_since(&self) -> Option<Instant> {
        self.status.borrow().failing_since
    }

    /// Returns whether the writer is failing, or has written nothing since it was found stalled.
    fn is_stuck(&self) -> bool {
        let written = self.counters.written_bytes.load(Ordering::Relaxed);
        self.stalled_at.load(Ordering::Acquire) == written || self.failing_since().is_some()
    }

    /// Records whether the writer's last step has failed.
    pub(super) fn record_outcome(&self, error: Option<&io::Error>) {
        self.is_full.store(error.is_some_and(files::is_full), Ordering::Release);
        self.counters.write_errors.fetch_add(u64::from(error.is_some()), Ordering::Relaxed);
        if error.is_some() == self.failing_since().is_some() {
            return;
        }
        self.status.send_modify(|status| status.failing_since = error.map(|_| Instant::now()));
        if let Some(error) = error {
            tracing::warn!(%error, directory = %self.directory.path.display(), "cannot write history; retrying");
        } else {
            tracing::info!("history can be written again");
        }
    }
}
