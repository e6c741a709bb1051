//! An in-memory index from the log index of each durable entry to its segment and offset.
//!
//! It takes four bytes per entry, in one list per segment. The entries of a segment are consecutive, because a
//! truncation removes the offsets of the truncated entries. The writer updates the index after each sync, and recovery
//! builds it while reading.

use std::collections::VecDeque;
use std::sync::Arc;

use super::record::RecordEffect;
use super::segment::Segment;

#[derive(Debug)]
struct IndexedSegment {
    segment: Arc<Segment>,
    /// Log index of `offsets[0]`.
    first: u64,
    /// Offsets of the records.
    offsets: Vec<u32>,
    /// Bytes used by records and header.
    used: u32,
}

impl IndexedSegment {
    /// One past the last log index.
    fn end(&self) -> u64 {
        self.first + self.offsets.len() as u64
    }
}

/// The offsets of all entries, oldest segment first.
#[derive(Debug, Default)]
pub struct EntryIndex {
    segments: VecDeque<IndexedSegment>,
}

/// Entries to be read from one segment.
#[derive(Debug)]
pub struct SegmentExtent {
    pub segment: Arc<Segment>,
    /// The log index of the first entry.
    pub first: u64,
    /// Offsets of their records.
    pub offsets: Vec<u32>,
}

impl EntryIndex {
    /// Adds a new segment at the end.
    pub fn push(&mut self, segment: Arc<Segment>, used: u32) {
        self.segments.push_back(IndexedSegment { segment, first: 0, offsets: Vec::new(), used });
    }

    /// Applies the effect of the record between `offset` and `end` in the last segment.
    ///
    /// Returns `false` if it is an entry that does not follow its predecessor.
    #[must_use]
    pub fn apply(&mut self, change: &RecordEffect, offset: u32, end: u32) -> bool {
        match change {
            RecordEffect::Append(id) => {
                let previous =
                    self.segments.iter().rev().find(|s| !s.offsets.is_empty()).map(IndexedSegment::end);
                if previous.is_some_and(|next| next != id.index) {
                    return false;
                }

                let Some(last) = self.segments.back_mut() else { return false };
                if last.offsets.is_empty() {
                    last.first = id.index;
                }
                last.offsets.push(offset);
            }
            RecordEffect::Truncate(after) => {
                let keep = after.map_or(0, |id| id.index + 1);
                for segment in
                    self.segments.iter_mut().rev().take_while(|s| s.offsets.is_empty() || s.end() > keep)
                {
                    let left = usize::try_from(keep.saturating_sub(segment.first)).unwrap_or(usize::MAX);
                    segment.offsets.truncate(left);
                }
            }
            // A purge past the last entry leaves a gap between what is on disk and what comes next.
            RecordEffect::Purge(id) => {
                if self
                    .segments
                    .iter()
                    .rev()
                    .find(|s| !s.offsets.is_empty())
                    .is_some_and(|s| s.end() <= id.index + 1)
                {
                    self.segments.iter_mut().for_each(|s| s.offsets = Vec::new());
                }
            }
            RecordEffect::Vote(_) | RecordEffect::Committed(_) => {}
        }

        if let Some(last) = self.segments.back_mut() {
            last.used = end;
        }
        true
    }

    /// Removes and returns the oldest segment and its used bytes, if it has no entry above `purged` and is not the
    /// last.
    pub fn pop_purged(&mut self, purged: u64) -> Option<(Arc<Segment>, u32)> {
        if !self.can_pop(purged) {
            return None;
        }
        self.segments.pop_front().map(|s| (s.segment, s.used))
    }

    /// Returns whether [`Self::pop_purged`] would return a segment.
    #[must_use]
    pub fn can_pop(&self, purged: u64) -> bool {
        let is_purged =
            self.segments.front().is_some_and(|it| it.offsets.is_empty() || it.end() <= purged + 1);
        is_purged && self.segments.len() > 1
    }

    /// Returns the index that follows the entries of the oldest segment.
    #[must_use]
    pub fn oldest_end(&self) -> u64 {
        self.segments.front().filter(|it| !it.offsets.is_empty()).map_or(0, IndexedSegment::end)
    }

    /// Returns the locations of the entries in `start..end`, up to `limit` bytes but at least one entry. The result is
    /// empty if `start` is not on disk.
    #[must_use]
    pub fn extents(&self, start: u64, end: u64, limit: u64) -> Vec<SegmentExtent> {
        let mut extents = Vec::new();
        let mut next = start;
        let mut bytes = 0;

        for indexed in &self.segments {
            if next >= end || next < indexed.first || next >= indexed.end() {
                continue;
            }

            let mut offsets = Vec::new();
            let from = usize::try_from(next - indexed.first).unwrap_or(usize::MAX);
            for (at, place) in indexed.offsets.iter().enumerate().skip(from) {
                let after = indexed.offsets.get(at + 1).copied().unwrap_or(indexed.used);
                bytes += u64::from(after - place);
                if next >= end || (bytes > limit && next > start) {
                    break;
                }
                offsets.push(*place);
                next += 1;
            }

            let first = next - offsets.len() as u64;
            if offsets.is_empty() {
                break;
            }
            extents.push(SegmentExtent { segment: indexed.segment.clone(), first, offsets });
            if bytes > limit {
                break;
            }
        }

        extents
    }

    /// Log index of the oldest entry above `purged`, if any is on disk.
    #[must_use]
    pub fn first_after(&self, purged: Option<u64>) -> Option<u64> {
        let floor = purged.map_or(0, |index| index + 1);
        self.segments
            .iter()
            .filter(|s| !s.offsets.is_empty() && s.end() > floor)
            .map(|s| s.first.max(floor))
            .next()
    }

    /// Bytes on disk from the record of the oldest entry above `purged` to the end.
    #[must_use]
    pub fn bytes_after(&self, purged: Option<u64>) -> u64 {
        let floor = purged.map_or(0, |index| index + 1);
        let mut bytes = 0;
        for s in self.segments.iter().skip_while(|s| s.offsets.is_empty() || s.end() <= floor) {
            let skipped = usize::try_from(floor.saturating_sub(s.first)).unwrap_or(usize::MAX);
            let from = s.offsets.get(skipped).copied().filter(|_| skipped > 0);
            bytes += u64::from(s.used - from.unwrap_or(super::segment::HEADER));
        }
        bytes
    }

    /// Number of segments in use.
    #[must_use]
    pub fn segments(&self) -> usize {
        self.segments.len()
    }
}
