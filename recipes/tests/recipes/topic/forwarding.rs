//! Tests that a forwarding subscription puts each matching message into its queue once and in order.

mod bytes;
mod held_back;
mod merging;
mod roles;
mod switching;

use std::ops::Range;

use coracle_recipes::queue::{self, Config, Delivery, HeldBack, Kind, QueueReceiveOptions, TopicSource};
use coracle_recipes::topic::{
    self, Nack, NewTopicMessage, Operation, Publish, Receive, Rejection, Retention, SettingsChange, Settle,
    Start, Subscription, SubscriptionName,
};
use coracle_recipes::{Outcome, Rejection as AnyRejection};
use coracle_store::{Action, Attach, Command, ContentType, Millis, Principal, Settings as StoreSettings};

use crate::driver::{Driver, DriverError, message};

fn name(subject: &str) -> SubscriptionName {
    SubscriptionName { subject: subject.into(), name: "s".into() }
}

fn declare(driver: &mut Driver, subject: &str, change: SettingsChange) {
    driver.run(&Operation::Declare { name: name(subject), change, start: Start::New }.into()).unwrap();
}

fn forward(driver: &mut Driver, subject: &str, queue: &str) {
    forward_as(driver, &name(subject), queue);
}

fn forward_as(driver: &mut Driver, name: &SubscriptionName, queue: &str) {
    let change = SettingsChange { forward_to: Some(queue.into()), ..SettingsChange::default() };
    driver.run(&Operation::Declare { name: name.clone(), change, start: Start::New }.into()).unwrap();
}

fn lost(driver: &Driver, subject: &str) -> u64 {
    let lost = topic::lost_messages(driver.store.view(), &name(subject), &subscription(driver, subject));
    lost.map_or(0, |lost| lost.count)
}

fn set_quota(driver: &mut Driver, quota_bytes: u64) {
    let settings = StoreSettings { quota_bytes, ..driver.store.settings().clone() };
    driver.action(Action::Configure(settings)).unwrap();
}

fn subscription(driver: &Driver, subject: &str) -> Subscription {
    topic::subscription(driver.store.view(), &name(subject)).unwrap()
}

fn draft(number: u32) -> NewTopicMessage {
    let body = number.to_string().into_bytes().into();
    NewTopicMessage {
        key: None,
        ttl: None,
        headers: Vec::new(),
        content_type: ContentType::Text,
        body,
        dead: None,
        trace: None,
    }
}

fn try_publish(
    driver: &mut Driver,
    topic: &str,
    messages: Vec<NewTopicMessage>,
) -> Result<Outcome, DriverError> {
    driver.run(&Operation::Publish(Publish { topic: topic.into(), messages, expect_last_seq: None }).into())
}

fn publish(driver: &mut Driver, topic: &str, numbers: Range<u32>) {
    for number in numbers {
        try_publish(driver, topic, vec![draft(number)]).unwrap();
    }
}

fn retain(driver: &mut Driver, topic: &str, retention: Retention) {
    driver.run(&Operation::Configure(topic.into(), Some(retention)).into()).unwrap();
}

fn configure_queue(driver: &mut Driver, config: Config) {
    driver.run(&queue::Operation::Configure("q".into(), Some(config)).into()).unwrap();
}

fn retained(driver: &Driver, topic: &str) -> u64 {
    topic::read(driver.store.view(), topic).and_then(|it| it.log).map_or(0, |log| log.count)
}

fn receive(driver: &mut Driver, queue: &str, max: u32) -> Vec<Delivery> {
    let terms = QueueReceiveOptions { max, visibility: None, bound: false, at_most_once: true, node: None };
    let receive = queue::Receive {
        queue: queue.into(),
        terms,
        attach: Attach::None,
        wait: false,
        acks: Vec::new(),
        owner: None,
    };
    let outcome = driver.run(&queue::Operation::Receive(receive).into()).unwrap();
    let Outcome::Queue(queue::Outcome::Delivered(delivered)) = outcome else { panic!("{outcome:?}") };
    delivered.messages
}

/// Consumes a queue until nothing more arrives.
fn drain_deliveries(driver: &mut Driver, queue: &str) -> Vec<Delivery> {
    let mut all = Vec::new();
    loop {
        driver.wait(20);
        let messages = receive(driver, queue, 100);
        if messages.is_empty() {
            return all;
        }
        all.extend(messages);
    }
}

fn number(delivery: &Delivery) -> u32 {
    str::from_utf8(&delivery.value).unwrap().trim().parse().unwrap()
}

fn drain(driver: &mut Driver, queue: &str) -> Vec<u32> {
    drain_deliveries(driver, queue).iter().map(number).collect()
}

#[test]
fn a_message_keeps_its_topic_headers_and_ttl_and_its_key_becomes_the_group() {
    let mut driver = Driver::new();
    let change = SettingsChange {
        filter: Some("eu.*".into()),
        forward_to: Some("q".into()),
        ..SettingsChange::default()
    };
    declare(&mut driver, "orders.*", change);
    let keyed = |number, key: &str, ttl| NewTopicMessage {
        key: Some(key.into()),
        headers: vec![("topic".into(), "mine".into())],
        ttl,
        ..draft(number)
    };
    let messages =
        vec![keyed(1, "us.a", None), keyed(2, "eu.a", None), keyed(3, "eu.b", Some(Millis(1_000)))];
    try_publish(&mut driver, "orders.paid", messages).unwrap();
    try_publish(&mut driver, "other", vec![keyed(4, "eu.a", None)]).unwrap();

    driver.wait(20);
    driver.wait(1_000);
    assert_eq!(queue::read(driver.store.view(), "q").unwrap().dropped, 1);
    let [delivery] = &drain_deliveries(&mut driver, "q")[..] else { panic!("not one message") };
    assert_eq!(delivery.source, Some(TopicSource { topic: "orders.paid".into(), seq: 2, dead: None }));
    assert_eq!(delivery.group.as_deref(), Some("eu.a"));
    assert_eq!(&*delivery.headers[0].value, "mine");
}

#[test]
fn a_publish_changes_the_same_keys_however_many_subscriptions_forward_it() {
    let changed_keys = |forwarders: u32| {
        let mut driver = Driver::new();
        for number in 0..forwarders {
            let name = SubscriptionName { subject: "t".into(), name: format!("s{number}").into() };
            forward_as(&mut driver, &name, &format!("q{number}"));
        }
        driver.wait(20);

        let keys = |driver: &Driver| driver.store.view().scan(topic::RESOURCE_TYPE, &[]).count();
        let before = (keys(&driver), driver.store.live_bytes());
        publish(&mut driver, "t", 0..3);
        (keys(&driver) - before.0, driver.store.live_bytes() - before.1)
    };
    assert_eq!(changed_keys(10), changed_keys(1));
}

#[test]
fn retention_waits_for_forwarding_and_then_applies() {
    let few = Retention { max_messages: Some(2), max_age: None, ..Retention::default() };
    let brief = Retention { max_age: Some(Millis(1)), ..Retention::default() };
    for (retention, left) in [(few, 2), (brief, 0)] {
        let mut driver = Driver::new();
        retain(&mut driver, "t", retention.clone());
        retain(&mut driver, "unrelated", retention);
        forward(&mut driver, "t", "q");
        driver.wait(20);
        publish(&mut driver, "t", 0..20);
        publish(&mut driver, "unrelated", 0..20);

        driver.wait(5);
        assert_eq!([retained(&driver, "t"), retained(&driver, "unrelated")], [20, left]);
        assert_eq!(drain(&mut driver, "q"), (0..20).collect::<Vec<_>>());
        assert_eq!(retained(&driver, "t"), left);
        assert_eq!(subscription(&driver, "t").gaps, 0);
    }
}

#[test]
fn every_value_of_a_table_is_forwarded_and_none_displaces_another_key() {
    for overflow in [topic::Overflow::DropOldest, topic::Overflow::Reject] {
        let mut driver = Driver::new();
        retain(
            &mut driver,
            "t",
            Retention { max_per_key: Some(1), max_messages: Some(2), overflow, ..Retention::default() },
        );
        forward(&mut driver, "t", "q");
        let keyed = |number, key: &str| NewTopicMessage { key: Some(key.into()), ..draft(number) };
        try_publish(&mut driver, "t", vec![keyed(0, "quiet")]).unwrap();
        assert_eq!(drain(&mut driver, "q"), [0]);

        for number in [1, 3, 5] {
            try_publish(&mut driver, "t", vec![keyed(number, "busy"), keyed(number + 1, "busy")]).unwrap();
        }
        assert_eq!(drain(&mut driver, "q"), (1..7).collect::<Vec<_>>());
        let seqs = [1, 7].map(|seq| topic::message(driver.store.view(), "t", seq).is_some());
        assert_eq!((seqs, retained(&driver, "t")), ([true, true], 2));
    }
}

#[test]
fn a_full_queue_holds_the_cursor_back_without_writes_through_a_restart_and_a_restore() {
    for subject in ["t", "*"] {
        let mut driver = Driver::new();
        configure_queue(&mut driver, Config { max_length: Some(3), ..Config::default() });
        forward(&mut driver, subject, "q");
        publish(&mut driver, "t", 0..10);
        driver.wait(20);
        assert_eq!(topic::held_back(driver.store.view(), &name(subject)), Some(HeldBack::QueueFull));

        let revision = driver.store.revision();
        driver.wait(3_600_000);
        assert_eq!(driver.store.revision(), revision);

        driver.restart();
        driver.restore();
        publish(&mut driver, "t", 10..12);
        assert_eq!(drain(&mut driver, "q"), (0..12).collect::<Vec<_>>(), "{subject}");
    }
}

#[test]
fn messages_that_retention_removes_behind_a_full_queue_count_as_a_gap() {
    let mut driver = Driver::new();
    configure_queue(&mut driver, Config { max_length: Some(1), ..Config::default() });
    retain(&mut driver, "t", Retention { max_messages: Some(2), ..Retention::default() });
    forward(&mut driver, "t", "q");
    publish(&mut driver, "t", 0..6);

    driver.wait(20);
    driver.wait(20);
    assert!(subscription(&driver, "t").has_unreported_gap(driver.store.view(), &name("t")));
    assert_eq!(drain(&mut driver, "q"), [0, 4, 5]);
    assert_eq!(subscription(&driver, "t").gaps, 1);
    assert_eq!(lost(&driver, "t"), 3);

    driver.run(&Operation::Seek(name("t"), Start::First).into()).unwrap();
    assert_eq!(drain(&mut driver, "q"), [4, 5]);
    assert_eq!(subscription(&driver, "t").gaps, 1);
}

#[test]
fn a_full_quota_rejects_publishes_and_loses_none_that_were_accepted() {
    let mut driver = Driver::new();
    set_quota(&mut driver, 2_000_000);
    retain(&mut driver, "t", Retention { max_messages: Some(2), ..Retention::default() });
    forward(&mut driver, "t", "q");

    let large =
        |number: u32| NewTopicMessage { body: format!("{number:50000}").into_bytes().into(), ..draft(0) };
    let accepted: Vec<u32> =
        (0..100).take_while(|it| try_publish(&mut driver, "t", vec![large(*it)]).is_ok()).collect();
    assert!((20..100).contains(&accepted.len()), "{accepted:?}");

    driver.wait(20);
    assert_eq!(topic::held_back(driver.store.view(), &name("t")), Some(HeldBack::Quota));
    assert_eq!(drain(&mut driver, "q"), accepted);
}

#[test]
fn with_a_full_quota_neither_an_unread_queue_nor_a_delayed_message_starves_the_workers() {
    let mut driver = Driver::new();
    set_quota(&mut driver, 2_000_000);
    forward(&mut driver, "t.*", "unread");
    forward(&mut driver, "*.a", "also-unread");
    forward(&mut driver, "t.a", "q");
    let messages = vec![queue::Message { delay: Millis(3_600_000), ..message() }];
    let later =
        queue::Send { queue: "q".into(), messages, attach: Attach::None, generation: None, replaces: None };
    driver.run(&queue::Operation::Send(later).into()).unwrap();

    let large =
        |number: u32| NewTopicMessage { body: format!("{number:50000}").into_bytes().into(), ..draft(0) };
    let accepted: Vec<u32> =
        (0..100).take_while(|it| try_publish(&mut driver, "t.a", vec![large(*it)]).is_ok()).collect();
    driver.wait(20);

    let held_back = ["t.*", "*.a", "t.a"].map(|it| topic::held_back(driver.store.view(), &name(it)));
    assert_eq!(held_back, [Some(HeldBack::Quota); 3]);
    assert_eq!(drain(&mut driver, "q"), accepted);
}

#[test]
fn a_queue_that_becomes_a_barrier_queue_holds_the_cursor_back() {
    let mut driver = Driver::new();
    forward(&mut driver, "t", "q");
    let barrier = Some(queue::BarrierQueueConfig::default());
    configure_queue(&mut driver, Config { kind: Kind::Barrier, barrier, ..Config::default() });
    publish(&mut driver, "t", 0..2);
    driver.wait(20);
    assert_eq!(topic::held_back(driver.store.view(), &name("t")), Some(HeldBack::WrongKind));

    configure_queue(&mut driver, Config::default());
    assert_eq!(drain(&mut driver, "q"), [0, 1]);
}

#[test]
fn deliveries_from_before_the_forwarding_reach_the_queue_if_they_fail() {
    let mut driver = Driver::new();
    declare(&mut driver, "t", SettingsChange::default());
    publish(&mut driver, "t", 0..2);
    let receive = Receive {
        from: name("t"),
        attach: Attach::None,
        max: 1,
        visibility: None,
        acks: Vec::new(),
        ack: false,
        owner: None,
    };
    let receive = Operation::Receive(receive).into();
    let Ok(Outcome::Topic(topic::Outcome::Received(received))) = driver.run(&receive) else {
        panic!("rejected")
    };

    forward(&mut driver, "t", "q");
    assert_eq!(
        driver.run(&receive),
        Err(DriverError::Recipe(AnyRejection::Topic(Rejection::Forwards("q".into()))))
    );
    assert_eq!(drain(&mut driver, "q"), [1]);

    let receipts = vec![received.deliveries[0].receipt];
    driver
        .run(&Operation::Settle { name: name("t"), receipts, how: Settle::Nack(Nack::default()) }.into())
        .unwrap();
    assert_eq!(drain(&mut driver, "q"), [0]);
}

#[test]
fn a_backlog_takes_turns_with_other_subscriptions_in_entries_of_bounded_size() {
    let mut driver = Driver::new();
    forward(&mut driver, "busy", "q");
    forward(&mut driver, "quiet", "other");
    for from in [0, 1_000, 2_000] {
        try_publish(&mut driver, "busy", (from..from + 1_000).map(draft).collect()).unwrap();
    }
    publish(&mut driver, "quiet", 0..1);

    driver.action(Action::Advance).unwrap();
    assert_eq!(subscription(&driver, "quiet").acked, 1);
    assert!((256..2_000).contains(&subscription(&driver, "busy").acked));
    assert_eq!(drain(&mut driver, "q"), (0..3_000).collect::<Vec<_>>());
}

#[test]
fn only_an_empty_name_stops_the_forwarding_and_no_key_is_left_afterwards() {
    let mut driver = Driver::new();
    forward(&mut driver, "t.*", "q");
    declare(&mut driver, "t.*", SettingsChange { resets: true, ..SettingsChange::default() });
    let settings = topic::Settings::default();
    driver.run(&Operation::Subscribe { name: name("t.*"), settings, start: Start::New }.into()).unwrap();
    assert_eq!(subscription(&driver, "t.*").settings.forward_to.as_deref(), Some("q"));

    forward(&mut driver, "t.*", "");
    assert_eq!(driver.store.due(), None);

    forward(&mut driver, "t.*", "q");
    driver.run(&Operation::Unsubscribe(name("t.*")).into()).unwrap();
    assert_eq!(driver.store.live_bytes(), 0);
}
