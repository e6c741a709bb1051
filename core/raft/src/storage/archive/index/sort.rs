//! Sorts the entries of an index by key.
//!
//! The keys of a segment share long prefixes, and lie all over memory. So each pass copies the next few bytes of the keys
//! into numbers, sorts those, and leaves the groups of equal numbers to further passes.

use super::Entry;
use crate::runtime::priority::pause_if_due;

/// The bytes of a key that one pass compares.
const DIGIT_BYTES: usize = 11;
/// Sorting checks whether to pause after this many comparisons and copies.
const STEPS_PER_CHECK: usize = 2048;

/// From the highest byte: a digit of a key padded with zeros, its length without them, and the entry's position.
#[derive(Clone, Copy)]
struct Item(u128);

impl Item {
    fn position(self) -> usize {
        (self.0 & 0xffff_ffff) as usize
    }

    fn digit(self) -> u128 {
        self.0 >> 32
    }

    fn is_last_digit(self) -> bool {
        self.digit() & 0xff < DIGIT_BYTES as u128
    }

    /// Takes the digit that starts at byte `start` of the key.
    fn set_digit(&mut self, key: &[u8], start: usize) {
        let end = key.len().min(start + DIGIT_BYTES);
        let length = end - start;
        // The shifts below drop any bytes before the digit.
        let bytes = match key[..end].last_chunk() {
            Some(bytes) => u128::from_be_bytes(*bytes),
            None => key[start..end].iter().fold(0, |bytes, byte| bytes << 8 | u128::from(*byte)),
        };
        let padded = bytes << (8 * (DIGIT_BYTES - length));
        self.0 = padded << 40 | (length as u128) << 32 | self.position() as u128;
    }
}

/// Returns the entries in key order. Those of one key keep their order.
pub(super) fn by_key<'a>(entries: &[Entry<'a>]) -> impl Iterator<Item = Entry<'a>> {
    let count = u32::try_from(entries.len()).expect("a segment has fewer than 2^32 entries");
    let mut items: Vec<Item> = (0..count).map(|position| Item(position.into())).collect();

    let mut steps = 0_usize;
    let mut step = || {
        steps += 1;
        if steps.is_multiple_of(STEPS_PER_CHECK) {
            pause_if_due();
        }
    };

    // Groups of items, each with the number of bytes that its keys share.
    let mut unsorted = vec![(&mut items[..], 0)];
    while let Some((group, shared)) = unsorted.pop() {
        for item in &mut *group {
            step();
            item.set_digit(entries[item.position()].key, shared);
        }

        group.sort_by(|one, other| {
            step();
            one.digit().cmp(&other.digit())
        });
        for equal in group.chunk_by_mut(|one, other| one.digit() == other.digit()) {
            if equal.len() > 1 && !equal[0].is_last_digit() {
                unsorted.push((equal, shared + DIGIT_BYTES));
            }
        }
    }

    items.into_iter().map(|item| entries[item.position()])
}

#[cfg(test)]
mod tests {
    use coracle_store::Revision;
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// Keys that share prefixes, repeat, and differ only in trailing zeros, around the ends of digits.
    fn key() -> impl Strategy<Value = Vec<u8>> {
        (0..3 * DIGIT_BYTES, vec(prop::sample::select(&[0, 1, 255][..]), 0..14))
            .prop_map(|(zeros, end)| [vec![0; zeros], end].concat())
    }

    proptest! {
        #[test]
        fn order_is_that_of_a_stable_sort(keys in vec(key(), 0..100)) {
            let mut entries: Vec<_> = (0..)
                .zip(&keys)
                .map(|(block, key)| Entry { key, revision: Revision(1), block, previous: 0 })
                .collect();
            let sorted: Vec<_> = by_key(&entries).map(|entry| entry.block).collect();
            entries.sort_by_key(|entry| entry.key);
            prop_assert_eq!(sorted, entries.iter().map(|entry| entry.block).collect::<Vec<_>>());
        }
    }
}
