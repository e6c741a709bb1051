//! Tests reads at past revisions of a tail that has several blocks: their results, and the events that they examine.

use std::collections::BTreeMap;

use coracle_store::command::{Delete, Precondition, Put, Transaction};
use coracle_store::program::NoProgram;
use coracle_store::testing::work_counter::examined_events;
use coracle_store::{
    Action, Attach, Command, ContentType, FeatureLevel, Key, Operation, Principal, Revision, Selection,
    Store, Timestamp,
};
use coracle_test_support::property;
use proptest::prelude::*;

use crate::words::kv;

/// The number of events that completes a block of the history.
const BLOCK: usize = 1_024;
const KEYS: usize = 200;

/// Each key, with the revision that last wrote it.
type Keys = BTreeMap<Key, Revision>;

fn apply(store: &mut Store, action: Action) {
    let command =
        Command { principal: Principal("ann".into()), idempotency: None, guards: Vec::new(), action };
    store.apply(Timestamp(0), &command.encode()).result.unwrap();
}

fn commit(store: &mut Store, then: Vec<Operation>) {
    apply(store, Action::Transaction(Transaction { conditions: Vec::new(), then, otherwise: Vec::new() }));
}

fn put(key: Key) -> Operation {
    Operation::Put(Put {
        key,
        value: b"v".as_slice().into(),
        content_type: ContentType::Text,
        attach: Attach::None,
        precondition: Precondition::None,
        return_previous: false,
        deadline: None,
        keeps_value: None,
    })
}

fn numbered(number: usize) -> Key {
    kv(&format!("{number:03}"))
}

/// Puts or deletes each numbered key in one revision, and returns the keys afterwards.
fn write(store: &mut Store, before: &Keys, writes: &BTreeMap<usize, bool>) -> Keys {
    let mut keys = before.clone();
    let mut operations = Vec::new();
    for (number, deletes) in writes {
        let key = numbered(*number);
        if *deletes && keys.remove(&key).is_some() {
            let delete = Delete { key, precondition: Precondition::None, return_previous: false };
            operations.push(Operation::Delete(delete));
        } else {
            keys.insert(key.clone(), store.revision().next());
            operations.push(put(key));
        }
    }
    commit(store, operations);
    keys
}

fn assert_state_at(store: &Store, at: Revision, expected: &Keys, number: usize) {
    let view = store.view_at(at).unwrap();
    let start = numbered(number);
    let end = numbered(number + 30);
    let found = || view.span(&start, Some(&end)).map(|(key, record)| (key, &record.mod_revision));
    let expected_span = expected.range::<Key, _>(&start..&end);
    assert!(found().eq(expected_span.clone()), "forward at {at}");
    assert!(found().rev().eq(expected_span.rev()), "backward at {at}");
    assert_eq!(view.seek(&start).count(), expected.range::<Key, _>(&start..).count(), "to the end at {at}");
    assert_eq!(view.get(&start).map(|record| &record.mod_revision), expected.get(&start), "get at {at}");
}

fn assert_changes_of(store: &Store, key: &Key) {
    let changes = store.changes_after(store.tail_start()).unwrap();
    let changes = changes.filter(|change| change.events.iter().any(|event| event.key == *key));
    let mut expected: Vec<_> = changes.map(|change| change.revision).collect();
    expected.reverse();
    assert_eq!(store.key_history(key).map(|(revision, ..)| revision).collect::<Vec<_>>(), expected);

    let mut found = Vec::new();
    let mut next = Some(store.revision());
    while let Some(newest) = next {
        let slice = store.changes_up_to(newest, &[Selection::Key(key.clone())]);
        found.extend(slice.changes.iter().map(|change| change.revision));
        next = slice.older;
    }
    assert_eq!(found, expected);
}

proptest! {
    #![proptest_config(property::runs(39))]

    /// Reads come between the writes, so that compaction also ends inside blocks whose index exists.
    #[test]
    fn reads_across_blocks_agree_with_the_model(
        steps in prop::collection::vec((prop::collection::btree_map(0..KEYS, any::<bool>(), 30..50), 0..KEYS), 120)
    ) {
        let mut store = Store::new(Box::new(NoProgram), FeatureLevel::NEWEST);
        let mut states = BTreeMap::from([(store.revision(), Keys::new())]);
        for (writes, number) in &steps {
            let keys = write(&mut store, states.values().next_back().unwrap(), writes);
            states.insert(store.revision(), keys);
            if number % 20 == 0 && states.len() > 10 {
                let target = *states.keys().nth(states.len() / 5).unwrap();
                apply(&mut store, Action::Compact(target));
                states = states.split_off(&target);
            }
            for (at, expected) in states.iter().step_by(1 + states.len() / 4) {
                assert_state_at(&store, *at, expected, *number);
            }
            assert_changes_of(&store, &numbered(*number));
        }
        prop_assert!(steps.iter().map(|(writes, _)| writes.len()).sum::<usize>() > 3 * BLOCK);
    }
}

fn fill(store: &mut Store, prefix: &str, count: usize) {
    for first in (0..count).step_by(50) {
        commit(store, (first..first + 50).map(|number| put(kv(&format!("{prefix}/{number:05}")))).collect());
    }
}

/// A list looks up several ranges and absent keys for each object, and writes continue between its batches.
#[test]
fn a_batch_of_lookups_examines_unrelated_events_once() {
    const OBJECTS: usize = 500;
    const BATCHES: usize = 5;
    for unrelated in [700, 7_000] {
        let mut store = Store::new(Box::new(NoProgram), FeatureLevel::NEWEST);
        fill(&mut store, "listed", OBJECTS);
        let at = store.revision();
        fill(&mut store, "other", unrelated);
        let before = examined_events();
        for number in 0..OBJECTS {
            if number % (OBJECTS / BATCHES) == 0 {
                fill(&mut store, "other", 50);
            }
            let view = store.view_at(at).unwrap();
            let key = kv(&format!("listed/{number:05}"));
            assert!(view.get(&key.extended(&[b"/absent"])).is_none());
            assert!(view.seek(&key).next().is_some_and(|(found, _)| *found == key));
            assert_eq!(view.with_prefix(key).count(), 1);
        }
        let examined = examined_events() - before;
        let limit = unrelated + (BATCHES + 1) * BLOCK + 3 * OBJECTS;
        assert!(examined <= limit as u64, "{examined} events beside {unrelated} unrelated writes");
    }
}
