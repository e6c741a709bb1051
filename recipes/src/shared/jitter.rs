//! Spreads times apart, in the same way on every node.

use coracle_store::Millis;

/// Returns a duration below `range`, or 0, that depends only on `seed`. The result is part of the log format, so the hash is
/// written out here.
pub(crate) fn jitter(seed: impl IntoIterator<Item = u8>, range: Millis) -> Millis {
    const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
    const FNV_PRIME: u64 = 0x0100_0000_01b3;
    let hash =
        seed.into_iter().fold(FNV_OFFSET, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME));
    Millis((hash ^ hash >> 32).checked_rem(range.0).unwrap_or(0))
}
