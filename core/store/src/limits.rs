//! Bounds that every node enforces alike. Public at `/v1/limits`.

/// Bytes of a key's name.
pub const KEY_BYTES: usize = 512;
/// Bytes of a value.
pub const VALUE_BYTES: usize = 1024 * 1024;
/// Bytes of a metadata document.
pub const META_BYTES: usize = 4096;
/// Bytes of a name (session, lock, note, idempotency key at 255).
pub const NAME_BYTES: usize = 512;
pub const IDEMPOTENCY_KEY_BYTES: usize = 255;
/// Operations in one transaction, both branches counted together, and conditions likewise.
pub const OPERATIONS: usize = 128;
/// Keys deleted by one entry of a range delete.
pub const DELETE_SLICE: usize = 2_000;
/// Keys deleted by the ranges of one transaction, which is done whole or not at all.
pub const TRANSACTION_KEYS: usize = 10_000;
/// Bytes of the keys and values that the gets of one transaction return, plus 64 for each key. Enforced by the state
/// machine from level 7.
pub const TRANSACTION_RESPONSE_BYTES: usize = 32 * 1024 * 1024;
/// Keys that the ranges of an etcd transaction that writes may scan, in addition to one pass over all keys. Enforced by
/// the state machine from level 7.
pub const TRANSACTION_SCAN_KEYS: usize = 1_000_000;
/// Bytes of one row of a snapshot.
pub const ROW_BYTES: usize = 63 * 1024 * 1024;
/// Bytes of one change, as the history counts them and with the names of its content types. It is one row, with values and
/// what they were: with a larger change the history begins anew.
pub const CHANGE_BYTES: usize = 30 * 1024 * 1024;
/// Changes forgotten by one compaction entry.
pub const COMPACT_SLICE: usize = 10_000;
/// Sessions expired by one entry.
pub const EXPIRE_SLICE: usize = 256;
/// Sessions found stalled by one entry.
pub const STALL_SLICE: usize = 256;
/// Keys and claims removed by one expiry entry; a session is never split, the first is always taken.
pub const EXPIRE_KEYS: usize = 2_000;
/// Both at level 1.
pub(crate) const FORMER_SLICE: usize = 10_000;
/// Shortest and longest time to live of a session, in milliseconds.
pub const TTL_MS: std::ops::RangeInclusive<u64> = 1_000..=86_400_000;
/// Longest time a lock stays closed after the session that held it expired, in milliseconds.
pub const LOCK_DELAY_MS: u64 = 60_000;
/// Keys and claims attached to one session.
pub const HOLDS: usize = 1_000;
/// Requests of all claims by which one session wants one object; beyond it no other claim is taken.
pub const CLAIMS: usize = 1_000;
/// How long an idempotency record is kept at least, in milliseconds, as long as there is room.
pub const IDEMPOTENCY_MS: u64 = 3_600_000;
/// By how much one entry ages the records at most, in milliseconds.
pub const IDEMPOTENCY_STEP_MS: u64 = 1_000;
/// Bytes of long replies that are remembered whole, the oldest dropped first.
pub const IDEMPOTENCY_LONG_BYTES: usize = 64 * 1024 * 1024;
/// Bytes of idempotency records, the oldest dropped first: a quarter of the quota, or 16 MiB if that is more.
#[must_use]
pub const fn idempotency_bytes(quota_bytes: u64) -> u64 {
    let (quarter, least) = (quota_bytes / 4, 16 * 1024 * 1024);
    if quarter > least { quarter } else { least }
}
/// How far beyond the quota the live bytes may go for the sake of what gives something back: a sixteenth of it, or 1 MiB
/// if that is more.
#[must_use]
pub const fn reserve_bytes(quota_bytes: u64) -> u64 {
    let (share, least) = (quota_bytes / 16, 1024 * 1024);
    if share > least { share } else { least }
}
/// Bytes accounted for a key beside its name and value.
pub const KEY_OVERHEAD: usize = 192;
/// Bytes of a content type's name.
pub const CONTENT_TYPE_BYTES: usize = 255;
