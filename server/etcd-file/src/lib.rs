//! The file in which etcd keeps keys and leases: `member/snap/db`, and with its SHA-256 behind it a snapshot.
//!
//! Only the present is written and read. Not here: history, users, members, and anything of Coracle.

mod bolt;
mod read;
mod schema;
mod write;

pub use read::read;
pub use write::Snapshot;

/// A key with its value, owned or borrowed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Entry<B = Vec<u8>> {
    pub key: B,
    pub value: B,
    pub create_revision: i64,
    pub mod_revision: i64,
    pub version: i64,
    /// 0 if it has none.
    pub lease: i64,
}

impl Entry {
    #[must_use]
    pub fn borrowed(&self) -> Entry<&[u8]> {
        let Self { create_revision, mod_revision, version, lease, .. } = *self;
        Entry { key: &self.key, value: &self.value, create_revision, mod_revision, version, lease }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lease {
    pub id: i64,
    /// The seconds that it was granted for.
    pub ttl: i64,
}

/// All there is at one revision.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Contents<K = Entry> {
    pub revision: i64,
    pub keys: Vec<K>,
    /// The keys that this very revision has deleted: a watch may begin at it.
    pub deleted: Vec<Vec<u8>>,
    pub leases: Vec<Lease>,
    /// Of what was read. The users themselves are neither read nor written.
    pub has_users: bool,
}

/// Why a file is not read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the file cannot be read: {0}")]
    Io(#[from] std::io::Error),
    #[error("this is not a snapshot or database of etcd: {0}")]
    Foreign(&'static str),
    #[error("the file is cut short: bytes={has} needed={needs}")]
    Truncated { has: u64, needs: u64 },
    #[error("the file is damaged: the SHA-256 at its end is not that of its content")]
    Checksum,
    #[error("the file is damaged: {what} page={page}")]
    Damaged { what: &'static str, page: u64 },
}
