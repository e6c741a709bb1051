//! Tests that forwarding and schedules stop while their authors' roles lack access.

use coracle_recipes::schedule::{self, Definition, Target, Timing};
use coracle_store::Timestamp;

use super::*;
use crate::schedule::golden_commands::plain_definition;

fn set_team_role(driver: &mut Driver, role: Role) {
    let change = AuthChange::Role { name: "team".into(), role, precondition: Precondition::None };
    driver.action(Action::Auth(vec![change])).unwrap();
}

/// The team's role, for the names of one resource type only.
fn only(resource_type: ResourceType) -> Role {
    let mut role = team_role(RoleLimits::default());
    role.rules[0].names = NameSet::Prefix(Key::new(resource_type, b"a."));
    role
}

#[test]
fn forwarding_waits_for_its_access_and_holds_back_no_other_subscription() {
    for subject in ["a.t", "a.*"] {
        for remaining in [only(queue::RESOURCE_TYPE), only(topic::RESOURCE_TYPE)] {
            let mut driver = cluster(FeatureLevel::NEWEST, RoleLimits::default());
            as_team(&mut driver, |driver| forward(driver, subject, "a.q"));
            forward(&mut driver, "b.t", "a.q");
            set_team_role(&mut driver, remaining);

            for number in 0..3 {
                publish(&mut driver, "a.t", number..number + 1);
                publish(&mut driver, "b.t", 10 + number..11 + number);
                driver.wait(30 * 24 * 3_600_000);
            }
            assert_eq!(drain(&mut driver, "a.q"), [10, 11, 12]);
            assert_eq!(topic::held_back(driver.store.view(), &name(subject)), Some(HeldBack::Denied));

            set_team_role(&mut driver, team_role(RoleLimits::default()));
            assert_eq!(drain(&mut driver, "a.q"), [0, 1, 2]);
        }
    }
}

#[test]
fn naming_the_queue_of_a_denied_subscription_again_takes_it_over() {
    let mut driver = cluster(FeatureLevel::NEWEST, RoleLimits::default());
    as_team(&mut driver, |driver| forward(driver, "a.t", "a.q"));
    set_team_role(&mut driver, Role::default());
    publish(&mut driver, "a.t", 0..3);
    declare(
        &mut driver,
        "a.t",
        SettingsChange { visibility: Some(Millis(5_000)), ..SettingsChange::default() },
    );
    assert_eq!(drain(&mut driver, "a.q"), [0; 0]);

    forward(&mut driver, "a.t", "a.q");
    assert_eq!(drain(&mut driver, "a.q"), [0, 1, 2]);
}

#[test]
fn a_schedule_outlasts_its_token_but_not_its_role() {
    let mut driver = cluster(FeatureLevel::NEWEST, RoleLimits::default());
    let definition =
        Definition { target: Target::Queue("a.q".into()), ..plain_definition(Timing::Every(Millis(1_000))) };
    let put =
        schedule::Operation::Put { name: "a.s".into(), definition, times: vec![Timestamp(1_000)] }.into();
    let trigger = schedule::Operation::Trigger { name: "a.s".into(), time: "".into() }.into();
    as_team(&mut driver, |driver| driver.run(&put)).unwrap();

    delete_team_token(&mut driver);
    driver.run(&trigger).unwrap();

    set_team_role(&mut driver, Role::default());
    assert!(matches!(driver.run(&trigger), Err(DriverError::Store(StoreRejection::Denied(_)))));
    driver.run(&put).unwrap();
    driver.run(&trigger).unwrap();
}

#[test]
fn a_burst_that_is_forwarded_for_a_team_does_not_stop_its_own_publishes() {
    let mut driver =
        cluster(FeatureLevel::NEWEST, RoleLimits { write_rate: Some(20_000), ..RoleLimits::default() });
    as_team(&mut driver, |driver| forward(driver, "a.t", "a.q"));
    forward(&mut driver, "a.done", "done");
    publish_backlog(&mut driver);

    for number in 0..10 {
        driver.wait(100);
        as_team(&mut driver, |driver| try_publish(driver, "a.done", vec![draft(number)])).unwrap();
    }
    assert_eq!(topic::held_back(driver.store.view(), &name("a.t")), Some(HeldBack::RoleLimit));
}

#[test]
fn an_administrator_who_changes_the_filter_lends_no_access() {
    for is_revoked_first in [false, true] {
        let mut driver = cluster(FeatureLevel::NEWEST, RoleLimits::default());
        let filtered = SettingsChange {
            filter: Some("rare".into()),
            forward_to: Some("a.q".into()),
            ..Default::default()
        };
        as_team(&mut driver, |driver| declare(driver, "a.t", filtered));
        if is_revoked_first {
            set_team_role(&mut driver, Role::default());
        }
        declare(&mut driver, "a.t", SettingsChange { resets: true, ..Default::default() });
        set_team_role(&mut driver, Role::default());

        publish(&mut driver, "a.t", 0..3);
        assert_eq!(drain(&mut driver, "a.q"), [0; 0]);
        assert_eq!(topic::held_back(driver.store.view(), &name("a.t")), Some(HeldBack::Denied));
    }
}
