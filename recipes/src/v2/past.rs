//! The etcd v2 index, and the events of the last 1,000 indexes, from which a watch can start.
//!
//! As in etcd, these events are kept regardless of their age. They are therefore stored as keys, independently of the
//! store's history. They count against the quota, and are evicted before the quota would reject a v2 change.

use std::sync::Arc;

use coracle_store::{Cause, Change, ContentType, Key, Record, Selection, Txn, View};
use minicbor::{Decode, Encode};

use super::tree::decoded;
use super::{Action, Event, FAMILY, Path, Reason};

/// Events are kept for at most this many indexes.
pub const EVENTS: u64 = 1_000;
/// Maximum total size of the kept events, in bytes.
pub const EVENT_BYTES: usize = 32 * 1024 * 1024;

const EVENT: &[u8] = b"e";
const HEAD: &[u8] = b"h";

#[derive(Default, Encode, Decode)]
struct Head {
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
    counts: Counts,
}

/// The number of changes so far, by action.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct Counts(#[n(0)] pub [u64; Action::KINDS]);

impl Counts {
    #[must_use]
    pub fn of(&self, action: Action) -> u64 {
        self.0[action as usize]
    }
}

/// The first fields of an [`Event`].
#[derive(Decode)]
pub(super) struct Gist<'a> {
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
pub struct Interest {
    pub path: Path,
    /// Whether to include descendants, except those with a hidden name (starting with `_`) on the path to them.
    pub recursive: bool,
    /// The first index to report.
    pub from: u64,
}

impl Head {
    fn read(view: View<'_>) -> Self {
        let mut head: Self = view.get(&Key::new(FAMILY, HEAD)).map(|it| decoded(it)).unwrap_or_default();
        // Clients treat index 0 as absent. After a restore, skip ahead so that the indexes of lost changes are not
        // reused.
        let start = view.epoch().start().0;
        head.index = head.index.max(start).max(1);
        head.cleared = head.cleared.max(start);
        head
    }
}

/// Returns the index of the newest change.
#[must_use]
pub fn index(view: View<'_>) -> u64 {
    Head::read(view).index
}

#[must_use]
pub fn counts(view: View<'_>) -> Counts {
    Head::read(view).counts
}

/// Counts an event and evicts old ones. The event is stored for watchers only if `is_told` is true.
pub(super) fn add(txn: &mut Txn<'_>, event: &Event, is_told: bool) {
    let mut head = Head::read(txn.view());
    head.index = event.index;
    head.counts.0[event.action as usize] += 1;
    head.cleared = head.cleared.max(event.index.saturating_sub(EVENTS));
    if is_told {
        let row = crate::row(event);
        head.bytes += row.len();
        txn.put(key(event.index), row, ContentType::Binary, None);
    }
    loop {
        let oldest = txn.view().front(Key::new(FAMILY, EVENT)).next();
        // Never evict events of this entry, because watchers have not seen them yet.
        let Some((key, record)) = oldest.filter(|(_, record)| record.mod_revision < txn.revision()) else {
            break;
        };
        let index = u64::from_be_bytes(*key.name().last_chunk().expect("an event key ends with its index"));
        if index > head.cleared && head.bytes <= EVENT_BYTES && txn.make_room(1).is_ok() {
            break;
        }
        head.cleared = head.cleared.max(index);
        head.bytes -= record.value.len();
        txn.delete(&key.clone(), Cause::Command);
    }
    txn.put(Key::new(FAMILY, HEAD), crate::row(&head), ContentType::Binary, None);
}

/// If a store event writes a v2 event, returns that event's header.
pub(super) fn gist(event: &coracle_store::Event) -> Option<Gist<'_>> {
    kept(event).map(|record| decoded(record))
}

fn kept(event: &coracle_store::Event) -> Option<&Arc<Record>> {
    event.record.as_ref().filter(|_| event.key.family() == FAMILY && event.key.name().starts_with(EVENT))
}

fn key(index: u64) -> Key {
    Key::new(FAMILY, EVENT).within(&[&index.to_be_bytes()])
}

impl Event {
    /// Decodes a record that a [`V2WatchFilter`] returned.
    #[must_use]
    pub fn of(record: &Record) -> Self {
        decoded(record)
    }
}

impl Interest {
    /// Returns the keys to watch. Every store change with a matching event touches at least one of them.
    #[must_use]
    pub fn selections(&self) -> Vec<Selection> {
        let nodes = self.path.above().chain([self.path.clone()]).map(|path| Selection::Key(path.key()));
        let beneath = self.recursive.then(|| Selection::Prefix(self.path.prefix(true).as_bytes().to_vec()));
        nodes.chain(beneath).collect()
    }

    /// Returns the kept events that match, oldest first.
    ///
    /// # Errors
    /// Returns [`Reason::Cleared`] if events from the first requested index on have been evicted.
    pub fn recall(&self, view: View<'_>) -> Result<Vec<Arc<Record>>, Reason> {
        let cleared = Head::read(view).cleared;
        if self.from <= cleared {
            return Err(Reason::Cleared(cleared + 1, self.from));
        }
        let end = Key::after_prefix(Key::new(FAMILY, EVENT).as_bytes());
        let records = view.span(&key(self.from), end.as_ref()).map(|(_, record)| record);
        Ok(records.filter(|record| self.concerns(record)).cloned().collect())
    }

    /// Returns the matching events in a store change, oldest first.
    pub fn within<'a>(&'a self, change: &'a Change) -> impl Iterator<Item = Arc<Record>> {
        change.events.iter().filter_map(kept).filter(|record| self.concerns(record)).cloned()
    }

    fn concerns(&self, record: &Record) -> bool {
        fn way_down<'a>(from: &str, to: &'a str) -> Option<&'a str> {
            to.strip_prefix(from).filter(|rest| rest.starts_with('/'))
        }
        let (gist, path) = (decoded::<Gist<'_>>(record), self.path.as_str());
        gist.index >= self.from
            && (gist.path == path
                || (self.recursive && way_down(path, gist.path).is_some_and(|way| !way.contains("/_")))
                || (gist.ends_directory && way_down(gist.path, path).is_some()))
    }
}
