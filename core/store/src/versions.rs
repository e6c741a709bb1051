//! Keeps the last versions of each key under a versioned prefix, and rolls keys back to them
//! (`docs/internals/design/storage.md`). Requires feature level 8.
//!
//! Versions are internal keys of [`ResourceType::VERSIONS`](crate::ResourceType::VERSIONS), written by the entry that
//! changes the plain key. They are therefore in the quota, the state hash, checkpoints and backups like any other key,
//! and compacting the history does not affect them.
//!
//! - Versioned prefixes do not overlap, so a key has at most one policy.
//! - A key's versions are consecutive: only the oldest is ever removed.
//! - The newest version is the key's current state, so its value is not stored a second time.
//! - A key without versions has not changed since its policy's `complete_since`, or only with a session.

mod layout;
mod read;
mod record;
mod rollback;
mod trim;

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use crate::auth::{NameSet, decode_stored};
use crate::cbor;
use crate::command::reply::{Outcome, Rejection};
use crate::ids::{Key, Millis, Revision};
use crate::limits::{KEEP_DELETED_MS, KEY_BYTES, KEY_VERSIONS, VERSIONED_PREFIXES};
use crate::mvcc::record::Record;
use crate::quota::Purpose;
use crate::txn::Txn;
use crate::validation::{check_bounds, check_existing_key, check_resource_type};

pub use layout::policy_key;
pub(crate) use layout::rows_of;
pub use read::{Difference, KeyVersion, Versions};

/// One plain key, or all plain keys with a prefix.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Scope {
    #[n(0)]
    Key(#[n(0)] Key),
    #[n(1)]
    Prefix(#[n(0)] Key),
}

impl Scope {
    /// Returns the key or the prefix.
    #[must_use]
    pub fn first(&self) -> &Key {
        let (Self::Key(first) | Self::Prefix(first)) = self;
        first
    }

    #[must_use]
    pub fn contains(&self, key: &Key) -> bool {
        match self {
            Self::Key(only) => only == key,
            Self::Prefix(prefix) => key.as_bytes().starts_with(prefix.as_bytes()),
        }
    }

    /// Converts the scope to the form that rules are checked against.
    #[must_use]
    pub fn names(&self) -> NameSet {
        match self {
            Self::Key(key) => NameSet::One(key.clone()),
            Self::Prefix(prefix) => NameSet::Prefix(prefix.clone()),
        }
    }
}

/// A command on versions.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum VersionCommand {
    /// Start to keep versions under a prefix, or change how many are kept.
    #[n(0)]
    SetPolicy {
        #[n(0)]
        prefix: Key,
        #[n(1)]
        keep: u64,
        #[n(2)]
        keep_deleted: Millis,
    },
    /// Stop keeping versions under a prefix, and remove those that it has.
    #[n(1)]
    DeletePolicy(#[n(0)] Key),
    /// Remove one batch of versions, except the newest of each key.
    #[n(2)]
    Purge {
        #[n(0)]
        scope: Scope,
        /// The key at which the previous batch stopped.
        #[n(1)]
        from: Option<Key>,
    },
    /// Give every key of the scope the value that it had at `revision`, as one new revision.
    #[n(3)]
    Rollback {
        #[n(0)]
        scope: Scope,
        #[n(1)]
        revision: Revision,
        /// Reject the command if a key of the scope has a version after this revision.
        #[n(2)]
        if_unchanged_since: Option<Revision>,
    },
}

/// The result of a [`VersionCommand`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum VersionOutcome {
    #[n(0)]
    PolicySet(#[n(0)] VersionPolicy),
    /// The policy is deleted, if it existed.
    #[n(1)]
    PolicyDeleted {
        #[n(0)]
        existed: bool,
    },
    /// The number of versions removed, and the key at which the next batch starts.
    #[n(2)]
    Purged(#[n(0)] u64, #[n(1)] Option<Key>),
    #[n(3)]
    RolledBack(#[n(0)] RolledBack),
}

/// The numbers of keys that a rollback affected.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct RolledBack {
    #[n(0)]
    pub written: u64,
    #[n(1)]
    pub deleted: u64,
    /// Keys that differ, but were left alone because they are or were attached to a session.
    #[n(2)]
    pub skipped: u64,
}

/// The reason why versions cannot be read or changed.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum VersionError {
    /// No policy covers this key or the whole of this prefix.
    #[n(0)]
    NotVersioned(#[n(0)] Key),
    /// The new prefix overlaps this versioned prefix.
    #[n(1)]
    Overlaps(#[n(0)] Key),
    /// The new prefix overlaps this one, whose versions are still being removed.
    #[n(2)]
    BeingDeleted(#[n(0)] Key),
    /// The state of this key or prefix is known only from this revision on.
    #[n(3)]
    Gone(#[n(0)] Key, #[n(1)] Revision),
}

impl From<VersionError> for Rejection {
    fn from(error: VersionError) -> Self {
        Self::Versions(Box::new(error))
    }
}

/// How many versions the keys under one prefix keep.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct VersionPolicy {
    /// The number of versions per key, including the current one. It is 0 while the policy is being deleted.
    #[n(0)]
    pub keep: u64,
    /// How long a deleted key keeps its versions.
    #[n(1)]
    pub keep_deleted: Millis,
    /// Every key that changed after this revision has versions, unless it always had a session. It starts at the
    /// revision before the policy, and moves to the deletion of any other key whose versions expire.
    #[n(2)]
    pub complete_since: Revision,
    /// After `keep` was lowered: the keys from this one on may still have too many versions.
    #[n(3)]
    trim_from: Option<Key>,
}

/// An index of the stored policies by prefix.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct VersionPolicies(BTreeMap<Key, VersionPolicy>);

impl VersionPolicies {
    /// Updates the index after one key has changed.
    #[inline]
    pub fn on_key_changed(&mut self, key: &Key, record: Option<&Record>) {
        let Some(prefix) = layout::policy_prefix(key) else { return };
        match record {
            Some(record) => self.0.insert(prefix, decode_stored(&record.value)),
            None => self.0.remove(&prefix),
        };
    }

    /// Returns the policy whose prefix `key` starts with, even if it is being deleted.
    fn above(&self, key: &Key) -> Option<(&Key, &VersionPolicy)> {
        let previous = self.0.range::<Key, _>(..=key).next_back();
        previous.filter(|(prefix, _)| key.as_bytes().starts_with(prefix.as_bytes()))
    }

    /// Returns the policy under which `key` keeps versions.
    fn covering(&self, key: &Key) -> Option<(&Key, &VersionPolicy)> {
        self.above(key).filter(|(_, policy)| policy.keep > 0)
    }

    fn overlapping(&self, prefix: &Key) -> Option<(&Key, &VersionPolicy)> {
        let next = self.0.range::<Key, _>(prefix..).next();
        self.above(prefix).or(next.filter(|(other, _)| other.as_bytes().starts_with(prefix.as_bytes())))
    }
}

impl Txn<'_> {
    pub(crate) fn apply_version_command(&mut self, command: VersionCommand) -> Result<Outcome, Rejection> {
        let outcome = match command {
            VersionCommand::SetPolicy { prefix, keep, keep_deleted } => {
                VersionOutcome::PolicySet(self.set_policy(&prefix, keep, keep_deleted)?)
            }
            VersionCommand::DeletePolicy(prefix) => {
                let policy = self.state.version_policies.0.get(&prefix).filter(|it| it.keep > 0).cloned();
                if let Some(policy) = policy.clone() {
                    self.continue_trim(&prefix, VersionPolicy { keep: 0, ..policy }, &prefix);
                }
                VersionOutcome::PolicyDeleted { existed: policy.is_some() }
            }
            VersionCommand::Purge { scope, from } => {
                self.check_scope(&scope)?;
                let (removed, next) = self.trim(&scope, from.as_ref().unwrap_or(scope.first()), 1);
                VersionOutcome::Purged(removed, next)
            }
            VersionCommand::Rollback { scope, revision, if_unchanged_since } => {
                self.check_scope(&scope)?;
                VersionOutcome::RolledBack(self.restore_versions(&scope, revision, if_unchanged_since)?)
            }
        };

        Ok(Outcome::Versions(Box::new(outcome)))
    }

    fn check_scope(&self, scope: &Scope) -> Result<(), Rejection> {
        match scope {
            Scope::Key(key) => check_existing_key(key, self.level())?,
            Scope::Prefix(prefix) => check_resource_type(prefix)?,
        }
        self.state.versions().policy_of(scope).map(|_| ())
    }

    fn set_policy(
        &mut self,
        prefix: &Key,
        keep: u64,
        keep_deleted: Millis,
    ) -> Result<VersionPolicy, Rejection> {
        check_resource_type(prefix)?;
        check_bounds("prefix", prefix.name().len(), 0..=KEY_BYTES)?;
        for (what, actual, bounds) in
            [("keep", keep, 1..=KEY_VERSIONS), ("keep_deleted", keep_deleted.0, KEEP_DELETED_MS)]
        {
            if !bounds.contains(&actual) {
                let nearest = actual.clamp(*bounds.start(), *bounds.end());
                return Err(Rejection::OutOfBounds { what: what.into(), limit: nearest, actual });
            }
        }

        let policies = &self.state.version_policies;
        let old = match policies.overlapping(prefix) {
            Some((other, old)) if old.keep == 0 => {
                return Err(VersionError::BeingDeleted(other.clone()).into());
            }
            Some((other, _)) if other != prefix => return Err(VersionError::Overlaps(other.clone()).into()),
            Some((_, old)) => old.clone(),
            None => {
                check_bounds("versioned_prefixes", policies.0.len() + 1, 0..=VERSIONED_PREFIXES)?;
                self.check_quota(Purpose::Coordination, layout::policy_bytes(prefix))?;
                VersionPolicy { keep, keep_deleted, complete_since: self.state.revision, trim_from: None }
            }
        };

        let is_lowered = keep < old.keep;
        let policy = VersionPolicy { keep, keep_deleted, ..old };
        if is_lowered {
            self.continue_trim(prefix, policy.clone(), prefix);
        } else {
            self.store_policy(prefix, &policy);
        }
        Ok(policy)
    }

    fn store_policy(&mut self, prefix: &Key, policy: &VersionPolicy) {
        if self.state.version_policies.0.get(prefix) != Some(policy) {
            self.put_encoded(layout::policy_key(prefix), policy);
        }
    }

    fn put_encoded(&mut self, key: Key, value: &impl Encode<()>) {
        let value = cbor::to_vec(value);
        self.put(key, value.into(), crate::ContentType::Binary, None);
    }
}
