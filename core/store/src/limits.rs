//! Defines the limits that all nodes enforce identically. Clients can read them at `/v1/limits`.

/// The maximum length of a key's name, in bytes.
pub const KEY_BYTES: usize = 512;
/// The maximum size of a value, in bytes.
pub const VALUE_BYTES: usize = 1024 * 1024;
/// The maximum size of a metadata document, in bytes.
pub const META_BYTES: usize = 4096;
/// The maximum length of a note or of a name, such as a session's or a lock's, in bytes.
pub const NAME_BYTES: usize = 512;
/// The maximum length of an idempotency key, in bytes.
pub const IDEMPOTENCY_KEY_BYTES: usize = 255;
/// The maximum number of operations in a transaction, counting both branches. Conditions have the same limit.
pub const OPERATIONS: usize = 128;
/// The maximum number of keys that one entry of a range delete removes.
pub const DELETE_BATCH: usize = 2_000;
/// The maximum number of keys that the range deletes of one transaction remove. Above it the transaction is rejected.
pub const TRANSACTION_KEYS: usize = 10_000;
/// Bytes of the keys and values that the gets of one transaction return, plus 64 for each key. Enforced by the state
/// machine from level 7.
pub const TRANSACTION_RESPONSE_BYTES: usize = 32 * 1024 * 1024;
/// Keys that the ranges of an etcd transaction that writes may scan, in addition to one pass over all keys. Enforced by
/// the state machine from level 7.
pub const TRANSACTION_SCAN_KEYS: usize = 1_000_000;
/// The maximum size of one snapshot row, in bytes.
pub const ROW_BYTES: usize = 63 * 1024 * 1024;
/// The maximum size of a change that the tail of the history keeps, in bytes, including the names of content types. A
/// change must fit into one row with its new and previous values. A larger change is evicted at once. Below level 8, it
/// clears the history.
pub const CHANGE_BYTES: usize = 30 * 1024 * 1024;
/// The maximum number of changes that one compaction entry removes from the tail of the history.
pub const COMPACT_BATCH: usize = 10_000;
/// The bytes that one compaction or settings entry evicts from a tail that exceeds its memory, rounded up to a change.
pub const EVICT_BATCH_BYTES: usize = 1024 * 1024;
/// The maximum number of sessions that one entry expires.
pub const EXPIRE_BATCH: usize = 256;
/// The maximum number of sessions that one entry marks as stalled.
pub const STALL_BATCH: usize = 256;
/// The maximum number of keys and claims that one expiry entry removes. A session is never split across entries, so the
/// first session is expired even if it has more.
pub const EXPIRE_KEYS: usize = 2_000;
/// The value of both [`DELETE_BATCH`] and [`EXPIRE_KEYS`] at feature level 1.
pub(crate) const LEGACY_BATCH: usize = 10_000;
/// The minimum and maximum TTL of a session, in milliseconds.
pub const TTL_MS: std::ops::RangeInclusive<u64> = 1_000..=86_400_000;
/// The minimum and maximum time from a put to its key's deadline, in milliseconds.
pub const DEADLINE_MS: std::ops::RangeInclusive<u64> = 1_000..=100 * 365 * 86_400_000;
/// The maximum time for which a lock is not granted after its holder's session expired, in milliseconds.
pub const LOCK_DELAY_MS: u64 = 60_000;
/// The maximum number of keys and claims attached to one session.
pub const HOLDS: usize = 1_000;
/// The maximum number of requests by one session for one object, across all claims. Further claims are rejected.
pub const CLAIMS: usize = 1_000;
/// The minimum time for which an idempotency record is kept unless space runs out, in milliseconds.
pub const IDEMPOTENCY_MS: u64 = 3_600_000;
/// The maximum amount by which one entry ages the idempotency records, in milliseconds.
pub const IDEMPOTENCY_STEP_MS: u64 = 1_000;
/// The maximum of [`idempotency_long_bytes`], which applies to every quota below level 11.
pub const IDEMPOTENCY_LONG_BYTES: u64 = 64 * 1024 * 1024;
/// Returns the space for the long replies that are stored in full: an eighth of the quota, from 4 MiB to 64 MiB. The
/// oldest is evicted first.
#[must_use]
pub fn idempotency_long_bytes(quota_bytes: u64) -> u64 {
    (quota_bytes / 8).clamp(4 * 1024 * 1024, IDEMPOTENCY_LONG_BYTES)
}
/// Returns the space for idempotency records: a quarter of the quota, but at least 16 MiB. The oldest are evicted
/// first.
#[must_use]
pub const fn idempotency_bytes(quota_bytes: u64) -> u64 {
    let quarter = quota_bytes / 4;
    let least = 16 * 1024 * 1024;
    if quarter > least { quarter } else { least }
}
/// The most that one write of keys may take from the reserve, in bytes.
pub const SMALL_WRITE_BYTES: u64 = 64 * 1024;
/// Returns the size of the reserve beyond the quota: a sixteenth of it, but at least 1 MiB. See [`crate::Purpose`].
#[must_use]
pub const fn reserve_bytes(quota_bytes: u64) -> u64 {
    let share = quota_bytes / 16;
    let least = 1024 * 1024;
    if share > least { share } else { least }
}
/// Returns the allowance that short queues and topics share beyond the quota: an eighth of it, but at least 2 MiB.
#[must_use]
pub const fn allowance_bytes(quota_bytes: u64) -> u64 {
    2 * reserve_bytes(quota_bytes)
}
/// Bytes counted per key in addition to its name and value.
pub const KEY_OVERHEAD: usize = 192;
/// Bytes counted per session from level 11, in addition to its key and a second copy of its value. They cover the
/// session index and the leader's deadlines.
pub const SESSION_OVERHEAD: usize = 448;
/// Bytes counted per claim from level 11, in addition to its key and a second copy of its name. They cover its
/// requesters and its session's list of keys.
pub const CLAIM_OVERHEAD: usize = 512;
/// The maximum length of a content type, in bytes.
pub const CONTENT_TYPE_BYTES: usize = 255;
/// The maximum number of versions that a key keeps.
pub const KEY_VERSIONS: u64 = 1_000;
/// The maximum number of versioned prefixes.
pub const VERSIONED_PREFIXES: usize = 1_000;
/// The minimum and maximum time for which a deleted key keeps its versions, in milliseconds.
pub const KEEP_DELETED_MS: std::ops::RangeInclusive<u64> = 1_000..=365 * 86_400_000;
/// The maximum length of a write's comment, in bytes.
pub const COMMENT_BYTES: usize = 512;
/// The maximum number of keys with versions under the prefix of one rollback.
pub const ROLLBACK_KEYS: usize = 10_000;
/// The maximum total size of the old values of the keys that have changed since a rollback's revision, in bytes.
pub const ROLLBACK_BYTES: usize = 32 * 1024 * 1024;
