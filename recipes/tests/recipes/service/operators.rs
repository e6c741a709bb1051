//! Tests what operators see of a service whose instances expire, and how they override an instance.

use coracle_recipes::losses::{self, Family, Object, Scope};
use coracle_recipes::queue;
use coracle_recipes::service::{
    self, Instance, InstanceDescription, InstanceRef, InstanceUpdate, Maintenance, Operation, OverrideChange,
    Register, Status,
};
use coracle_store::{Action, Attach, FeatureLevel, Millis, Settings};

use crate::driver::{Driver, attach, message};

const DEREGISTER_AFTER: u64 = 60_000;

fn named(id: &str) -> InstanceRef {
    InstanceRef { service: "web".into(), id: id.into(), generation: None }
}

fn run(driver: &mut Driver, operation: Operation) {
    driver.run(&operation.into()).unwrap();
}

fn register(driver: &mut Driver, id: &str, session: u64) {
    let description =
        InstanceDescription { address: "h".into(), weight: 100, ..InstanceDescription::default() };
    let register = Register {
        named: named(id),
        description,
        status: Status::Passing,
        attach: attach(session, true),
        note: None,
        unverified: None,
    };
    run(driver, Operation::Register(register.into()));
}

fn instance(driver: &Driver) -> Instance {
    service::instance(driver.store.view(), "web", "a").unwrap()
}

fn is_listed(driver: &Driver) -> bool {
    let view = driver.store.view();
    let is_listed = losses::read(view, &Object::Service("web".into())).is_some();
    if service::read(view, "web").instances == 0 {
        assert_eq!(service::names(view, "", None, 1).len(), usize::from(is_listed));
    }
    is_listed
}

fn expired_service() -> Driver {
    let mut driver = Driver::new();
    register(&mut driver, "a", 1);
    driver.expire(&[1]);
    driver.wait(100 * DEREGISTER_AFTER);
    driver
}

#[test]
fn a_service_whose_last_instance_expired_is_listed_until_one_returns() {
    let mut driver = expired_service();
    assert!(is_listed(&driver));

    register(&mut driver, "b", 2);
    assert!(!is_listed(&driver));
    driver.close(&[2]);
    assert_eq!(driver.store.live_bytes(), 0);
}

#[test]
fn a_service_is_listed_when_its_last_instance_has_failed() {
    let mut driver = Driver::new();
    register(&mut driver, "a", 1);
    register(&mut driver, "b", 2);

    run(&mut driver, Operation::DeregisterFailed(named("a")));
    assert!(!is_listed(&driver));
    run(&mut driver, Operation::DeregisterFailed(named("b")));
    assert!(is_listed(&driver));
}

#[test]
fn a_service_whose_instances_ended_in_a_restore_is_listed_until_one_returns() {
    let mut driver = Driver::new();
    register(&mut driver, "a", 1);
    register(&mut driver, "b", 2);

    driver.restore();
    assert!(is_listed(&driver));

    let session = driver.store.view().epoch().session_id(1);
    register(&mut driver, "a", session.0);
    assert!(!is_listed(&driver));
}

#[test]
fn a_deployment_whose_new_instance_fails_is_listed_unless_another_one_starts() {
    for recovers in [false, true] {
        let mut driver = Driver::new();
        register(&mut driver, "old", 1);
        register(&mut driver, "new", 2);
        run(&mut driver, Operation::Drain(named("old"), Millis(1_000)));
        run(&mut driver, Operation::DeregisterFailed(named("new")));
        if recovers {
            register(&mut driver, "new", 3);
        }

        driver.wait(1_000);
        assert_eq!(is_listed(&driver), !recovers);
    }
}

#[test]
fn a_flood_of_queues_with_losses_does_not_displace_a_service() {
    let mut driver = expired_service();
    driver.action(Action::Configure(Settings { quota_bytes: 1 << 20, ..Settings::default() })).unwrap();
    for number in 0..40 {
        let messages = vec![queue::Message { ttl: Some(Millis(1)), ..message() }];
        let queue = format!("{number:0400}").into();
        let send = queue::Send { queue, messages, attach: Attach::None, generation: None, replaces: None };
        driver.run(&queue::Operation::Send(send).into()).unwrap();
        driver.wait(1);
    }

    assert!(losses::overflow(driver.store.view(), Family::Queues).is_some());
    assert!(is_listed(&driver));
}

#[test]
fn a_dismissed_service_leaves_nothing() {
    let mut driver = expired_service();
    assert_eq!(driver.dismiss(&Scope::One(Object::Service("web".into()))), 1);
    assert_eq!(driver.store.live_bytes(), 0);
}

#[test]
fn a_service_that_ends_deliberately_is_not_listed() {
    let ends: [fn(&mut Driver); 4] = [
        |driver| run(driver, Operation::Deregister(named("a"))),
        |driver| assert!(driver.close(&[1])),
        |driver| {
            run(driver, Operation::Drain(named("a"), Millis(30_000)));
            driver.expire(&[1]);
        },
        |driver| {
            driver.expire(&[1]);
            run(driver, Operation::Deregister(named("a")));
        },
    ];
    for (index, end) in ends.into_iter().enumerate() {
        let mut driver = Driver::new();
        register(&mut driver, "a", 1);
        end(&mut driver);
        driver.wait(DEREGISTER_AFTER);
        assert!(!is_listed(&driver), "{index}");
    }
}

#[test]
fn overrides_survive_renewals_expiry_and_a_new_registration() {
    let mut driver = Driver::new();
    register(&mut driver, "a", 1);
    let maintenance = Maintenance { note: Some("new disk".into()) };
    run(&mut driver, Operation::Override(named("a"), OverrideChange::Maintenance(Some(maintenance))));
    run(&mut driver, Operation::Override(named("a"), OverrideChange::Weight(Some(5))));

    driver.expire(&[1]);
    register(&mut driver, "a", 2);
    let update =
        InstanceUpdate { status: Some(Status::Warning), weight: Some(70), ..InstanceUpdate::default() };
    run(&mut driver, Operation::Renew(named("a"), update));
    assert_eq!(instance(&driver).status(), Status::Maintenance);
    assert_eq!(instance(&driver).current_note(), Some("new disk"));
    assert_eq!(instance(&driver).weight(), 5);
    assert_eq!(service::read(driver.store.view(), "web").up, 0);

    run(&mut driver, Operation::Override(named("a"), OverrideChange::Maintenance(None)));
    run(&mut driver, Operation::Override(named("a"), OverrideChange::Weight(None)));
    assert_eq!(instance(&driver).status(), Status::Warning);
    assert_eq!(instance(&driver).weight(), 70);
    assert_eq!(service::read(driver.store.view(), "web").up, 1);
}

#[test]
fn enabling_an_instance_ends_a_maintenance_that_a_renewal_set() {
    let mut driver = Driver::new();
    register(&mut driver, "a", 1);
    let update = InstanceUpdate { status: Some(Status::Maintenance), ..InstanceUpdate::default() };
    run(&mut driver, Operation::Renew(named("a"), update));

    run(&mut driver, Operation::Override(named("a"), OverrideChange::Maintenance(None)));
    assert_eq!(instance(&driver).status(), Status::Passing);
}

fn overridden(level: FeatureLevel) -> Driver {
    let mut driver = Driver::at(level);
    register(&mut driver, "a", 1);
    let maintenance = Some(Maintenance::default());
    run(&mut driver, Operation::Override(named("a"), OverrideChange::Maintenance(maintenance)));
    run(&mut driver, Operation::Override(named("a"), OverrideChange::Weight(Some(5))));
    driver
}

fn kept_ids(driver: &Driver) -> Vec<String> {
    service::kept_overrides(driver.store.view(), "web").map(|it| it.id()).collect()
}

#[test]
fn overrides_outlast_every_removal_but_a_deliberate_one() {
    let assert_kept = |level, is_kept: bool, end: fn(&mut Driver)| {
        let mut driver = overridden(level);
        end(&mut driver);
        driver.wait(DEREGISTER_AFTER);
        assert_eq!(service::read(driver.store.view(), "web").instances, 0);

        let session = driver.store.view().epoch().session_id(2);
        register(&mut driver, "a", session.0);
        assert_eq!(instance(&driver).status() == Status::Maintenance, is_kept);
        assert_eq!(instance(&driver).weight() == 5, is_kept);
        assert!(kept_ids(&driver).is_empty());
    };

    let newest = FeatureLevel::NEWEST;
    assert_kept(newest, true, |driver| driver.expire(&[1]));
    assert_kept(newest, true, |driver| assert!(driver.close(&[1])));
    assert_kept(newest, true, |driver| run(driver, Operation::DeregisterFailed(named("a"))));
    assert_kept(newest, true, Driver::restore);
    assert_kept(newest, false, |driver| run(driver, Operation::Deregister(named("a"))));
    assert_kept(newest, false, |driver| run(driver, Operation::Drain(named("a"), Millis(1_000))));
    assert_kept(FeatureLevel::FORWARDING, false, |driver| driver.expire(&[1]));
}

#[test]
fn a_kept_record_ends_with_its_last_override() {
    let mut driver = overridden(FeatureLevel::NEWEST);
    driver.close(&[1]);

    run(&mut driver, Operation::Override(named("a"), OverrideChange::Maintenance(None)));
    assert_eq!(kept_ids(&driver), ["a"]);
    run(&mut driver, Operation::Override(named("a"), OverrideChange::Weight(None)));
    assert_eq!(driver.store.live_bytes(), 0);
}

/// Expires one instance more than a service keeps, and returns the kept IDs. The first ones are disabled, and the others have a weight.
fn kept_beyond_the_limit(disabled: u64) -> Vec<String> {
    let mut driver = Driver::new();
    for number in 1..=service::MAX_KEPT_OVERRIDES as u64 + 1 {
        let id = number.to_string();
        register(&mut driver, &id, number);
        let change = if number <= disabled {
            OverrideChange::Maintenance(Some(service::Maintenance::default()))
        } else {
            OverrideChange::Weight(Some(5))
        };
        run(&mut driver, Operation::Override(named(&id), change));
        driver.close(&[number]);
    }
    kept_ids(&driver)
}

#[test]
#[ignore = "slow tier: needs a large state"]
fn a_disabled_instance_is_displaced_only_if_no_weight_is_kept() {
    for (disabled, displaced) in [(995, 996..=1_000), (1_000, 1..=100)] {
        let kept = kept_beyond_the_limit(disabled);
        let missing = (1..=1_001).filter(|number| !kept.contains(&number.to_string()));
        assert_eq!(missing.collect::<Vec<_>>(), displaced.collect::<Vec<_>>());
    }
}

#[test]
#[ignore = "slow tier: needs a large state"]
fn the_oldest_kept_weight_is_displaced() {
    let kept = kept_beyond_the_limit(1);
    assert_eq!(kept.len(), service::MAX_KEPT_OVERRIDES - 99, "the next expiries need not choose again");
    assert!(kept.contains(&"1".to_owned()));
    assert!(!kept.contains(&"101".to_owned()));
    assert!(kept.contains(&"102".to_owned()));
}
