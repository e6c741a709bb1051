//! Maps the hash of an idempotency key to its record number, using eight bytes per key.
//!
//! Hashes spread evenly over sorted lists that stay short. So an insertion or removal moves only a few thousand bytes,
//! however many keys there are.

/// The base-2 logarithm of the number of lists.
const LISTS_LOG2: u32 = 12;

#[derive(Default)]
pub(super) struct ReplyIndex {
    /// Indexed by the first bits of the hash. An element is another 32 bits of the hash, followed by the low 32 bits of
    /// the record number. Empty until the first insertion.
    lists: Vec<Vec<u64>>,
}

impl ReplyIndex {
    /// Returns the record numbers, `begin` or higher, that may belong to this hash.
    pub fn candidates(&self, key_hash: u128, begin: u64) -> impl Iterator<Item = u64> {
        let (list, from) = locate(key_hash, 0);
        let list = self.lists.get(list).map_or(&[][..], |list| &list[..]);
        let found = list[list.partition_point(|place| *place < from)..].iter();
        let found = found.take_while(move |place| **place >> 32 == from >> 32);
        found.map(move |place| begin + (place.wrapping_sub(begin) & u64::from(u32::MAX)))
    }

    pub fn insert(&mut self, key_hash: u128, number: u64) {
        if self.lists.is_empty() {
            self.lists.resize(1 << LISTS_LOG2, Vec::new());
        }
        let (list, place) = locate(key_hash, number);
        let list = &mut self.lists[list];
        let position = list.partition_point(|other| *other < place);
        list.insert(position, place);
    }

    pub fn remove(&mut self, key_hash: u128, number: u64) {
        let (list, place) = locate(key_hash, number);
        if let Some(list) = self.lists.get_mut(list)
            && let Ok(position) = list.binary_search(&place)
        {
            list.remove(position);
            if list.len() * 4 < list.capacity() {
                list.shrink_to(list.len() * 2);
            }
        }
    }
}

/// Returns the index of the list for a hash, and the element to store in it.
fn locate(key_hash: u128, number: u64) -> (usize, u64) {
    let key_hash = key_hash.to_be_bytes();
    let list = u16::from_be_bytes([key_hash[0], key_hash[1]]) >> (u16::BITS - LISTS_LOG2);
    let next = u32::from_be_bytes([key_hash[2], key_hash[3], key_hash[4], key_hash[5]]);
    (list.into(), u64::from(next) << 32 | number & u64::from(u32::MAX))
}
