//! Tests that idempotency keys are kept for an hour, under load, across clock jumps, and per principal.

use std::collections::BTreeMap;

use coracle_store::command::{Precondition, Put, Transaction};
use coracle_store::limits::{IDEMPOTENCY_MS, idempotency_bytes};
use coracle_store::program::NoProgram;
use coracle_store::{
    Action, Attach, Command, ContentType, FeatureLevel, IdempotencyKey, Loader, Operation, Outcome,
    Principal, Rejection, Reply, Settings, Store, Table, Timestamp,
};

use crate::rows_of;
use crate::words::{fingerprint, kv};

const BEGIN: u64 = 1_800_000_000_000;

fn ask(store: &mut Store, at: u64, key: &str, action: Action) -> Reply {
    let idempotency = Some(IdempotencyKey { key: key.into(), fingerprint: fingerprint(&action) });
    let command = Command { principal: Principal("ann".into()), idempotency, guards: Vec::new(), action };
    store.apply(Timestamp(at), &command.encode())
}

fn put(value: &[u8], return_previous: bool) -> Action {
    Action::One(Operation::Put(Put {
        key: kv("key"),
        value: value.into(),
        content_type: ContentType::Text,
        attach: Attach::None,
        precondition: Precondition::None,
        return_previous,
        deadline: None,
        keeps_value: None,
    }))
}

fn noop(store: &mut Store, at: u64) {
    let principal = Principal("ann".into());
    let command = Command { principal, idempotency: None, guards: Vec::new(), action: Action::Noop };
    store.apply(Timestamp(at), &command.encode());
}

/// Builds a version 7 UUID like those that the Rust client sends.
fn timed(at: u64, number: u64) -> String {
    format!("{:08x}-{:04x}-7000-8000-{number:012x}", at >> 16, at & 0xffff)
}

fn restarted(store: &Store) -> Store {
    let mut loader = Loader::new(Box::new(NoProgram));
    let mut verifier = coracle_store::RowVerifier::default();
    for row in store.rows() {
        loader.row(row.table, &row.key, row.value.as_ref().unwrap()).unwrap();
        verifier.row(row.table, &row.key, row.value.as_ref().unwrap()).unwrap();
    }
    verifier.finish().unwrap();
    loader.finish().unwrap()
}

/// Adds enough records to complete the block of an earlier record, because records are evicted in whole blocks.
fn others(store: &mut Store, at: u64) {
    for number in 0..64 {
        assert!(!ask(store, at, &format!("other {at} {number}"), put(b"x", false)).replayed);
    }
}

#[test]
fn idempotency_key_is_replayed_for_an_hour_and_then_rejected_or_treated_as_new() {
    let mut store = Store::new(Box::new(NoProgram), FeatureLevel::NEWEST);
    noop(&mut store, BEGIN);
    let keys = ["by hand".to_owned(), timed(BEGIN, 1)];
    for key in &keys {
        assert!(!ask(&mut store, BEGIN, key, put(b"1", false)).replayed);
    }
    others(&mut store, BEGIN);
    let hour = IDEMPOTENCY_MS / 1_000;
    for second in 1..hour {
        noop(&mut store, BEGIN + second * 1_000);
    }
    let mut store = restarted(&store);
    for key in &keys {
        assert!(ask(&mut store, BEGIN + IDEMPOTENCY_MS - 1, key, put(b"1", false)).replayed);
    }
    let late = BEGIN + IDEMPOTENCY_MS + 1_000;
    for second in 0..2 {
        noop(&mut store, late + second * 1_000);
    }
    let mut store = restarted(&store);
    assert!(
        !ask(&mut store, late, &keys[0], put(b"1", false)).replayed,
        "a name without a time is new again"
    );
    let refused = ask(&mut store, late, &keys[1], put(b"1", false)).result;
    assert_eq!(
        refused,
        Err(Rejection::IdempotencyKeyExpired { created: Timestamp(BEGIN), newest_evicted: Timestamp(BEGIN) })
    );
    assert!(
        ask(&mut store, late, &timed(late, 2), put(b"1", false)).result.is_ok(),
        "a new one is none of these"
    );
}

/// Regression test: log time follows the leader's clock, so a clock jump evicted all records and a retry applied twice.
#[test]
fn clock_jump_evicts_no_stored_reply() {
    let mut store = Store::new(Box::new(NoProgram), FeatureLevel::NEWEST);
    noop(&mut store, BEGIN);
    assert!(!ask(&mut store, BEGIN, "paid", put(b"1", false)).replayed);
    others(&mut store, BEGIN);
    for leap in 1..100 {
        noop(&mut store, BEGIN + leap * IDEMPOTENCY_MS);
    }
    assert!(ask(&mut restarted(&store), BEGIN, "paid", put(b"1", false)).replayed);
}

/// Regression test: other clients' writes and long replies evicted a key within seconds.
#[test]
#[ignore = "slow tier: stores thousands of replies"]
fn many_or_large_other_replies_do_not_evict_an_idempotency_key() {
    let mut store = Store::new(Box::new(NoProgram), FeatureLevel::NEWEST);
    noop(&mut store, BEGIN);
    let long = vec![b'v'; 1024 * 1024];
    ask(&mut store, BEGIN, "first", put(&long, false));
    let replaced = ask(&mut store, BEGIN, "long", put(&long, true));
    assert!(matches!(&replaced.result, Ok(Outcome::Put(put)) if put.previous.is_some()));
    let again = ask(&mut store, BEGIN, "long", put(&long, true));
    assert_eq!(again, Reply { replayed: true, ..replaced.clone() }, "word for word, while there is room");
    let read = || {
        let then = vec![Operation::Get(kv("key"))];
        Action::Transaction(Transaction { conditions: Vec::new(), then, otherwise: Vec::new() })
    };
    let revision = ask(&mut store, BEGIN, "read", read()).revision;
    for number in 0..70 {
        ask(&mut store, BEGIN, &format!("long {number}"), put(&long, true));
    }
    for number in 0..110_000 {
        ask(&mut store, BEGIN, &timed(BEGIN, number), put(b"x", false));
    }
    let mut store = restarted(&store);
    assert!(ask(&mut store, BEGIN, "first", put(&long, false)).replayed);
    let again = ask(&mut store, BEGIN, "long", put(&long, true));
    let Ok(Outcome::Put(put_outcome)) = &again.result else { panic!("put") };
    assert_eq!((again.replayed, again.revision, put_outcome.version), (true, replaced.revision, 2));
    assert_eq!(put_outcome.previous, None, "what was there before is not kept for ever");
    let again = ask(&mut store, BEGIN, "read", read());
    assert_eq!((again.replayed, again.result), (true, Err(Rejection::ReplyForgotten(revision))));
}

#[test]
#[ignore = "slow tier: needs a large state"]
fn full_cache_evicts_the_oldest_replies_and_rejects_their_retries() {
    let mut store = Store::new(Box::new(NoProgram), FeatureLevel::NEWEST);
    let action = Action::Configure(Settings { quota_bytes: 1, ..Settings::default() });
    let principal = Principal("ann".into());
    let command = Command { principal, idempotency: None, guards: Vec::new(), action };
    store.apply(Timestamp(BEGIN), &command.encode());
    let nothing = || Action::One(Operation::Get(kv(&"k".repeat(100))));
    let room = idempotency_bytes(1) / 150;
    for number in 0..room + 200 {
        let reply = ask(&mut store, BEGIN + number, &timed(BEGIN + number, 0), nothing());
        assert!(reply.result.is_ok(), "{reply:?}");
    }
    let newest = BEGIN + room + 199;
    assert!(ask(&mut store, newest, &timed(newest - room / 2, 0), nothing()).replayed);
    let refused = ask(&mut store, newest, &timed(BEGIN, 0), nothing()).result;
    assert!(matches!(refused, Err(Rejection::IdempotencyKeyExpired { .. })), "{refused:?}");
}

#[test]
fn a_small_quota_keeps_fewer_long_replies() {
    for (level, is_kept) in [(FeatureLevel::SESSION_COUNTDOWN, true), (FeatureLevel::NEWEST, false)] {
        let mut store = Store::new(Box::new(NoProgram), level);
        ask(
            &mut store,
            BEGIN,
            "quota",
            Action::Configure(Settings { quota_bytes: 16 << 20, ..Settings::default() }),
        );
        let long = vec![b'v'; 1024 * 1024];
        for number in 0..6 {
            ask(&mut store, BEGIN, &number.to_string(), put(&long, true));
        }

        let again = ask(&mut store, BEGIN, "1", put(&long, true));
        assert!(again.replayed);
        assert!(matches!(again.result, Ok(Outcome::Put(put)) if put.previous.is_some() == is_kept));
    }
}

#[test]
fn legacy_replies_are_replayed_after_the_level_is_raised() {
    let mut store = Store::new(Box::new(NoProgram), FeatureLevel::FIRST);
    let first = ask(&mut store, BEGIN, &timed(BEGIN, 1), put(b"1", false));
    let mut disk = BTreeMap::new();
    for row in rows_of(&store.take_delta()) {
        disk.insert((row.table, row.key), row.value);
    }
    assert!(disk.contains_key(&(Table::Replies, [b"\0\x03ann", timed(BEGIN, 1).as_bytes()].concat())));
    let mut store = restarted(&store);
    ask(&mut store, BEGIN, "raise", Action::RaiseLevel(FeatureLevel::UNIQUE_TOKENS));
    let again = ask(&mut store, BEGIN + IDEMPOTENCY_MS - 1, &timed(BEGIN, 1), put(b"1", false));
    assert_eq!(again, Reply { replayed: true, ..first });
    for second in 0..=IDEMPOTENCY_MS / 1_000 {
        noop(&mut store, BEGIN + IDEMPOTENCY_MS + second * 1_000);
    }
    let refused = ask(&mut restarted(&store), BEGIN, &timed(BEGIN, 1), put(b"1", false)).result;
    assert_eq!(
        refused,
        Err(Rejection::IdempotencyKeyExpired { created: Timestamp(BEGIN), newest_evicted: Timestamp(BEGIN) })
    );
}

/// Regression test: a delta with only level 1 replies was treated as empty, so a retry after a restart applied twice.
#[test]
fn replies_of_level_1_outlast_a_checkpoint_that_failed() {
    let mut store = Store::new(Box::new(NoProgram), FeatureLevel::FIRST);
    ask(&mut store, BEGIN, "once", Action::Noop);
    let failed = store.take_delta();
    noop(&mut store, BEGIN + 1);
    let mut loader = Loader::new(Box::new(NoProgram));
    for row in rows_of(&store.take_delta().after(failed)) {
        loader.row(row.table, &row.key, &row.value.unwrap()).unwrap();
    }
    assert!(ask(&mut loader.finish().unwrap(), BEGIN + 2, "once", Action::Noop).replayed);
}
