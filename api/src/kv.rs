//! Response bodies for the key-value store.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::types::value::{exact_fields, response_fields};
use crate::{Instant, Key, SessionId, Span, Value};

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct EntryWire {
    /// The key, if it is valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// The key in base64, instead of `key`, if it is not valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    /// The value: a string for text, or embedded JSON for a JSON content type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value: Option<Box<RawValue>>,
    /// The value in base64, instead of `value`, if it cannot be represented as text or embedded JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    /// The exact stored bytes in base64. Only present if `value` is JSON that was reformatted to fit on one line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    exact_base64: Option<String>,
    /// The value's media type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    /// The size of the value in bytes. Only present in a list with `keys_only`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    size: Option<u64>,
    /// The revision at which the key was created.
    create_revision: u64,
    /// The revision at which the key was last changed.
    mod_revision: u64,
    /// The number of writes to the key since it was created, starting at 1.
    version: u64,
    /// The session that the key is attached to, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    session: Option<SessionId>,
    /// When the key expires, if it has a deadline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    expires_at: Option<Instant>,
}

impl From<Entry> for EntryWire {
    fn from(entry: Entry) -> Self {
        let (key, key_base64) = entry.key.to_fields();
        let ((value, value_base64, content_type), exact_base64) = response_fields(entry.value.as_ref());
        let Entry { create_revision, mod_revision, version, session, .. } = entry;
        Self {
            key,
            key_base64,
            value,
            value_base64,
            exact_base64,
            content_type,
            size: None,
            create_revision,
            mod_revision,
            version,
            session,
            expires_at: None,
        }
    }
}

impl TryFrom<EntryWire> for Entry {
    type Error = String;

    fn try_from(wire: EntryWire) -> Result<Self, String> {
        let members = exact_fields((wire.value, wire.value_base64, wire.content_type), wire.exact_base64);
        Ok(Self {
            key: Key::from_required_fields(wire.key, wire.key_base64)?,
            value: Value::from_optional_fields(members).map_err(|error| error.to_string())?,
            create_revision: wire.create_revision,
            mod_revision: wire.mod_revision,
            version: wire.version,
            session: wire.session,
        })
    }
}

/// An [`Entry`] with its deadline. In a list, the size can stand in for the value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "EntryWire", try_from = "EntryWire")]
#[non_exhaustive]
pub struct ListedEntry {
    /// The key.
    pub key: Key,
    /// The value. Absent with `keys_only`.
    pub value: Option<Value>,
    /// The size of the value in bytes. Only present in a list with `keys_only`.
    pub size: Option<u64>,
    /// The revision at which the key was created.
    pub create_revision: u64,
    /// The revision at which the key was last changed.
    pub mod_revision: u64,
    /// The number of writes to the key since it was created, starting at 1.
    pub version: u64,
    /// The session that the key is attached to, if any.
    pub session: Option<SessionId>,
    /// When the key expires, if it has a deadline.
    pub expires_at: Option<Instant>,
}

/// A key with its value and revisions, as returned by a read with `format=json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(into = "EntryWire", try_from = "EntryWire")]
pub struct Entry {
    /// The key.
    pub key: Key,
    /// The value. Absent with `keys_only`.
    pub value: Option<Value>,
    /// The revision at which the key was created.
    pub create_revision: u64,
    /// The revision at which the key was last changed.
    pub mod_revision: u64,
    /// The number of writes to the key since it was created, starting at 1.
    pub version: u64,
    /// The session that the key is attached to, if any.
    pub session: Option<SessionId>,
}

impl From<Entry> for ListedEntry {
    fn from(Entry { key, value, create_revision, mod_revision, version, session }: Entry) -> Self {
        Self { key, value, size: None, create_revision, mod_revision, version, session, expires_at: None }
    }
}

impl From<ListedEntry> for Entry {
    fn from(
        ListedEntry { key, value, create_revision, mod_revision, version, session, .. }: ListedEntry,
    ) -> Self {
        Self { key, value, create_revision, mod_revision, version, session }
    }
}

impl From<ListedEntry> for EntryWire {
    fn from(entry: ListedEntry) -> Self {
        Self { size: entry.size, expires_at: entry.expires_at, ..Entry::from(entry).into() }
    }
}

impl TryFrom<EntryWire> for ListedEntry {
    type Error = String;

    fn try_from(wire: EntryWire) -> Result<Self, String> {
        Ok(Self { size: wire.size, expires_at: wire.expires_at, ..Entry::try_from(wire)?.into() })
    }
}

/// A common prefix of several keys up to a delimiter, like a directory in a list with `delimiter=/`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(into = "PrefixWire", try_from = "PrefixWire")]
pub struct Prefix {
    /// The prefix, including the trailing delimiter.
    pub prefix: Key,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct PrefixWire {
    /// The prefix, including the trailing delimiter, if it is valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    prefix: Option<String>,
    /// The prefix in base64, instead of `prefix`, if it is not valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    prefix_base64: Option<String>,
}

impl From<Prefix> for PrefixWire {
    fn from(prefix: Prefix) -> Self {
        let (prefix, prefix_base64) = prefix.prefix.to_fields();
        Self { prefix, prefix_base64 }
    }
}

impl TryFrom<PrefixWire> for Prefix {
    type Error = String;

    fn try_from(wire: PrefixWire) -> Result<Self, String> {
        Ok(Self { prefix: Key::from_required_fields(wire.prefix, wire.prefix_base64)? })
    }
}

/// One page of keys, in the requested order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "KvList"))]
#[non_exhaustive]
pub struct KvPage {
    /// The keys of this page. Empty with `count_only`. With `contains`, a page can be short or empty even if it is not
    /// the last one.
    #[cfg_attr(feature = "schema", schemars(with = "Vec<Entry>"))]
    pub items: Vec<ListedEntry>,
    /// The common prefixes, if the request had a `delimiter`. They count toward `limit`, and are paged together with
    /// `items` in key order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub prefixes: Vec<Prefix>,
    /// The number of keys. Only present with `count_only`. It covers the whole range, unless `contains` is given and
    /// there is a `next_cursor`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// The number of keys that were examined for this page. Only present with `contains` or `count_only`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scanned: Option<u64>,
    /// An opaque cursor for the next page, or null on the last page. All pages are read at the first page's revision.
    #[serde(default)]
    pub next_cursor: Option<String>,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}

/// One retained version of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct KvVersion {
    /// The revision of the change.
    pub revision: u64,
    /// The time of the change.
    pub time: Instant,
    /// The key after the change, or null if the change deleted it.
    pub entry: Option<Entry>,
}

/// Response of `GET /v1/kv?key=K&history=true`: the retained versions of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct KvHistory {
    /// The versions, newest last.
    pub items: Vec<KvVersion>,
    /// A cursor for the preceding versions, or null if no older version is retained.
    #[serde(default)]
    pub next_cursor: Option<String>,
    /// Changes up to this revision may be missing because they have been compacted.
    #[serde(default)]
    pub compact_revision: u64,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}

/// Response to a put.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(into = "PutWire", try_from = "PutWire")]
pub struct Put {
    /// The key.
    pub key: Key,
    /// The revision at which the request was applied or read.
    pub revision: u64,
    /// The key's new version: 1 if the put created it, and 0 if the caller lacks permission to read the key.
    pub version: u64,
    /// The session that the key is now attached to, if any. With `ttl`, it is a private session created by this put.
    pub session: Option<SessionId>,
    /// Time until the private session expires. Absent if there is no private session.
    pub valid_for: Option<Span>,
    /// The entry that was replaced. Only present with `return=previous`, and if the key existed.
    pub previous: Option<Entry>,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct PutWire {
    /// The key, if it is valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// The key in base64, instead of `key`, if it is not valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    /// The revision at which the request was applied or read.
    revision: u64,
    /// The key's new version: 1 if the put created it, and 0 if the caller lacks permission to read the key.
    version: u64,
    /// The session that the key is now attached to, if any. With `ttl`, it is a private session created by this put.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    session: Option<SessionId>,
    /// Time until the private session expires. Absent if there is no private session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    valid_for: Option<Span>,
    /// When the key expires, if it now has a deadline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    expires_at: Option<Instant>,
    /// The entry that was replaced. Only present with `return=previous`, and if the key existed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    previous: Option<Entry>,
}

impl From<Put> for PutWire {
    fn from(put: Put) -> Self {
        let (key, key_base64) = put.key.to_fields();
        let Put { revision, version, session, valid_for, previous, .. } = put;
        Self { key, key_base64, revision, version, session, valid_for, expires_at: None, previous }
    }
}

impl TryFrom<PutWire> for Put {
    type Error = String;

    fn try_from(wire: PutWire) -> Result<Self, String> {
        let PutWire { key, key_base64, revision, version, session, valid_for, previous, .. } = wire;
        let key = Key::from_required_fields(key, key_base64)?;
        Ok(Self { key, revision, version, session, valid_for, previous })
    }
}

/// Response to deleting a key or a range of keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Deleted"))]
#[non_exhaustive]
pub struct DeleteResult {
    /// The number of keys deleted. It is always 1 if the caller lacks permission to read the key.
    pub deleted: u64,
    /// The revision at which the request was applied or read.
    pub revision: u64,
    /// The deleted entry. Only present when a single key is deleted with `return=previous`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<Entry>,
    /// After a cancellation, the number of messages with the `dedup_id` that are left and may still run. They are in
    /// flight, or beyond the 1,000 that one request removes. Absent for other requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remaining: Option<u64>,
}

/// Response to a delete. Only the [`DeleteResult`] of a cancellation has more.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deleted {
    /// The number of keys deleted. It is always 1 if the caller lacks permission to read the key.
    pub deleted: u64,
    /// The revision at which the request was applied or read.
    pub revision: u64,
    /// The deleted entry. Only present when a single key is deleted with `return=previous`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<Entry>,
}

/// Both types are one schema in the OpenAPI document.
#[cfg(feature = "schema")]
impl schemars::JsonSchema for Deleted {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        DeleteResult::schema_name()
    }

    fn schema_id() -> std::borrow::Cow<'static, str> {
        DeleteResult::schema_id()
    }

    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        DeleteResult::json_schema(generator)
    }
}
