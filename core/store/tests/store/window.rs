//! Tests that a read through a window equals the same read of a store that keeps its whole history in memory.

use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::sync::Arc;

use coracle_store::command::{Precondition, Put};
use coracle_store::program::NoProgram;
use coracle_store::window::{Attempt, Load, Miss, Window};
use coracle_store::{
    Action, Attach, Change, Command, ContentType, FeatureLevel, HistoryError, Key, Operation, Order,
    Principal, ResourceType, Revision, SessionId, Settings, Store, Timestamp, Value, View,
};
use coracle_test_support::property;
use proptest::collection::vec;
use proptest::prelude::*;

use crate::commands::{Entry, entries, key};
use crate::words::kv;

/// A store with a short tail and its archive, beside one that evicts nothing.
struct Stores {
    evicting: Store,
    archive: Vec<Arc<Change>>,
    reference: Store,
    /// The entries to apply later, one during each load.
    pending: std::vec::IntoIter<Entry>,
    loads: usize,
}

fn command(action: Action) -> Command {
    Command { principal: Principal("test".into()), idempotency: None, guards: Vec::new(), action }
}

impl Stores {
    fn new(history_memory: u64, pending: Vec<Entry>) -> Self {
        let store = |bytes| {
            let mut store = Store::new(Box::new(NoProgram), FeatureLevel::NEWEST);
            let settings = Settings { history_memory: Some(bytes), ..Settings::default() };
            let reply = store.apply(Timestamp(1), &command(Action::Configure(settings)).encode());
            assert!(reply.result.is_ok(), "{reply:?}");
            store
        };
        let evicting = store(history_memory);
        let reference = store(1 << 30);
        Self { evicting, archive: Vec::new(), reference, pending: pending.into_iter(), loads: 0 }
    }

    fn apply(&mut self, entry: &Entry) {
        if matches!(entry.command.action, Action::Configure(_)) {
            return;
        }
        for store in [&mut self.evicting, &mut self.reference] {
            store.apply(Timestamp(store.now().0 + entry.pass), &entry.command.encode());
        }
        self.archive.extend(self.evicting.take_evicted());
    }

    fn put(&mut self, name: &str, value: Vec<u8>) {
        let put = Put {
            key: kv(name),
            value: Value::from(value),
            content_type: ContentType::Binary,
            attach: Attach::None,
            precondition: Precondition::None,
            return_previous: false,
            deadline: None,
            keeps_value: None,
        };
        self.apply(&Entry { pass: 1, command: command(Action::One(Operation::Put(put))) });
    }

    fn read<T>(&mut self, window: &mut Window, read: impl Fn(View<'_>) -> T) -> Result<T, HistoryError> {
        loop {
            match window.read(&self.evicting, &read)? {
                Attempt::Done(result) => return Ok(result),
                Attempt::Needs(load) => {
                    self.complete(window, *load);
                    if let Some(entry) = self.pending.next() {
                        self.apply(&entry);
                    }
                }
            }
        }
    }

    fn complete(&mut self, window: &mut Window, load: Load) {
        self.loads += 1;
        let at = window.revision();
        let archived = |upto| self.archive.iter().filter(move |it| it.revision > at && it.revision <= upto);
        match load {
            Load::Rows(load) => {
                let bounds = load.bounds();
                let mut first = BTreeMap::new();
                let events = archived(load.upto).flat_map(|change| &change.events);
                for event in events.filter(|event| bounds.contains(&event.key)) {
                    first.entry(event.key.clone()).or_insert_with(|| event.previous.clone());
                }
                let mut changed: Vec<_> = first.into_iter().collect();
                if load.order == Order::Descending {
                    changed.reverse();
                }
                let more = changed.len() > load.limit;
                changed.truncate(load.limit);
                window.add_rows(load, changed, more);
            }
            Load::Attached(mut load) => {
                archived(load.upto).for_each(|change| load.undo(change));
                window.add_attached(load);
            }
            Load::Time(revision) => {
                window.set_time(self.archive.iter().find(|change| change.revision == revision).unwrap().time);
            }
        }
    }
}

/// One call of a view. The flags say from which end each item is taken.
#[derive(Debug, Clone)]
enum Query {
    Get(Key),
    Prefix(Key, Vec<bool>),
    Forward(Key),
    Seek(Key, Vec<bool>),
    Span { start: Key, end: Key, ends: Vec<bool> },
    Session(SessionId),
    Sessions(Option<SessionId>, Vec<bool>),
    Attached(SessionId, Vec<bool>),
    AttachedUnder(SessionId, Key),
    Now,
}

fn query() -> impl Strategy<Value = Query> {
    let ends = || prop_oneof![vec(any::<bool>(), 0..20), vec(Just(true), 20), vec(Just(false), 20)];
    let session = || (1..7_u64).prop_map(SessionId);
    let whole_type = prop::sample::select(&[ResourceType::KV, ResourceType::SESSION, ResourceType(0xff)][..]);
    let start = prop_oneof![key(), whole_type.prop_map(|it| Key::new(it, &[]))].boxed();
    prop_oneof![
        key().prop_map(Query::Get),
        (start.clone(), ends()).prop_map(|(prefix, ends)| Query::Prefix(prefix, ends)),
        start.clone().prop_map(Query::Forward),
        (start.clone(), ends()).prop_map(|(start, ends)| Query::Seek(start, ends)),
        (start.clone(), key(), ends()).prop_map(|(start, end, ends)| Query::Span { start, end, ends }),
        session().prop_map(Query::Session),
        (prop::option::of(session()), ends()).prop_map(|(after, ends)| Query::Sessions(after, ends)),
        (session(), ends()).prop_map(|(id, ends)| Query::Attached(id, ends)),
        (session(), start).prop_map(|(id, prefix)| Query::AttachedUnder(id, prefix)),
        Just(Query::Now),
    ]
}

fn take(mut items: impl DoubleEndedIterator<Item: std::fmt::Debug>, ends: &[bool]) -> String {
    let taken = ends.iter().map(|is_front| if *is_front { items.next() } else { items.next_back() });
    format!("{:?}", taken.collect::<Vec<_>>())
}

impl Query {
    fn run(&self, view: View<'_>) -> String {
        match self {
            Self::Get(key) => format!("{:?}", view.get(key)),
            Self::Prefix(prefix, ends) => take(view.scan(prefix.resource_type(), prefix.name()), ends),
            Self::Forward(prefix) => {
                format!("{:?}", view.forward_from_prefix(prefix.clone()).collect::<Vec<_>>())
            }
            Self::Seek(start, ends) => take(view.seek(start), ends),
            Self::Span { start, end, ends } => take(view.span(start, Some(end)), ends),
            Self::Session(id) => format!("{:?}", view.session(*id)),
            Self::Sessions(after, ends) => take(view.sessions(*after), ends),
            Self::Attached(id, ends) => take(view.attached(*id), ends),
            Self::AttachedUnder(id, prefix) => take(view.attached_under(*id, prefix.as_bytes()), &[true; 20]),
            Self::Now => format!("{:?} {:?}", view.revision(), view.now()),
        }
    }
}

proptest! {
    #![proptest_config(property::runs(128))]

    #[test]
    fn a_window_shows_what_a_complete_history_shows(
        before in entries(80),
        during in entries(60),
        history_memory in prop::sample::select(&[0_u64, 600, 3_000][..]),
        load_rows in 1..5_usize,
        queries in vec(query(), 1..12),
    ) {
        let mut stores = Stores::new(history_memory, during);
        for entry in &before { stores.apply(entry); }
        for at in (0..=stores.reference.revision().0 + 1).rev().map(Revision) {
            let mut window = Window::with_max_load_rows(at, load_rows);
            let compacted = stores.reference.compact_revision();
            for query in &queries {
                let found = stores.read(&mut window, |view| query.run(view));
                // Once the change of `at` is compacted, only the window still knows its time.
                if matches!(query, Query::Now) && compacted < at && stores.reference.compact_revision() == at {
                    continue;
                }
                let expected = stores.reference.view_at(at).map(|view| query.run(view));
                prop_assert_eq!(found, expected, "{:?} at {}", query, at);
            }
        }
    }
}

/// Writes keys with 1 in each byte of the value, and then again with 2. Returns a window between the two.
fn overwritten(keys: usize, value_bytes: usize) -> (Stores, Window) {
    let mut stores = Stores::new(0, Vec::new());
    (0..keys).for_each(|number| stores.put(&format!("{number:05}"), vec![1; value_bytes]));
    let window = Window::new(stores.evicting.revision());
    (0..keys).for_each(|number| stores.put(&format!("{number:05}"), vec![2; value_bytes]));
    (stores, window)
}

#[test]
fn a_point_read_loads_only_its_key_and_a_scan_needs_few_loads() {
    let (mut stores, mut window) = overwritten(2_000, 1_000);
    let value = stores.read(&mut window, |view| view.get(&kv("01000")).unwrap().value.as_bytes()[0]);
    assert_eq!((value, stores.loads), (Ok(1), 1));
    assert!(window.bytes() < 2_000, "{}", window.bytes());
    let is_old = |view: View<'_>| view.seek(&kv("")).filter(|(_, it)| it.value.as_bytes()[0] == 1).count();
    assert_eq!(stores.read(&mut window, is_old), Ok(2_000));
    assert!(stores.loads <= 8, "{}", stores.loads);
}

#[test]
fn short_ranges_do_not_make_a_later_load_read_further_ahead() {
    let bytes_after = |ranges: usize| {
        let (mut stores, mut window) = overwritten(2_000, 1_000);
        for number in 0..ranges {
            let prefix = kv(&format!("missing/{number}/"));
            let count = stores.read(&mut window, |view| view.forward_from_prefix(prefix.clone()).count());
            assert_eq!(count, Ok(0));
        }
        assert_eq!(stores.loads, ranges);

        assert_eq!(stores.read(&mut window, |view| view.get(&kv("00000")).is_some()), Ok(true));
        window.bytes()
    };

    let one = bytes_after(1);
    let ten = bytes_after(10);
    assert!(ten < 2 * one, "{ten} bytes after ten ranges, and {one} after one");
}

#[test]
fn a_compaction_between_two_reads_is_reported_although_the_rows_are_loaded() {
    let (mut stores, mut window) = overwritten(3, 1);
    assert_eq!(stores.read(&mut window, |view| view.seek(&kv("")).count()), Ok(3));
    let target = window.revision().next();
    stores.apply(&Entry { pass: 0, command: command(Action::Compact(target)) });
    let read = stores.read(&mut window, |view| view.seek(&kv("")).count());
    assert_eq!(read, Err(HistoryError::Compacted(target)));
}

#[test]
fn real_panic_is_not_treated_as_a_miss() {
    let payload = std::panic::catch_unwind(|| Miss::catch(|| std::panic::resume_unwind(Box::new(7))).is_ok());
    assert_eq!(payload.unwrap_err().downcast_ref(), Some(&7));
}
