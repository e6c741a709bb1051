//! Stores the bytes of a value in the form that needs the least memory for their length.
//!
//! Allocators round a size up to a class, by as much as a quarter. The reference counts of an `Arc<[u8]>` push a value
//! of a round size into the next class: 256 bytes then take 320. Such a value keeps its counts in a second, small
//! allocation. A clone never copies more than the inline bytes, because responses share the values of the state.

use std::cmp::Ordering;
use std::sync::Arc;

/// The maximum number of inline bytes: what fits into three words together with the length.
const INLINE_BYTES: usize = 22;
/// The size of the reference counts of an `Arc`.
const COUNT_BYTES: usize = 2 * size_of::<usize>();

#[derive(Clone)]
pub(crate) enum ValueBytes {
    /// The length, and the bytes padded with zeros.
    Inline(u8, [u8; INLINE_BYTES]),
    Shared(Arc<[u8]>),
    /// The bytes apart from their reference counts.
    Split(Arc<Box<[u8]>>),
}

impl ValueBytes {
    pub fn new(bytes: &[u8]) -> Self {
        let length = bytes.len();
        if length <= INLINE_BYTES {
            let mut stored = [0; INLINE_BYTES];
            stored[..length].copy_from_slice(bytes);
            Self::Inline(length.to_le_bytes()[0], stored)
        } else if size_class(length) + COUNT_BYTES + size_of::<Box<[u8]>>() < size_class(length + COUNT_BYTES)
        {
            Self::Split(Arc::new(bytes.into()))
        } else {
            Self::Shared(bytes.into())
        }
    }

    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Inline(length, bytes) => &bytes[..usize::from(*length)],
            Self::Shared(bytes) => bytes,
            Self::Split(bytes) => bytes,
        }
    }
}

/// Returns the size of mimalloc's block for `bytes` bytes. There are four classes between two powers of two.
fn size_class(bytes: usize) -> usize {
    let step = (bytes.next_power_of_two() / 8).max(16);
    (bytes + step - 1) & !(step - 1)
}

impl PartialEq for ValueBytes {
    fn eq(&self, other: &Self) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl Eq for ValueBytes {}

impl PartialOrd for ValueBytes {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ValueBytes {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_bytes().cmp(other.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mvcc::record::Record;

    #[test]
    fn all_forms_compare_by_bytes() {
        let lengths = [0, 1, INLINE_BYTES, INLINE_BYTES + 1, 256, 257];
        let all: Vec<Vec<u8>> =
            lengths.iter().flat_map(|length| [0, 7].map(|it| vec![it; *length])).collect();
        for bytes in &all {
            let value = ValueBytes::new(bytes);
            assert_eq!(value.as_bytes(), bytes);
            for other in &all {
                assert_eq!(value.cmp(&ValueBytes::new(other)), bytes.cmp(other));
                assert_eq!(value == ValueBytes::new(other), bytes == other);
            }
        }
    }

    #[test]
    fn counts_are_split_off_only_if_that_saves_memory() {
        let is_split = |length| matches!(ValueBytes::new(&vec![0; length]), ValueBytes::Split(_));
        assert_eq!([241, 256, 320, 1024, 4096].map(is_split), [true; 5]);
        assert_eq!([64, 128, 240, 257, 1000].map(is_split), [false; 5]);
    }

    #[test]
    fn shared_record_fits_the_allocation_class_of_96_bytes() {
        assert!(2 * size_of::<usize>() + size_of::<Record>() <= 96);
    }
}
