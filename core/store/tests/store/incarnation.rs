//! Tests that the incarnation is set once from feature level 7, is saved in the rows, and is cleared by a restore.

use coracle_store::program::NoProgram;
use coracle_store::{
    Action, Command, FeatureLevel, Incarnation, Loader, Principal, Rejection, Reply, Store, Timestamp,
};

fn set(store: &mut Store, id: u64) -> Reply {
    let principal = Principal("cluster".into());
    let action = Action::SetIncarnation(Incarnation(id));
    store.apply(Timestamp(1), &Command { principal, idempotency: None, guards: Vec::new(), action }.encode())
}

#[test]
fn the_first_incarnation_stays_until_a_restore() {
    let mut store = Store::new(Box::new(NoProgram), FeatureLevel::WAITER_EVICTION);
    let revision = store.revision();
    let hash = store.hash();
    assert_eq!(store.incarnation(), None);
    set(&mut store, 7);
    set(&mut store, 8);
    assert_eq!((store.incarnation(), store.revision(), store.hash()), (Some(Incarnation(7)), revision, hash));

    let mut loader = Loader::new(Box::new(NoProgram));
    for row in store.rows() {
        loader.row(row.table, &row.key, &row.value.unwrap()).unwrap();
    }
    let mut store = loader.finish().unwrap();
    assert_eq!((store.incarnation(), store.incarnation_revision()), (Some(Incarnation(7)), Some(revision)));

    store.prepare_restore(store.next_epoch(), Vec::new(), Vec::new());
    assert_eq!(store.incarnation(), None);
    set(&mut store, 9);
    assert_eq!(store.incarnation(), Some(Incarnation(9)));
}

#[test]
fn below_level_seven_there_is_no_incarnation() {
    let mut store = Store::new(Box::new(NoProgram), FeatureLevel::ACCESS_CONTROL);
    assert_eq!(set(&mut store, 7).result, Err(Rejection::Malformed));
    assert_eq!(store.incarnation(), None);
}
