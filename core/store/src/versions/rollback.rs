//! Rolls a key or a prefix back to a revision. The rollback is an ordinary write, so it adds versions and removes none
//! but the oldest.

use super::{Difference, RolledBack, Scope, VersionError};
use crate::command::reply::Rejection;
use crate::ids::Revision;
use crate::limits::{ROLLBACK_BYTES, ROLLBACK_KEYS};
use crate::mvcc::record::{Cause, Record};
use crate::txn::{RecordDraft, Txn};
use crate::validation::check_bounds;

impl Txn<'_> {
    pub(super) fn restore_versions(
        &mut self,
        scope: &Scope,
        revision: Revision,
        if_unchanged_since: Option<Revision>,
    ) -> Result<RolledBack, Rejection> {
        let (differences, skipped) = self.differences(scope, revision, if_unchanged_since)?;
        let mut done = RolledBack { skipped, ..RolledBack::default() };
        for Difference { key, before, after } in differences {
            // Such a key stands for a live client. Restoring it would make it permanent, and deleting it would release
            // what the client believes that it holds.
            if before.iter().chain(&after).any(|record| record.session().is_some()) {
                done.skipped += 1;
            } else if let Some(Record { value, content_type, lifetime, .. }) =
                before.filter(|record| record.deadline().is_none_or(|at| at > self.now()))
            {
                self.write(key, RecordDraft { value, content_type, lifetime }, Cause::Command);
                done.written += 1;
            } else {
                // The key did not exist then, or that version's deadline has passed since.
                done.deleted += u64::from(self.delete(&key, Cause::Command));
            }
        }

        Ok(done)
    }

    /// Compares the scope at `revision` with its current state. Transient keys count towards the limit on keys, which
    /// bounds the time of the scan. Otherwise they cannot fail the rollback, and those that may differ are only counted.
    fn differences(
        &self,
        scope: &Scope,
        revision: Revision,
        if_unchanged_since: Option<Revision>,
    ) -> Result<(Vec<Difference>, u64), Rejection> {
        let versions = self.state.versions();
        versions.check_revision(scope, revision)?;
        if_unchanged_since.map_or(Ok(()), |since| versions.check_exists(since))?;

        let mut differences = Vec::new();
        let mut skipped = 0;
        let mut keys = 0;
        let mut bytes = 0;
        // Of the keys whose version is gone, the one that reaches back the least.
        let mut gone = None;
        let mut from = scope.first().clone();

        while let Some(key) = versions.next_key(scope, &from) {
            from = key.extended(&[&[0]]);
            keys += 1;
            check_bounds("rollback_keys", keys, 0..=ROLLBACK_KEYS)?;

            let (changed, _) = versions.newest(&key).expect("the key has versions");
            let difference = || versions.difference(&key, revision, self.state.revision);
            if versions.is_transient(&key) {
                skipped += u64::from(changed > revision && difference() != Ok(None));
            } else if if_unchanged_since.is_some_and(|since| changed > since) {
                return Err(Rejection::RevisionMismatch(key, changed));
            } else if changed > revision {
                let old = versions.up_to(&key, revision).next().and_then(|version| version.record);
                bytes += old.map_or(0, |record| record.value.len());
                check_bounds("rollback_bytes", bytes, 0..=ROLLBACK_BYTES)?;
                match difference() {
                    Ok(found) => differences.extend(found),
                    Err(_) => gone = gone.max(versions.oldest(&key).map(|(oldest, _)| (oldest, key))),
                }
            }
        }

        match gone {
            Some((oldest, key)) => Err(VersionError::Gone(key, oldest).into()),
            None => Ok((differences, skipped)),
        }
    }
}
