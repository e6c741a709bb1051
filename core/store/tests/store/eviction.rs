//! Tests the eviction of old changes from memory, by comparison with a store that keeps all of them.

use std::sync::Arc;

use coracle_store::command::{Delete, OpenSession, Precondition, Put};
use coracle_store::etcd::{EtcdCommand, EtcdKeyRange, EtcdOp, EtcdTxn};
use coracle_store::limits::{CHANGE_BYTES, COMPACT_BATCH};
use coracle_store::program::NoProgram;
use coracle_store::{
    Action, Attach, Change, Command, ContentType, Delta, FeatureLevel, HistoryError, Millis, Operation,
    Principal, Revision, Row, SessionId, Settings, Store, Timestamp, session,
};
use coracle_test_support::property;
use proptest::prelude::*;

use crate::commands::{Entry, entries};
use crate::properties::{Disk, load_disk, write};
use crate::rows_of;
use crate::words::kv;

fn apply(store: &mut Store, action: Action) {
    let command =
        Command { principal: Principal("ann".into()), idempotency: None, guards: Vec::new(), action };
    store.apply(Timestamp(0), &command.encode()).result.unwrap();
}

fn store(level: FeatureLevel, memory: u64) -> Store {
    let mut store = Store::new(Box::new(NoProgram), level);
    apply(&mut store, Action::Configure(Settings { history_memory: Some(memory), ..Settings::default() }));
    store
}

fn put(store: &mut Store, key: &str, bytes: usize, attach: Attach) {
    let put = Put {
        key: kv(key),
        value: vec![b'v'; bytes].into(),
        content_type: ContentType::Text,
        attach,
        precondition: Precondition::None,
        return_previous: false,
        deadline: None,
        keeps_value: None,
    };
    apply(store, Action::One(Operation::Put(put)));
}

fn assert_same_history(small: &Store, archive: &[Arc<Change>], whole: &Store) {
    let compacted = whole.compact_revision();
    assert_eq!(small.compact_revision(), compacted);
    let archived = archive.iter().filter(|change| change.revision > compacted);
    let both = archived.chain(small.changes_after(small.tail_start()).unwrap());
    assert!(both.eq(whole.changes_after(compacted).unwrap()));
    for at in (0..=whole.revision().0).map(Revision) {
        let is_archived = (compacted..small.tail_start()).contains(&at);
        let expected = if is_archived { Some(HistoryError::Archived) } else { whole.view_at(at).err() };
        assert_eq!(small.view_at(at).err(), expected, "at {at}");
        assert_eq!(small.changes_after(at).err(), expected, "after {at}");
        // An ID can be opened again. What it lost in an earlier life does not matter.
        let opened = |id| whole.get(&session::key(id)).unwrap().create_revision;
        let is_complete = |id| at >= small.detached_since(id).max(opened(id));
        for session in whole.sessions().filter(|session| is_complete(session.id)) {
            assert!(small.detached_keys(session.id, at).eq(whole.detached_keys(session.id, at)));
        }
    }
}

proptest! {
    #![proptest_config(property::runs(128))]

    #[test]
    fn archive_and_tail_together_are_the_history(entries in entries(40), memory in 0..1_500_u64, every in 1..8_usize) {
        let mut whole = store(FeatureLevel::NEWEST, u64::MAX);
        let mut small = store(FeatureLevel::NEWEST, memory);
        let mut restarted = store(FeatureLevel::NEWEST, memory);
        let mut archive = Vec::new();
        let mut disk = Disk::new();
        let mut time = Timestamp(0);
        let entries = entries.iter().filter(|entry| !matches!(entry.command.action, Action::Configure(_)));
        for (count, Entry { pass, command }) in (1..).zip(entries) {
            time.0 += pass;
            let reply = whole.apply(time, &command.encode());
            prop_assert_eq!(&small.apply(time, &command.encode()), &reply);
            prop_assert_eq!(&restarted.apply(time, &command.encode()), &reply);
            prop_assert!(small.history().bytes as u64 <= memory);
            archive.extend(small.take_evicted());
            if count % every == 0 {
                write(&mut disk, &restarted.take_delta());
                if count % (2 * every) == 0 {
                    restarted = load_disk(&disk);
                }
            }
        }
        assert_same_history(&small, &archive, &whole);
        assert_same_history(&restarted, &archive, &whole);
        write(&mut disk, &restarted.take_delta());
        prop_assert!(load_disk(&disk).rows() == small.rows());
    }

    #[test]
    fn failed_checkpoints_merge_without_losing_evicted_writes(entries in entries(40), memory in 0..1_500_u64, steps in prop::collection::vec(0..6_u8, 40)) {
        let mut store = store(FeatureLevel::NEWEST, memory);
        let mut disk = Disk::new();
        let mut failed = None;
        let mut time = Timestamp(0);
        let entries = entries.iter().filter(|entry| !matches!(entry.command.action, Action::Configure(_)));
        for (Entry { pass, command }, step) in entries.zip(steps) {
            time.0 += pass;
            store.apply(time, &command.encode());
            if step > 2 {
                continue;
            }
            let delta = failed.take().into_iter().fold(store.take_delta(), Delta::after);
            if step > 0 {
                failed = Some(delta);
                continue;
            }
            for Row { table, key, value } in rows_of(&delta) {
                match value {
                    Some(value) => disk.insert((table, key), value),
                    None => disk.remove(&(table, key)),
                };
            }
            prop_assert!(load_disk(&disk).rows() == store.rows());
        }
    }
}

#[test]
fn one_entry_compacts_any_number_of_archived_changes() {
    let mut store = store(FeatureLevel::NEWEST, 0);
    for _ in 0..COMPACT_BATCH + 5 {
        put(&mut store, "key", 1, Attach::None);
    }
    apply(&mut store, Action::Compact(Revision(u64::MAX)));
    assert_eq!(store.compact_revision(), store.revision());
    assert!(store.take_evicted().is_empty());
}

/// Such a change does not fit into a row of a checkpoint.
#[test]
fn an_oversized_change_is_evicted_and_erases_no_history() {
    let mut store = store(FeatureLevel::NEWEST, u64::MAX);
    for number in 0..=CHANGE_BYTES / 1_000_000 {
        put(&mut store, &number.to_string(), 1_000_000, Attach::None);
    }
    assert_eq!(store.tail_start(), Revision(0));

    let then = vec![EtcdOp::Delete { keys: EtcdKeyRange::Range(kv("0"), None), returns_previous: false }];
    apply(&mut store, Action::Etcd(EtcdCommand::Transact(EtcdTxn { then, ..EtcdTxn::default() })));
    assert_eq!((store.compact_revision(), store.tail_start()), (Revision(0), store.revision()));
    assert_eq!(store.take_evicted().len() as u64, store.revision().0);
}

#[test]
fn eviction_and_longer_defaults_begin_at_level_8() {
    let mut store = store(FeatureLevel::WAITER_EVICTION, 0);
    assert_eq!(*store.settings(), Settings::default());
    apply(&mut store, Action::Configure(Settings { history_count: 500, ..Settings::default() }));
    for _ in 0..10 {
        put(&mut store, "key", 1_000_000, Attach::None);
    }
    assert_eq!(store.tail_start(), Revision(0));

    apply(&mut store, Action::RaiseLevel(FeatureLevel::NEWEST));
    assert_eq!(*store.settings(), Settings { history_count: 500, ..Settings::default_at(store.level()) });
    assert_eq!(store.settings().history_age, Millis(24 * 3_600_000));
    for _ in 0..10 {
        apply(&mut store, Action::Compact(Revision(0)));
    }
    assert_eq!((store.compact_revision(), store.tail_start()), (Revision(0), Revision(6)));
    assert_eq!(store.take_evicted().len(), 6);
}

/// The node applies nothing while the archive writes a long queue.
#[test]
fn a_tail_far_above_its_limit_is_evicted_in_small_steps() {
    let mut store = store(FeatureLevel::NEWEST, u64::MAX);
    for _ in 0..100 {
        put(&mut store, "key", 100_000, Attach::None);
    }
    apply(&mut store, Action::Configure(Settings { history_memory: Some(0), ..Settings::default() }));
    assert_eq!(store.take_evicted().len(), 11);

    // Many writes are applied under one lock, so each evicts only as much as it adds.
    put(&mut store, "key", 100_000, Attach::None);
    assert_eq!(store.take_evicted().len(), 1);

    for _ in 0..8 {
        apply(&mut store, Action::Compact(Revision(0)));
        assert_eq!(store.take_evicted().len(), 11);
    }
    apply(&mut store, Action::Compact(Revision(0)));
    assert_eq!((store.compact_revision(), store.tail_start()), (Revision(0), store.revision()));
}

#[test]
fn changes_without_events_are_evicted() {
    let mut store = store(FeatureLevel::NEWEST, 1_280);
    for revision in 1..=100 {
        apply(&mut store, Action::Etcd(EtcdCommand::BumpRevision(Revision(revision))));
    }
    assert_eq!((store.history().changes, store.take_evicted().len()), (10, 90));
}

#[test]
fn a_session_learns_from_where_its_evicted_losses_are_complete() {
    let mut store = store(FeatureLevel::NEWEST, 0);
    let busy = SessionId(1);
    let quiet = SessionId(2);
    for id in [busy, quiet] {
        apply(&mut store, Action::One(Operation::OpenSession(OpenSession::new(id, Millis(1_000)))));
    }
    let mut losses = Vec::new();
    for key in ["a", "b", "c"] {
        put(&mut store, key, 1_000_000, Attach::Session(busy));
        let delete = Delete { key: kv(key), precondition: Precondition::None, return_previous: false };
        apply(&mut store, Action::One(Operation::Delete(delete)));
        losses.push(store.revision());
    }
    assert_eq!((store.detached_since(busy), store.detached_since(quiet)), (losses[0], Revision(0)));
    let known: Vec<_> = store.detached_keys(busy, Revision(0)).map(|(revision, _)| revision).collect();
    assert_eq!(known, losses[1..]);
}
