//! The index, and the events of the last thousand indexes for those who wait from one of them on.
//!
//! As in etcd they are kept however old they are: so they are keys, and the history of the store may forget. They count
//! against the quota, and give way before it refuses a change of this family.

use std::sync::Arc;

use coracle_store::{Cause, Change, ContentType, Key, Record, Selection, Txn, View};
use minicbor::{Decode, Encode};

use super::tree::decoded;
use super::{Action, Event, FAMILY, Path, Reason};

/// The events of so many indexes are kept,
pub const EVENTS: u64 = 1_000;
/// as long as they have no more bytes.
pub const EVENT_BYTES: usize = 32 * 1024 * 1024;

const EVENT: &[u8] = b"e";
const HEAD: &[u8] = b"h";

#[derive(Default, Encode, Decode)]
struct Head {
    /// Of the newest change.
    #[n(0)]
    index: u64,
    /// Events up to this index are forgotten.
    #[n(1)]
    cleared: u64,
    /// Of those that are kept.
    #[n(2)]
    bytes: usize,
    #[n(3)]
    counts: Counts,
}

/// How many changes there have been of each action.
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

/// What somebody waits for.
#[derive(Debug, Clone)]
pub struct Interest {
    pub path: Path,
    /// Also what is beneath it, unless a name on the way there is hidden.
    pub recursive: bool,
    /// The first index that is asked for.
    pub from: u64,
}

impl Head {
    fn read(view: View<'_>) -> Self {
        let mut head: Self = view.get(&Key::new(FAMILY, HEAD)).map(|it| decoded(it)).unwrap_or_default();
        // Clients take 0 for none. A restore has lost changes, whose indexes are not given again.
        let start = view.epoch().start().0;
        head.index = head.index.max(start).max(1);
        head.cleared = head.cleared.max(start);
        head
    }
}

/// The index of the newest change.
#[must_use]
pub fn index(view: View<'_>) -> u64 {
    Head::read(view).index
}

#[must_use]
pub fn counts(view: View<'_>) -> Counts {
    Head::read(view).counts
}

/// Count an event, and keep it if it `is_told` to those who wait.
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
        // Those of this entry have yet to reach who waits.
        let Some((key, record)) = oldest.filter(|(_, record)| record.mod_revision < txn.revision()) else {
            break;
        };
        let index = u64::from_be_bytes(*key.name().last_chunk().expect("only this module keeps events"));
        if index > head.cleared && head.bytes <= EVENT_BYTES && txn.make_room(1).is_ok() {
            break;
        }
        head.cleared = head.cleared.max(index);
        head.bytes -= record.value.len();
        txn.delete(&key.clone(), Cause::Command);
    }
    txn.put(Key::new(FAMILY, HEAD), crate::row(&head), ContentType::Binary, None);
}

/// Of a change of the store that keeps an event.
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
    /// From a record that an [`Interest`] has found.
    #[must_use]
    pub fn of(record: &Record) -> Self {
        decoded(record)
    }
}

impl Interest {
    /// Each change of the store that has an event for it touches one of these.
    #[must_use]
    pub fn selections(&self) -> Vec<Selection> {
        let nodes = self.path.above().chain([self.path.clone()]).map(|path| Selection::Key(path.key()));
        let beneath = self.recursive.then(|| Selection::Prefix(self.path.prefix(true).as_bytes().to_vec()));
        nodes.chain(beneath).collect()
    }

    /// Its events among those that are kept, the oldest first.
    ///
    /// # Errors
    /// Some may be forgotten.
    pub fn recall(&self, view: View<'_>) -> Result<Vec<Arc<Record>>, Reason> {
        let cleared = Head::read(view).cleared;
        if self.from <= cleared {
            return Err(Reason::Cleared(cleared + 1, self.from));
        }
        let end = Key::after_prefix(Key::new(FAMILY, EVENT).as_bytes());
        let records = view.span(&key(self.from), end.as_ref()).map(|(_, record)| record);
        Ok(records.filter(|record| self.concerns(record)).cloned().collect())
    }

    /// Its events in a change of the store, the oldest first.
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
