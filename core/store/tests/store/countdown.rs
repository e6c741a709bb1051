//! Tests the remaining TTLs that a leader logs for its successor.

use coracle_store::command::{OpenSession, UpdateSession};
use coracle_store::program::NoProgram;
use coracle_store::{
    Action, Command, Countdown, FeatureLevel, ListedSession, Loader, Millis, Operation, Principal, Rejection,
    Reply, SessionId, Store, Timestamp,
};

const ID: SessionId = SessionId(1);

fn apply(store: &mut Store, action: Action) -> Reply {
    let command = Command { principal: Principal::cluster(), idempotency: None, guards: Vec::new(), action };
    store.apply(Timestamp(store.now().0 + 1), &command.encode())
}

fn open(store: &mut Store) {
    apply(store, Action::One(Operation::OpenSession(OpenSession::new(ID, Millis(9000))))).result.unwrap();
}

/// A store with one session, and the entry with which the leader of term 2 lists it.
fn store_with_session(level: FeatureLevel) -> (Store, Action) {
    let mut store = Store::new(Box::new(NoProgram), level);
    open(&mut store);
    let session = store.session(ID).unwrap();
    let listed =
        ListedSession { id: ID, opened: session.opened, generation: session.generation, ends: Millis(9000) };
    (store, Action::CountDown(Countdown { term: 2, listed: vec![listed], ..Countdown::default() }))
}

fn remaining(store: &Store, term: u64) -> Option<u64> {
    store.remaining_ttl_after(term, store.session(ID)?).map(|ttl| ttl.0)
}

#[test]
fn the_remaining_ttl_follows_the_elapsed_time_and_changes_no_revision() {
    let (mut store, list) = store_with_session(FeatureLevel::NEWEST);
    let before = (store.revision(), store.hash());
    apply(&mut store, list).result.unwrap();
    for (elapsed, expected) in [(0, 9000), (4000, 5000), (10_000, 0)] {
        apply(
            &mut store,
            Action::CountDown(Countdown { term: 2, elapsed: Millis(elapsed), ..Countdown::default() }),
        );
        assert_eq!([1, 2, 3].map(|term| remaining(&store, term)), [None, Some(expected), None]);
    }
    assert_eq!((store.revision(), store.hash()), before);
}

#[test]
fn every_kind_of_renewal_and_a_new_list_end_the_countdown() {
    let update = UpdateSession { id: ID, progress: Some(1), note: None, meta: None };
    for action in [
        Action::CountDown(Countdown { term: 2, renewed: vec![ID], ..Countdown::default() }),
        Action::CountDown(Countdown { term: 3, ..Countdown::default() }),
        Action::One(Operation::UpdateSession(update)),
    ] {
        let (mut store, list) = store_with_session(FeatureLevel::NEWEST);
        apply(&mut store, list);
        apply(&mut store, action.clone()).result.unwrap();
        assert_eq!([2, 3].map(|term| remaining(&store, term)), [None; 2], "{action:?}");
    }
}

#[test]
fn a_list_does_not_apply_to_a_later_session_with_the_same_id() {
    let (mut store, list) = store_with_session(FeatureLevel::NEWEST);
    apply(&mut store, Action::One(Operation::CloseSession(ID))).result.unwrap();
    open(&mut store);
    apply(&mut store, list).result.unwrap();
    assert_eq!(remaining(&store, 2), None);
}

#[test]
fn a_countdown_is_malformed_below_its_level() {
    let (mut store, list) = store_with_session(FeatureLevel::STRICT_COMPACTION);
    assert_eq!(apply(&mut store, list).result, Err(Rejection::Malformed));
    assert_eq!(remaining(&store, 2), None);
}

#[test]
fn a_checkpoint_keeps_the_countdowns_that_end_first() {
    for (others_end, expected) in [(9001, Some(5000)), (8999, None)] {
        let (mut store, list) = store_with_session(FeatureLevel::NEWEST);
        apply(&mut store, list);
        let other = |id| ListedSession {
            id: SessionId(id),
            opened: Timestamp(0),
            generation: 0,
            ends: Millis(others_end),
        };
        let listed = (2..).take(4096).map(other).collect();
        let update = Countdown { term: 2, elapsed: Millis(4000), listed, renewed: Vec::new() };
        apply(&mut store, Action::CountDown(update)).result.unwrap();

        let mut loader = Loader::new(Box::new(NoProgram));
        for row in store.rows() {
            loader.row(row.table, &row.key, &row.value.unwrap()).unwrap();
        }
        assert_eq!(remaining(&loader.finish().unwrap(), 2), expected);
    }
}
