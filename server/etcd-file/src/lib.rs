//! This crate reads and writes etcd's database file, `member/snap/db`. A snapshot is that file followed by its SHA-256.
//!
//! It handles the current keys and leases, and reads users and roles. It does not handle history or members, and does
//! not depend on the rest of Coracle.

mod bolt;
pub mod read;
mod schema;
pub mod wal;
mod write;

use std::collections::BTreeMap;

pub use read::read;
pub use schema::Permission;
pub use write::SnapshotChunks;

/// A key with its value, owned or borrowed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyEntry<B = Vec<u8>> {
    pub key: B,
    pub value: B,
    pub create_revision: i64,
    pub mod_revision: i64,
    pub version: i64,
    /// The lease ID, or 0 if the key has no lease.
    pub lease: i64,
}

impl KeyEntry {
    #[must_use]
    pub fn borrowed(&self) -> KeyEntry<&[u8]> {
        let Self { create_revision, mod_revision, version, lease, .. } = *self;
        KeyEntry { key: &self.key, value: &self.value, create_revision, mod_revision, version, lease }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lease {
    pub id: i64,
    /// The granted TTL in seconds.
    pub ttl: i64,
}

/// The keys and leases at one revision.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SnapshotContents<K = KeyEntry> {
    pub revision: i64,
    pub keys: Vec<K>,
    /// The keys that were deleted at exactly this revision. A watch can start there and must see them.
    pub deleted: Vec<Vec<u8>>,
    pub leases: Vec<Lease>,
    /// They are read, but not written.
    pub access: AccessControl,
}

/// Users and roles, without passwords.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AccessControl {
    /// The roles of each user.
    pub users: BTreeMap<String, Vec<String>>,
    /// The permissions of each role.
    pub roles: BTreeMap<String, Vec<Permission>>,
}

/// The reason why a file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read the file: {0}")]
    Io(#[from] std::io::Error),
    #[error("the file is not an etcd snapshot or database: {0}")]
    NotEtcd(&'static str),
    #[error("the file is truncated: bytes={has} needed={needs}")]
    Truncated { has: u64, needs: u64 },
    #[error("the file is damaged: its content does not match the SHA-256 at its end")]
    Checksum,
    #[error("the file is damaged: {what} page={page}")]
    Damaged { what: &'static str, page: u64 },
}
