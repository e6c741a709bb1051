//! Stores the tail of the history, which is every change in memory, with an index of the revisions that touched each key.
//!
//! Revisions are dense: each mutating entry uses the next one, so the change of revision r is at position
//! r − start − 1. Past values are not stored separately. The value of a key at revision R is the `previous` record
//! of its first event after R, or its current value if there is no such event.
//!
//! For example, the history starts after revision 2, and key `a` was put at 3 and 7 and deleted at 9:
//!
//! | Read at revision | Value of `a` |
//! |---|---|
//! | 2 | `previous` of the event at 3 (absent) |
//! | 3 to 6 | `previous` of the event at 7 |
//! | 7 and 8 | `previous` of the event at 9 |
//! | 9 and later | the current value (absent) |
//!
//! Every write adds to the history, but few reads use it. So a write only appends, eviction drops whole blocks, and
//! a block's index is sorted by key on its first read. The newest changes, which do not fill a block yet, have an index
//! that lasts until the next write. A batch of lookups therefore sorts them once, instead of scanning them each time.

pub(crate) mod backward;
mod changed_keys;

use std::collections::{BTreeMap, VecDeque, btree_map, vec_deque};
use std::iter;
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

pub(crate) use self::changed_keys::{ChangedKeys, RangeEnd};
use crate::ids::{Key, Revision, SessionId, Timestamp};
use crate::mvcc::KeyBounds;
use crate::mvcc::record::{Change, Event, Record};
use crate::testing::work_counter::examine_event;

/// Bytes counted per event in addition to its key and value.
const EVENT_OVERHEAD: usize = 128;
/// The number of events that completes a block.
const BLOCK_EVENTS: usize = 1_024;

/// The events of consecutive changes, sorted by key and then by revision. It is built on first use.
type Index = OnceLock<Box<[(Key, EventRef)]>>;

#[derive(Default)]
pub(crate) struct History {
    /// The tail starts after this revision.
    start: Revision,
    changes: VecDeque<Arc<Change>>,
    bytes: usize,
    blocks: VecDeque<HistoryBlock>,
    /// The number of events after the last block.
    recent_events: usize,
    /// The index of those events.
    recent_index: Index,
    /// For each session, the events that detached a key from it, oldest first.
    detached: BTreeMap<SessionId, VecDeque<EventRef>>,
}

/// A run of consecutive changes. Its oldest changes may already have left the tail.
struct HistoryBlock {
    /// The block starts after this revision.
    after: Revision,
    last: Revision,
    index: Index,
}

/// Refers to the event at index `position` in the change of `revision`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EventRef {
    revision: Revision,
    position: u32,
}

/// The size of the tail of the history.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HistorySize {
    pub changes: usize,
    /// The bytes of keys, values and annotations, plus a fixed overhead per event.
    pub bytes: usize,
    pub oldest: Option<Timestamp>,
}

impl History {
    /// A history that begins after `start`.
    pub fn after(start: Revision) -> Self {
        Self { start, ..Self::default() }
    }

    pub fn start(&self) -> Revision {
        self.start
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the size that eviction limits. Unlike [`Self::bytes`], it also grows with changes that have no events.
    pub fn footprint(&self) -> usize {
        self.bytes.max(self.changes.len() * EVENT_OVERHEAD)
    }

    pub fn size(&self) -> HistorySize {
        HistorySize {
            changes: self.changes.len(),
            bytes: self.bytes,
            oldest: self.changes.front().map(|change| change.time),
        }
    }

    /// Revision of the newest change, or the start if there is none.
    pub fn newest(&self) -> Revision {
        Revision(self.start.0 + self.changes.len() as u64)
    }

    pub fn push(&mut self, change: Arc<Change>) {
        debug_assert_eq!(change.revision, self.newest().next(), "revisions are dense");
        for (position, event) in (0..).zip(&change.events) {
            if let Some(id) = detached_from(event) {
                let touch = EventRef { revision: change.revision, position };
                self.detached.entry(id).or_default().push_back(touch);
            }
        }
        self.bytes += change.bytes();
        self.recent_events += change.events.len();
        self.recent_index.take();
        if self.recent_events >= BLOCK_EVENTS {
            let after = self.last_in_blocks();
            self.blocks.push_back(HistoryBlock { after, last: change.revision, index: Index::new() });
            self.recent_events = 0;
        }
        self.changes.push_back(change);
    }

    /// Returns whether any event has detached a key from a session. If none has, eviction need not read the records.
    pub fn has_detachments(&self) -> bool {
        !self.detached.is_empty()
    }

    /// Removes the oldest change.
    pub fn pop(&mut self) -> Option<Arc<Change>> {
        let change = self.changes.pop_front()?;
        self.bytes -= change.bytes();
        if self.has_detachments() {
            change.events.iter().filter_map(detached_from).for_each(|id| self.forget_detached(id));
        }
        self.start = change.revision;
        match self.blocks.front() {
            Some(block) if block.last == self.start => drop(self.blocks.pop_front()),
            Some(_) => {}
            None => self.recent_events -= change.events.len(),
        }
        Some(change)
    }

    /// Removes the oldest record of a key being detached from the session.
    fn forget_detached(&mut self, id: SessionId) {
        if let btree_map::Entry::Occupied(mut left) = self.detached.entry(id) {
            left.get_mut().pop_front();
            if left.get().is_empty() {
                left.remove();
            }
        }
    }

    /// Returns the change of a revision, if the history has it.
    pub fn change(&self, revision: Revision) -> Option<&Arc<Change>> {
        let position = revision.0.checked_sub(self.start.0)?.checked_sub(1)?;
        self.changes.get(usize::try_from(position).ok()?)
    }

    /// Changes after `revision`, which must not be before the start; none if it is in the future.
    pub fn changes_after(&self, revision: Revision) -> vec_deque::Iter<'_, Arc<Change>> {
        let skip = revision.0.saturating_sub(self.start.0);
        let skip = usize::try_from(skip).unwrap_or(usize::MAX).min(self.changes.len());
        self.changes.range(skip..)
    }

    /// Returns the keys of a range that may have changed after `at`. It costs one or two searches per block.
    pub fn changed_keys(&self, bounds: &KeyBounds, at: Revision) -> ChangedKeys<'_> {
        let runs = self.indexes_after(at).filter_map(|touches| {
            let rest = match &bounds.0 {
                Bound::Included(start) => &touches[touches.partition_point(|(key, _)| key < start)..],
                _ => touches,
            };
            let (first, _) = rest.first()?;
            match &bounds.1 {
                Bound::Excluded(end) if first >= end => None,
                Bound::Excluded(end) => Some(&rest[..rest.partition_point(|(key, _)| key < end)]),
                _ => Some(rest),
            }
        });
        ChangedKeys::new(runs, at)
    }

    /// Returns the first event of a key after `at`.
    pub fn first_event_after(&self, key: &Key, at: Revision) -> Option<EventRef> {
        self.indexes_after(at).find_map(|touches| {
            let place = touches.partition_point(|(other, touch)| (other, touch.revision) <= (key, at));
            touches.get(place).filter(|(other, _)| other == key).map(|(_, touch)| *touch)
        })
    }

    /// Returns the key's record before the event.
    pub fn previous_record(&self, touch: EventRef) -> Option<&Arc<Record>> {
        self.event(touch)?.1.previous.as_ref()
    }

    /// For each key under `prefix` that was detached from the session after `at`, returns the newest such event, in key
    /// order. The prefix starts with the resource type byte, or is empty to select all keys.
    pub fn detached(
        &self,
        id: SessionId,
        prefix: &[u8],
        at: Revision,
    ) -> impl Iterator<Item = (&Change, &Event)> + use<'_> {
        let mut newest = BTreeMap::new();
        if let Some(left) = self.detached.get(&id) {
            let after = left.range(left.partition_point(|touch| touch.revision <= at)..);
            let events = after.filter_map(|touch| self.event(*touch));
            let wanted = events.filter(|(_, event)| event.key.as_bytes().starts_with(prefix));
            newest.extend(wanted.map(|(change, event)| (&event.key, (change, event))));
        }
        newest.into_values()
    }

    /// The events of one key, newest first.
    pub fn events_of<'a>(&'a self, key: &Key) -> impl Iterator<Item = (&'a Change, &'a Event)> + use<'a> {
        let loose = key.clone();
        let of_block = key.clone();
        let of_block = move |number| {
            let touches = self.block_index(number);
            let begin = touches.partition_point(|(other, _)| *other < of_block);
            let end = touches.partition_point(|(other, _)| *other <= of_block);
            touches[begin..end].iter().rev().map(|(_, touch)| *touch)
        };
        // One scan is cheaper than building their index.
        let recent = self.changes_after(self.last_in_blocks()).flat_map(event_refs);
        let loose = recent.rev().filter(move |(_, event)| event.key == loose);
        let touches = loose.map(|(touch, _)| touch);
        let all = touches.chain((0..self.blocks.len()).rev().flat_map(of_block));
        // A block's index can still refer to changes that have left the tail.
        all.filter_map(|touch| self.event(touch))
    }

    fn event(&self, touch: EventRef) -> Option<(&Change, &Event)> {
        let change = self.change(touch.revision)?;
        Some((change, change.events.get(touch.position as usize)?))
    }

    /// Returns the last revision of the last block, or the start if there is no block.
    fn last_in_blocks(&self) -> Revision {
        self.blocks.back().map_or(self.start, |block| block.last)
    }

    /// Returns the indexes that cover the changes after `at`, oldest first. The first may also have earlier events,
    /// even some that have left the tail.
    fn indexes_after(&self, at: Revision) -> impl Iterator<Item = &[(Key, EventRef)]> {
        let first = self.blocks.partition_point(|block| block.last <= at);
        let recent =
            || &**self.recent_index.get_or_init(|| self.sorted(self.last_in_blocks(), self.newest()));
        (first..self.blocks.len()).map(|number| self.block_index(number)).chain(iter::once_with(recent))
    }

    fn block_index(&self, number: usize) -> &[(Key, EventRef)] {
        let HistoryBlock { after, last, index } = &self.blocks[number];
        index.get_or_init(|| self.sorted(*after, *last))
    }

    /// Builds the index of the changes after revision `after`, up to and including `upto`.
    fn sorted(&self, after: Revision, upto: Revision) -> Box<[(Key, EventRef)]> {
        let changes = self.changes_after(after).take_while(|change| change.revision <= upto);
        let mut touches: Vec<_> =
            changes.flat_map(event_refs).map(|(touch, event)| (event.key.clone(), touch)).collect();
        touches.sort_unstable();
        touches.into()
    }
}

/// Returns the events of a change, each with a reference to it.
fn event_refs(change: &Arc<Change>) -> impl DoubleEndedIterator<Item = (EventRef, &Event)> {
    let revision = change.revision;
    change.events.iter().enumerate().map(move |(position, event)| {
        examine_event();
        let position = u32::try_from(position).expect("an entry has fewer than 2^32 events");
        (EventRef { revision, position }, event)
    })
}

/// Returns the session that this event detached its key from.
pub(crate) fn detached_from(event: &Event) -> Option<SessionId> {
    let from = event.previous.as_ref()?.session()?;
    (event.record.as_ref().and_then(|record| record.session()) != Some(from)).then_some(from)
}

/// Returns the size of an event for the history limits. The same size is used on disk and in memory.
pub(crate) fn event_bytes(event: &Event) -> usize {
    let value = |record: &Option<Arc<Record>>| record.as_ref().map_or(0, |record| record.value.len());
    event.key.as_bytes().len() + value(&event.record).max(value(&event.previous)) + EVENT_OVERHEAD
}
