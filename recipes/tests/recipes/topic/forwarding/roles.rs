//! Tests that forwarding escapes no limit or permission of the team that sets it up.

mod revoked;

use coracle_store::auth::{
    AccessToken, AuthChange, AuthKeyKind, NameSet, Role, RoleLimits, Rule, Verb, Verbs,
};
use coracle_store::command::Precondition;
use coracle_store::{FeatureLevel, Key, Rejection as StoreRejection, ResourceType};

use super::*;

/// The team may use the names that start with `a.`.
fn team_role(limits: RoleLimits) -> Role {
    let verbs = [Verb::Read, Verb::Write, Verb::Configure, Verb::Purge]
        .into_iter()
        .fold(Verbs::default(), Verbs::with);
    let own = Rule { verbs, names: NameSet::Prefix(Key::new(ResourceType::ANY, b"a.")) };
    Role { rules: vec![own], limits }
}

/// The driver's own principal is an administrator.
fn cluster(level: FeatureLevel, limits: RoleLimits) -> Driver {
    let mut driver = Driver::at(level);
    let roles =
        [("admin", Role { rules: vec![Rule::admin()], ..Role::default() }), ("team", team_role(limits))];

    for (digest, (name, role)) in (1..).zip(roles) {
        let token = AccessToken::new([digest; 32].into(), None, vec![name.into()]);
        let changes = vec![
            AuthChange::Role { name: name.into(), role, precondition: Precondition::None },
            AuthChange::Token { name: name.into(), token, ttl: None, precondition: Precondition::None },
        ];
        driver.action(Action::Auth(changes)).unwrap();
    }

    driver.principal = Principal::token("admin");
    driver.action(Action::Auth(vec![AuthChange::SetEnabled { is_enabled: true }])).unwrap();
    driver
}

fn as_team<T>(driver: &mut Driver, act: impl FnOnce(&mut Driver) -> T) -> T {
    let own = std::mem::replace(&mut driver.principal, Principal::token("team"));
    let result = act(driver);
    driver.principal = own;
    result
}

fn delete_team_token(driver: &mut Driver) {
    driver.action(Action::Auth(vec![AuthChange::Remove(AuthKeyKind::Token, "team".into())])).unwrap();
}

/// Publishes 50 messages of 2 kB.
fn publish_backlog(driver: &mut Driver) {
    let large =
        |number: u32| NewTopicMessage { body: format!("{number:2000}").into_bytes().into(), ..draft(0) };
    try_publish(driver, "a.t", (0..50).map(large).collect()).unwrap();
}

/// Sets a limit on the topic, so that its forwarded messages do not give way, and still count towards the role's bytes.
fn keep_forwarded_messages(driver: &mut Driver) {
    retain(driver, "a.t", Retention { max_messages: Some(1_000), ..Retention::default() });
}

#[test]
fn a_byte_limit_outlasts_the_token_that_set_up_the_forwarding() {
    for level in [FeatureLevel::FORWARDING, FeatureLevel::NEWEST] {
        let mut driver = cluster(level, RoleLimits { bytes: Some(40_000), ..RoleLimits::default() });
        as_team(&mut driver, |driver| forward(driver, "a.t", "a.q"));
        driver.action(Action::RaiseLevel(FeatureLevel::NEWEST)).unwrap();
        delete_team_token(&mut driver);

        keep_forwarded_messages(&mut driver);
        publish_backlog(&mut driver);
        driver.wait(20);
        assert_eq!(topic::held_back(driver.store.view(), &name("a.t")), Some(HeldBack::RoleLimit));
        assert!((1..20).contains(&subscription(&driver, "a.t").acked));
        assert_eq!(drain(&mut driver, "a.q"), (0..50).collect::<Vec<_>>());
    }
}

#[test]
fn a_backlog_that_exceeds_the_byte_limit_by_itself_drains() {
    let mut driver =
        cluster(FeatureLevel::NEWEST, RoleLimits { bytes: Some(30_000), ..RoleLimits::default() });
    as_team(&mut driver, |driver| forward(driver, "a.t", "a.q"));

    publish_backlog(&mut driver);
    driver.wait(20);
    assert!((1..15).contains(&subscription(&driver, "a.t").acked));
    assert_eq!(drain(&mut driver, "a.q"), (0..50).collect::<Vec<_>>());
}

#[test]
fn a_feed_that_its_own_backlog_held_back_continues_when_the_level_rises() {
    let limits = RoleLimits { bytes: Some(30_000), ..RoleLimits::default() };
    let mut driver = cluster(FeatureLevel::MERGED_FORWARDING, limits);
    as_team(&mut driver, |driver| forward(driver, "a.t", "a.q"));
    publish_backlog(&mut driver);
    assert!(drain(&mut driver, "a.q").is_empty());

    driver.action(Action::RaiseLevel(FeatureLevel::NEWEST)).unwrap();
    assert_eq!(drain(&mut driver, "a.q"), (0..50).collect::<Vec<_>>());
}

#[test]
fn a_byte_limit_bounds_the_sum_of_all_queues() {
    let mut driver =
        cluster(FeatureLevel::NEWEST, RoleLimits { bytes: Some(50_000), ..RoleLimits::default() });
    for number in 0..20 {
        as_team(&mut driver, |driver| forward(driver, &format!("a.t{number}"), &format!("a.q{number}")));
    }
    for number in 0..20 {
        let large = NewTopicMessage { body: vec![0; 20_000].into(), ..draft(0) };
        try_publish(&mut driver, &format!("a.t{number}"), vec![large]).unwrap();
    }
    driver.wait(20);

    let forwarded: u64 = (0..20).map(|number| subscription(&driver, &format!("a.t{number}")).acked).sum();
    assert_eq!(forwarded, 3);
}

#[test]
fn a_byte_limit_applies_to_whoever_widens_the_filter() {
    let mut driver =
        cluster(FeatureLevel::NEWEST, RoleLimits { bytes: Some(40_000), ..RoleLimits::default() });
    let forward_to = Some("a.q".into());
    declare(
        &mut driver,
        "a.t",
        SettingsChange { filter: Some("rare".into()), forward_to, ..Default::default() },
    );
    as_team(&mut driver, |driver| {
        declare(driver, "a.t", SettingsChange { resets: true, ..Default::default() });
    });

    keep_forwarded_messages(&mut driver);
    publish_backlog(&mut driver);
    driver.wait(20);
    assert_eq!(topic::held_back(driver.store.view(), &name("a.t")), Some(HeldBack::RoleLimit));
    assert_eq!(drain(&mut driver, "a.q"), (0..50).collect::<Vec<_>>());
}

#[test]
fn retention_waits_for_a_write_rate_for_a_limited_time() {
    for (write_rate, is_in_time) in [(10_000, true), (10, false)] {
        let limits = RoleLimits { write_rate: Some(write_rate), ..RoleLimits::default() };
        let mut driver = cluster(FeatureLevel::NEWEST, limits);
        as_team(&mut driver, |driver| forward(driver, "a.t", "a.q"));
        retain(&mut driver, "a.t", Retention { max_messages: Some(5), ..Retention::default() });

        for number in 0..50 {
            let large = NewTopicMessage { body: format!("{number:2000}").into_bytes().into(), ..draft(0) };
            try_publish(&mut driver, "a.t", vec![large]).unwrap();
            driver.wait(20);
        }
        assert_eq!(topic::held_back(driver.store.view(), &name("a.t")), Some(HeldBack::RoleLimit));
        assert_eq!(lost(&driver, "a.t"), 0);

        for _ in 0..35 {
            driver.wait(1_000);
        }
        assert_eq!(retained(&driver, "a.t"), 5);

        let arrived = drain(&mut driver, "a.q").len() as u64;
        let waiting = if is_in_time { 0 } else { 5 };
        assert_eq!(arrived == 50, is_in_time);
        assert_eq!(arrived + waiting + lost(&driver, "a.t"), 50);
    }
}

#[test]
fn an_old_message_does_not_end_the_wait_for_recent_ones() {
    let limits = RoleLimits { write_rate: Some(2_000), ..RoleLimits::default() };
    let mut driver = cluster(FeatureLevel::NEWEST, limits);
    let publish_large = |driver: &mut Driver, numbers: std::ops::Range<u32>| {
        let large =
            |number| NewTopicMessage { body: format!("{number:2000}").into_bytes().into(), ..draft(0) };
        numbers.for_each(|number| drop(try_publish(driver, "a.t", vec![large(number)]).unwrap()));
    };
    retain(&mut driver, "a.t", Retention { max_messages: Some(5), ..Retention::default() });
    publish_large(&mut driver, 0..5);
    driver.wait(31_000);

    as_team(&mut driver, |driver| forward(driver, "a.t", "a.q"));
    driver.run(&Operation::Seek(name("a.t"), Start::First).into()).unwrap();
    driver.wait(20);
    publish_large(&mut driver, 5..15);
    for _ in 0..60 {
        driver.wait(500);
    }

    assert!(drain(&mut driver, "a.q").ends_with(&(5..15).collect::<Vec<_>>()));
}

#[test]
fn a_forwarding_whose_token_and_role_are_deleted_stops_and_loses_nothing() {
    for level in [FeatureLevel::FORWARDING, FeatureLevel::MERGED_FORWARDING, FeatureLevel::NEWEST] {
        let mut driver = cluster(level, RoleLimits { bytes: Some(40_000), ..RoleLimits::default() });
        let role = team_role(RoleLimits::default());
        let token = AccessToken::new([9; 32].into(), None, vec!["setup".into()]);
        let additions = vec![
            AuthChange::Role { name: "setup".into(), role, precondition: Precondition::None },
            AuthChange::Token { name: "setup".into(), token, ttl: None, precondition: Precondition::None },
        ];
        driver.action(Action::Auth(additions)).unwrap();

        let admin = std::mem::replace(&mut driver.principal, Principal::token("setup"));
        forward(&mut driver, "a.t", "a.q");
        driver.principal = admin;

        let removals =
            [AuthKeyKind::Token, AuthKeyKind::Role].map(|kind| AuthChange::Remove(kind, "setup".into()));
        driver.action(Action::Auth(removals.into())).unwrap();
        driver.action(Action::RaiseLevel(FeatureLevel::NEWEST)).unwrap();

        publish_backlog(&mut driver);
        driver.wait(20);
        // Level 11 did not record the roles, and the limit of no other role applies.
        let expected = (level > FeatureLevel::FORWARDING).then_some(HeldBack::Denied);
        assert_eq!(topic::held_back(driver.store.view(), &name("a.t")), expected);

        forward(&mut driver, "a.t", "a.q");
        assert_eq!(drain(&mut driver, "a.q"), (0..50).collect::<Vec<_>>());
    }
}

#[test]
fn a_full_role_holds_a_queue_back_only_while_its_message_exists() {
    for is_other_waiting in [false, true] {
        // At this level, the role's topics count too.
        let mut driver = cluster(
            FeatureLevel::MERGED_FORWARDING,
            RoleLimits { bytes: Some(50_000), ..RoleLimits::default() },
        );
        as_team(&mut driver, |driver| forward(driver, "a.t", "a.q"));
        forward(&mut driver, "other", "a.q");
        try_publish(
            &mut driver,
            "a.full",
            vec![NewTopicMessage { body: vec![0; 60_000].into(), ..draft(0) }],
        )
        .unwrap();

        try_publish(&mut driver, "a.t", vec![NewTopicMessage { ttl: Some(Millis(1_000)), ..draft(9) }])
            .unwrap();
        driver.wait(20);
        assert_eq!(topic::held_back(driver.store.view(), &name("a.t")), Some(HeldBack::RoleLimit));
        if is_other_waiting {
            publish(&mut driver, "other", 0..2);
            assert!(drain(&mut driver, "a.q").is_empty());
        }

        driver.wait(2_000);
        if !is_other_waiting {
            publish(&mut driver, "other", 0..2);
        }
        driver.wait(20);
        assert_eq!(drain(&mut driver, "a.q"), [0, 1], "{is_other_waiting}");
        assert_eq!(lost(&driver, "a.t"), 1);
    }
}

#[test]
fn a_write_rate_paces_the_forwarding_that_a_team_sets_up_or_replays() {
    for is_replay in [false, true] {
        let mut driver =
            cluster(FeatureLevel::NEWEST, RoleLimits { write_rate: Some(10_000), ..RoleLimits::default() });
        if is_replay {
            publish_backlog(&mut driver);
            forward(&mut driver, "a.t", "a.q");
            as_team(&mut driver, |driver| driver.run(&Operation::Seek(name("a.t"), Start::First).into()))
                .unwrap();
        } else {
            as_team(&mut driver, |driver| forward(driver, "a.t", "a.q"));
            delete_team_token(&mut driver);
            publish_backlog(&mut driver);
        }

        let before = driver.store.history().bytes;
        for _ in 0..80 {
            driver.wait(50);
        }
        // Four seconds, a burst of two, and one message.
        let written = driver.store.history().bytes - before;
        assert!((40_000..70_000).contains(&written), "{written}");
        assert_eq!(topic::held_back(driver.store.view(), &name("a.t")), Some(HeldBack::RoleLimit));
        assert!(subscription(&driver, "a.t").acked > 12, "the rate is spent on messages");

        for _ in 0..30 {
            driver.wait(1_000);
        }
        assert_eq!(drain(&mut driver, "a.q"), (0..50).collect::<Vec<_>>());
    }
}

#[test]
fn forwarded_messages_give_way_to_the_byte_limit_of_the_team() {
    let mut driver =
        cluster(FeatureLevel::NEWEST, RoleLimits { bytes: Some(50_000), ..RoleLimits::default() });
    as_team(&mut driver, |driver| forward(driver, "a.t", "a.q"));

    let mut arrived = Vec::new();
    for number in 0..100 {
        let message = NewTopicMessage { body: format!("{number:2000}").into_bytes().into(), ..draft(0) };
        try_publish(&mut driver, "a.t", vec![message]).unwrap();
        (0..3).for_each(|_| arrived.extend(drain(&mut driver, "a.q")));
    }
    assert_eq!(arrived, (0..100).collect::<Vec<_>>());
}

#[test]
fn a_backlog_of_forwarding_never_blocks_the_own_writes_of_its_team() {
    let mut driver =
        cluster(FeatureLevel::NEWEST, RoleLimits { write_rate: Some(10_000), ..RoleLimits::default() });
    as_team(&mut driver, |driver| forward(driver, "a.t", "a.q"));
    publish_backlog(&mut driver);

    for number in 50..60 {
        driver.wait(300);
        driver.restart();
        assert_eq!(topic::held_back(driver.store.view(), &name("a.t")), Some(HeldBack::RoleLimit));
        as_team(&mut driver, |driver| {
            try_publish(driver, "a.t", vec![draft(number)]).unwrap();
            try_publish(driver, "a.unrelated", vec![draft(0)]).unwrap();
            driver.action(crate::driver::put("a.key", 100)).unwrap();
        });
    }

    for _ in 0..30 {
        driver.wait(1_000);
    }
    assert_eq!(drain(&mut driver, "a.q"), (0..60).collect::<Vec<_>>());
}

#[test]
fn a_write_rate_also_paces_subscriptions_that_match_nothing() {
    let mut driver =
        cluster(FeatureLevel::NEWEST, RoleLimits { write_rate: Some(1_000), ..RoleLimits::default() });
    for number in 0..20 {
        let name = SubscriptionName { subject: "a.t".into(), name: format!("s{number}").into() };
        let forward_to = Some(format!("a.q{number}").into());
        let change = SettingsChange { filter: Some("rare".into()), forward_to, ..SettingsChange::default() };
        let declare = Operation::Declare { name, change, start: Start::New }.into();
        as_team(&mut driver, |driver| driver.run(&declare)).unwrap();
        driver.wait(5_000);
    }

    let before = driver.store.history().bytes;
    for number in 0..100 {
        publish(&mut driver, "a.t", number..number + 1);
        driver.wait(50);
    }
    // The publishes themselves take about 80 kB. Moving every cursor each time would add 500 kB.
    let written = driver.store.history().bytes - before;
    assert!(written < 200_000, "{written}");
}

#[test]
fn a_team_cannot_choose_a_dead_letter_topic_that_it_may_not_write() {
    let mut driver = cluster(FeatureLevel::NEWEST, RoleLimits::default());
    let change = SettingsChange {
        forward_to: Some("a.q".into()),
        dead_letter: Some("b.orders".into()),
        ..SettingsChange::default()
    };
    let declare = Operation::Declare { name: name("a.t"), change, start: Start::New }.into();

    let denied = as_team(&mut driver, |driver| driver.run(&declare));
    assert!(matches!(denied, Err(DriverError::Store(StoreRejection::Denied(_)))), "{denied:?}");

    driver.run(&declare).unwrap();
    as_team(&mut driver, |driver| forward(driver, "a.t", "a.other"));
    forward(&mut driver, "a.t", "");
    assert_eq!(subscription(&driver, "a.t").settings.dead_letter.as_deref(), Some("b.orders"));
}

#[test]
fn stopping_the_forwarding_puts_no_unchecked_dead_letter_topic_into_effect() {
    for (level, subject, own, dead_letter, expected) in [
        (FeatureLevel::FORWARDING, "a.t", "s", Some("b.orders"), "a.t.dead"),
        (FeatureLevel::FORWARDING, "a.t", "s", Some("a.failed"), "a.failed"),
        (FeatureLevel::NEWEST, "a.*", "b.orders", None, "a.subscriptions.b.orders.dead"),
        (FeatureLevel::NEWEST, "a.*", "a.mail", None, "a.mail.dead"),
    ] {
        let mut driver = cluster(level, RoleLimits::default());
        let name = SubscriptionName { subject: subject.into(), name: own.into() };
        let dead_letter = dead_letter.map(Into::into);
        let change =
            SettingsChange { forward_to: Some("a.q".into()), dead_letter, ..SettingsChange::default() };
        let declare = Operation::Declare { name: name.clone(), change, start: Start::New }.into();
        as_team(&mut driver, |driver| driver.run(&declare)).unwrap();

        driver.action(Action::RaiseLevel(FeatureLevel::NEWEST)).unwrap();
        as_team(&mut driver, |driver| driver.run(&declare)).unwrap();

        forward_as(&mut driver, &name, "");
        let settings = topic::subscription(driver.store.view(), &name).unwrap().settings;
        assert_eq!(settings.dead_letter_topic(&name), expected);

        for forward_to in ["", "a.q", "a.q", ""] {
            let change =
                SettingsChange { forward_to: Some(forward_to.into()), resets: true, ..Default::default() };
            driver.run(&Operation::Declare { name: name.clone(), change, start: Start::New }.into()).unwrap();
        }
        let settings = topic::subscription(driver.store.view(), &name).unwrap().settings;
        assert!(settings.dead_letter_topic(&name).starts_with("a."), "{settings:?}");
    }
}
