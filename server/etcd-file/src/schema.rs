//! Describes etcd's buckets and their contents, which are the same from etcd 3.4 to 3.7.

use prost::Message;

use crate::KeyEntry;

/// The bucket of key changes, each stored under its [`RevisionKey`].
pub const KEYS: &[u8] = b"key";
/// The bucket of leases, each stored under its big-endian ID.
pub const LEASES: &[u8] = b"lease";
pub const META: &[u8] = b"meta";
/// The buckets of users and of roles. They are among [`OTHER_BUCKETS`].
pub const USERS: &[u8] = b"authUsers";
pub const ROLES: &[u8] = b"authRoles";
/// The other buckets that etcd expects to exist.
pub const OTHER_BUCKETS: [&str; 7] =
    ["alarm", "auth", "authRoles", "authUsers", "cluster", "members", "members_removed"];

/// The keys in [`META`] that hold the finished and the scheduled compact revision, each as a [`RevisionKey`].
pub const COMPACTED: [&[u8]; 2] = [b"finishedCompactRev", b"scheduledCompactRev"];

/// The key in [`META`] that holds the big-endian index of the last applied log entry.
pub const APPLIED_INDEX: &[u8] = b"consistent_index";
/// The key in [`META`] that holds the term of that entry, from etcd 3.5 on.
pub const APPLIED_TERM: &[u8] = b"term";

/// The position of a change in etcd's history.
#[derive(Clone, Copy)]
pub struct RevisionKey {
    pub revision: i64,
    /// The index among the changes of that revision.
    pub index: u64,
    pub is_delete: bool,
}

impl RevisionKey {
    pub fn encode(self) -> Vec<u8> {
        let mark: &[u8] = if self.is_delete { b"t" } else { b"" };
        [&self.revision.to_be_bytes()[..], b"_", &self.index.to_be_bytes(), mark].concat()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (revision, rest) = bytes.split_first_chunk()?;
        let (index, mark) = rest.strip_prefix(b"_")?.split_first_chunk()?;
        let revision = i64::from_be_bytes(*revision);
        let index = u64::from_be_bytes(*index);
        (revision >= 0 && matches!(mark, b"" | b"t")).then_some(Self {
            revision,
            index,
            is_delete: mark == b"t",
        })
    }
}

/// A value in the [`KEYS`] bucket. For a delete, only the key is set.
#[derive(Message)]
pub struct KeyValue {
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    #[prost(int64, tag = "2")]
    pub create_revision: i64,
    #[prost(int64, tag = "3")]
    pub mod_revision: i64,
    #[prost(int64, tag = "4")]
    pub version: i64,
    #[prost(bytes = "vec", tag = "5")]
    pub value: Vec<u8>,
    #[prost(int64, tag = "6")]
    pub lease: i64,
}

impl KeyValue {
    pub fn of(entry: &KeyEntry<&[u8]>) -> Self {
        let KeyEntry { key, value, create_revision, mod_revision, version, lease } = *entry;
        Self { key: key.to_vec(), create_revision, mod_revision, version, value: value.to_vec(), lease }
    }

    /// Returns the encoded length of an entry without copying its value.
    pub fn len_of(entry: &KeyEntry<&[u8]>) -> usize {
        let value = match entry.value.len() {
            0 => 0,
            bytes => 1 + prost::length_delimiter_len(bytes) + bytes,
        };
        Self::of(&KeyEntry { value: &[], ..*entry }).encoded_len() + value
    }

    pub fn into_entry(self) -> KeyEntry {
        let Self { key, create_revision, mod_revision, version, value, lease } = self;
        KeyEntry { key, value, create_revision, mod_revision, version, lease }
    }
}

/// A value in the [`LEASES`] bucket.
#[derive(Message)]
pub struct LeaseRecord {
    #[prost(int64, tag = "1")]
    pub id: i64,
    #[prost(int64, tag = "2")]
    pub ttl: i64,
}

/// A value in the [`USERS`] bucket, without its password hash.
#[derive(Message)]
pub struct UserRecord {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, repeated, tag = "3")]
    pub roles: Vec<String>,
}

/// A value in the [`ROLES`] bucket.
#[derive(Message)]
pub struct RoleRecord {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, repeated, tag = "2")]
    pub permissions: Vec<Permission>,
}

/// A role's access to a key, or to a range of keys.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Permission {
    /// 0 is read, 1 is write, and 2 is both.
    #[prost(int32, tag = "1")]
    pub kind: i32,
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    pub range_end: Vec<u8>,
}
