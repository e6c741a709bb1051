//! Records in memory which revisions the archive has, and where: in a segment, in the queue, or nowhere.
//!
//! Invariants: the parts are sorted and do not overlap; the queue is consecutive and ends at `end`; a change leaves
//! the queue under the same lock that adds its part, so a reader always finds it in one of them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use coracle_store::{Change, Order, Revision, Timestamp};

use super::block::{self, Run};
use super::index::{OpenBlock, OpenIndex};

/// The most queued changes that a reader takes at once.
const QUEUE_SLICE: u64 = 1024;

/// Consecutive revisions in one segment. A segment has several parts if it has gaps or has lost blocks.
#[derive(Debug, Clone, Copy)]
pub(super) struct Part {
    pub run: Run,
    pub segment: u64,
    /// It is `false` if another segment duplicates some revisions of the run. The times are then those of the whole
    /// run, and the size is an estimate.
    pub is_exact: bool,
}

impl Part {
    /// Returns a time that is not before that of the first change.
    fn latest_start(&self) -> Timestamp {
        if self.is_exact { self.run.first_time } else { self.run.last_time }
    }
}

#[derive(Default)]
pub(super) struct Segment {
    /// The length of the segment file.
    pub length: u64,
    pub index_bytes: u64,
    /// The index, until the segment is sealed.
    pub open: Option<OpenIndex>,
}

#[derive(Default)]
pub(super) struct Catalog {
    /// The store's compact revision.
    pub compacted: Revision,
    /// The start of the store's tail.
    pub end: Revision,
    pub parts: Vec<Part>,
    pub segments: BTreeMap<u64, Segment>,
    /// The changes that are not written yet.
    pub queue: VecDeque<Arc<Change>>,
    pub queued_bytes: u64,
    /// The sum of [`added_bytes`] of those changes.
    pub backlog_bytes: u64,
    /// The segments in which a read has failed.
    pub suspects: BTreeSet<u64>,
    /// A checkpoint needs the changes up to this revision to be durable.
    pub sync_wanted: Revision,
}

/// Where the revisions after `after`, up to and including `last`, are.
pub(super) struct Location {
    pub after: Revision,
    pub last: Revision,
    pub source: Source,
}

pub(super) enum Source {
    Queue(Vec<Arc<Change>>),
    Segment(Part, Option<OpenIndex>),
    /// A hole, and the time of the archived change that follows it.
    Hole(Option<Timestamp>),
}

impl Catalog {
    /// Returns the revision after which the queue starts.
    pub fn queue_start(&self) -> Revision {
        Revision(self.end.0 - self.queue.len() as u64)
    }

    /// Locates the oldest or newest revisions of `(after, upto]`, which must not be empty.
    pub fn locate(&self, after: Revision, upto: Revision, order: Order) -> Location {
        let revision = if order == Order::Ascending { after.next() } else { upto };
        let clipped = |from: Revision, to: Revision, source| Location {
            after: after.max(from),
            last: upto.min(to),
            source,
        };

        let start = self.queue_start();
        if revision > self.end {
            return clipped(self.end, upto, Source::Hole(None));
        }

        if revision > start {
            let mut from = after.max(start).0;
            let mut to = upto.min(self.end).0;
            match order {
                Order::Ascending => to = to.min(from + QUEUE_SLICE),
                Order::Descending => from = from.max(to.saturating_sub(QUEUE_SLICE)),
            }
            let position = |revision| self.queue.partition_point(|change| change.revision.0 <= revision);
            let changes = self.queue.range(position(from)..position(to)).cloned().collect();
            return clipped(Revision(from), Revision(to), Source::Queue(changes));
        }

        let position = self.parts.partition_point(|part| part.run.last < revision);
        let next = self.parts.get(position);
        if let Some(part) = next.filter(|part| part.run.after < revision) {
            let open = self.segments.get(&part.segment).and_then(|segment| segment.open.clone());
            return clipped(part.run.after, part.run.last, Source::Segment(*part, open));
        }

        let from = self.parts[..position].last().map_or(Revision(0), |part| part.run.last);
        let time = next.map(Part::latest_start).or(self.queue.front().map(|change| change.time));
        clipped(from, next.map_or(start, |part| part.run.after), Source::Hole(time))
    }

    /// Returns the ranges within `(after, upto]` that no part covers, oldest first.
    pub fn uncovered(&self, mut after: Revision, upto: Revision) -> Vec<(Revision, Revision)> {
        let mut gaps = Vec::new();
        let parts = &self.parts[self.parts.partition_point(|part| part.run.last <= after)..];
        for part in parts.iter().take_while(|part| part.run.after < upto) {
            gaps.extend((after < part.run.after).then_some((after, part.run.after)));
            after = part.run.last;
        }
        gaps.extend((after < upto).then_some((after, upto)));
        gaps
    }

    pub fn holes(&self) -> Vec<(Revision, Revision)> {
        self.uncovered(self.compacted, self.queue_start())
    }

    /// Records that a segment has a run. Revisions that another segment has are still read from that one.
    pub fn add_run(&mut self, segment: u64, mut run: Run) {
        for (after, last) in self.uncovered(run.after, run.last) {
            let position = self.parts.partition_point(|part| part.run.last <= after);
            let is_exact = (after, last) == (run.after, run.last);
            let part = Part { run: Run { after, last, ..run }, segment, is_exact };
            match self.parts[..position].last_mut() {
                Some(before) if before.segment == segment && before.run.last == after => {
                    before.run.extend(&part.run);
                    before.is_exact &= is_exact;
                }
                _ => self.parts.insert(position, part),
            }
            run.bytes = 0;
        }
    }

    /// Records blocks at the end of a segment that is not sealed, and registers the segment if it is new.
    pub fn add_blocks(&mut self, number: u64, blocks: &[Arc<OpenBlock>], length: u64) {
        let segment = self.segments.entry(number).or_default();
        segment.length = length;
        Arc::make_mut(segment.open.get_or_insert_default()).extend_from_slice(blocks);
        for run in block::runs(blocks.iter().map(|block| &block.info)) {
            self.add_run(number, run);
        }
    }

    /// Queues the change that follows `end`.
    pub fn enqueue(&mut self, change: Arc<Change>) {
        self.end = change.revision;
        self.queued_bytes += change.bytes() as u64;
        self.backlog_bytes += added_bytes(&change);
        self.queue.push_back(change);
    }

    /// Removes the queued changes up to `upto`, and returns them so that they can be freed outside the lock.
    pub fn dequeue(&mut self, upto: Revision) -> Vec<Arc<Change>> {
        let count = self.queue.partition_point(|change| change.revision <= upto);
        let removed: Vec<_> = self.queue.drain(..count).collect();
        for change in &removed {
            self.queued_bytes -= change.bytes() as u64;
            self.backlog_bytes -= added_bytes(change);
        }
        removed
    }

    /// Returns the parts that are not wholly compacted.
    pub fn retained_parts(&self) -> &[Part] {
        &self.parts[self.parts.partition_point(|part| part.run.last <= self.compacted)..]
    }
}

/// Returns the size of a change without the values that it has deleted. Those have only moved from the state to the queue,
/// so they take no more memory than before.
fn added_bytes(change: &Change) -> u64 {
    let deleted = change.events.iter().filter(|event| event.record.is_none());
    let moved: usize = deleted.filter_map(|event| event.previous.as_ref()).map(|it| it.value.len()).sum();
    change.bytes().saturating_sub(moved) as u64
}
