//! Writes a snapshot in chunks. It is the file that etcd would have just after compacting at its newest revision.
//!
//! The file has no storage version, so etcd treats it as a 3.5 file, which older and newer versions can open too.

use prost::Message;
use ring::digest::{Context, SHA256};

use crate::bolt::{Pages, Rows};
use crate::schema::{self, Granted, KeyValue, Position};
use crate::{Contents, Entry, Lease};

const PIECE_BYTES: usize = 64 * 1024;

/// An iterator over the chunks of a snapshot file. The last chunk contains only the checksum.
pub struct Snapshot {
    pages: Pages,
    /// The current encoded node, of which the first `offset` bytes have been yielded.
    made: Vec<u8>,
    given: usize,
    remaining: u64,
    hash: Option<Context>,
}

impl Snapshot {
    /// Sorts the keys and lays out the file. A value is not copied until its chunk is requested.
    #[must_use]
    pub fn new<K: Send + 'static>(contents: Contents<K>, entry: fn(&K) -> Entry<&[u8]>) -> Self {
        let Contents { revision, mut keys, mut deleted, mut leases, .. } = contents;
        keys.sort_by_cached_key(|key| entry(key).mod_revision);
        // etcd's tools take the file's revision from its last row. Mark it with the empty key, which no client can see.
        if deleted.is_empty() && keys.last().is_none_or(|last| entry(last).mod_revision < revision) {
            deleted.push(Vec::new());
        }
        leases.sort_unstable_by_key(|lease| lease.id.to_be_bytes());
        let lease = |Lease { id, ttl }| (id.to_be_bytes().to_vec(), Granted { id, ttl }.encode_to_vec());
        let compacted = Position { revision, index: 0, is_delete: false }.encode();
        let meta = schema::COMPACTED.map(|name| (name.to_vec(), compacted.clone()));
        let mut buckets: Vec<(&[u8], Box<dyn Rows>)> = vec![
            (schema::KEYS, Box::new(Changes { keys, deleted, entry, revision })),
            (schema::LEASES, Box::new(leases.into_iter().map(lease).collect::<Vec<_>>())),
            (schema::META, Box::new(meta.to_vec())),
        ];
        for name in schema::OTHERS {
            buckets.push((name.as_bytes(), Box::new(Vec::new())));
        }
        buckets.sort_unstable_by_key(|(name, _)| *name);
        let pages = Pages::new(buckets);
        Self {
            remaining: pages.bytes(),
            pages,
            made: Vec::new(),
            given: 0,
            hash: Some(Context::new(&SHA256)),
        }
    }

    /// Returns the number of bytes still to be yielded, excluding the checksum.
    #[must_use]
    pub fn remaining(&self) -> u64 {
        self.remaining
    }
}

impl Iterator for Snapshot {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let mut piece = Vec::with_capacity(PIECE_BYTES);
        while piece.len() < PIECE_BYTES {
            if self.given == self.made.len() {
                let Some(node) = self.pages.next() else { break };
                (self.made, self.given) = (node, 0);
            }
            let end = self.made.len().min(self.given + PIECE_BYTES - piece.len());
            piece.extend(&self.made[self.given..end]);
            self.given = end;
        }
        if piece.is_empty() {
            return Some(self.hash.take()?.finish().as_ref().to_vec());
        }
        self.hash.as_mut()?.update(&piece);
        self.remaining -= piece.len() as u64;
        Some(piece)
    }
}

/// The last change of each key, oldest first; then the deletes.
struct Changes<K> {
    keys: Vec<K>,
    deleted: Vec<Vec<u8>>,
    entry: fn(&K) -> Entry<&[u8]>,
    revision: i64,
}

impl<K> Changes<K> {
    fn entry(&self, row: usize) -> Entry<&[u8]> {
        match self.keys.get(row) {
            Some(key) => (self.entry)(key),
            None => Entry { key: &self.deleted[row - self.keys.len()], ..Entry::default() },
        }
    }
}

impl<K: Send> Rows for Changes<K> {
    fn count(&self) -> usize {
        self.keys.len() + self.deleted.len()
    }

    fn key(&self, row: usize) -> Vec<u8> {
        let is_delete = row >= self.keys.len();
        let revision = if is_delete { self.revision } else { self.entry(row).mod_revision };
        // Indexes only have to increase. Compaction leaves gaps between them too.
        Position { revision, index: row as u64, is_delete }.encode()
    }

    fn value_len(&self, row: usize) -> usize {
        KeyValue::len_of(&self.entry(row))
    }

    fn append_value(&self, row: usize, to: &mut Vec<u8>) {
        KeyValue::of(&self.entry(row)).encode(to).expect("writing to memory cannot fail");
    }
}
