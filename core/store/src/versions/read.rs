//! Reads versions, and finds the state that a key had at a revision.

use super::layout::{self, VersionRow};
use super::{Scope, VersionError, VersionPolicy};
use crate::auth::decode_stored;
use crate::command::Principal;
use crate::command::reply::Rejection;
use crate::ids::{Key, Revision, Timestamp};
use crate::mvcc::record::{Cause, Record};
use crate::store::{State, Store};
use crate::view::View;

/// The state of a key after one change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyVersion {
    pub key: Key,
    pub revision: Revision,
    /// `None` for the value that the key had before its prefix was versioned.
    pub time: Option<Timestamp>,
    /// The user or token that made the change.
    pub author: Option<Principal>,
    pub comment: Option<Box<str>>,
    pub cause: Cause,
    /// `None` if the change deleted the key.
    pub record: Option<Record>,
}

/// A key whose value or content type differs between two revisions. `None` means that the key did not exist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    pub key: Key,
    pub before: Option<Record>,
    pub after: Option<Record>,
}

/// A read-only view of the current versions and policies.
#[derive(Clone, Copy)]
pub struct Versions<'a>(&'a State);

impl Store {
    #[must_use]
    pub fn versions(&self) -> Versions<'_> {
        self.state.versions()
    }
}

impl State {
    pub(super) fn versions(&self) -> Versions<'_> {
        Versions(self)
    }
}

impl<'a> Versions<'a> {
    /// Returns the versioned prefixes with their policies, in order.
    pub fn policies(self) -> impl Iterator<Item = (&'a Key, &'a VersionPolicy)> {
        self.0.version_policies.0.iter().filter(|(_, policy)| policy.keep > 0)
    }

    /// Returns the policy that covers the whole scope, with its prefix.
    ///
    /// # Errors
    /// [`VersionError::NotVersioned`].
    pub fn policy_of(self, scope: &Scope) -> Result<(&'a Key, &'a VersionPolicy), Rejection> {
        let found = self.0.version_policies.covering(scope.first());
        found.ok_or_else(|| VersionError::NotVersioned(scope.first().clone()).into())
    }

    /// Returns the first key of the scope that has versions and is not smaller than `from`.
    #[must_use]
    pub fn next_key(self, scope: &Scope, from: &Key) -> Option<Key> {
        let (row, _) = View::of(self.0).seek(&layout::start_of(from.max(scope.first()))).next()?;
        layout::plain_key_of(row).filter(|key| scope.contains(key))
    }

    /// Returns a key's recorded versions up to and including a revision, newest first.
    pub fn up_to(self, key: &Key, revision: Revision) -> impl Iterator<Item = KeyVersion> {
        self.rows(key, revision).rev().map(move |(revision, row)| KeyVersion {
            key: key.clone(),
            revision,
            record: self.record(key, revision, &row),
            time: row.time,
            author: row.author,
            comment: row.comment,
            cause: row.cause,
        })
    }

    /// Returns the current value of a key that has not been written since its prefix was versioned. It is recorded as
    /// a version by the key's next write.
    #[must_use]
    pub fn unrecorded(self, key: &Key) -> Option<KeyVersion> {
        let record = self.0.keys.get(key).filter(|_| self.newest(key).is_none())?;
        Some(KeyVersion {
            key: key.clone(),
            revision: record.mod_revision,
            time: None,
            author: None,
            comment: None,
            cause: Cause::Command,
            record: Some(Record::clone(record)),
        })
    }

    /// Checks that the keys of the scope that have no versions were the same at `revision` as they are now.
    ///
    /// # Errors
    /// The scope is not versioned, or the revision is too old, in the future, or was lost by a restore.
    pub fn check_revision(self, scope: &Scope, revision: Revision) -> Result<(), Rejection> {
        let (_, policy) = self.policy_of(scope)?;
        self.check_exists(revision)?;
        let known_since = match scope {
            // `record_at` checks a key that has versions.
            Scope::Key(key) if self.newest(key).is_some() => Revision(0),
            Scope::Key(key) if let Some(record) = self.0.keys.get(key) => record.mod_revision,
            Scope::Key(_) | Scope::Prefix(_) => policy.complete_since,
        };
        if revision < known_since {
            return Err(VersionError::Gone(scope.first().clone(), known_since).into());
        }
        Ok(())
    }

    /// Rejects a revision that is in the future, or that a restore has lost.
    pub(super) fn check_exists(self, revision: Revision) -> Result<(), Rejection> {
        if revision > self.0.revision {
            return Err(Rejection::FutureRevision(self.0.revision));
        }
        match self.0.restore_that_lost(revision) {
            Some((_, epoch)) => Err(Rejection::EpochChanged(epoch)),
            None => Ok(()),
        }
    }

    /// Compares two revisions of a key that [`Self::next_key`] returned.
    ///
    /// # Errors
    /// [`VersionError::Gone`] if the version at one of the revisions is no longer kept.
    pub(crate) fn difference(
        self,
        key: &Key,
        from: Revision,
        to: Revision,
    ) -> Result<Option<Difference>, Rejection> {
        let before = self.record_at(key, from)?;
        let after = self.record_at(key, to)?;
        let is_same = match (&before, &after) {
            (Some(before), Some(after)) => {
                before.mod_revision == after.mod_revision || same_contents(before, after)
            }
            (before, after) => before.is_none() && after.is_none(),
        };
        Ok((!is_same).then(|| Difference { key: key.clone(), before, after }))
    }

    /// Compares two revisions of a key in a scope. A prefix leaves out a key whose version is gone if a rollback ignores
    /// that key.
    ///
    /// # Errors
    /// [`VersionError::Gone`] if the version at one of the revisions is no longer kept.
    pub fn difference_within(
        self,
        scope: &Scope,
        key: &Key,
        [from, to]: [Revision; 2],
    ) -> Result<Option<Difference>, Rejection> {
        match self.difference(key, from, to) {
            Err(_) if matches!(scope, Scope::Prefix(_)) && self.is_transient(key) => Ok(None),
            found => found,
        }
    }

    /// Returns whether a rollback leaves a key alone whatever its past: it has a session now, or it always had one.
    pub(super) fn is_transient(self, key: &Key) -> bool {
        self.0.keys.get(key).is_some_and(|record| record.session().is_some())
            || self.newest(key).is_some_and(|(_, row)| !row.has_been_permanent)
    }

    fn record_at(self, key: &Key, at: Revision) -> Result<Option<Record>, Rejection> {
        if let Some((revision, row)) = self.rows(key, at).next_back() {
            return Ok(self.record(key, revision, &row));
        }
        let (oldest, row) = self.oldest(key).expect("the key has versions");
        if (row.absent_since..row.first).contains(&at) {
            return Ok(None);
        }
        Err(VersionError::Gone(key.clone(), oldest).into())
    }

    fn record(self, key: &Key, revision: Revision, row: &VersionRow) -> Option<Record> {
        let (create_revision, version, session) = row.written?;
        let stored = self.0.keys.get(&layout::value_key(key, revision)).or_else(|| self.0.keys.get(key));
        let Record { value, content_type, .. } = Record::clone(stored.expect("every version has a value"));
        let lifetime = crate::KeyLifetime::of(session, row.deadline);
        Some(Record { value, content_type, create_revision, mod_revision: revision, version, lifetime })
    }

    pub(super) fn newest(self, key: &Key) -> Option<(Revision, VersionRow)> {
        self.rows(key, Revision(u64::MAX)).next_back()
    }

    pub(super) fn oldest(self, key: &Key) -> Option<(Revision, VersionRow)> {
        self.rows(key, Revision(u64::MAX)).next()
    }

    fn rows(self, key: &Key, upto: Revision) -> impl DoubleEndedIterator<Item = (Revision, VersionRow)> {
        let end = layout::version_key(key, upto).extended(&[&[0]]);
        let rows = View::of(self.0).span(&layout::versions_of(key), Some(&end));
        rows.map(|(row, record)| (layout::revision_of(row), decode_stored(&record.value)))
    }
}

pub(super) fn same_contents(one: &Record, other: &Record) -> bool {
    one.content_type == other.content_type && one.value == other.value && one.deadline() == other.deadline()
}
