//! Connects the state machine and the checkpoint to the writer: queues changes, limits the queue, and waits for syncs.
//!
//! The *backlog* is the memory that the queue adds. A leader limits it by holding back writes (`request::admission`). A
//! follower whose disk is slower than the leader's applies more slowly, unless its writer fails or stalls, because the entries
//! that free space must still be applied. As a last resort, a node drops the oldest queued changes.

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
/// Above this fraction of the backlog's limit, the writer does not pause, and syncs less often.
const HURRY_DIVISOR: u64 = 4;
/// Above this multiple of the limit, a follower waits for the writer. A leader holds back writes well before that.
const WAIT_FACTOR: u64 = 2;
/// The backlog grows to this multiple of its limit while the writer fails or stalls.
const DROP_FACTOR: u64 = 6;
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

        if catalog.backlog_bytes > DROP_FACTOR * shared.max_backlog_bytes && shared.is_stuck() {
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
        while catalog.backlog_bytes > DROP_FACTOR * self.max_backlog_bytes() / 4 * 3 {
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

    /// Waits while the backlog is far beyond its limit, the writer makes progress, and `may_wait` agrees.
    pub async fn wait_for_writer(&self, may_wait: impl Fn() -> bool) {
        while self.backlog_bytes() > WAIT_FACTOR * self.max_backlog_bytes()
            && !self.shared.is_stuck()
            && may_wait()
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(crate) fn backlog_bytes(&self) -> u64 {
        self.shared.backlog_bytes.load(Ordering::Acquire)
    }

    pub(crate) fn max_backlog_bytes(&self) -> u64 {
        self.shared.max_backlog_bytes
    }

    /// Returns whether the writer has more to do than it normally lets gather.
    pub(crate) fn has_backlog(&self) -> bool {
        self.shared.must_hurry()
    }

    /// Returns whether the backlog is beyond its limit and does not shrink.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        self.backlog_bytes() > self.max_backlog_bytes() && self.shared.is_stuck()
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
        self.backlog_bytes.store(catalog.backlog_bytes, Ordering::Release);
    }

    /// Returns whether the backlog is so long that the writer's throughput matters more than its effect on requests.
    pub(super) fn must_hurry(&self) -> bool {
        self.backlog_bytes.load(Ordering::Relaxed) >= self.max_backlog_bytes / HURRY_DIVISOR
    }

    pub(super) fn pause_unless_behind(&self) {
        if !self.must_hurry() {
            priority::pause_if_due();
        }
    }

    pub(super) fn failing_since(&self) -> Option<Instant> {
        self.status.borrow().failing_since
    }

    /// Returns whether the writer is failing, or has written nothing for a while. Call it only while the backlog is long.
    fn is_stuck(&self) -> bool {
        let written = self.counters.written_bytes.load(Ordering::Relaxed);
        let mut progress = lock(&self.progress);
        progress.take_if(|(seen, _)| *seen != written);
        let (_, since) = progress.get_or_insert_with(|| (written, Instant::now()));
        since.elapsed() >= STALL_TIMEOUT || self.failing_since().is_some()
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
