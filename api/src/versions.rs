//! Response bodies for the versions that keys keep under a versioned prefix.

use serde::{Deserialize, Serialize};

use crate::{Entry, Instant, Key, ListedEntry, Span};

/// How many versions the keys under a prefix keep.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(into = "VersionPolicyWire", try_from = "VersionPolicyWire")]
#[non_exhaustive]
pub struct VersionPolicy {
    /// The versioned prefix.
    pub prefix: Key,
    /// The number of versions per key, including the current one.
    pub keep: u64,
    /// How long a deleted key keeps its versions.
    pub keep_deleted: Span,
    /// A prefix cannot be compared with, or rolled back to, a revision before this one. A single key can.
    pub complete_since: u64,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct VersionPolicyWire {
    /// The versioned prefix, if it is valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    prefix: Option<String>,
    /// The versioned prefix in base64, instead of `prefix`, if it is not valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    prefix_base64: Option<String>,
    /// The number of versions per key, including the current one.
    keep: u64,
    /// How long a deleted key keeps its versions.
    keep_deleted: Span,
    /// A prefix cannot be compared with, or rolled back to, a revision before this one. A single key can.
    complete_since: u64,
}

impl From<VersionPolicy> for VersionPolicyWire {
    fn from(VersionPolicy { prefix, keep, keep_deleted, complete_since }: VersionPolicy) -> Self {
        let (prefix, prefix_base64) = prefix.to_fields();
        Self { prefix, prefix_base64, keep, keep_deleted, complete_since }
    }
}

impl TryFrom<VersionPolicyWire> for VersionPolicy {
    type Error = String;

    fn try_from(wire: VersionPolicyWire) -> Result<Self, String> {
        let VersionPolicyWire { prefix, prefix_base64, keep, keep_deleted, complete_since } = wire;
        Ok(Self {
            prefix: Key::from_required_fields(prefix, prefix_base64)?,
            keep,
            keep_deleted,
            complete_since,
        })
    }
}

/// The versioned prefixes that the caller may read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct VersionPolicies {
    /// The policies, in the order of their prefixes.
    pub items: Vec<VersionPolicy>,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}

/// The state of a key after one change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(into = "KeyVersionWire", try_from = "KeyVersionWire")]
#[non_exhaustive]
pub struct KeyVersion {
    /// The key.
    pub key: Key,
    /// The revision of the change.
    pub revision: u64,
    /// The time of the change. Absent if it was made before the prefix was versioned.
    pub time: Option<Instant>,
    /// The user or token that made the change, such as `user:ann`. Absent if the client was anonymous.
    pub principal: Option<String>,
    /// The `comment` of the write.
    pub comment: Option<String>,
    /// `session_expired` or `session_closed`, if the end of a session made the change, or `expired` for a deadline.
    pub cause: Option<String>,
    /// The key after the change, or null if the change deleted it.
    pub entry: Option<Entry>,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct KeyVersionWire {
    /// The key, if it is valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// The key in base64, instead of `key`, if it is not valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    /// The revision of the change.
    revision: u64,
    /// The time of the change. Absent if it was made before the prefix was versioned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    time: Option<Instant>,
    /// The user or token that made the change, such as `user:ann`. Absent if the client was anonymous.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    principal: Option<String>,
    /// The `comment` of the write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    comment: Option<String>,
    /// `session_expired` or `session_closed`, if the end of a session made the change, or `expired` for a deadline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cause: Option<String>,
    /// The key after the change, or null if the change deleted it.
    entry: Option<Entry>,
}

impl From<KeyVersion> for KeyVersionWire {
    fn from(KeyVersion { key, revision, time, principal, comment, cause, entry }: KeyVersion) -> Self {
        let (key, key_base64) = key.to_fields();
        Self { key, key_base64, revision, time, principal, comment, cause, entry }
    }
}

impl TryFrom<KeyVersionWire> for KeyVersion {
    type Error = String;

    fn try_from(wire: KeyVersionWire) -> Result<Self, String> {
        let KeyVersionWire { key, key_base64, revision, time, principal, comment, cause, entry } = wire;
        Ok(Self {
            key: Key::from_required_fields(key, key_base64)?,
            revision,
            time,
            principal,
            comment,
            cause,
            entry,
        })
    }
}

/// One page of the versions of a key or a prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct KeyVersions {
    /// The versions, newest first. Those of one revision are in key order.
    pub items: Vec<KeyVersion>,
    /// The policy under which they are kept.
    pub policy: VersionPolicy,
    /// An opaque cursor for the older versions, or null on the last page.
    #[serde(default)]
    pub next_cursor: Option<String>,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}

/// A key whose value, content type or deadline differs between two revisions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(into = "KeyDifferenceWire", try_from = "KeyDifferenceWire")]
#[non_exhaustive]
pub struct KeyDifference {
    /// The key.
    pub key: Key,
    /// The key at revision `from`, or null if it did not exist.
    pub before: Option<Entry>,
    /// The key at revision `to`, or null if it did not exist.
    pub after: Option<Entry>,
    /// The deadline of `before`, if it had one.
    pub before_expires_at: Option<Instant>,
    /// The deadline of `after`, if it had one.
    pub after_expires_at: Option<Instant>,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct KeyDifferenceWire {
    /// The key, if it is valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// The key in base64, instead of `key`, if it is not valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    /// The key at revision `from`, or null if it did not exist.
    #[cfg_attr(feature = "schema", schemars(with = "Option<Entry>"))]
    before: Option<ListedEntry>,
    /// The key at revision `to`, or null if it did not exist.
    #[cfg_attr(feature = "schema", schemars(with = "Option<Entry>"))]
    after: Option<ListedEntry>,
}

impl From<KeyDifference> for KeyDifferenceWire {
    fn from(difference: KeyDifference) -> Self {
        let KeyDifference { key, before, after, before_expires_at, after_expires_at } = difference;
        let (key, key_base64) = key.to_fields();
        let listed = |entry: Option<Entry>, expires_at| Some(ListedEntry { expires_at, ..entry?.into() });
        Self {
            key,
            key_base64,
            before: listed(before, before_expires_at),
            after: listed(after, after_expires_at),
        }
    }
}

impl TryFrom<KeyDifferenceWire> for KeyDifference {
    type Error = String;

    fn try_from(wire: KeyDifferenceWire) -> Result<Self, String> {
        let KeyDifferenceWire { key, key_base64, before, after } = wire;
        Ok(Self {
            key: Key::from_required_fields(key, key_base64)?,
            before_expires_at: before.as_ref().and_then(|entry| entry.expires_at),
            after_expires_at: after.as_ref().and_then(|entry| entry.expires_at),
            before: before.map(Entry::from),
            after: after.map(Entry::from),
        })
    }
}

/// One page of the differences between two revisions of a key or a prefix.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct KeyDiff {
    /// The keys that differ, in key order. A page can be short or empty even if it is not the last one.
    pub items: Vec<KeyDifference>,
    /// The revision of each `before`.
    pub from: u64,
    /// The revision of each `after`.
    pub to: u64,
    /// An opaque cursor for the next page, or null on the last page.
    #[serde(default)]
    pub next_cursor: Option<String>,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}

/// Response to a rollback.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct RolledBack {
    /// The number of keys that got their old value back.
    pub written: u64,
    /// The number of keys that were deleted because they did not exist then, or their deadline has passed.
    pub deleted: u64,
    /// The number of keys that differ, but were left alone because they are or were attached to a session.
    pub skipped: u64,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}

impl VersionPolicy {
    /// Creates a policy from all its fields.
    #[must_use]
    pub fn new(prefix: Key, keep: u64, keep_deleted: Span, complete_since: u64) -> Self {
        Self { prefix, keep, keep_deleted, complete_since }
    }
}
