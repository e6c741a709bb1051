//! Finds the key prefix that takes the most space, for a summary whose quota is nearly used.
//!
//! The search reads every key, in batches. A request continues it for a moment, and otherwise gets the previous result.

use std::time::Duration;

use coracle_store::limits::KEY_OVERHEAD;
use coracle_store::{Key, ResourceType};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::App;

/// The number of keys read per acquisition of the state lock.
const BATCH_SIZE: usize = 2_000;
/// How long a result is reused, for each key that it includes. Reading one takes about 100 nanoseconds.
const REUSE_PER_KEY: Duration = Duration::from_micros(20);
/// The bytes with which a prefix can end.
const SEPARATORS: &[u8] = b"/:-_.";
/// The maximum number of separators in a prefix.
const MAX_DEPTH: usize = 8;

/// A key prefix, and the bytes that its keys count against the quota.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct PrefixUsage {
    pub prefix: Vec<u8>,
    pub bytes: u64,
}

#[derive(Default)]
pub(super) struct SharedPrefix(Mutex<Progress>);

#[derive(Default)]
struct Progress {
    search: Search,
    /// The last key that `search` includes.
    last: Option<Key>,
    keys: u32,
    result: Option<PrefixUsage>,
    reuse_until: Option<Instant>,
}

impl SharedPrefix {
    /// Searches for at most `wait`, unless the last result is recent.
    pub async fn largest(&self, app: &App, wait: Duration) -> Option<PrefixUsage> {
        let end = Instant::now() + wait;
        let mut progress = timeout(2 * wait, self.0.lock()).await.ok()?;
        if progress.reuse_until.is_none_or(|until| until <= Instant::now()) {
            while progress.read_batch(app) && Instant::now() < end {
                tokio::task::yield_now().await;
            }
        }
        progress.result.clone()
    }
}

impl Progress {
    /// Continues the search. Returns whether there are more keys.
    fn read_batch(&mut self, app: &App) -> bool {
        let from =
            self.last.take().map_or_else(|| Key::new(ResourceType::KV, &[]), |last| last.extended(&[&[0]]));
        app.node.read(|store| {
            for (number, (key, record)) in (1..=BATCH_SIZE).zip(store.view().seek(&from)) {
                self.search
                    .add(key.name(), (key.as_bytes().len() + record.value.len() + KEY_OVERHEAD) as u64);
                self.keys = self.keys.saturating_add(1);
                self.last = (number == BATCH_SIZE).then(|| key.clone());
            }
        });
        if self.last.is_none() {
            let reuse_until = Some(Instant::now() + REUSE_PER_KEY * self.keys);
            *self = Self { result: self.search.result(), reuse_until, ..Self::default() };
        }
        self.last.is_some()
    }
}

/// For each number of separators, the prefix of the last key and the largest prefix so far.
#[derive(Default)]
struct Search {
    current: [PrefixUsage; MAX_DEPTH],
    largest: [PrefixUsage; MAX_DEPTH],
}

impl Search {
    /// Adds the next key in byte order.
    fn add(&mut self, name: &[u8], bytes: u64) {
        let ends = name.iter().enumerate().filter(|(_, byte)| SEPARATORS.contains(byte));
        for ((end, _), (current, largest)) in ends.zip(self.current.iter_mut().zip(&mut self.largest)) {
            if current.prefix != name[..=end] {
                current.prefix.clear();
                current.prefix.extend_from_slice(&name[..=end]);
                current.bytes = 0;
            }
            current.bytes += bytes;
            if current.bytes > largest.bytes {
                largest.prefix.clone_from(&current.prefix);
                largest.bytes = current.bytes;
            }
        }
    }

    /// Returns the largest prefix, extended for as long as three quarters of its bytes remain.
    fn result(&self) -> Option<PrefixUsage> {
        let [top, ..] = &self.largest;
        let holds_most = |it: &&PrefixUsage| it.bytes > 0 && it.bytes >= top.bytes - top.bytes / 4;
        self.largest.iter().take_while(holds_most).last().cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn largest(keys: &[(&str, u64)]) -> Option<(String, u64)> {
        let mut search = Search::default();
        for (name, bytes) in keys {
            search.add(name.as_bytes(), *bytes);
        }
        search.result().map(|it| (String::from_utf8(it.prefix).unwrap(), it.bytes))
    }

    #[test]
    fn the_longest_prefix_with_most_of_the_bytes_is_found() {
        let keys = [("a/1", 30), ("b/index", 10), ("b/results/1", 40), ("b/results/2", 40), ("c/1", 30)];
        assert_eq!(largest(&keys), Some(("b/results/".into(), 80)));
        assert_eq!(largest(&[("task-meta-1a-0", 5), ("task-meta-2b-0", 5)]), Some(("task-meta-".into(), 10)));
        assert_eq!(largest(&[("a", 5), ("b", 5)]), None);
    }
}
