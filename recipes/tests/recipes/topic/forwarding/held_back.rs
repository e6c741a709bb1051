//! Tests that a subscription that is held back costs nothing, and holds nothing else back.

use coracle_store::testing::work_counter;

use super::*;

#[test]
fn full_queues_add_no_work_to_the_timer_check_or_to_other_rounds() {
    let rows_with = |inboxes: u32| {
        let mut driver = Driver::new();
        forward(&mut driver, "t", "q");
        for inbox in (0..inboxes).map(|number| format!("inbox.{number}")) {
            let config = Config { max_length: Some(1), ..Config::default() };
            driver.run(&queue::Operation::Configure(inbox.as_str().into(), Some(config)).into()).unwrap();
            forward(&mut driver, &inbox, &inbox);
            publish(&mut driver, &inbox, 0..2);
        }
        driver.wait(20);
        publish(&mut driver, "t", 0..1);

        let advance = Command {
            principal: Principal::cluster(),
            idempotency: None,
            guards: Vec::new(),
            action: Action::Advance,
        };
        let before = work_counter::taken().rows;
        assert!(driver.store.due().is_some());
        driver.store.apply(driver.now, &advance.encode());
        assert_eq!(subscription(&driver, "t").acked, 1);
        work_counter::taken().rows - before
    };

    let few = rows_with(2);
    let many = rows_with(100);
    assert!(many < few + 20, "{few} {many}");
}

#[test]
fn at_a_full_quota_retention_spares_only_what_has_yet_to_be_forwarded() {
    let mut driver = Driver::new();
    forward(&mut driver, "logs", "other");
    forward(&mut driver, "orders", "q");
    publish(&mut driver, "orders", 0..5);
    driver.wait(20);

    publish(&mut driver, "orders", 5..8);
    publish(&mut driver, "logs", 0..10);
    set_quota(&mut driver, 1);
    assert_eq!(drain(&mut driver, "other").len(), 10);
    assert_eq!(topic::held_back(driver.store.view(), &name("orders")), Some(HeldBack::Quota));

    for topic in ["logs", "orders"] {
        retain(&mut driver, topic, Retention { max_age: Some(Millis(1)), ..Retention::default() });
    }
    driver.wait(20);
    assert_eq!([retained(&driver, "logs"), retained(&driver, "orders")], [0, 3]);

    driver.run(&Operation::Seek(name("orders"), Start::New).into()).unwrap();
    for _ in 0..3 {
        driver.wait(20);
    }
    assert_eq!(retained(&driver, "orders"), 0);
}

#[test]
fn a_replaced_value_that_waits_for_a_full_queue_is_counted_as_lost() {
    let mut driver = Driver::new();
    configure_queue(&mut driver, Config { max_length: Some(2), ..Config::default() });
    retain(&mut driver, "t", Retention { max_per_key: Some(1), ..Retention::default() });
    forward(&mut driver, "t", "q");
    declare(&mut driver, "*", SettingsChange::default());

    for number in 0..10 {
        try_publish(&mut driver, "t", vec![NewTopicMessage { key: Some("k".into()), ..draft(number) }])
            .unwrap();
        driver.wait(120);
    }
    assert_eq!(drain(&mut driver, "q"), [0, 1, 9]);
    assert_eq!(lost(&driver, "t"), 7);
    assert_eq!(lost(&driver, "*"), 0, "a reader of the table may skip values");
}
