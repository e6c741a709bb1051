//! Writes a snapshot in chunks. It is the file that etcd would have just after compacting at its newest revision.
//!
//! The file has no storage version, so etcd treats it as a 3.5 file, which older and newer versions can open too.

use prost::Message;
use ring::digest::{Context, SHA256};

use crate::bolt::{BoltWriter, BucketRows};
use crate::schema::{self, KeyValue, LeaseRecord, RevisionKey};
use crate::{KeyEntry, Lease, SnapshotContents};

const CHUNK_BYTES: usize = 64 * 1024;

/// An iterator over the chunks of a snapshot file. The last chunk contains only the checksum.
pub struct SnapshotChunks {
    pages: BoltWriter,
    /// The current encoded node, of which the first `offset` bytes have been yielded.
    node: Vec<u8>,
    offset: usize,
    remaining: u64,
    hash: Option<Context>,
}

impl SnapshotChunks {
    /// Sorts the keys and lays out the file. A value is not copied until its chunk is requested.
    #[must_use]
    pub fn new<K: Send + 'static>(contents: SnapshotContents<K>, entry: fn(&K) -> KeyEntry<&[u8]>) -> Self {
        let SnapshotContents { revision, mut keys, mut deleted, mut leases, .. } = contents;
        keys.sort_by_cached_key(|key| entry(key).mod_revision);
        // etcd's tools take the file's revision from its last row. Mark it with the empty key, which no client can see.
        if deleted.is_empty() && keys.last().is_none_or(|last| entry(last).mod_revision < revision) {
            deleted.push(Vec::new());
        }

        leases.sort_unstable_by_key(|lease| lease.id.to_be_bytes());
        let lease = |Lease { id, ttl }| (id.to_be_bytes().to_vec(), LeaseRecord { id, ttl }.encode_to_vec());
        let compacted = RevisionKey { revision, index: 0, is_delete: false }.encode();
        let meta = schema::COMPACTED.map(|name| (name.to_vec(), compacted.clone()));

        let mut buckets: Vec<(&[u8], Box<dyn BucketRows>)> = vec![
            (schema::KEYS, Box::new(KeyBucketRows { keys, deleted, entry, revision })),
            (schema::LEASES, Box::new(leases.into_iter().map(lease).collect::<Vec<_>>())),
            (schema::META, Box::new(meta.to_vec())),
        ];
        for name in schema::OTHER_BUCKETS {
            buckets.push((name.as_bytes(), Box::new(Vec::new())));
        }
        buckets.sort_unstable_by_key(|(name, _)| *name);

        let pages = BoltWriter::new(buckets);
        Self {
            remaining: pages.bytes(),
            pages,
            node: Vec::new(),
            offset: 0,
            hash: Some(Context::new(&SHA256)),
        }
    }

    /// Returns the number of bytes still to be yielded, excluding the checksum.
    #[must_use]
    pub fn remaining(&self) -> u64 {
        self.remaining
    }
}

impl Iterator for SnapshotChunks {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        while chunk.len() < CHUNK_BYTES {
            if self.offset == self.node.len() {
                let Some(node) = self.pages.next() else { break };
                self.node = node;
                self.offset = 0;
            }
            let end = self.node.len().min(self.offset + CHUNK_BYTES - chunk.len());
            chunk.extend(&self.node[self.offset..end]);
            self.offset = end;
        }
        if chunk.is_empty() {
            return Some(self.hash.take()?.finish().as_ref().to_vec());
        }
        self.hash.as_mut()?.update(&chunk);
        self.remaining -= chunk.len() as u64;
        Some(chunk)
    }
}

/// The last change of each key, oldest first; then the deletes.
struct KeyBucketRows<K> {
    keys: Vec<K>,
    deleted: Vec<Vec<u8>>,
    entry: fn(&K) -> KeyEntry<&[u8]>,
    revision: i64,
}

impl<K> KeyBucketRows<K> {
    fn entry(&self, row: usize) -> KeyEntry<&[u8]> {
        match self.keys.get(row) {
            Some(key) => (self.entry)(key),
            None => KeyEntry { key: &self.deleted[row - self.keys.len()], ..KeyEntry::default() },
        }
    }
}

impl<K: Send> BucketRows for KeyBucketRows<K> {
    fn count(&self) -> usize {
        self.keys.len() + self.deleted.len()
    }

    fn key(&self, row: usize) -> Vec<u8> {
        let is_delete = row >= self.keys.len();
        let revision = if is_delete { self.revision } else { self.entry(row).mod_revision };
        // Indexes only have to increase. Compaction leaves gaps between them too.
        RevisionKey { revision, index: row as u64, is_delete }.encode()
    }

    fn value_len(&self, row: usize) -> usize {
        KeyValue::len_of(&self.entry(row))
    }

    fn append_value(&self, row: usize, to: &mut Vec<u8>) {
        KeyValue::of(&self.entry(row)).encode(to).expect("writing to memory cannot fail");
    }
}
