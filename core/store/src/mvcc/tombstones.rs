//! Keeps a bounded record of the plain keys whose deletion has left the tail of the history.
//!
//! A key that still exists shows its last change in `mod_revision`; a deleted key leaves nothing behind. Together, the
//! live keys and the tombstones let `GapCheck` prove that a range did not change during compacted revisions.
//!
//! When there are too many tombstones, the busiest groups of keys are each replaced by one tombstone for their common
//! prefix. For example, 20,000 deleted keys `jobs/<id>` may become `jobs/0*` to `jobs/f*`, while `config/old` stays
//! exact. A prefix tombstone only says that *some* key under it was deleted, so it can cause a needless `compacted`
//! error but never a missed event.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use minicbor::{Decode, Encode};

use crate::feature_level::FeatureLevel;
use crate::ids::{Key, ResourceType, Revision};
use crate::mvcc::record::Change;

/// Above this many tombstones, they are merged down to half of it. Part of the state machine's rules.
const CAPACITY: usize = 16_384;
/// A longer key is recorded as a prefix of this many bytes. This also bounds the recursion of [`merge`].
const KEY_BYTES: usize = 256;
/// The first byte of a tombstone's row in the table of changes. The key of a chunk is a revision, which never starts
/// with it.
const ROW_TAG: u8 = 0xff;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Tombstone {
    /// The last deletion.
    #[n(0)]
    pub revision: Revision,
    /// Whether it stands for all keys that start with its key. No other tombstone is under such a prefix.
    #[n(1)]
    pub is_prefix: bool,
    /// There was no deletion between these two revisions, both exclusive. The first was compacted when the second was
    /// recorded. Without this, a deletion that is still in the archive would hide when the earlier ones happened.
    /// `None` if the tombstone was recorded below feature level 8.
    #[n(2)]
    pub quiet: Option<(Revision, Revision)>,
}

impl Tombstone {
    /// Returns the newest revision up to `upto` that may have a deletion, or 0.
    pub fn last_deletion(&self, upto: Revision) -> Revision {
        match self.quiet {
            Some((earlier, later)) if upto < later => earlier,
            _ => self.revision,
        }
    }
}

#[derive(Default)]
pub(crate) struct Tombstones {
    /// Every deletion after this revision, up to the start of the tail, is covered.
    pub since: Revision,
    by_key: BTreeMap<Key, Tombstone>,
    /// Keys whose rows differ from the last checkpoint.
    unsaved: BTreeSet<Key>,
}

impl Tombstones {
    /// Records the deletions of a change that is leaving the tail.
    pub fn record(&mut self, change: &Change, compacted: Revision, level: FeatureLevel) {
        let deleted = change
            .events
            .iter()
            .filter(|it| it.record.is_none() && it.key.resource_type() == ResourceType::KV);

        for event in deleted {
            let (key, is_prefix) = match self.covering(&event.key) {
                Some((prefix, _)) => (prefix.clone(), true),
                None if event.key.as_bytes().len() > KEY_BYTES => (truncated(&event.key, KEY_BYTES), true),
                None => (event.key.clone(), false),
            };

            self.unsaved.insert(key.clone());
            let quiet = match self.by_key.get(&key) {
                _ if !level.archives_history() => None,
                Some(old) if old.revision > compacted => old.quiet,
                old => Some((old.map_or(Revision(0), |old| old.revision), change.revision)),
            };

            self.by_key.insert(key, Tombstone { revision: change.revision, is_prefix, quiet });
            if self.by_key.len() > CAPACITY {
                self.shrink();
            }
        }
    }

    /// The tombstones that may concern a key in `start..end`, which must not be empty.
    pub fn overlapping(&self, start: &Key, end: &Key) -> impl Iterator<Item = (&Key, &Tombstone)> {
        let before = self.covering(start).filter(|(prefix, _)| *prefix < start);
        before.into_iter().chain(self.by_key.range::<Key, _>(start..end))
    }

    /// The prefix tombstone that a key is under.
    fn covering(&self, key: &Key) -> Option<(&Key, &Tombstone)> {
        let previous = self.by_key.range::<Key, _>((Bound::Unbounded, Bound::Included(key))).next_back();
        previous.filter(|(prefix, it)| it.is_prefix && key.as_bytes().starts_with(prefix.as_bytes()))
    }

    fn shrink(&mut self) {
        let all: Vec<_> = std::mem::take(&mut self.by_key).into_iter().collect();
        let mut kept = Vec::with_capacity(CAPACITY / 2);
        merge(&all, CAPACITY / 2, &mut |group, merged| {
            if let Some(merged) = merged {
                self.unsaved.extend(group.iter().chain([&merged]).map(|(key, _)| key.clone()));
                kept.push(merged);
            } else {
                kept.extend_from_slice(group);
            }
        });
        self.by_key = kept.into_iter().collect();
    }

    /// The rows to write or remove since the last call, in key order.
    pub fn take_unsaved(&mut self) -> Vec<(Key, Option<Tombstone>)> {
        let with_state = |key| {
            let tombstone = self.by_key.get(&key).copied();
            (key, tombstone)
        };
        std::mem::take(&mut self.unsaved).into_iter().map(with_state).collect()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Key, &Tombstone)> {
        self.by_key.iter()
    }

    /// Loads a row for which [`is_row`] holds. Returns `None` if it is damaged.
    pub fn load(&mut self, row_key: &[u8], value: &[u8]) -> Option<()> {
        self.by_key.insert(Key::from_bytes(row_key.get(1..)?)?, minicbor::decode(value).ok()?);
        Some(())
    }
}

pub(crate) fn row_key(key: &Key) -> Vec<u8> {
    [&[ROW_TAG], key.as_bytes()].concat()
}

pub(crate) fn is_row(row_key: &[u8]) -> bool {
    row_key.first() == Some(&ROW_TAG)
}

type TombstoneEntry = (Key, Tombstone);

/// Reduces sorted tombstones to at most `budget`, which is at least 1. Calls `emit` with each group, and with its
/// replacement if it is merged.
///
/// The budget is divided evenly among the branches after the common prefix, and what a small branch does not need goes
/// to the larger ones. So one busy prefix does not cost the other prefixes their precision.
fn merge(
    group: &[TombstoneEntry],
    budget: usize,
    emit: &mut dyn FnMut(&[TombstoneEntry], Option<TombstoneEntry>),
) {
    if group.len() <= budget {
        return emit(group, None);
    }

    let first = &group[0].0;
    let last = &group[group.len() - 1].0;
    let common = first.as_bytes().iter().zip(last.as_bytes()).take_while(|(a, b)| a == b).count();
    let mut branches: Vec<_> =
        group.chunk_by(|(a, _), (b, _)| a.as_bytes().get(common) == b.as_bytes().get(common)).collect();

    if branches.len() > budget {
        let revision = group.iter().map(|(_, it)| it.revision).max().unwrap_or_default();
        // A tombstone from before the archive has no interval, but it has been quiet since its revision.
        let earlier = group.iter().map(|(_, it)| it.quiet.map_or(it.revision, |(earlier, _)| earlier)).max();
        let later = group.iter().filter_map(|(_, it)| it.quiet).map(|(_, later)| later).min();
        let quiet = earlier.zip(later);
        return emit(group, Some((truncated(first, common), Tombstone { revision, is_prefix: true, quiet })));
    }

    branches.sort_by_key(|branch| branch.len());
    let mut left = budget;
    for (done, branch) in branches.iter().enumerate() {
        let share = branch.len().min(left / (branches.len() - done));
        merge(branch, share, emit);
        left -= share;
    }
}

fn truncated(key: &Key, bytes: usize) -> Key {
    Key::from_bytes(&key.as_bytes()[..bytes]).expect("all keys share their resource type byte")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Merges a tombstone of level 7, at revision 3, with one at revision 9.
    fn merged_with(quiet: Option<(Revision, Revision)>) -> Tombstone {
        let group = [(b"a", 3, None), (b"b", 9, quiet)].map(|(name, at, quiet)| {
            (Key::new(ResourceType::KV, name), Tombstone { revision: Revision(at), is_prefix: false, quiet })
        });
        let mut result = None;
        merge(&group, 1, &mut |_, merged| result = merged);
        result.unwrap().1
    }

    #[test]
    fn merging_with_a_tombstone_of_level_7_keeps_the_quiet_interval() {
        let merged = merged_with(Some((Revision(0), Revision(9))));
        assert_eq!([8, 9].map(|upto| merged.last_deletion(Revision(upto)).0), [3, 9]);
        assert_eq!(merged_with(None).quiet, None);
    }
}
