//! Reports this node's history: its size, and the part that should be compacted.

use coracle_store::{Revision, Timestamp};

use super::Node;
use crate::messages::history::{RetentionLimits, RetentionReport, RevisionRange};
use crate::state::inner::NodeInner;
use crate::status::HistoryStatus;
use crate::storage::archive::{Excess, Extent};

impl Node {
    /// Returns the size of this node's history, in memory and on disk.
    #[must_use]
    pub fn history_status(&self) -> HistoryStatus {
        let (tail, archive) = {
            let applied = self.0.shared.read();
            (applied.store.history(), self.0.shared.archive.stats())
        };
        HistoryStatus {
            oldest: self.oldest_time(),
            changes: tail.changes as u64 + archive.changes,
            bytes: tail.bytes as u64 + archive.bytes,
            memory_bytes: tail.bytes as u64,
            disk_bytes: archive.disk_bytes,
            missing_changes: archive.missing_changes,
            damaged_blocks: archive.damaged_blocks,
            write_errors: archive.write_errors,
        }
    }
}

impl NodeInner {
    /// Returns the retained changes that this node lacks, oldest first.
    pub fn missing_history(&self) -> Vec<RevisionRange> {
        self.shared.archive.holes().into_iter().map(|(after, upto)| RevisionRange { after, upto }).collect()
    }

    pub async fn retention_report(&self, limits: RetentionLimits) -> RetentionReport {
        // Under one lock, so that no change is counted both in memory and in the archive.
        let (compacted, tail_bytes, extents) = {
            let applied = self.shared.read();
            let store = &applied.store;
            (store.archive_start(), store.history().bytes as u64, self.shared.archive.extents())
        };

        let budget = self.history_budget.get();
        let share = if limits.is_default_size { budget.default_share } else { u64::MAX };
        let max_bytes = limits.bytes.saturating_sub(tail_bytes).min(history_that_fits(&extents, share));

        let by_age = Excess { changes: 0, bytes: 0, before: limits.horizon };
        let by_age = self.shared.archive.cut(compacted, by_age).await;
        let mut by_size = self.cut_to_size(&extents, max_bytes).await;
        let mut crowded_out = self.cut_to_size(&extents, history_that_fits(&extents, budget.available)).await;

        // Changes that were removed meanwhile count in `extents` but not in a cut, which then goes too far.
        let start = |extents: &[Extent]| extents.first().map(|extent| extent.after);
        if start(&self.shared.archive.extents()) != start(&extents) {
            by_size = Revision(0);
            crowded_out = Revision(0);
        }

        RetentionReport { expired: by_age.max(by_size), crowded_out, missing: self.missing_history() }
    }

    /// Returns the revision after which the archive has at most `max_bytes` of changes.
    async fn cut_to_size(&self, extents: &[Extent], max_bytes: u64) -> Revision {
        let mut bytes = 0;
        for extent in extents.iter().rev() {
            bytes += extent.bytes;
            if bytes > max_bytes {
                let excess = Excess { changes: 0, bytes: bytes - max_bytes, before: Timestamp(0) };
                return self.shared.archive.cut(extent.after, excess).await.min(extent.last);
            }
        }
        Revision(0)
    }
}

/// Estimates the size of the newest changes that fit into `disk_bytes` of files. Returns `u64::MAX` if all of them fit.
///
/// Each file counts with its own size, because old and new changes may compress very differently.
fn history_that_fits(extents: &[Extent], disk_bytes: u64) -> u64 {
    let written = extents.iter().filter(|extent| extent.disk_bytes > 0);
    let (all_bytes, all_on_disk) =
        written.fold((1, 1), |(bytes, on_disk), it| (bytes + it.bytes, on_disk + it.disk_bytes));

    let mut fitting = 0;
    let mut left = disk_bytes;
    for (age, extent) in extents.iter().rev().enumerate() {
        let is_unwritten = age == 0 && extent.disk_bytes == 0;
        let size = if is_unwritten {
            scaled(extent.bytes, all_on_disk, all_bytes).max(1)
        } else {
            extent.disk_bytes
        };

        if size > left {
            return fitting + scaled(extent.bytes, left, size);
        }
        fitting += extent.bytes;
        left -= size;
    }

    u64::MAX
}

fn scaled(value: u64, numerator: u64, denominator: u64) -> u64 {
    u64::try_from(u128::from(value) * u128::from(numerator) / u128::from(denominator)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds extents, oldest first, from the sizes of their changes and of their files.
    fn extents(sizes: &[(u64, u64)]) -> Vec<Extent> {
        let time = Timestamp(0);
        let extent = |(&(bytes, disk_bytes), n)| Extent {
            after: Revision(n),
            last: Revision(n + 1),
            first_time: time,
            last_time: time,
            bytes,
            disk_bytes,
        };
        sizes.iter().zip(0..).map(extent).collect()
    }

    #[test]
    fn files_count_with_their_own_compression_ratio() {
        assert_eq!(history_that_fits(&extents(&[(1000, 1000), (1000, 10), (1000, 10)]), 520), 2500);
        assert_eq!(history_that_fits(&extents(&[(1000, 10), (1000, 10), (1000, 1000)]), 520), 520);
    }

    #[test]
    fn history_that_fits_whole_has_no_limit() {
        assert_eq!(history_that_fits(&extents(&[(1000, 100), (1000, 100)]), 200), u64::MAX);
        assert_eq!(history_that_fits(&[], 0), u64::MAX);
    }

    #[test]
    fn unwritten_changes_count_with_the_average_ratio() {
        assert_eq!(history_that_fits(&extents(&[(999, 99), (500, 0)]), 25), 250);
        assert_eq!(history_that_fits(&extents(&[(999, 99), (1, 0)]), 0), 0);
    }
}
