//! Edge cases with many instances: the limit, the cost of changing one, and losing all at once.

use coracle_recipes::losses::Family;
use coracle_recipes::service::{
    self, InstanceDescription, InstanceRef, InstanceUpdate, MAX_INSTANCES, Operation, Outcome, Register,
    Rejection, Status,
};
use coracle_recipes::{Recipes, selection};
use coracle_store::command::{Expiry, OpenSession};
use coracle_store::{
    Action, Attach, Change, Command, FeatureLevel, Millis, Outcome as StoreOutcome, Principal,
    Rejection as StoreRejection, ResourceType, Revision, SessionId, Store, Timestamp,
};

use crate::driver::dismiss_all;

fn apply(store: &mut Store, now: u64, action: Action) -> Result<StoreOutcome, StoreRejection> {
    let principal = Principal("ann".into());
    let idempotency = None;
    let guards = Vec::new();
    store.apply(Timestamp(now), &Command { principal, idempotency, guards, action }.encode()).result
}

fn run(store: &mut Store, operation: Operation) -> Result<Outcome, StoreRejection> {
    let operation = coracle_recipes::Operation::Service(operation).encode();
    let StoreOutcome::Program(bytes) = apply(store, 1, Action::One(operation))? else { panic!() };
    let outcome = coracle_recipes::Outcome::decode(&bytes).unwrap();
    let coracle_recipes::Outcome::Service(outcome) = outcome else { panic!("{outcome:?}") };
    Ok(outcome)
}

fn named(service: &str, id: u64) -> InstanceRef {
    InstanceRef { service: service.into(), id: format!("i{id:06}").into(), generation: None }
}

fn register(service: &str, id: u64, attach: Attach) -> Operation {
    let description = InstanceDescription {
        address: "10.0.0.7".into(),
        port: 80,
        weight: 100,
        ..InstanceDescription::default()
    };
    Operation::Register(Box::new(Register {
        named: named(service, id),
        description,
        status: Status::Passing,
        attach,
        note: None,
        unverified: None,
    }))
}

fn private(id: u64) -> Attach {
    Attach::Private(OpenSession::new(SessionId(id), Millis(10_000)))
}

fn newest(store: &Store) -> &Change {
    store.changes_after(Revision(store.revision().0 - 1)).unwrap().next().unwrap()
}

#[test]
#[ignore = "slow tier: needs a large state"]
fn a_service_is_full_at_its_limit() {
    let mut store = Store::new(Box::new(Recipes), FeatureLevel::NEWEST);
    for id in 0..MAX_INSTANCES {
        run(&mut store, register("web", id, Attach::None)).unwrap();
    }
    let Err(StoreRejection::Program(bytes)) = run(&mut store, register("web", MAX_INSTANCES, private(1)))
    else {
        panic!()
    };
    let rejection = coracle_recipes::Rejection::decode(&bytes).unwrap();
    assert_eq!(rejection, coracle_recipes::Rejection::Service(Rejection::TooManyInstances(MAX_INSTANCES)));
    assert_eq!(store.sessions().count(), 0, "the refused one left no session");
    // Those that are there can be replaced, other services are not full, and one that goes makes room for one.
    run(&mut store, register("web", 7, Attach::None)).unwrap();
    run(&mut store, register("api", 7, Attach::None)).unwrap();
    run(&mut store, Operation::Deregister(named("web", 7))).unwrap();
    run(&mut store, register("web", MAX_INSTANCES, Attach::None)).unwrap();
    assert_eq!(service::read(store.view(), "web").instances, MAX_INSTANCES);
}

#[test]
fn change_to_one_instance_touches_no_other() {
    let mut store = Store::new(Box::new(Recipes), FeatureLevel::NEWEST);
    for id in 1..=2_000 {
        run(&mut store, register("web", id, private(id))).unwrap();
    }
    let mut touched = |operation: Operation| {
        run(&mut store, operation).unwrap();
        newest(&store).events.len()
    };
    let of = |id| named("web", id);
    let news = InstanceUpdate { load: Some(500), ..InstanceUpdate::default() };
    assert_eq!(touched(Operation::Renew(of(1), news)), 1);
    let critical = InstanceUpdate { status: Some(Status::Critical), ..InstanceUpdate::default() };
    assert_eq!(touched(Operation::Renew(of(1), critical)), 2, "and the counts");
    assert_eq!(touched(Operation::Report { instance: of(2), is_success: false }), 1);
    assert_eq!(
        touched(Operation::Report { instance: of(2), is_success: false }),
        4,
        "errors, instance, timer, counts"
    );
    assert_eq!(touched(Operation::Drain(of(3), Millis(1_000))), 3, "instance, timer, counts");
    assert_eq!(touched(register("web", 4, Attach::Keep)), 1);
    assert_eq!(touched(Operation::Deregister(of(5))), 4, "instance, liveness, its session, counts");
}

#[test]
fn many_lost_instances_are_removed_in_batches() {
    const LOST: u64 = 1_000;
    let mut store = Store::new(Box::new(Recipes), FeatureLevel::NEWEST);
    for id in 1..=LOST {
        run(&mut store, register("web", id, private(id))).unwrap();
    }
    let all = (1..=LOST).map(|id| Expiry { session: SessionId(id), generation: 1 });
    for slice in all.collect::<Vec<_>>().chunks(256) {
        apply(&mut store, 20_000, Action::Expire(slice.to_vec())).unwrap();
    }
    let service_state = service::read(store.view(), "web");
    assert_eq!((service_state.instances, service_state.up), (LOST, 0));
    assert_eq!(store.view().scan(ResourceType(b't'), &[]).count() as u64, LOST);
    let mut entries = 0;
    while store.due().is_some() {
        apply(&mut store, 80_000, Action::Advance).unwrap();
        entries += 1;
    }
    assert_eq!(entries, LOST.div_ceil(256));

    apply(&mut store, 80_000, dismiss_all(Family::Services)).unwrap();
    assert_eq!(store.live_bytes(), 0, "no ghosts");
}

#[test]
fn service_names_and_instance_ids_do_not_collide() {
    let mut store = Store::new(Box::new(Recipes), FeatureLevel::NEWEST);
    for name in ["a", "a\0", "ab", "\u{10FFFF}"] {
        run(&mut store, register(name, 1, Attach::None)).unwrap();
        run(&mut store, register(name, 11, Attach::None)).unwrap();
    }
    assert_eq!(service::ids(store.view(), "a", None, 9), ["i000001", "i000011"]);
    assert_eq!(service::ids(store.view(), "a", Some("i000001"), 9), ["i000011"]);
    assert_eq!(service::names(store.view(), "", None, 9), ["a", "a\0", "ab", "\u{10FFFF}"]);
    let keys = |name: &str| {
        let selection = selection(service::NAME, name).unwrap();
        store.view().scan(service::RESOURCE_TYPE, &[]).filter(|(key, _)| selection.contains(key)).count()
    };
    assert_eq!((keys("a"), keys("ab"), keys("")), (3, 3, 12), "two instances and the counts");
}

#[test]
fn notes_and_unverified_instances_need_their_feature_level() {
    let mut store = Store::new(Box::new(Recipes), FeatureLevel::WAITER_EVICTION);
    run(&mut store, register("web", 1, Attach::None)).unwrap();
    let Operation::Register(plain) = register("web", 2, Attach::None) else { unreachable!() };
    let status = Some(Status::Critical);
    let note = Some(Box::from("down"));
    for operation in [
        Operation::Register(Box::new(Register { note: note.clone(), ..*plain.clone() })),
        Operation::Register(Box::new(Register { unverified: Some(true), ..*plain })),
        Operation::Renew(named("web", 1), InstanceUpdate { status, note, ..InstanceUpdate::default() }),
    ] {
        assert_eq!(run(&mut store, operation), Err(StoreRejection::Malformed));
    }
}
