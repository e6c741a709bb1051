//! Holds a window's rows, and tracks the key ranges in which it has every row.

use std::collections::{BTreeMap, btree_map};
use std::ops::Bound;
use std::sync::Arc;

use super::{Lacking, Miss};
use crate::ids::{Key, ResourceType};
use crate::mvcc::KeyBounds;
use crate::mvcc::record::Record;
use crate::store::Order;

/// Bytes counted per row or range in addition to its keys and its value.
pub(super) const ROW_OVERHEAD: usize = 96;

/// The exclusive end of a range of keys.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum End {
    Before(Key),
    Unbounded,
}

impl End {
    pub fn after(key: &Key) -> Self {
        Self::Before(successor(key))
    }

    fn is_after(&self, key: &Key) -> bool {
        !matches!(self, Self::Before(end) if end <= key)
    }

    fn reaches(&self, key: &Key) -> bool {
        !matches!(self, Self::Before(end) if end < key)
    }
}

/// The keys in `start..end`. The end is not before the start.
#[derive(Clone)]
pub(super) struct Span {
    pub start: Key,
    pub end: End,
}

impl Span {
    pub fn of((start, end): KeyBounds) -> Self {
        let start = match start {
            Bound::Included(key) => key,
            Bound::Excluded(key) => successor(&key),
            Bound::Unbounded => Key::new(ResourceType(0), &[]),
        };
        let end = match end {
            Bound::Included(key) => End::after(&key),
            Bound::Excluded(key) => End::Before(key),
            Bound::Unbounded => End::Unbounded,
        };
        Self { start, end }
    }

    pub fn bounds(&self) -> KeyBounds {
        let end = match &self.end {
            End::Before(key) => Bound::Excluded(key.clone()),
            End::Unbounded => Bound::Unbounded,
        };
        (Bound::Included(self.start.clone()), end)
    }

    pub fn contains(&self, key: &Key) -> bool {
        self.start <= *key && self.end.is_after(key)
    }

    /// Drops the keys that follow `last` in the given order.
    pub fn stop_at(&mut self, last: &Key, order: Order) {
        match order {
            Order::Ascending => self.end = End::after(last),
            Order::Descending => self.start = last.clone(),
        }
    }
}

fn successor(key: &Key) -> Key {
    key.extended(&[&[0]])
}

#[derive(Default)]
pub(super) struct Rows {
    records: BTreeMap<Key, Arc<Record>>,
    /// The start and end of the ranges that are complete. They neither overlap nor touch.
    covered: BTreeMap<Key, End>,
    bytes: usize,
}

impl Rows {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn get(&self, key: &Key) -> Option<&Arc<Record>> {
        self.records.get(key)
    }

    pub fn covers(&self, key: &Key) -> bool {
        self.covered_from(key).is_some()
    }

    /// Returns the keys that happen to be loaded, from `start` on.
    pub fn loaded_keys(&self, start: &Key) -> impl Iterator<Item = &Key> + use<'_> {
        self.records.range::<Key, _>(start..).map(|(key, _)| key)
    }

    /// Adds a row, unless it is already known. `owned_bytes` is the part of its value that the state does not share.
    pub fn insert(&mut self, key: Key, record: Arc<Record>, owned_bytes: usize) {
        if let btree_map::Entry::Vacant(place) = self.records.entry(key) {
            self.bytes += place.key().as_bytes().len() + owned_bytes + ROW_OVERHEAD;
            place.insert(record);
        }
    }

    /// Records that all rows of a span have been inserted.
    pub fn cover(&mut self, Span { mut start, mut end }: Span) {
        if let Some((earlier, its_end)) = self.covered.range::<Key, _>(..=&start).next_back()
            && its_end.reaches(&start)
        {
            start = earlier.clone();
        } else {
            self.bytes += 2 * start.as_bytes().len() + ROW_OVERHEAD;
        }
        while let Some((next, _)) = self.covered.range::<Key, _>(&start..).next()
            && end.reaches(next)
        {
            let next = next.clone();
            end = self.covered.remove(&next).into_iter().fold(end, End::max);
        }
        self.covered.insert(start, end);
    }

    pub fn range(&self, span: &Span) -> Range<'_> {
        let mut gap = span.clone();
        match self.covered_from(&span.start) {
            Some(End::Before(end)) if span.end.is_after(end) => gap.start = end.clone(),
            None if span.end.is_after(&span.start) => {}
            _ => return Range { front: self.records.range(span.bounds()), back: None },
        }
        let last = self.covered.range((Bound::Unbounded, span.bounds().1)).next_back();
        if let Some((start, _)) = last.filter(|(_, end)| **end >= span.end) {
            gap.end = End::Before(start.clone());
        }
        let front = self.records.range::<Key, _>(&span.start..&gap.start);
        let back = match &gap.end {
            End::Before(start) => self.records.range((Bound::Included(start.clone()), span.bounds().1)),
            End::Unbounded => btree_map::Range::default(),
        };
        Range { front, back: Some(Box::new(BeyondGap { gap, rows: back, has_yielded: false })) }
    }

    /// Returns the end of the complete range that contains `key`.
    fn covered_from(&self, key: &Key) -> Option<&End> {
        self.covered.range::<Key, _>(..=key).next_back().map(|(_, end)| end).filter(|end| end.is_after(key))
    }
}

/// Iterates over a range from either end, and aborts the read where the loaded rows end.
pub(crate) struct Range<'a> {
    /// The rows before the gap, or all rows if the range is complete.
    front: btree_map::Range<'a, Key, Arc<Record>>,
    back: Option<Box<BeyondGap<'a>>>,
}

/// The incomplete middle of a range, and the rows after it.
struct BeyondGap<'a> {
    gap: Span,
    rows: btree_map::Range<'a, Key, Arc<Record>>,
    /// Whether the iterator has returned a row from either end.
    has_yielded: bool,
}

impl BeyondGap<'_> {
    fn or_abort<T>(&mut self, row: Option<T>, order: Order) -> T {
        let Some(row) = row else {
            Miss(Lacking::Rows { span: self.gap.clone(), order, is_continued: self.has_yielded }).abort()
        };
        self.has_yielded = true;
        row
    }
}

impl<'a> Iterator for Range<'a> {
    type Item = (&'a Key, &'a Arc<Record>);

    fn next(&mut self) -> Option<Self::Item> {
        let row = self.front.next();
        match &mut self.back {
            None => row,
            Some(back) => Some(back.or_abort(row, Order::Ascending)),
        }
    }
}

impl DoubleEndedIterator for Range<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        let Some(back) = &mut self.back else { return self.front.next_back() };
        let row = back.rows.next_back();
        Some(back.or_abort(row, Order::Descending))
    }
}
