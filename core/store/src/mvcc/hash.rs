//! Computes the state hash, which must be equal on all nodes at the same revision, and the checksums of rows.
//!
//! The hash is built from the wrapping sum of the row hashes, so changing one key costs two row hashes and no scan. It
//! covers only what the revision determines. Log time, compaction, settings, leases, stored replies and the requesters
//! of claims can change without a new revision, and are excluded.

use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::ids::{Key, Revision};
use crate::mvcc::record::{ContentType, Record};

/// Values longer than this many bytes are hashed separately, so that they need not be copied.
const INLINE_BYTES: usize = 1024;

/// Hashes one row. `scratch` is a reusable buffer.
pub(crate) fn row(key: &Key, record: &Record, scratch: &mut Vec<u8>) -> u128 {
    if record.is_lease() {
        return 0;
    }

    let (content_type, other) = match &record.content_type {
        ContentType::Text => (0, ""),
        ContentType::Binary => (1, ""),
        ContentType::Json => (2, ""),
        ContentType::Other(name) => (3, &***name),
    };

    // Write all numbers first, in one copy. They include the lengths of the fields that follow.
    let numbers = [
        record.create_revision.0,
        record.mod_revision.0,
        record.version,
        record.session().map_or(0, |session| session.0),
        content_type,
        key.as_bytes().len() as u64,
        other.len() as u64,
        record.value.len() as u64,
    ];

    scratch.clear();
    scratch.extend_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
    scratch.extend_from_slice(key.as_bytes());
    scratch.extend_from_slice(other.as_bytes());
    if record.value.len() > INLINE_BYTES {
        scratch.extend_from_slice(&xxh3_128(&record.value).to_le_bytes());
    } else {
        scratch.extend_from_slice(&record.value);
    }
    if let Some(at) = record.deadline() {
        scratch.extend_from_slice(&at.0.to_le_bytes());
    }

    xxh3_128(scratch)
}

/// Hashes a state from the sum of its row hashes, its revision and its epoch.
pub(crate) fn state(rows: u128, revision: Revision, epoch: u64) -> u128 {
    let mut bytes = [0; 32];
    bytes[..16].copy_from_slice(&rows.to_le_bytes());
    bytes[16..24].copy_from_slice(&revision.0.to_le_bytes());
    bytes[24..].copy_from_slice(&epoch.to_le_bytes());
    xxh3_128(&bytes)
}

/// Append a checksum to an encoded row that the state hash does not cover.
pub(crate) fn append_checksum(bytes: &mut Vec<u8>) {
    let sum = xxh3_64(bytes);
    bytes.extend_from_slice(&sum.to_le_bytes());
}

/// Verifies the trailing checksum and returns the bytes before it, or `None` on a mismatch.
pub(crate) fn strip_checksum(sealed: &[u8]) -> Option<&[u8]> {
    let (bytes, sum) = sealed.split_last_chunk::<8>()?;
    (xxh3_64(bytes) == u64::from_le_bytes(*sum)).then_some(bytes)
}
