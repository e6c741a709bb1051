//! Removes versions in bounded batches: for a purge, after a policy was lowered or deleted, and when a deleted key's
//! versions expire. [`crate::Action::Advance`] continues all of these except a purge.

use super::{Scope, VersionPolicy, layout};
use crate::ids::{Key, Timestamp};
use crate::limits::DELETE_BATCH;
use crate::mvcc::record::Cause;
use crate::store::State;
use crate::txn::Txn;

impl State {
    /// Returns when [`Txn::advance_versions`] next has work to do.
    pub(crate) fn next_version_removal(&self) -> Option<Timestamp> {
        let due = self.version_policies.0.iter().filter_map(|(prefix, it)| self.removal_due(prefix, it));
        // A restored state must not change before its epoch begins.
        due.min().filter(|_| self.lineage.pending.is_none())
    }

    fn removal_due(&self, prefix: &Key, policy: &VersionPolicy) -> Option<Timestamp> {
        if policy.trim_from.is_some() {
            return Some(Timestamp(0));
        }
        self.first_deleted(prefix).map(|(at, _)| at.after(policy.keep_deleted))
    }

    /// Returns the key under a versioned prefix that has been deleted for the longest time.
    fn first_deleted(&self, prefix: &Key) -> Option<(Timestamp, Key)> {
        let (row, _) = self.keys.forward_from_prefix(layout::deleted_under(prefix)).next()?;
        layout::split_deleted(prefix, row)
    }
}

impl Txn<'_> {
    /// Runs one batch of the removals that are due, for one policy.
    pub(crate) fn advance_versions(&mut self) {
        let state = &*self.state;
        let is_due = |(prefix, policy): &(&Key, &VersionPolicy)| {
            state.lineage.pending.is_none()
                && state.removal_due(prefix, policy).is_some_and(|at| at <= state.now)
        };
        let Some((prefix, policy)) = state.version_policies.0.iter().find(is_due) else { return };
        let prefix = prefix.clone();
        let policy = policy.clone();
        match policy.trim_from.clone() {
            Some(from) => self.continue_trim(&prefix, policy, &from),
            None => self.expire_deleted(&prefix, policy),
        }
    }

    /// Applies `policy.keep` to one batch of keys, and stores the policy with the position of the next batch.
    pub(super) fn continue_trim(&mut self, prefix: &Key, mut policy: VersionPolicy, from: &Key) {
        (_, policy.trim_from) = self.trim(&Scope::Prefix(prefix.clone()), from, policy.keep);
        if policy.keep == 0 && policy.trim_from.is_none() {
            self.delete(&layout::policy_key(prefix), Cause::Command);
        } else {
            self.store_policy(prefix, &policy);
        }
    }

    fn expire_deleted(&mut self, prefix: &Key, mut policy: VersionPolicy) {
        let end = self.cost() + DELETE_BATCH;
        while self.cost() < end
            && let Some((at, key)) = self.state.first_deleted(prefix)
            && at.after(policy.keep_deleted) <= self.now()
        {
            let (deleted, row) = self.state.versions().newest(&key).expect("a deleted key has versions");
            // A rollback ignores a key that always had a session, so such keys do not limit how far it reaches.
            if row.has_been_permanent {
                policy.complete_since = policy.complete_since.max(deleted);
            }
            while self.cost() < end && self.remove_oldest(&key, row.number, 0) {}
        }
        self.store_policy(prefix, &policy);
    }

    /// Reduces one batch of keys to `keep` versions each, starting at `from`. Returns the number of versions removed,
    /// and the key at which the next batch starts.
    pub(super) fn trim(&mut self, scope: &Scope, from: &Key, keep: u64) -> (u64, Option<Key>) {
        let end = self.cost() + DELETE_BATCH;
        let mut removed = 0;
        let mut examined = 0;
        let mut next = self.state.versions().next_key(scope, from);

        while let Some(key) = next {
            let (_, row) = self.state.versions().newest(&key).expect("the key has versions");
            loop {
                if self.cost() + examined >= end {
                    return (removed, Some(key));
                }
                if !self.remove_oldest(&key, row.number, keep) {
                    break;
                }
                removed += 1;
            }

            examined += 1;
            next = self.state.versions().next_key(scope, &key.extended(&[&[0]]));
        }

        (removed, None)
    }

    /// Removes a key's oldest version if it has more than `keep`. `newest` is the number of its newest version.
    pub(super) fn remove_oldest(&mut self, key: &Key, newest: u64, keep: u64) -> bool {
        let oldest = self.state.versions().oldest(key);
        let Some((revision, row)) = oldest.filter(|(_, row)| newest - row.number >= keep) else {
            return false;
        };
        self.delete(&layout::version_key(key, revision), Cause::Command);
        self.delete(&layout::value_key(key, revision), Cause::Command);
        if let Some(at) = row.deleted_at().filter(|_| row.number == newest)
            && let Some((prefix, _)) = self.state.version_policies.above(key)
        {
            self.delete(&layout::deleted_key(prefix, at, key), Cause::Command);
        }
        true
    }
}
