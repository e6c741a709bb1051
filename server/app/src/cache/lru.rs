//! A cache that is bounded by the total size of its values, and evicts the least recently used ones.

use std::collections::BTreeMap;

pub(super) struct Lru<K, V> {
    entries: BTreeMap<K, Entry<V>>,
    bytes: usize,
    /// Counts the uses of all entries.
    uses: u64,
}

struct Entry<V> {
    value: V,
    bytes: usize,
    last_use: u64,
}

impl<K, V> Default for Lru<K, V> {
    fn default() -> Self {
        Self { entries: BTreeMap::new(), bytes: 0, uses: 0 }
    }
}

impl<K: Ord, V> Lru<K, V> {
    pub fn get(&mut self, key: &K) -> Option<&V> {
        let entry = self.entries.get_mut(key)?;
        self.uses += 1;
        entry.last_use = self.uses;
        Some(&entry.value)
    }

    /// Adds or replaces a value. If the total then exceeds `max_bytes`, evicts others until an eighth of it is free, so
    /// that sorting them is rare.
    pub fn insert(&mut self, key: K, value: V, bytes: usize, max_bytes: usize) {
        self.uses += 1;
        let replaced = self.entries.insert(key, Entry { value, bytes, last_use: self.uses });
        self.bytes = self.bytes + bytes - replaced.map_or(0, |entry| entry.bytes);
        if self.bytes <= max_bytes {
            return;
        }
        let mut by_use: Vec<_> = self.entries.values().map(|entry| (entry.last_use, entry.bytes)).collect();
        by_use.sort_unstable();
        for (last_use, bytes) in by_use {
            if self.bytes <= max_bytes - max_bytes / 8 || last_use == self.uses {
                return self.entries.retain(|_, entry| entry.last_use >= last_use);
            }
            self.bytes -= bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_and_not_count_bounds_the_cache() {
        let mut cache = Lru::default();
        for key in 0..1_000 {
            cache.insert(key, (), 8, 8_000);
        }
        assert!(cache.get(&0).is_some());
        cache.insert(1_000, (), 1_000, 8_000);
        assert_eq!(
            [0, 1, 250, 251, 1_000].map(|key| cache.get(&key).is_some()),
            [true, false, false, true, true]
        );
        cache.insert(0, (), 9_000, 8_000);
        assert_eq!(
            (cache.entries.len(), cache.bytes),
            (1, 9_000),
            "the newest value stays, however large it is"
        );
    }
}
