//! Looks up keys in the indexes: a key's newest event, and the records that keys had at a past revision.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Bound;
use std::sync::Arc;

use coracle_store::{Change, HistoryError, Key, Order, Record, Revision, Selection};

use super::Archive;
use super::block::BlockInfo;
use super::frame::damaged;
use super::index::{Entry, KeyRange, Span, Visit, in_order};
use super::reader::{Changes, Reader, SegmentReader};

/// The bytes of values after which [`Archive::records_before`] returns no further key.
const MAX_RECORD_BYTES: u64 = 4 << 20;

/// The bounds of a range of keys.
pub type KeySpan = (Bound<Key>, Bound<Key>);

/// The records that changed keys had at a past revision.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PriorRecords {
    /// Each key with its record, or `None` if it did not exist, in the requested order.
    pub records: Vec<(Key, Option<Arc<Record>>)>,
    /// Whether changed keys follow the last one of `records`. Otherwise the whole range is covered.
    pub more: bool,
}

/// The number of keys that `start..end` had at revision `at`.
#[derive(Debug, Clone)]
pub struct KeyCount {
    pub at: Revision,
    pub start: Key,
    pub end: Key,
    pub keys: u64,
}

/// The first event of a key after the revision that is read.
#[derive(Clone, Copy)]
struct FirstEvent {
    revision: Revision,
    /// As [`Entry::previous`].
    previous: u32,
}

/// Collects the first keys of a range that have changed, from older to newer revisions.
struct ChangedKeys {
    range: KeyRange,
    order: Order,
    /// One more than the caller's limit, which shows whether more keys follow.
    capacity: usize,
    found: BTreeMap<Vec<u8>, FirstEvent>,
}

impl ChangedKeys {
    /// Returns the key beyond which no other one is needed.
    fn farthest(&self) -> Option<&[u8]> {
        let keys = in_order(self.found.keys().rev(), self.order);
        keys.take(usize::from(self.found.len() >= self.capacity)).next().map(Vec::as_slice)
    }

    fn add(&mut self, key: &[u8], event: FirstEvent, older_than: Revision) -> Visit {
        if self.is_too_far(key) {
            return Visit::Stop;
        }

        let is_ascending = self.order == Order::Ascending;
        if let Some(known) = self.found.get_mut(key) {
            if event.revision < known.revision {
                *known = event;
            }
            // In descending order, a key's older events are still to come.
            return if is_ascending || known.revision <= older_than {
                Visit::NextKey
            } else {
                Visit::NextEntry
            };
        }

        self.found.insert(key.to_vec(), event);
        if self.found.len() > self.capacity {
            drop(if is_ascending { self.found.pop_last() } else { self.found.pop_first() });
        }
        Visit::NextEntry
    }

    fn is_too_far(&self, key: &[u8]) -> bool {
        let is_ascending = self.order == Order::Ascending;
        self.farthest().is_some_and(|farthest| if is_ascending { key > farthest } else { key < farthest })
    }

    fn collect(&mut self, reader: &mut Reader<'_>) -> io::Result<()> {
        let after = reader.after;
        let segment = match &mut reader.changes {
            Changes::Segment(segment) => segment,
            Changes::Memory(changes) => {
                self.add_changes(changes, after);
                return Ok(());
            }
        };

        segment.visit(&self.range.clone(), self.order, |entry| {
            let Entry { key, revision, previous, .. } = entry;
            if previous == Entry::ATTACHED {
                return Visit::NextEntry;
            }
            self.add(key, FirstEvent { revision, previous }, after)
        })?;
        self.add_spans(segment, after)
    }

    /// Reads the blocks of the spans in the range, the nearest first, until the others cannot have a needed key.
    fn add_spans(&mut self, segment: &mut SegmentReader<'_>, after: Revision) -> io::Result<()> {
        let order = self.order;
        let nearest = |span: Span| if order == Order::Ascending { span.first } else { span.last };
        let spans = segment.spans(&self.range)?.into_iter();
        let mut spans: Vec<_> = spans.map(|(span, block)| (nearest(span), block)).collect();
        spans.sort_by(|(one, _), (other, _)| one.cmp(other));

        let mut read = BTreeSet::new();
        for (nearest, block) in in_order(spans.into_iter(), order) {
            if self.is_too_far(nearest.as_bytes()) {
                break;
            }
            if read.insert(block.offset) {
                let changes = segment.read_block(&block, Some(&|key| self.range.contains(key.as_bytes())))?;
                self.add_changes(&changes, after);
            }
        }
        Ok(())
    }

    fn add_changes(&mut self, changes: &[Arc<Change>], after: Revision) {
        for change in changes {
            for event in &change.events {
                if self.range.contains(event.key.as_bytes()) {
                    let first = FirstEvent { revision: change.revision, previous: Entry::previous_of(event) };
                    self.add(event.key.as_bytes(), first, after);
                }
            }
        }
    }

    /// Returns whether the range is a single key that has been found, so that newer revisions do not matter.
    fn is_complete(&self) -> bool {
        !self.found.is_empty() && self.range.end.as_ref() == Some(&KeyRange::successor(&self.range.start))
    }
}

/// Returns the previous records of `wanted`, which are events that `reader` covers, sorted by revision.
fn previous_records(
    reader: &mut Reader<'_>,
    wanted: &[(Revision, Key)],
) -> io::Result<Vec<(Key, Arc<Record>)>> {
    let mut records = Vec::with_capacity(wanted.len());
    let mut take_from = |changes: &[Arc<Change>]| {
        for change in changes {
            let from = wanted.partition_point(|(revision, _)| *revision < change.revision);
            let keys = &wanted[from..wanted.partition_point(|(revision, _)| *revision <= change.revision)];
            let events =
                change.events.iter().filter(|it| keys.binary_search_by(|(_, key)| key.cmp(&it.key)).is_ok());
            records.extend(events.filter_map(|event| Some((event.key.clone(), event.previous.clone()?))));
        }
    };

    match &mut reader.changes {
        Changes::Memory(changes) => take_from(changes),
        Changes::Segment(segment) => {
            let blocks = segment.blocks()?;
            let positions = blocks_of_events(segment, &blocks, wanted)?;
            let keys = wanted.iter().map(|(_, key)| key);
            let span = keys.clone().min()..=keys.max();
            for block in positions.into_iter().filter_map(|position| blocks.get(position)) {
                take_from(&segment.read_block(block, Some(&|key| span.contains(&Some(key))))?);
            }
        }
    }

    if records.len() != wanted.len() {
        return Err(damaged("a block lacks an event that its index has", 0));
    }
    Ok(records)
}

/// Returns the positions in `blocks` of the blocks that hold the `wanted` events.
fn blocks_of_events(
    segment: &SegmentReader<'_>,
    blocks: &[BlockInfo],
    wanted: &[(Revision, Key)],
) -> io::Result<BTreeSet<usize>> {
    let mut positions = BTreeSet::new();
    let mut split = BTreeMap::new();
    for (revision, key) in wanted {
        let first = blocks.partition_point(|block| block.run.last < *revision);
        if blocks.get(first + 1).is_none_or(|next| next.run.after >= *revision) {
            positions.insert(first);
        } else {
            split.insert(key.as_bytes(), *revision);
        }
    }

    // Only the index knows which piece of a split change has a key.
    if let Some((first, last)) = split.keys().next().zip(split.keys().next_back()) {
        let range = KeyRange { start: first.to_vec(), end: Some(KeyRange::successor(last)) };
        segment.visit(&range, Order::Ascending, |entry| {
            let revision = split.get(entry.key).copied();
            let is_wanted = revision == Some(entry.revision) && entry.previous != Entry::ATTACHED;
            positions.extend(is_wanted.then_some(entry.block as usize));
            if revision >= Some(entry.revision) { Visit::NextEntry } else { Visit::NextKey }
        })?;

        for (span, block) in segment.spans(&range)? {
            let is_wanted = split
                .range(span.first.as_bytes()..)
                .take_while(|(key, _)| **key <= span.last.as_bytes())
                .any(|(_, revision)| *revision == block.run.last);
            positions.extend(is_wanted.then_some(span.block as usize));
        }
    }
    Ok(positions)
}

/// Returns the revision of the newest event of a key.
fn newest_revision(reader: &mut Reader<'_>, key: &Key) -> io::Result<Option<Revision>> {
    let newest_in = |changes: &[Arc<Change>]| {
        changes.iter().rfind(|it| it.events.iter().any(|event| event.key == *key)).map(|it| it.revision)
    };
    let segment = match &mut reader.changes {
        Changes::Memory(changes) => return Ok(newest_in(changes)),
        Changes::Segment(segment) => segment,
    };

    let range = KeyRange::single(key.as_bytes());
    let mut newest = None;
    segment.visit(&range, Order::Descending, |entry| {
        if entry.previous == Entry::ATTACHED {
            return Visit::NextEntry;
        }
        newest = newest.max(Some(entry.revision));
        Visit::Stop
    })?;

    let mut spans = segment.spans(&range)?;
    spans.sort_by_key(|(span, _)| span.block);
    while let Some((_, block)) = spans.pop().filter(|(_, block)| newest < Some(block.run.last)) {
        newest = newest.max(newest_in(&segment.read_block(&block, Some(&|other| other == key))?));
    }
    Ok(newest)
}

impl Archive {
    /// Returns the newest event of a key in `(after, upto]`, as its change and its position there.
    ///
    /// # Errors
    /// [`HistoryError::Missing`] if this node cannot read a revision that may have a newer event.
    pub async fn last_event(
        &self,
        key: &Key,
        after: Revision,
        mut upto: Revision,
    ) -> Result<Option<(Arc<Change>, usize)>, HistoryError> {
        while after < upto {
            let location = self.shared.catalog().locate(after, upto, Order::Descending);
            let wanted = key.clone();
            upto = location.after;
            if let Some(revision) =
                self.read(location, move |reader| newest_revision(reader, &wanted)).await?
            {
                let selection = [Selection::Key(key.clone())];
                let mut run = self.changes_after(Revision(revision.0 - 1), revision, &selection, 0).await?;
                let change = run.changes.pop().ok_or(HistoryError::Missing)?;
                let position = change.events.iter().position(|event| event.key == *key);
                return Ok(Some((change, position.ok_or(HistoryError::Missing)?)));
            }
        }

        Ok(None)
    }

    /// Returns the record at revision `at` of each of the first `limit` keys of `span` that changed in `(at, upto]`.
    /// It returns fewer keys if their values exceed 4 MiB, but at least one.
    ///
    /// # Errors
    /// [`HistoryError::Missing`] if this node cannot read a revision on which the result depends.
    pub async fn records_before(
        &self,
        span: &KeySpan,
        at: Revision,
        upto: Revision,
        order: Order,
        limit: usize,
    ) -> Result<PriorRecords, HistoryError> {
        let limit = limit.max(1);
        let keys = self.changed_keys(span, at, upto, order, limit).await?;

        let mut records = BTreeMap::new();
        let mut wanted = Vec::new();
        let mut bytes = 0;
        for (key, event) in in_order(keys.found.iter(), order).take(limit) {
            if bytes >= MAX_RECORD_BYTES {
                break;
            }
            let key = Key::from_bytes(key).ok_or(HistoryError::Missing)?;
            bytes += u64::from(event.previous);
            wanted.extend((event.previous != Entry::CREATED).then(|| (event.revision, key.clone())));
            records.insert(key, None);
        }

        wanted.sort_unstable();
        while let Some((newest, _)) = wanted.last() {
            let location = self.shared.catalog().locate(at, *newest, Order::Descending);
            let here = wanted.split_off(wanted.partition_point(|(revision, _)| *revision <= location.after));
            let loaded = self.read(location, move |reader| previous_records(reader, &here)).await?;
            records.extend(loaded.into_iter().map(|(key, record)| (key, Some(record))));
        }

        let more = records.len() < keys.found.len();
        Ok(PriorRecords { records: in_order(records.into_iter(), order).collect(), more })
    }

    /// Returns whether each of the first `limit` keys of `span` that changed in `(at, upto]` existed at revision `at`.
    /// For plain keys, it reads only indexes.
    ///
    /// # Errors
    /// As [`Self::records_before`].
    pub async fn existed_before(
        &self,
        span: &KeySpan,
        at: Revision,
        upto: Revision,
        limit: usize,
    ) -> Result<Vec<(Key, bool)>, HistoryError> {
        let keys = self.changed_keys(span, at, upto, Order::Ascending, limit).await?;
        let existed = |(key, event): (Vec<u8>, FirstEvent)| {
            Ok((Key::from_bytes(&key).ok_or(HistoryError::Missing)?, event.previous != Entry::CREATED))
        };
        keys.found.into_iter().take(limit).map(existed).collect()
    }

    /// Remembers a count for the next page of a listing, which counts the rest of the same range.
    pub fn remember_count(&self, count: KeyCount) {
        self.shared.counts.add(count);
    }

    /// Returns the remembered count that ends at `end` and starts nearest before or at `start`.
    pub(crate) fn nearest_count(&self, at: Revision, start: &Key, end: &Key) -> Option<KeyCount> {
        let covers = |it: &&KeyCount| it.at == at && it.end == *end && it.start <= *start && start <= end;
        self.shared.counts.find(|all| all.iter().filter(covers).max_by_key(|it| &it.start))
    }

    async fn changed_keys(
        &self,
        span: &KeySpan,
        mut after: Revision,
        upto: Revision,
        order: Order,
        limit: usize,
    ) -> Result<ChangedKeys, HistoryError> {
        let capacity = limit.saturating_add(1);
        let mut keys = ChangedKeys { range: range_of(span), order, capacity, found: BTreeMap::new() };
        while after < upto && !keys.is_complete() {
            let location = self.shared.catalog().locate(after, upto, Order::Ascending);
            after = location.last;
            keys = self.read(location, move |reader| keys.collect(reader).map(|()| keys)).await?;
        }
        Ok(keys)
    }
}

fn range_of((start, end): &KeySpan) -> KeyRange {
    let start = match start {
        Bound::Included(key) => key.as_bytes().to_vec(),
        Bound::Excluded(key) => KeyRange::successor(key.as_bytes()),
        Bound::Unbounded => Vec::new(),
    };
    let end = match end {
        Bound::Included(key) => Some(KeyRange::successor(key.as_bytes())),
        Bound::Excluded(key) => Some(key.as_bytes().to_vec()),
        Bound::Unbounded => None,
    };
    KeyRange { start, end }
}
