//! Regression tests for known bugs, and tests of limits that the small golden tests do not reach.

use coracle_store::command::{Delete, DeleteRange, Expiry, OpenSession, Precondition, Put};
use coracle_store::limits::{COMPACT_BATCH, DELETE_BATCH, EXPIRE_BATCH, HOLDS, OPERATIONS, TRANSACTION_KEYS};
use coracle_store::program::NoProgram;
use coracle_store::{
    Action, Attach, Command, ContentType, FeatureLevel, Key, Loader, Millis, Operation, Outcome, Principal,
    Rejection, Reply, Revision, RowSource, SessionId, Store, Timestamp, Value,
};

use crate::rows_of;
use crate::words::kv;

fn store() -> Store {
    Store::new(Box::new(NoProgram), FeatureLevel::NEWEST)
}

fn apply(store: &mut Store, action: Action) -> Reply {
    let command =
        Command { principal: Principal("ann".into()), idempotency: None, guards: Vec::new(), action };
    store.apply(Timestamp(1_000), &command.encode())
}

fn put(key: Key, attach: Attach) -> Operation {
    Operation::Put(Put {
        key,
        value: Value::from(&b"v"[..]),
        content_type: ContentType::Text,
        attach,
        precondition: Precondition::None,
        return_previous: false,
        deadline: None,
        keeps_value: None,
    })
}

fn open(id: u64) -> Operation {
    Operation::OpenSession(OpenSession::new(SessionId(id), Millis(1_000)))
}

fn transaction(then: Vec<Operation>) -> Action {
    let conditions = Vec::new();
    let otherwise = Vec::new();
    Action::Transaction(coracle_store::command::Transaction { conditions, then, otherwise })
}

#[test]
fn holds_per_session_are_limited() {
    let mut store = store();
    apply(&mut store, Action::One(open(1)));
    let held = |number: usize| put(kv(&format!("{number:05}")), Attach::Session(SessionId(1)));
    for number in 0..HOLDS {
        assert!(apply(&mut store, Action::One(held(number))).result.is_ok());
    }
    let refused = apply(&mut store, Action::One(held(HOLDS))).result;
    assert_eq!(refused, Err(Rejection::TooManyHolds(SessionId(1), HOLDS as u64)));
    assert!(apply(&mut store, Action::One(held(0))).result.is_ok(), "what it holds it may write");
    let Ok(Outcome::Closed(keys)) =
        apply(&mut store, Action::One(Operation::CloseSession(SessionId(1)))).result
    else {
        panic!("closed")
    };
    assert_eq!(keys.len(), HOLDS);
    assert_eq!(keys.last(), Some(&kv("00000")), "the most recent last");
    assert_eq!(store.key_count(), 0);
}

#[test]
fn mass_expiry_runs_in_batches_and_never_splits_a_session() {
    let mut store = store();
    let many = EXPIRE_BATCH as u64 + 50;
    for id in 1..=many {
        apply(
            &mut store,
            transaction(vec![open(id), put(kv(&id.to_string()), Attach::Session(SessionId(id)))]),
        );
    }
    let all: Vec<_> = (1..=many).map(|id| Expiry { session: SessionId(id), generation: 1 }).collect();
    let first = apply(&mut store, Action::Expire(all.clone())).result;
    assert_eq!(first, Ok(Outcome::Expired(EXPIRE_BATCH as u64)));
    assert_eq!(store.key_count() as u64, 50);
    assert_eq!(store.sessions().count(), 50);
    assert_eq!(apply(&mut store, Action::Expire(all)).result, Ok(Outcome::Expired(50)));

    // Five sessions with the maximum number of keys each. Two of them fit into one expiry entry.
    for id in 1..=5 {
        let mut operations = vec![open(id)];
        for number in 0..HOLDS {
            operations.push(put(kv(&format!("{id}/{number}")), Attach::Session(SessionId(id))));
            if operations.len() == OPERATIONS || number + 1 == HOLDS {
                assert!(apply(&mut store, transaction(std::mem::take(&mut operations))).result.is_ok());
            }
        }
    }
    let all: Vec<_> = (1..=5).map(|id| Expiry { session: SessionId(id), generation: 1 }).collect();
    for left in [3, 1, 0] {
        assert!(apply(&mut store, Action::Expire(all.clone())).result.is_ok());
        assert_eq!(store.key_count(), left * HOLDS);
    }
}

#[test]
fn range_delete_and_compaction_run_in_batches() {
    let mut store = store();
    let many = DELETE_BATCH + 5;
    for number in 0..many {
        apply(&mut store, Action::One(put(kv(&format!("{number:06}")), Attach::None)));
    }
    let range = || Action::One(Operation::DeleteRange(DeleteRange { start: kv(""), end: None }));
    let Ok(Outcome::Deleted(first)) = apply(&mut store, range()).result else { panic!("deleted") };
    assert_eq!((first.deleted, first.more), (DELETE_BATCH as u64, true));
    let newest = store.revision();
    assert_eq!(
        store.get_at(&kv("000007"), Revision(newest.0 - 1)).unwrap().unwrap().mod_revision,
        Revision(8)
    );
    let Ok(Outcome::Deleted(rest)) = apply(&mut store, range()).result else { panic!("deleted") };
    assert_eq!((rest.deleted, rest.more), (5, false));

    for number in 0..COMPACT_BATCH - many {
        apply(&mut store, Action::One(put(kv(&format!("{number:06}")), Attach::None)));
    }
    let target = store.revision();
    let compacted = |store: &mut Store| apply(store, Action::Compact(target)).result;
    // Large changes count towards the compaction batch by their number of events.
    let events_beside = (DELETE_BATCH - 1) + (5 - 1);
    let first = Revision((COMPACT_BATCH - events_beside) as u64);
    assert_eq!(compacted(&mut store), Ok(Outcome::Compacted(first)));
    assert_eq!(compacted(&mut store), Ok(Outcome::Compacted(target)));
    assert_eq!(store.history().bytes, 0);
}

/// A larger transaction would block all other entries, and applying only a part of it would break atomicity.
#[test]
fn transaction_above_the_delete_limit_deletes_nothing() {
    let mut store = store();
    let part = TRANSACTION_KEYS / 2;
    for folder in ["a", "b", "c"] {
        for number in 0..part {
            apply(&mut store, Action::One(put(kv(&format!("{folder}/{number}")), Attach::None)));
        }
    }
    let delete = |from, end| Operation::DeleteRange(DeleteRange { start: kv(from), end: Some(kv(end)) });
    let refused = apply(&mut store, transaction(vec![delete("a", "b"), delete("b", "d")])).result;
    assert_eq!(refused, Err(Rejection::TooManyKeys(TRANSACTION_KEYS as u64)));
    assert_eq!(store.key_count(), 3 * part);
    let before = store.revision();
    assert!(apply(&mut store, transaction(vec![delete("a", "b"), delete("b", "c")])).result.is_ok());
    assert_eq!((store.key_count(), store.revision()), (part, before.next()), "all at once");
}

#[test]
fn operations_per_transaction_are_limited() {
    let mut store = store();
    let puts = |count: usize| (0..count).map(|number| put(kv(&number.to_string()), Attach::None)).collect();
    assert!(apply(&mut store, transaction(puts(OPERATIONS))).result.is_ok());
    let refused = apply(&mut store, transaction(puts(OPERATIONS + 1))).result;
    assert_eq!(refused, Err(Rejection::TooManyOperations(OPERATIONS as u64)));
}

#[test]
fn plain_operations_reject_keys_of_other_resource_types() {
    let mut store = store();
    apply(&mut store, Action::One(open(1)));
    let hash = store.hash();
    let foreign = Key::from_bytes(b"s\0\0\0\0\0\0\0\x01").unwrap();
    let delete = Delete { key: foreign.clone(), precondition: Precondition::None, return_previous: false };
    let range = DeleteRange { start: foreign.clone(), end: None };
    for operation in [
        put(foreign.clone(), Attach::None),
        Operation::Delete(delete),
        Operation::DeleteRange(range),
        Operation::Get(foreign),
    ] {
        let rejection = apply(&mut store, Action::One(operation)).result.unwrap_err();
        assert!(
            matches!(rejection, Rejection::OutOfBounds { ref what, .. } if &**what == "family"),
            "{rejection}"
        );
    }
    // A key range stops at the end of its resource type, even if its end key is beyond that.
    let range = DeleteRange { start: kv(""), end: Key::from_bytes(b"z") };
    apply(&mut store, Action::One(Operation::DeleteRange(range)));
    assert_eq!(store.hash(), hash);
}

#[test]
fn large_history_is_stored_in_chunks_that_are_compacted_one_by_one() {
    let mut store = store();
    let large = |number: u64| {
        Action::One(Operation::Put(Put {
            key: kv(&format!("{}", number % 3)),
            value: vec![b'v'; 10_000].into(),
            content_type: ContentType::Binary,
            attach: Attach::None,
            precondition: Precondition::None,
            return_previous: false,
            deadline: None,
            keeps_value: None,
        }))
    };
    let mut disk = std::collections::BTreeMap::new();
    for number in 0..100 {
        apply(&mut store, large(number));
        if number % 40 == 0 {
            for row in rows_of(&store.take_delta()) {
                disk.insert((row.table, row.key), row.value.unwrap());
            }
        }
    }
    apply(&mut store, Action::Compact(Revision(55)));
    for row in rows_of(&store.take_delta()) {
        match row.value {
            Some(value) => disk.insert((row.table, row.key), value),
            None => disk.remove(&(row.table, row.key)),
        };
    }
    let chunks: Vec<_> =
        disk.iter().filter(|((table, _), _)| *table == coracle_store::Table::Changes).collect();
    assert!(chunks.len() >= 8, "{}", chunks.len());
    // Each chunk fits into a 64 KiB page with its key, checksum and lengths, and fills most of it.
    assert!(chunks.iter().all(|(_, value)| value.len() < 64 * 1024 - 64));
    let bytes: usize = chunks.iter().map(|(_, value)| value.len()).sum();
    assert!(bytes / chunks.len() > 40 * 1024, "{bytes} bytes in {} chunks", chunks.len());
    let mut loader = Loader::new(Box::new(NoProgram));
    for ((table, key), value) in &disk {
        loader.row(*table, key, value).unwrap();
    }
    let again = loader.finish().unwrap();
    assert_eq!(again.compact_revision(), Revision(55));
    assert!(again.rows() == store.rows());
    assert!(again.changes_after(Revision(55)).unwrap().eq(store.changes_after(Revision(55)).unwrap()));
}

/// Long-running work on a delta gives the thread a chance to yield after each item.
#[test]
fn listing_and_discarding_a_delta_yield_after_each_item() {
    const CHANGES: usize = 1_000;
    let mut store = store();
    apply(&mut store, transaction(vec![put(kv("first"), Attach::None)]));
    // The keys of a single delta are listed in place. Only those that follow a failed one must be merged first.
    let failed = store.take_delta();
    for number in 0..CHANGES {
        apply(&mut store, transaction(vec![put(kv(&number.to_string()), Attach::None)]));
    }
    let delta = Box::new(store.take_delta().after(failed));
    let mut found = 0;
    let mut let_go = 0;
    drop(delta.rows(&mut || found += 1));
    assert!(found >= CHANGES, "{found}");
    delta.discard(&mut || let_go += 1);
    assert!(let_go >= 2 * CHANGES, "{let_go}");
}
