//! Defines the internal keys that store versions and their policies.
//!
//! ```text
//! p PREFIX                  a policy
//! v NAME 00 00 m REVISION   a version, without its value
//! v NAME 00 00 v REVISION   the value of a version that is no longer the current one
//! d PREFIX 00 00 TIME KEY   a deleted key, in the order in which a policy's deleted keys expire
//! ```
//!
//! Before `00 00`, each zero byte is written as `00 ff`. The rows therefore sort like their names, and the rows of a
//! range of plain keys are one range.

use minicbor::{Decode, Encode};

use crate::auth::NameSet;
use crate::command::Principal;
use crate::ids::{Key, ResourceType, Revision, SessionId, Timestamp};
use crate::limits::KEY_OVERHEAD;
use crate::mvcc::record::Cause;

const POLICY: u8 = b'p';
const VERSION: u8 = b'v';
const DELETED: u8 = b'd';
const END: [u8; 2] = [0, 0];
const ESCAPE: u8 = 0xff;

/// A version without its value. The revision is part of the row's key.
#[derive(Debug, Clone, Encode, Decode)]
pub(super) struct VersionRow {
    /// Counts the key's versions, including those that were removed.
    #[n(0)]
    pub number: u64,
    /// The revision that first created the key, or 0 if the key is older than its policy.
    #[n(1)]
    pub first: Revision,
    /// `None` for the value that the key had before its policy.
    #[n(2)]
    pub time: Option<Timestamp>,
    #[n(3)]
    pub cause: Cause,
    /// The record's `create_revision`, `version` and `session`. `None` for a deletion.
    #[n(4)]
    pub written: Option<(Revision, u64, Option<SessionId>)>,
    #[n(5)]
    pub author: Option<Principal>,
    #[n(6)]
    pub comment: Option<Box<str>>,
    /// The key did not exist from this revision until `first`.
    #[n(7)]
    pub absent_since: Revision,
    /// Whether this or an earlier version had a value and no session.
    #[n(8)]
    pub has_been_permanent: bool,
    /// The record's deadline.
    #[n(9)]
    pub deadline: Option<Timestamp>,
}

impl VersionRow {
    /// Returns when the key was deleted, if this version is a deletion.
    pub fn deleted_at(&self) -> Option<Timestamp> {
        self.time.filter(|_| self.written.is_none())
    }
}

fn escaped(tag: u8, plain: &Key) -> Key {
    let mut name = Vec::with_capacity(plain.name().len() + 1);
    name.push(tag);
    for byte in plain.name() {
        name.push(*byte);
        name.extend((*byte == 0).then_some(ESCAPE));
    }
    Key::new(ResourceType::VERSIONS, &name)
}

/// Returns the key that stores the policy of a versioned prefix.
#[must_use]
pub fn policy_key(prefix: &Key) -> Key {
    Key::new(ResourceType::VERSIONS, &[POLICY]).extended(&[prefix.name()])
}

/// Returns an upper bound for what a new policy adds to the live bytes.
pub(super) fn policy_bytes(prefix: &Key) -> usize {
    policy_key(prefix).as_bytes().len() + 32 + KEY_OVERHEAD
}

/// Returns the prefix of a policy's row, and `None` for any other key.
#[inline]
pub(super) fn policy_prefix(row: &Key) -> Option<Key> {
    let name = row.as_bytes().strip_prefix(&[ResourceType::VERSIONS.0, POLICY])?;
    Some(Key::new(ResourceType::KV, name))
}

/// Returns a key that sorts after the rows of all smaller plain keys, and before the rows of this one.
pub(super) fn start_of(plain: &Key) -> Key {
    escaped(VERSION, plain)
}

/// Returns the range of the rows that belong to some plain keys.
pub(crate) fn rows_of(names: &NameSet) -> NameSet {
    let end = Some(names.end()).filter(|end| end.resource_type() == ResourceType::KV);
    NameSet::Range(start_of(names.first()), end.as_ref().map(start_of))
}

/// Returns the common prefix of a key's [`VersionRow`]s.
pub(super) fn versions_of(plain: &Key) -> Key {
    start_of(plain).extended(&[&END, b"m"])
}

pub(super) fn version_key(plain: &Key, revision: Revision) -> Key {
    start_of(plain).extended(&[&END, b"m", &revision.0.to_be_bytes()])
}

pub(super) fn value_key(plain: &Key, revision: Revision) -> Key {
    start_of(plain).extended(&[&END, b"v", &revision.0.to_be_bytes()])
}

pub(super) fn revision_of(row: &Key) -> Revision {
    Revision(u64::from_be_bytes(
        *row.as_bytes().last_chunk().expect("a version's key ends with its revision"),
    ))
}

/// Returns the plain key that the row of a version or its value belongs to.
pub(super) fn plain_key_of(row: &Key) -> Option<Key> {
    let mut bytes = row.name().strip_prefix(&[VERSION])?.iter();
    let mut name = Vec::new();
    loop {
        let byte = *bytes.next()?;
        if byte == 0 && *bytes.next()? != ESCAPE {
            return Some(Key::new(ResourceType::KV, &name));
        }
        name.push(byte);
    }
}

/// Returns the common prefix of the rows of a policy's deleted keys.
pub(super) fn deleted_under(prefix: &Key) -> Key {
    escaped(DELETED, prefix).extended(&[&END])
}

pub(super) fn deleted_key(prefix: &Key, at: Timestamp, plain: &Key) -> Key {
    deleted_under(prefix).extended(&[&at.0.to_be_bytes(), plain.name()])
}

/// The inverse of [`deleted_key`].
pub(super) fn split_deleted(prefix: &Key, row: &Key) -> Option<(Timestamp, Key)> {
    let (at, name) = row.as_bytes().strip_prefix(deleted_under(prefix).as_bytes())?.split_first_chunk()?;
    Some((Timestamp(u64::from_be_bytes(*at)), Key::new(ResourceType::KV, name)))
}
