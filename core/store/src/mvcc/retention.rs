//! Removes changes from the history in memory, which is called the tail.
//!
//! ```text
//! compact revision ...... archive, on disk ...... tail start ...... tail, in memory ...... revision
//! ```
//!
//! *Compaction* discards changes for good, when a log entry says so. *Eviction* moves them from the tail to the node's
//! archive, after every entry that leaves the tail too large. Both depend only on the log, so replicas agree on both
//! boundaries. Below feature level 8 nothing is evicted, and the tail starts at the compact revision.
//!
//! An etcd watch may start *at* the revision that an etcd client has compacted to. That one change stays in the archive,
//! but counts as compacted for all other readers, because it holds the values that it replaced.

use std::sync::Arc;

use crate::ids::Revision;
use crate::limits::{COMPACT_BATCH, EVICT_BATCH_BYTES};
use crate::mvcc::history::History;
use crate::mvcc::record::Change;
use crate::store::{State, Store};

impl Store {
    /// Returns the revision after which the archive keeps the changes. It is [`Self::compact_revision`], or lower after
    /// a compaction by an etcd client.
    #[must_use]
    pub fn archive_start(&self) -> Revision {
        self.state.compacted
    }

    /// Returns whether an etcd client has compacted changes that further [`crate::Action::Compact`] entries must hide.
    #[must_use]
    pub fn has_pending_etcd_compaction(&self) -> bool {
        self.state.level.evicts_etcd_compact_revision() && self.tail_start() < self.etcd_compact_revision()
    }

    /// Returns the revision after which the changes are in memory. Older ones, back to [`Self::compact_revision`], are
    /// in the node's archive.
    #[must_use]
    pub fn tail_start(&self) -> Revision {
        self.state.history.start()
    }

    /// Returns whether the tail exceeds its memory, as after the raise to level 8 or a lower setting. Each
    /// [`crate::Action::Compact`] then evicts one batch.
    #[must_use]
    pub fn is_tail_too_large(&self) -> bool {
        self.state.is_tail_too_large()
    }

    /// Returns the changes that were evicted since the last call, oldest first, for the archive. They are consecutive
    /// and end at [`Self::tail_start`]. Those that were compacted in the meantime are left out.
    pub fn take_evicted(&mut self) -> Vec<Arc<Change>> {
        std::mem::take(&mut self.state.evicted)
    }

    /// Returns what [`Self::take_evicted`] would, without taking it.
    #[must_use]
    pub fn evicted(&self) -> &[Arc<Change>] {
        &self.state.evicted
    }
}

impl State {
    /// See [`Store::compact_revision`].
    pub(crate) fn oldest_readable(&self) -> Revision {
        self.compacted.max(self.etcd_compact_revision.min(self.history.start()))
    }

    /// Evicts the oldest changes until the tail fits into its memory, or is no larger than `enough`.
    pub(crate) fn evict(&mut self, enough: usize) {
        while self.is_tail_too_large() && self.history.footprint() > enough {
            self.evict_oldest();
        }
    }

    /// Evicts one batch of a tail that is too large. Other entries only keep such a tail from growing, because the
    /// archive would have to write all of it before the node could apply anything else.
    pub(crate) fn evict_batch(&mut self) {
        self.evict(self.history.footprint().saturating_sub(EVICT_BATCH_BYTES));
    }

    fn is_tail_too_large(&self) -> bool {
        self.level.archives_history() && self.history.footprint() as u64 > self.settings.history_memory()
    }

    fn evict_oldest(&mut self) {
        let has_detachments = self.history.has_detachments();
        if let Some(change) = self.pop_change() {
            if has_detachments {
                self.detachments.record(&change, &self.sessions);
            }
            self.evicted.push(change);
        }
    }

    /// Evicts the whole tail.
    pub(crate) fn evict_all(&mut self) {
        while self.history.start() < self.revision {
            self.evict_oldest();
        }
    }

    /// Compacts the history up to `target`, but not beyond the current revision. One call removes any number of
    /// archived changes, and at most one batch from the tail.
    pub(crate) fn compact(&mut self, target: Revision) {
        let mut changes = 0;
        let mut events = 0;
        while self.history.start() < target && changes.max(events) < COMPACT_BATCH {
            let Some(change) = self.pop_change() else { break };
            changes += 1;
            events += change.events.len();
        }
        self.compacted = self.compacted.max(target.min(self.history.start()));
        let compacted = self.evicted.partition_point(|change| change.revision <= self.compacted);
        self.evicted.drain(..compacted);
        if self.level.evicts_etcd_compact_revision()
            && self.history.start().next() == self.etcd_compact_revision
        {
            self.evict_oldest();
        }
    }

    /// Compacts the whole history.
    pub(crate) fn clear_history(&mut self) {
        while self.compacted < self.revision {
            self.compact(self.revision);
        }
    }

    /// Continues at a later revision, with an empty history. Nothing is known about the revisions in between.
    pub(crate) fn jump_to(&mut self, revision: Revision) {
        self.evicted.clear();
        self.history = History::after(revision);
        self.revision = revision;
        self.compacted = revision;
        self.tombstones.since = revision;
    }

    /// Removes the oldest change from the tail.
    fn pop_change(&mut self) -> Option<Arc<Change>> {
        let change = self.history.pop()?;
        if self.level.tombstones() {
            self.tombstones.record(&change, self.compacted, self.level);
        } else {
            self.tombstones.since = change.revision;
        }
        Some(change)
    }
}
