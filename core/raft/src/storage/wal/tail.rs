//! Caches the newest log entries in memory.
//!
//! The cache is bounded in bytes and in entries, except that an entry stays until it is durable, because it cannot be
//! read from anywhere else. Cloning an entry shares its command.

use std::collections::VecDeque;

use crate::codec;
use crate::types::{Entry, LogId};

/// The memory that an entry takes in addition to its encoded length, in bytes.
const OVERHEAD: usize = 96;
/// The maximum number of durable entries. A follower that lags by more is served from the segments.
const MAX_ENTRIES: usize = 4096;

#[derive(Debug)]
struct CachedEntry {
    entry: Entry,
    bytes: usize,
    /// The batch that makes it durable.
    batch: u64,
}

/// Consecutive entries of the log.
#[derive(Debug)]
pub struct TailCache {
    entries: VecDeque<CachedEntry>,
    bytes: usize,
    limit: usize,
}

impl TailCache {
    #[must_use]
    pub fn new(limit: usize) -> Self {
        Self { entries: VecDeque::new(), bytes: 0, limit }
    }

    /// Sets the limit in bytes, which applies from the next [`Self::trim`].
    pub fn set_limit(&mut self, limit: usize) {
        self.limit = limit;
    }

    /// Log index of the oldest entry held.
    #[must_use]
    pub fn first(&self) -> Option<u64> {
        self.entries.front().map(|held| held.entry.log_id.index)
    }

    /// Log index that follows the newest entry held.
    #[must_use]
    pub fn end(&self) -> Option<u64> {
        self.entries.back().map(|held| held.entry.log_id.index + 1)
    }

    /// Adds the next entry, which batch number `batch` will make durable.
    pub fn push(&mut self, entry: Entry, batch: u64) {
        let bytes = codec::entry_length(&entry) + OVERHEAD;
        self.bytes += bytes;
        self.entries.push_back(CachedEntry { entry, bytes, batch });
    }

    /// Evicts the oldest entries while the cache exceeds a limit, but only those whose batch is `durable` or older.
    pub fn trim(&mut self, durable: u64) {
        while (self.bytes > self.limit || self.entries.len() > MAX_ENTRIES)
            && self.entries.front().is_some_and(|held| held.batch <= durable)
        {
            self.pop_front();
        }
    }

    /// Drops the entries after `last`.
    pub fn truncate(&mut self, last: Option<&LogId>) {
        let keep = last.map_or(0, |id| id.index + 1);
        while self.entries.back().is_some_and(|held| held.entry.log_id.index >= keep) {
            let held = self.entries.pop_back();
            self.bytes -= held.map_or(0, |held| held.bytes);
        }
    }

    /// Drops the entries up to and including `index`.
    pub fn purge(&mut self, index: u64) {
        while self.first().is_some_and(|first| first <= index) {
            self.pop_front();
        }
    }

    /// Returns clones of the cached entries in `start..end`, up to `limit` bytes but at least one entry. The result
    /// either begins at `start` or is empty.
    #[must_use]
    pub fn range(&self, start: u64, end: u64, limit: usize) -> Vec<Entry> {
        let Some(skip) = self.first().and_then(|first| start.checked_sub(first)) else { return Vec::new() };
        let skip = usize::try_from(skip).unwrap_or(usize::MAX);
        let count = usize::try_from(end.saturating_sub(start)).unwrap_or(usize::MAX);
        let mut bytes = 0;
        let held = self.entries.iter().skip(skip).take(count).enumerate();
        held.take_while(|(at, held)| {
            bytes += held.bytes - OVERHEAD;
            *at == 0 || bytes <= limit
        })
        .map(|(_, held)| held.entry.clone())
        .collect()
    }

    fn pop_front(&mut self) {
        let held = self.entries.pop_front();
        self.bytes -= held.map_or(0, |held| held.bytes);
    }
}
