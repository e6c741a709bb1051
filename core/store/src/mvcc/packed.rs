//! An ordered map that uses little more memory than its entries, in whichever order they are inserted.
//!
//! The nodes of a `BTreeMap` have a fixed size, and stay half empty after ascending inserts, which is how queues and
//! most clients write. Here the entries are in short sorted vectors, the leaves, whose capacity follows their length.
//! A `BTreeMap` only finds the leaf.
//!
//! Each leaf but the last has an inclusive upper bound. It holds the keys between the previous bound and its own, and
//! has [`MIN_LEAF`] to [`MAX_LEAF`] entries. The last leaf holds the keys above all bounds, and may be empty.

use std::collections::{BTreeMap, btree_map};
use std::ops::Bound;
use std::slice;

/// A leaf with more entries is split in half.
const MAX_LEAF: usize = 32;
/// A leaf with fewer entries is merged into the next one.
const MIN_LEAF: usize = 4;
/// The number of entries by which a full leaf grows.
const GROWTH: usize = 4;

type Leaf<K, V> = Vec<(K, V)>;

pub(crate) struct PackedMap<K, V> {
    /// The leaves by upper bound.
    leaves: BTreeMap<K, Leaf<K, V>>,
    last: Leaf<K, V>,
    len: usize,
}

impl<K, V> Default for PackedMap<K, V> {
    fn default() -> Self {
        Self { leaves: BTreeMap::new(), last: Vec::new(), len: 0 }
    }
}

impl<K: Ord + Clone, V> PackedMap<K, V> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the stored key and its value.
    pub fn get(&self, key: &K) -> Option<(&K, &V)> {
        let leaf = self.leaf(key);
        search(leaf, key).ok().map(|position| pair(&leaf[position]))
    }

    /// Sets the value that `make` derives from the current one. Returns the stored key and the previous value.
    pub fn write(&mut self, key: K, make: impl FnOnce(Option<&V>) -> V) -> (K, Option<V>) {
        let leaf = self.leaf_mut(&key);
        let position = match search(leaf, &key) {
            Ok(position) => {
                let (stored, value) = &mut leaf[position];
                let new = make(Some(value));
                return (stored.clone(), Some(std::mem::replace(value, new)));
            }
            Err(position) => position,
        };

        if leaf.len() == leaf.capacity() {
            leaf.reserve_exact(GROWTH);
        }
        leaf.insert(position, (key.clone(), make(None)));
        if let Some((bound, lower)) = split(leaf) {
            self.leaves.insert(bound, lower);
        }

        self.len += 1;
        (key, None)
    }

    /// Sets a value, and returns the previous one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.write(key, |_| value).1
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        let (bound, leaf) = match self.leaves.range_mut(key..).next() {
            Some((bound, leaf)) => (Some(bound), leaf),
            None => (None, &mut self.last),
        };
        let (_, value) = leaf.remove(search(leaf, key).ok()?);
        self.len -= 1;
        if let Some(bound) = bound.filter(|_| leaf.len() < MIN_LEAF).cloned() {
            self.merge_into_next(&bound);
        } else if leaf.capacity() > 2 * leaf.len() + GROWTH {
            leaf.shrink_to(leaf.len() + 1);
        }
        Some(value)
    }

    pub fn iter(&self) -> Range<'_, K, V> {
        Range { front: [].iter(), middle: self.leaves.range::<K, _>(..), back: self.last.iter() }
    }

    pub fn into_entries(self) -> impl Iterator<Item = (K, V)> {
        self.leaves.into_values().flatten().chain(self.last)
    }

    /// Returns the entries between two bounds. There are none if `end` is before `start`.
    pub fn range(&self, start: Bound<&K>, end: Bound<&K>) -> Range<'_, K, V> {
        let mut middle = self.leaves.range((start, Bound::Unbounded));
        let (bound, front) = middle.next().map_or((None, &self.last), |(bound, leaf)| (Some(bound), leaf));
        let front = &front[match start {
            Bound::Included(start) => count_before(front, start),
            Bound::Excluded(start) => count_through(front, start),
            Bound::Unbounded => 0,
        }..];

        let (middle, back) = match (bound, end) {
            (Some(_), Bound::Unbounded) => (middle, &self.last[..]),
            (Some(bound), Bound::Included(key) | Bound::Excluded(key)) if bound < key => {
                (self.leaves.range((Bound::Excluded(bound), Bound::Excluded(key))), self.leaf(key))
            }
            // The range ends in the leaf in which it starts.
            _ => {
                let middle = btree_map::Range::default();
                let back = [].iter();
                return Range { front: up_to(front, end).iter(), middle, back };
            }
        };
        Range { front: front.iter(), middle, back: up_to(back, end).iter() }
    }

    /// Returns the leaf that has `key` or would have it.
    fn leaf(&self, key: &K) -> &[(K, V)] {
        self.leaves.range(key..).next().map_or(&self.last, |(_, leaf)| leaf)
    }

    fn leaf_mut(&mut self, key: &K) -> &mut Leaf<K, V> {
        // Loading a checkpoint appends every key, and so needs no search.
        if self.last.first().is_some_and(|(first, _)| first <= key) {
            return &mut self.last;
        }
        self.leaves.range_mut(key..).next().map_or(&mut self.last, |(_, leaf)| leaf)
    }

    fn merge_into_next(&mut self, bound: &K) {
        let mut merged = self.leaves.remove(bound).expect("the bound is that of a leaf");
        let next = self.leaf_mut(bound);
        merged.reserve_exact(next.len());
        merged.append(next);
        *next = merged;
        if let Some((bound, lower)) = split(next) {
            self.leaves.insert(bound, lower);
        }
    }
}

impl<K: Ord + Clone, V> FromIterator<(K, V)> for PackedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::default();
        for (key, value) in entries {
            map.insert(key, value);
        }
        map
    }
}

/// Removes the lower half of a leaf that is too long, and returns that half with its bound.
fn split<K: Clone, V>(leaf: &mut Leaf<K, V>) -> Option<(K, Leaf<K, V>)> {
    if leaf.len() <= MAX_LEAF {
        return None;
    }
    // Both halves are allocated again, because an allocator may keep the whole block of a vector that shrinks.
    let mut entries = std::mem::take(leaf).into_iter();
    let lower: Leaf<K, V> = entries.by_ref().take(MAX_LEAF / 2).collect();
    leaf.reserve_exact(entries.len().next_multiple_of(GROWTH));
    leaf.extend(entries);
    Some((lower.last()?.0.clone(), lower))
}

/// Returns the position of `key`, or the position at which it belongs. A scan is faster than a binary search here,
/// because the CPU can load the next cache lines early.
fn search<K: Ord, V>(entries: &[(K, V)], key: &K) -> Result<usize, usize> {
    let skipped =
        GROWTH * entries.as_chunks::<GROWTH>().0.iter().take_while(|run| run[GROWTH - 1].0 < *key).count();
    for (position, (other, _)) in entries.iter().enumerate().skip(skipped) {
        match other.cmp(key) {
            std::cmp::Ordering::Less => {}
            std::cmp::Ordering::Equal => return Ok(position),
            std::cmp::Ordering::Greater => return Err(position),
        }
    }
    Err(entries.len())
}

fn count_before<K: Ord, V>(entries: &[(K, V)], key: &K) -> usize {
    search(entries, key).unwrap_or_else(|position| position)
}

fn count_through<K: Ord, V>(entries: &[(K, V)], key: &K) -> usize {
    search(entries, key).map_or_else(|position| position, |position| position + 1)
}

fn up_to<'a, K: Ord, V>(entries: &'a [(K, V)], end: Bound<&K>) -> &'a [(K, V)] {
    match end {
        Bound::Included(end) => &entries[..count_through(entries, end)],
        Bound::Excluded(end) => &entries[..count_before(entries, end)],
        Bound::Unbounded => entries,
    }
}

fn pair<K, V>((key, value): &(K, V)) -> (&K, &V) {
    (key, value)
}

/// A double-ended iterator over consecutive entries of a [`PackedMap`].
#[derive(Clone)]
pub(crate) struct Range<'a, K, V> {
    front: slice::Iter<'a, (K, V)>,
    /// The whole leaves between `front` and `back`.
    middle: btree_map::Range<'a, K, Leaf<K, V>>,
    back: slice::Iter<'a, (K, V)>,
}

impl<'a, K, V> Iterator for Range<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        if self.front.len() == 0 {
            let Some((_, leaf)) = self.middle.next() else { return self.back.next().map(pair) };
            self.front = leaf.iter();
        }
        self.front.next().map(pair)
    }
}

impl<K, V> DoubleEndedIterator for Range<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        if self.back.len() == 0 {
            let Some((_, leaf)) = self.middle.next_back() else { return self.front.next_back().map(pair) };
            self.back = leaf.iter();
        }
        self.back.next_back().map(pair)
    }
}

#[cfg(test)]
mod tests {
    use std::ops::RangeBounds;

    use super::*;

    /// Returns a generator of pseudorandom numbers below its argument.
    fn numbers(mut state: u64) -> impl FnMut(u64) -> u64 {
        move |below| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) % below
        }
    }

    fn capacity(map: &PackedMap<u64, u64>) -> usize {
        map.leaves.values().chain([&map.last]).map(Vec::capacity).sum()
    }

    fn check_leaves(map: &PackedMap<u64, u64>) {
        let mut previous = None;
        for (bound, leaf) in &map.leaves {
            assert!((MIN_LEAF..=MAX_LEAF).contains(&leaf.len()));
            assert!(leaf.iter().all(|(key, _)| previous < Some(key) && key <= bound));
            previous = Some(bound);
        }
        assert!(map.last.len() <= MAX_LEAF);
        assert!(map.last.iter().all(|(key, _)| previous < Some(key)));
    }

    #[test]
    fn behaves_like_a_btree_map() {
        for (seed, keys) in [(1, 20), (2, 70), (3, 300), (4, 900)] {
            let mut random = numbers(seed);
            let mut map = PackedMap::default();
            let mut model = BTreeMap::new();
            for step in 0..12 * keys {
                // The map fills and empties twice.
                let inserts = if step / (3 * keys) % 2 == 0 { 19 } else { 1 };
                let key = random(keys);
                if random(20) < inserts {
                    let make = |current: Option<&u64>| current.map_or(step, |current| current + 1);
                    assert_eq!(map.write(key, make), (key, model.insert(key, make(model.get(&key)))));
                } else {
                    assert_eq!(map.remove(&key), model.remove(&key));
                }
                let key = random(keys);
                assert_eq!((map.get(&key), map.len()), (model.get_key_value(&key), model.len()));
                let bounds = [key, (key + random(100)).saturating_sub(10)].map(|key| match random(9) {
                    0 => Bound::Unbounded,
                    1..5 => Bound::Included(key),
                    _ => Bound::Excluded(key),
                });
                let mut actual = map.range(bounds[0].as_ref(), bounds[1].as_ref());
                let mut expected = model.iter().filter(|(key, _)| (bounds[0], bounds[1]).contains(*key));
                let from_back = random(3);
                loop {
                    let (actual, expected) = if random(2) < from_back {
                        (actual.next_back(), expected.next_back())
                    } else {
                        (actual.next(), expected.next())
                    };
                    assert_eq!(actual, expected, "seed={seed} step={step} bounds={bounds:?}");
                    if actual.is_none() {
                        break;
                    }
                }
                if step % 16 == 0 {
                    check_leaves(&map);
                    assert!(map.iter().eq(&model));
                }
            }
            assert!(map.into_entries().eq(model));
        }
    }

    #[test]
    fn capacity_follows_the_number_of_entries() {
        const KEYS: u64 = 10_000;
        let mut random = numbers(1);
        let orders: [Vec<u64>; 4] = [
            (0..KEYS).collect(),
            (0..KEYS).rev().collect(),
            (0..KEYS).map(|number| number % 50 * KEYS + number).collect(),
            (0..KEYS).map(|_| random(1 << 30)).collect(),
        ];
        for keys in orders {
            let mut map: PackedMap<u64, u64> = keys.iter().map(|key| (*key, 0)).collect();
            assert!(capacity(&map) * 10 <= map.len() * 12, "{} for {}", capacity(&map), map.len());
            for key in keys.iter().filter(|_| random(20) > 0) {
                map.remove(key);
            }
            check_leaves(&map);
            assert!(capacity(&map) <= map.len() * 3, "{} for {}", capacity(&map), map.len());
        }
    }
}
