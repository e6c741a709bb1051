//! Counters of the log, read by the metrics endpoint.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::append_times::RecentAppends;

/// A histogram with power-of-two buckets. Bucket `i` counts values from `2^(i-1)` to below `2^i`, and the last one
/// also counts all greater values.
#[derive(Debug, Default)]
pub struct Histogram {
    buckets: [AtomicU64; 28],
    sum: AtomicU64,
}

impl Histogram {
    fn observe(&self, value: u64) {
        let bucket = value.bit_width() as usize;
        self.buckets[bucket.min(self.buckets.len() - 1)].fetch_add(1, Relaxed);
        self.sum.fetch_add(value, Relaxed);
    }

    /// Records a duration, in microseconds.
    pub fn time(&self, took: Duration) {
        self.observe(u64::try_from(took.as_micros()).unwrap_or(u64::MAX));
    }

    /// `(exclusive upper bound, count)` of each bucket, not cumulative; the last bound is `u64::MAX`.
    pub fn buckets(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        let last = self.buckets.len() - 1;
        self.buckets.iter().enumerate().map(move |(i, count)| {
            let bound = if i == last { u64::MAX } else { 1 << i };
            (bound, count.load(Relaxed))
        })
    }

    /// Number of values observed.
    pub fn count(&self) -> u64 {
        self.buckets.iter().map(|count| count.load(Relaxed)).sum()
    }

    /// Sum of the values observed.
    pub fn sum(&self) -> u64 {
        self.sum.load(Relaxed)
    }
}

/// The counters of the log since it was opened.
#[derive(Debug, Default)]
pub struct WalStats {
    /// Duration of each fsync of a segment, in microseconds.
    pub sync_micros: Histogram,
    /// Records (entries, votes, truncations, purges, commits) per fsync.
    pub batch_records: Histogram,
    pub(crate) appends: RecentAppends,
    /// Zero before the first fsync.
    last_sync_micros: AtomicU64,
    /// See [`Self::sustained_sync_time`], and when it was measured.
    sustained_sync: Mutex<Option<(Duration, Instant)>>,
    entries: AtomicU64,
    bytes: AtomicU64,
    segments: AtomicU64,
    recycled: AtomicU64,
    busy_since: Mutex<Option<Instant>>,
}

impl WalStats {
    pub(crate) fn set_busy(&self, is_busy: bool) {
        *self.busy_since.lock().unwrap_or_else(PoisonError::into_inner) = is_busy.then(Instant::now);
    }

    /// How long the writer has been working on its current batch. Zero while it is idle.
    pub(crate) fn busy_for(&self) -> Duration {
        let since = *self.busy_since.lock().unwrap_or_else(PoisonError::into_inner);
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    pub(super) fn synced(&self, took: Duration) {
        self.sync_micros.time(took);
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX).max(1);
        let previous = Duration::from_micros(self.last_sync_micros.swap(micros, Relaxed));
        *self.sustained_sync.lock().unwrap_or_else(PoisonError::into_inner) =
            Some((took.min(previous), Instant::now()));
    }

    /// The shorter of the last two fsyncs, so that a single stall does not count. It is zero once another such fsync could
    /// have ended: the disk is then idle, or [`Self::busy_for`] shows the delay.
    pub(crate) fn sustained_sync_time(&self) -> Duration {
        let sustained = *self.sustained_sync.lock().unwrap_or_else(PoisonError::into_inner);
        sustained.filter(|(took, ended)| ended.elapsed() <= *took).map_or(Duration::ZERO, |(took, _)| took)
    }

    /// The duration of the last fsync, in microseconds.
    pub(crate) fn last_sync_micros(&self) -> Option<u64> {
        Some(self.last_sync_micros.load(Relaxed)).filter(|micros| *micros > 0)
    }

    pub(super) fn wrote(&self, records: u64, entries: u64, bytes: u64) {
        self.batch_records.observe(records);
        self.entries.fetch_add(entries, Relaxed);
        self.bytes.fetch_add(bytes, Relaxed);
    }

    pub(super) fn began_segment(&self) {
        self.segments.fetch_add(1, Relaxed);
    }

    pub(super) fn recycled(&self) {
        self.recycled.fetch_add(1, Relaxed);
    }

    /// Entries written.
    pub fn entries(&self) -> u64 {
        self.entries.load(Relaxed)
    }

    /// Bytes of records written.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// Segments started because the previous one was full.
    pub fn segments(&self) -> u64 {
        self.segments.load(Relaxed)
    }

    /// Segment files reused after a purge.
    pub fn recycled_segments(&self) -> u64 {
        self.recycled.load(Relaxed)
    }
}
