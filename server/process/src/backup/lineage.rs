//! Determines which backups in a directory are earlier states of the same cluster incarnation
//! (`docs/internals/design/membership.md`).
//!
//! The cluster id is not enough: a cluster that is bootstrapped again from the same member list and token has the same
//! id. From feature level 7 on, a backup records its incarnation. Older backups are classified by the rule that, within
//! one history, the revision never decreases as log time passes.

use coracle_raft::storage::snapshot::SnapshotHeadRow;
use coracle_store::{Incarnation, Revision, Store, Timestamp};

/// The state that a backup or a node has, as far as rotation needs it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BackupState {
    /// The incarnation, and the revision at which it was set.
    pub incarnation: Option<(Incarnation, Revision)>,
    /// Log time.
    pub time: Timestamp,
    pub revision: Revision,
    pub hash: u128,
}

impl From<&SnapshotHeadRow> for BackupState {
    fn from(head: &SnapshotHeadRow) -> Self {
        Self { incarnation: head.incarnation, time: head.time, revision: head.revision, hash: head.hash() }
    }
}

impl From<&Store> for BackupState {
    fn from(store: &Store) -> Self {
        let incarnation = store.incarnation().zip(store.incarnation_revision());
        Self { incarnation, time: store.now(), revision: store.revision(), hash: store.hash() }
    }
}

impl BackupState {
    /// Orders the states of one history.
    pub fn position(&self) -> (Timestamp, Revision) {
        (self.time, self.revision)
    }

    fn can_precede(&self, later: &Self) -> bool {
        self.revision < later.revision || (self.revision, self.hash) == (later.revision, later.hash)
    }
}

/// Backups as seen from one state. Each is an index into the list that was examined.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Lineage {
    /// Earlier states of the same history, the newest first.
    pub ancestors: Vec<usize>,
    /// The oldest ancestor, if it is the only evidence that the backups before it are of another history. It must stay.
    pub marker: Option<usize>,
    /// Backups of another history, or of an unknown one.
    pub foreign: Vec<usize>,
}

impl Lineage {
    /// `backups` have the cluster id of `state`, and are sorted by [`BackupState::position`].
    pub fn of(state: &BackupState, backups: &[BackupState]) -> Self {
        let newest_first = |incarnation, until: &BackupState| -> Vec<usize> {
            let matches =
                |it: &BackupState| it.incarnation == incarnation && it.position() <= until.position();
            (0..backups.len()).rev().filter(|index| matches(&backups[*index])).collect()
        };

        let mut lineage = Self::default();
        let mut oldest = state;
        // First those of this incarnation, then those from before the cluster had one.
        for incarnation in state.incarnation.map(Some).into_iter().chain([None]) {
            let limit = state.incarnation.filter(|_| incarnation.is_none()).map(|(_, revision)| revision);
            for index in newest_first(incarnation, oldest) {
                let backup = &backups[index];
                if limit.is_some_and(|limit| backup.revision > limit) {
                    return lineage.with_foreign(state, backups);
                }
                if !backup.can_precede(oldest) {
                    lineage.marker = lineage.ancestors.last().copied();
                    return lineage.with_foreign(state, backups);
                }
                lineage.ancestors.push(index);
                oldest = backup;
            }
        }
        lineage.with_foreign(state, backups)
    }

    fn with_foreign(mut self, state: &BackupState, backups: &[BackupState]) -> Self {
        // A backup from a lagging node is older than others of its own incarnation.
        let is_later = |it: &BackupState| {
            state.incarnation.is_some() && it.incarnation == state.incarnation && state.can_precede(it)
        };
        let is_foreign = |index: &usize| !self.ancestors.contains(index) && !is_later(&backups[*index]);
        self.foreign = (0..backups.len()).filter(is_foreign).collect();
        self
    }

    /// The ancestors to delete so that `keep` of them remain, not counting the marker. The oldest first.
    pub fn surplus(&self, keep: usize) -> impl Iterator<Item = usize> {
        self.ancestors.iter().copied().skip(keep).rev().filter(|index| Some(*index) != self.marker)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The incarnation with its first revision, the log time, and the revision.
    type Saved = (Option<(u64, u64)>, u64, u64);

    fn state((incarnation, time, revision): Saved) -> BackupState {
        let incarnation = incarnation.map(|(id, since)| (Incarnation(id), Revision(since)));
        BackupState { incarnation, time: Timestamp(time), revision: Revision(revision), hash: 0 }
    }

    /// The revisions that remain if these are saved in turn, and two are kept.
    fn remaining(saves: &[Saved]) -> Vec<u64> {
        let mut backups: Vec<BackupState> = Vec::new();
        for new in saves.iter().copied().map(state) {
            let surplus: Vec<usize> = Lineage::of(&new, &backups).surplus(1).collect();
            for index in surplus.into_iter().rev() {
                backups.remove(index);
            }
            backups.push(new);
            backups.sort_by_key(BackupState::position);
        }
        backups.iter().map(|backup| backup.revision.0).collect()
    }

    const A: Option<(u64, u64)> = Some((1, 0));
    const B: Option<(u64, u64)> = Some((2, 0));

    #[test]
    fn another_incarnation_deletes_nothing_even_at_higher_revisions() {
        for old in [A, None] {
            assert_eq!(remaining(&[(old, 1, 0), (old, 2, 5), (B, 3, 7), (B, 4, 8), (B, 5, 9)]), [0, 5, 8, 9]);
        }
        assert_eq!(
            remaining(&[(A, 1, 4), (A, 2, 5), (None, 3, 7), (None, 4, 8), (None, 5, 9)]),
            [4, 5, 8, 9]
        );
    }

    #[test]
    fn an_upgraded_cluster_rotates_its_earlier_backups() {
        let upgraded = Some((1, 6));
        assert_eq!(remaining(&[(None, 1, 4), (None, 2, 5), (upgraded, 3, 7)]), [5, 7]);
        assert_eq!(remaining(&[(None, 1, 4), (None, 2, 5), (upgraded, 3, 7), (upgraded, 4, 8)]), [7, 8]);
    }

    #[test]
    fn backups_before_a_revision_drop_are_never_deleted() {
        for it in [None, A] {
            let saves = [(it, 1, 4), (it, 2, 5), (it, 3, 1), (it, 4, 6), (it, 5, 7), (it, 6, 8), (it, 7, 9)];
            assert_eq!(remaining(&saves), [4, 5, 1, 8, 9]);
        }
    }

    #[test]
    fn another_state_at_the_same_revision_is_another_history() {
        let other = BackupState { hash: 1, ..state((None, 2, 5)) };
        assert_eq!(Lineage::of(&other, &[state((None, 1, 5))]).foreign, [0]);
    }

    #[test]
    fn a_stale_backup_does_not_push_out_a_newer_one() {
        assert_eq!(remaining(&[(A, 5, 8), (A, 6, 9), (A, 1, 2)]), [2, 8, 9]);
        assert_eq!(remaining(&[(A, 5, 8), (A, 6, 9), (A, 1, 2), (A, 7, 10)]), [9, 10]);
        assert_eq!(Lineage::of(&state((A, 1, 2)), &[state((A, 5, 8))]), Lineage::default());
    }

    #[test]
    fn a_cluster_whose_disks_come_back_continues_its_own_rotation() {
        for empty in [B, None] {
            assert_eq!(remaining(&[(A, 1, 4), (A, 2, 5), (empty, 3, 0), (A, 4, 6)]), [5, 0, 6]);
        }
    }
}
