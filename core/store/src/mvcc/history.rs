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
//! a block's index is sorted by key on its first read. The newest changes, which do not fill a block yet, are scanned.

pub(crate) mod backward;
mod changed_keys;

use std::collections::{BTreeMap, VecDeque, btree_map, vec_deque};
use std::iter::Peekable;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::{Arc, OnceLock};

pub(crate) use self::changed_keys::{ChangedKeys, RangeEnd};
use crate::ids::{Key, Revision, SessionId, Timestamp};
use crate::mvcc::KeyBounds;
use crate::mvcc::record::{Change, Event, Record};

/// Bytes counted per event in addition to its key and value.
const EVENT_OVERHEAD: usize = 128;
/// The number of events that completes a block. It is small in debug builds, so that all tests read across blocks.
const BLOCK_EVENTS: usize = if cfg!(debug_assertions) { 16 } else { 1_024 };

#[derive(Default)]
pub(crate) struct History {
    /// The tail starts after this revision.
    start: Revision,
    changes: VecDeque<Arc<Change>>,
    bytes: usize,
    blocks: VecDeque<HistoryBlock>,
    /// The number of events after the last block.
    unindexed: usize,
    /// For each session, the events that detached a key from it, oldest first.
    detached: BTreeMap<SessionId, VecDeque<EventRef>>,
}

/// A run of consecutive changes. Its oldest changes may already have left the tail.
struct HistoryBlock {
    /// The block starts after this revision.
    after: Revision,
    last: Revision,
    /// The block's events, sorted by key and then by revision.
    touches: OnceLock<Box<[(Key, EventRef)]>>,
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
            self.bytes += event_bytes(event);
            if let Some(id) = detached_from(event) {
                let touch = EventRef { revision: change.revision, position };
                self.detached.entry(id).or_default().push_back(touch);
            }
        }
        self.bytes += change.annotation_bytes();
        self.unindexed += change.events.len();
        if self.unindexed >= BLOCK_EVENTS {
            let after = self.blocks.back().map_or(self.start, |block| block.last);
            self.blocks.push_back(HistoryBlock { after, last: change.revision, touches: OnceLock::new() });
            self.unindexed = 0;
        }
        self.changes.push_back(change);
    }

    /// Removes the oldest change.
    pub fn pop(&mut self) -> Option<Arc<Change>> {
        let change = self.changes.pop_front()?;
        self.bytes -= change.bytes();
        change.events.iter().filter_map(detached_from).for_each(|id| self.forget_detached(id));
        self.start = change.revision;
        match self.blocks.front() {
            Some(block) if block.last == self.start => drop(self.blocks.pop_front()),
            Some(_) => {}
            None => self.unindexed -= change.events.len(),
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

    /// Returns the keys of a range that changed after `at`.
    pub fn changed_keys(&self, bounds: &KeyBounds, at: Revision) -> ChangedKeys<'_> {
        let of_block = |number| {
            let touches = self.block_index(number);
            let begin = match &bounds.0 {
                Bound::Included(start) => touches.partition_point(|(key, _)| key < start),
                _ => 0,
            };
            let end = match &bounds.1 {
                Bound::Excluded(end) => touches.partition_point(|(key, _)| key < end),
                _ => touches.len(),
            };
            &touches[begin..end]
        };
        let mut whole = self.blocks_after(at);
        // If a block starts before `at`, scan the rest of it. Its index may include older events, even removed ones.
        let cut = whole.next_if(|number| self.blocks[*number].after < at);
        let rest = cut.into_iter().flat_map(|number| self.events_after(at, self.blocks[number].last));
        let mut loose = BTreeMap::new();
        for (touch, event) in rest.chain(self.unindexed_after(at)) {
            if bounds.contains(&event.key) {
                loose.entry(&event.key).or_insert(touch);
            }
        }
        ChangedKeys::new(whole.map(of_block), loose)
    }

    /// Returns the first event of a key after `at`.
    pub fn first_event_after(&self, key: &Key, at: Revision) -> Option<EventRef> {
        let of_block = |number| {
            let touches = self.block_index(number);
            let place = touches.partition_point(|(other, touch)| (other, touch.revision) <= (key, at));
            touches.get(place).filter(|(other, _)| other == key).map(|(_, touch)| *touch)
        };
        let loose = || self.unindexed_after(at).find(|(_, event)| event.key == *key).map(|(touch, _)| touch);
        self.blocks_after(at).find_map(of_block).or_else(loose)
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
        let (loose, of_block) = (key.clone(), key.clone());
        let of_block = move |number| {
            let touches = self.block_index(number);
            let begin = touches.partition_point(|(other, _)| *other < of_block);
            let end = touches.partition_point(|(other, _)| *other <= of_block);
            touches[begin..end].iter().rev().map(|(_, touch)| *touch)
        };
        let loose = self.unindexed_after(self.start).rev().filter(move |(_, event)| event.key == loose);
        let touches = loose.map(|(touch, _)| touch);
        let all = touches.chain((0..self.blocks.len()).rev().flat_map(of_block));
        // A block's index can still refer to changes that have left the tail.
        all.filter_map(|touch| self.event(touch))
    }

    fn event(&self, touch: EventRef) -> Option<(&Change, &Event)> {
        let change = self.change(touch.revision)?;
        Some((change, change.events.get(touch.position as usize)?))
    }

    /// Returns the indexes of the blocks that have a change after `at`.
    fn blocks_after(&self, at: Revision) -> Peekable<Range<usize>> {
        (self.blocks.partition_point(|block| block.last <= at)..self.blocks.len()).peekable()
    }

    /// Returns a block's sorted index, and builds it on first use.
    fn block_index(&self, number: usize) -> &[(Key, EventRef)] {
        let HistoryBlock { after, last, touches } = &self.blocks[number];
        touches.get_or_init(|| {
            let all = self.events_after(*after, *last);
            let mut touches: Vec<_> = all.map(|(touch, event)| (event.key.clone(), touch)).collect();
            touches.sort_unstable();
            touches.into()
        })
    }

    /// Returns the events after revision `after`, up to and including `upto`.
    fn events_after(&self, after: Revision, upto: Revision) -> impl Iterator<Item = (EventRef, &Event)> {
        self.changes_after(after).take_while(move |change| change.revision <= upto).flat_map(event_refs)
    }

    /// Returns the events after `at` that are not in a block yet.
    fn unindexed_after(&self, at: Revision) -> impl DoubleEndedIterator<Item = (EventRef, &Event)> + use<'_> {
        let last = self.blocks.back().map_or(self.start, |block| block.last);
        self.changes_after(last.max(at)).flat_map(event_refs)
    }
}

/// Returns the events of a change, each with a reference to it.
fn event_refs(change: &Arc<Change>) -> impl DoubleEndedIterator<Item = (EventRef, &Event)> {
    let revision = change.revision;
    change.events.iter().enumerate().map(move |(position, event)| {
        let position = u32::try_from(position).expect("an entry has fewer than 2^32 events");
        (EventRef { revision, position }, event)
    })
}

/// Returns the session that this event detached its key from.
pub(crate) fn detached_from(event: &Event) -> Option<SessionId> {
    let from = event.previous.as_ref()?.session?;
    (event.record.as_ref().and_then(|record| record.session) != Some(from)).then_some(from)
}

/// Returns the size of an event for the history limits. The same size is used on disk and in memory.
pub(crate) fn event_bytes(event: &Event) -> usize {
    let value = |record: &Option<Arc<Record>>| record.as_ref().map_or(0, |record| record.value.len());
    event.key.as_bytes().len() + value(&event.record).max(value(&event.previous)) + EVENT_OVERHEAD
}
