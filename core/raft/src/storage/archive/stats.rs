//! Reports the size and the health of the archive, from memory.

use std::sync::atomic::{AtomicU64, Ordering};

use coracle_store::{Revision, Timestamp};

use super::Archive;

#[derive(Default)]
pub(super) struct Counters {
    pub written_bytes: AtomicU64,
    pub blocks_read: AtomicU64,
    pub damaged_blocks: AtomicU64,
    pub write_errors: AtomicU64,
    pub dropped_changes: AtomicU64,
    pub fetched_changes: AtomicU64,
    pub sealed_segments: AtomicU64,
    pub deleted_segments: AtomicU64,
}

/// The state of an archive, and its counters since the node started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ArchiveStats {
    /// The retained changes that this node has, written or queued.
    pub changes: u64,
    /// Their size, as [`coracle_store::Change::bytes`] counts. It follows a compaction once the writer has run.
    pub bytes: u64,
    /// The length of all files.
    pub disk_bytes: u64,
    pub segments: u64,
    /// The part of `bytes` that is not written yet.
    pub queued_bytes: u64,
    /// The retained changes that this node lacks.
    pub missing_changes: u64,
    /// The last write failed because the disk is full.
    pub is_full: bool,
    /// The last write failed, for any reason.
    pub is_failing: bool,
    pub written_bytes: u64,
    pub blocks_read: u64,
    /// Failed reads of a block or an index that led to a check of their segment.
    pub damaged_blocks: u64,
    pub write_errors: u64,
    /// Changes that were dropped from the queue because they could not be written.
    pub dropped_changes: u64,
    /// Changes from peers that have filled holes.
    pub fetched_changes: u64,
    pub sealed_segments: u64,
    pub deleted_segments: u64,
}

/// Consecutive revisions that the archive has: those after `after`, up to and including `last`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Extent {
    pub after: Revision,
    pub last: Revision,
    pub first_time: Timestamp,
    pub last_time: Timestamp,
    /// As [`coracle_store::Change::bytes`] counts.
    pub bytes: u64,
    /// The disk space that a compaction up to `last` frees, in addition to that of the earlier extents.
    pub disk_bytes: u64,
}

impl Archive {
    #[must_use]
    pub fn stats(&self) -> ArchiveStats {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let counters = &self.shared.counters;
        let is_failing = self.shared.failing_since().is_some();
        let catalog = self.shared.catalog();
        let missing_changes = catalog.holes().iter().map(|(after, upto)| upto.0 - after.0).sum();

        ArchiveStats {
            changes: catalog.end.0.saturating_sub(catalog.compacted.0) - missing_changes,
            bytes: catalog.retained_parts().iter().map(|part| part.run.bytes).sum::<u64>()
                + catalog.queued_bytes,
            disk_bytes: catalog.segments.values().map(|segment| segment.length + segment.index_bytes).sum(),
            segments: catalog.segments.len() as u64,
            queued_bytes: catalog.queued_bytes,
            missing_changes,
            is_full: self.is_full(),
            is_failing,
            written_bytes: count(&counters.written_bytes),
            blocks_read: count(&counters.blocks_read),
            damaged_blocks: count(&counters.damaged_blocks),
            write_errors: count(&counters.write_errors),
            dropped_changes: count(&counters.dropped_changes),
            fetched_changes: count(&counters.fetched_changes),
            sealed_segments: count(&counters.sealed_segments),
            deleted_segments: count(&counters.deleted_segments),
        }
    }

    /// Returns the retained revisions that this node lacks, as ranges `(after, upto]`, oldest first.
    #[must_use]
    pub fn holes(&self) -> Vec<(Revision, Revision)> {
        self.shared.catalog().holes()
    }

    /// Returns about one extent per segment, and one for the queue, oldest first. The first may be partly compacted.
    #[must_use]
    pub fn extents(&self) -> Vec<Extent> {
        let catalog = self.shared.catalog();
        let mut counted = std::collections::BTreeSet::new();
        let newest_first = catalog.retained_parts().iter().rev().map(|part| {
            let segment = catalog.segments.get(&part.segment).filter(|_| counted.insert(part.segment));
            let super::block::Run { after, last, first_time, last_time, bytes } = part.run;
            let disk_bytes = segment.map_or(0, |segment| segment.length + segment.index_bytes);
            Extent { after, last, first_time, last_time, bytes, disk_bytes }
        });

        let queue = catalog.queue.front().zip(catalog.queue.back()).map(|(first, last)| Extent {
            after: catalog.queue_start(),
            last: catalog.end,
            first_time: first.time,
            last_time: last.time,
            bytes: catalog.queued_bytes,
            disk_bytes: 0,
        });

        let mut extents: Vec<Extent> = queue.into_iter().chain(newest_first).collect();
        extents.reverse();
        extents
    }

    /// Returns the time of the oldest change that the archive has. It follows a compaction once the writer has run.
    #[must_use]
    pub fn oldest_time(&self) -> Option<Timestamp> {
        let catalog = self.shared.catalog();
        let written = catalog.retained_parts().first().map(|part| part.run.first_time);
        written.or(catalog.queue.front().map(|change| change.time))
    }

    /// Returns the size at which a segment is sealed, as [`coracle_store::Change::bytes`] counts.
    #[must_use]
    pub fn segment_bytes(&self) -> u64 {
        self.shared.segment_bytes
    }
}
