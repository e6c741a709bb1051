//! The etcd v2 index, and the events of the last 1,000 indexes, from which a watch can start.
//!
//! As in etcd, these events are kept regardless of their age. They are therefore stored as keys, independently of the
//! store's history. They count against the quota, and are evicted before the quota would reject a v2 change.

use std::sync::Arc;

use coracle_store::limits::SMALL_WRITE_BYTES;
use coracle_store::{Cause, Change, ContentType, Key, Program, Record, Selection, Txn, View};
use minicbor::{Decode, Encode};

use super::tree::decoded;
use super::{Action, Event, Path, RESOURCE_TYPE, Reason};

/// Events are kept for at most this many indexes.
pub const MAX_EVENTS: u64 = 1_000;
/// Maximum total size of the kept events, in bytes.
pub const MAX_EVENT_BYTES: usize = 32 * 1024 * 1024;

const EVENT: &[u8] = b"e";
const HEAD: &[u8] = b"h";

#[derive(Default, Encode, Decode)]
struct HistoryHead {
    /// The index of the newest change.
    #[n(0)]
    index: u64,
    /// Events up to this index have been evicted.
    #[n(1)]
    cleared: u64,
    /// The total size of the kept events.
    #[n(2)]
    bytes: usize,
    #[n(3)]
    counts: ActionCounts,
}

/// The number of changes so far, by action.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct ActionCounts(#[n(0)] pub [u64; Action::KINDS]);

impl ActionCounts {
    #[must_use]
    pub fn of(&self, action: Action) -> u64 {
        self.0[action as usize]
    }
}

/// The first fields of an [`Event`].
#[derive(Decode)]
pub(super) struct EventHeader<'a> {
    #[n(0)]
    pub action: Action,
    #[b(1)]
    pub path: &'a str,
    #[n(2)]
    ends_directory: bool,
    #[n(3)]
    index: u64,
}

/// Selects the events that a v2 watch receives.
#[derive(Debug, Clone)]
pub struct V2WatchFilter {
    pub path: Path,
    /// Whether to include descendants, except those with a hidden name (starting with `_`) on the path to them.
    pub recursive: bool,
    /// The first index to report.
    pub from: u64,
}

impl HistoryHead {
    fn read(view: View<'_>) -> Self {
        let mut head: Self = view.get(&Key::new(RESOURCE_TYPE, HEAD)).map_or_default(|it| decoded(it));
        // Clients treat index 0 as absent. After a restore, skip ahead so that the indexes of lost changes are not
        // reused.
        let start = view.epoch_start().0;
        head.index = head.index.max(start).max(1);
        head.cleared = head.cleared.max(start);
        head
    }
}

/// Returns the index of the newest change.
#[must_use]
pub fn index(view: View<'_>) -> u64 {
    HistoryHead::read(view).index
}

#[must_use]
pub fn counts(view: View<'_>) -> ActionCounts {
    HistoryHead::read(view).counts
}

/// Counts an event and evicts old ones. The event is stored for watchers only if `is_reported` is true.
pub(super) fn add(txn: &mut Txn<'_>, event: &Event, is_reported: bool) {
    let mut head = HistoryHead::read(txn.view());
    head.index = event.index;
    head.counts.0[event.action as usize] += 1;
    head.cleared = head.cleared.max(event.index.saturating_sub(MAX_EVENTS));
    if is_reported {
        let row = crate::encode_value(event);
        head.bytes += row.len();
        txn.put(key(event.index), row, ContentType::Binary, None);
    }

    loop {
        let oldest = txn.view().forward_from_prefix(Key::new(RESOURCE_TYPE, EVENT)).next();
        // Never evict events of this entry, because watchers have not seen them yet.
        let Some((key, record)) = oldest.filter(|(_, record)| record.mod_revision < txn.revision()) else {
            break;
        };

        let index = u64::from_be_bytes(*key.name().last_chunk().expect("an event key ends with its index"));
        // A backlog of messages must not cost watchers the latest events.
        let uses_reserve = txn.level().quota_by_net_growth()
            && head.bytes as u64 <= SMALL_WRITE_BYTES
            && txn.is_full_of(crate::Recipes.message_types());
        if index > head.cleared && head.bytes <= MAX_EVENT_BYTES && (uses_reserve || txn.has_space_for(1)) {
            break;
        }

        head.cleared = head.cleared.max(index);
        head.bytes -= record.value.len();
        txn.delete(&key.clone(), Cause::Command);
    }

    txn.put(Key::new(RESOURCE_TYPE, HEAD), crate::encode_value(&head), ContentType::Binary, None);
}

/// If a store event writes a v2 event, returns that event's header.
pub(super) fn event_header(event: &coracle_store::Event) -> Option<EventHeader<'_>> {
    event_record(event).map(|record| decoded(record))
}

fn event_record(event: &coracle_store::Event) -> Option<&Arc<Record>> {
    event
        .record
        .as_ref()
        .filter(|_| event.key.resource_type() == RESOURCE_TYPE && event.key.name().starts_with(EVENT))
}

fn key(index: u64) -> Key {
    Key::new(RESOURCE_TYPE, EVENT).extended(&[&index.to_be_bytes()])
}

impl Event {
    /// Decodes a record that a [`V2WatchFilter`] returned.
    #[must_use]
    pub fn of(record: &Record) -> Self {
        decoded(record)
    }
}

impl V2WatchFilter {
    /// Returns the keys to watch. Every store change with a matching event touches at least one of them.
    #[must_use]
    pub fn selections(&self) -> Vec<Selection> {
        let nodes = self.path.ancestors().chain([self.path.clone()]).map(|path| Selection::Key(path.key()));
        let beneath = self.recursive.then(|| Selection::Prefix(self.path.prefix(true).as_bytes().to_vec()));
        nodes.chain(beneath).collect()
    }

    /// Returns the kept events that match, oldest first.
    ///
    /// # Errors
    /// Returns [`Reason::Cleared`] if events from the first requested index on have been evicted.
    pub fn past_events(&self, view: View<'_>) -> Result<Vec<Arc<Record>>, Reason> {
        let cleared = HistoryHead::read(view).cleared;
        if self.from <= cleared {
            return Err(Reason::Cleared { oldest: cleared + 1, requested: self.from });
        }
        let end = Key::after_prefix(Key::new(RESOURCE_TYPE, EVENT).as_bytes());
        let records = view.span(&key(self.from), end.as_ref()).map(|(_, record)| record);
        Ok(records.filter(|record| self.matches(record)).cloned().collect())
    }

    /// Returns the matching events in a store change, oldest first.
    pub fn events_in<'a>(&'a self, change: &'a Change) -> impl Iterator<Item = Arc<Record>> {
        change.events.iter().filter_map(event_record).filter(|record| self.matches(record)).cloned()
    }

    fn matches(&self, record: &Record) -> bool {
        fn way_down<'a>(from: &str, to: &'a str) -> Option<&'a str> {
            to.strip_prefix(from).filter(|rest| rest.starts_with('/'))
        }
        let header = decoded::<EventHeader<'_>>(record);
        let path = self.path.as_str();
        header.index >= self.from
            && (header.path == path
                || (self.recursive && way_down(path, header.path).is_some_and(|way| !way.contains("/_")))
                || (header.ends_directory && way_down(header.path, path).is_some()))
    }
}
