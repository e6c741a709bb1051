//! Tests that a restored state is unchanged until its epoch begins, and that the epoch begins only once.

use coracle_store::program::NoProgram;
use coracle_store::{
    Action, Command, Epoch, FeatureLevel, Incarnation, Loader, Predecessor, Principal, Revision, Store,
};

fn begin(store: &mut Store, epoch: u64) {
    let (principal, action) = (Principal("cluster".into()), Action::BeginEpoch(Epoch(epoch)));
    let command = Command { principal, idempotency: None, guards: Vec::new(), action };
    store.apply(store.now(), &command.encode()).result.unwrap();
}

#[test]
fn only_the_first_entry_after_a_restore_begins_an_epoch() {
    let mut store = Store::new(Box::new(NoProgram), FeatureLevel::WAITER_EVICTION);
    begin(&mut store, 50);
    assert_eq!((store.epoch(), store.restored_epoch()), (Epoch::FIRST, None), "it was not restored");

    let predecessors = vec![
        Predecessor::new(u128::MAX, Some(Incarnation(3)), Some(Epoch(9))),
        Predecessor::new(7, None, None),
    ];
    store.prepare_restore(Epoch(100), predecessors.clone(), Vec::new());
    let mut loader = Loader::new(Box::new(NoProgram));
    for row in store.rows() {
        loader.row(row.table, &row.key, &row.value.unwrap()).unwrap();
    }
    let mut store = loader.finish().unwrap();
    assert_eq!((store.revision(), store.pending_epoch()), (Revision(0), Some(Epoch(100))));

    // A new leader may propose it again.
    for epoch in [200, 201] {
        begin(&mut store, epoch);
        assert_eq!((store.restored_epoch(), store.pending_epoch()), (Some(Epoch(200)), None));
    }
    assert!(store.revision() >= Epoch(200).start());
    assert_eq!(store.predecessors(), predecessors);
}
