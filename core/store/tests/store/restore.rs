//! Tests that a restored state is unchanged until its epoch begins, and that the epoch begins only once.

use coracle_store::program::NoProgram;
use coracle_store::{
    Action, Command, Epoch, FeatureLevel, Incarnation, Loader, Predecessor, Principal, Revision, Store,
};

fn begin(store: &mut Store, epoch: u64) {
    let principal = Principal("cluster".into());
    let action = Action::BeginEpoch(Epoch(epoch));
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
    reload(&mut store);
    assert_eq!((store.revision(), store.pending_epoch()), (Revision(0), Some(Epoch(100))));

    // A new leader may propose it again.
    for epoch in [200, 201] {
        begin(&mut store, epoch);
        assert_eq!((store.restored_epoch(), store.pending_epoch()), (Some(Epoch(200)), None));
    }
    assert!(store.revision() >= Epoch(200).long_start());
    assert_eq!(store.predecessors(), predecessors);
}

const NOW: Epoch = Epoch(1_800_000_000);

/// Restores through a checkpoint, as a real restore does, and returns the first revision.
fn restore(store: &mut Store, epoch: Epoch) -> Revision {
    store.prepare_restore(Epoch(100), Vec::new(), Vec::new());
    reload(store);
    begin(store, epoch.0);
    reload(store);
    store.view().epoch_start()
}

fn reload(store: &mut Store) {
    let mut loader = Loader::new(Box::new(NoProgram));
    for row in store.rows() {
        loader.row(row.table, &row.key, &row.value.unwrap()).unwrap();
    }
    *store = loader.finish().unwrap();
}

#[test]
fn restores_keep_revisions_below_15_digits_and_increasing() {
    let mut store = Store::new(Box::new(NoProgram), FeatureLevel::NEWEST);
    let first = restore(&mut store, NOW);
    assert_eq!((first, store.revision()), (Revision(10_000_000_000_000), first));
    let second = restore(&mut store, NOW);
    assert_eq!((second, store.epoch()), (Revision(first.0 + 100_000), Epoch(NOW.0 + 1)));
    assert_eq!(store.kept_before(Revision(first.0 - 1)), Some(Revision(0)));
    assert_eq!(store.kept_before(first.next()), Some(first));
    assert_eq!(store.kept_before(second), None);
}

#[test]
fn a_source_that_an_older_version_can_restore_gets_long_numbers_from_then_on() {
    let mut store = Store::new(Box::new(NoProgram), FeatureLevel::WAITER_EVICTION);
    // A restored directory that has not started is a source too.
    store.prepare_restore(Epoch(100), Vec::new(), Vec::new());
    assert_eq!(restore(&mut store, NOW), NOW.long_start());
    let later = Epoch(NOW.0 + 60);
    assert_eq!(restore(&mut store, later), later.long_start());
}
