//! Tests that no default limit removes an owed message, and that handled messages make room.

mod properties;
mod shortage;
mod upgrade;

use coracle_recipes::Outcome;
use coracle_recipes::topic::{
    self, Delivery, Nack, NewTopicMessage, Operation, Overflow, Publish, Receive, Received, Retention,
    SettingsChange, Settle, Start, Subscription, SubscriptionName,
};
use coracle_store::{Action, Attach, ContentType, FeatureLevel, Millis, Settings};

use crate::driver::{Driver, DriverError};

const DAY: u64 = 24 * 3_600_000;
const MIB: u64 = 1 << 20;

fn name(subject: &str, own: &str) -> SubscriptionName {
    SubscriptionName { subject: subject.into(), name: own.into() }
}

fn with_quota(level: FeatureLevel, quota_bytes: u64) -> Driver {
    let mut driver = Driver::at(level);
    let settings = Settings { quota_bytes, ..driver.store.settings().clone() };
    driver.action(Action::Configure(settings)).unwrap();
    driver
}

fn declare(driver: &mut Driver, name: &SubscriptionName, change: SettingsChange) {
    driver.run(&Operation::Declare { name: name.clone(), change, start: Start::New }.into()).unwrap();
}

fn subscribe(driver: &mut Driver, subject: &str, own: &str) -> SubscriptionName {
    declare(driver, &name(subject, own), SettingsChange::default());
    name(subject, own)
}

fn filtered(filter: &str) -> SettingsChange {
    SettingsChange { filter: Some(filter.into()), ..SettingsChange::default() }
}

fn configure(driver: &mut Driver, topic: &str, retention: Retention) {
    driver.run(&Operation::Configure(topic.into(), Some(retention)).into()).unwrap();
}

fn draft(key: &str, bytes: usize) -> NewTopicMessage {
    NewTopicMessage {
        key: Some(key.into()),
        ttl: None,
        headers: Vec::new(),
        content_type: ContentType::Binary,
        body: vec![0; bytes].into(),
        dead: None,
        trace: None,
    }
}

fn publish_draft(driver: &mut Driver, topic: &str, draft: NewTopicMessage) -> Result<u64, DriverError> {
    let publish = Publish { topic: topic.into(), messages: vec![draft], expect_last_seq: None };
    match driver.run(&Operation::Publish(publish).into())? {
        Outcome::Topic(topic::Outcome::Published { last, .. }) => Ok(last),
        other => panic!("{other:?}"),
    }
}

fn publish(driver: &mut Driver, topic: &str, count: usize, bytes: usize) {
    for _ in 0..count {
        publish_draft(driver, topic, draft("k", bytes)).unwrap();
    }
}

fn receive(driver: &mut Driver, from: &SubscriptionName, max: u64) -> Received {
    let receive = Receive {
        from: from.clone(),
        attach: Attach::None,
        max,
        visibility: None,
        acks: Vec::new(),
        ack: false,
        owner: None,
    };
    match driver.run(&Operation::Receive(receive).into()).unwrap() {
        Outcome::Topic(topic::Outcome::Received(received)) => received,
        other => panic!("{other:?}"),
    }
}

fn settle(driver: &mut Driver, name: &SubscriptionName, delivery: &Delivery, how: Settle) {
    driver
        .run(&Operation::Settle { name: name.clone(), receipts: vec![delivery.receipt], how }.into())
        .unwrap();
}

fn give_up() -> Settle {
    Settle::Nack(Nack { fatal: true, ..Nack::default() })
}

/// Acknowledges all of a subscription's messages, and returns them.
fn consume(driver: &mut Driver, name: &SubscriptionName) -> Vec<Delivery> {
    let mut all = Vec::new();
    loop {
        let Received { deliveries, more, .. } = receive(driver, name, 100);
        if deliveries.is_empty() && !more {
            return all;
        }
        for delivery in &deliveries {
            settle(driver, name, delivery, Settle::Ack);
        }
        all.extend(deliveries);
    }
}

fn subscription(driver: &Driver, name: &SubscriptionName) -> Subscription {
    topic::subscription(driver.store.view(), name).unwrap()
}

fn lost(driver: &Driver, name: &SubscriptionName) -> u64 {
    topic::lost_messages(driver.store.view(), name, &subscription(driver, name)).map_or(0, |lost| lost.count)
}

fn retained(driver: &Driver, topic: &str) -> u64 {
    topic::read(driver.store.view(), topic).and_then(|it| it.log).map_or(0, |log| log.count)
}

/// Lets this much time pass, and then lets the checks run that the timers have requested.
fn pass(driver: &mut Driver, millis: u64) {
    driver.wait(millis);
    for _ in 0..3 {
        driver.wait(100);
    }
}

#[test]
fn the_default_size_removes_only_handled_messages() {
    let mut driver = Driver::new();
    let slow = subscribe(&mut driver, "t", "slow");
    publish(&mut driver, "t", 200, 500_000);
    pass(&mut driver, 0);

    assert_eq!(consume(&mut driver, &slow).len(), 200);
    assert_eq!(subscription(&driver, &slow).gaps, 0);
    pass(&mut driver, 0);
    assert_eq!(retained(&driver, "t"), 134);
}

#[test]
fn the_default_age_removes_a_message_once_every_subscription_has_finished_with_it() {
    let mut driver = Driver::new();
    let single = subscribe(&mut driver, "a.t", "single");
    let pattern = subscribe(&mut driver, "a.*", "pattern");
    publish(&mut driver, "a.t", 20, 1);
    pass(&mut driver, 30 * DAY);
    driver.restore();

    assert_eq!(consume(&mut driver, &single).len(), 20);
    let held = receive(&mut driver, &pattern, 1).deliveries.remove(0);
    assert_eq!(consume(&mut driver, &pattern).len(), 19);
    pass(&mut driver, 0);
    assert_eq!(retained(&driver, "a.t"), 1);

    settle(&mut driver, &pattern, &held, Settle::Ack);
    pass(&mut driver, 0);
    assert_eq!(retained(&driver, "a.t"), 0);
}

#[test]
fn a_limit_that_was_set_stays_hard_even_with_the_value_of_the_default() {
    let mut driver = Driver::new();
    let away = subscribe(&mut driver, "t", "away");
    configure(&mut driver, "t", Retention { is_age_set: Some(true), ..Retention::default() });
    publish(&mut driver, "t", 20, 1);

    pass(&mut driver, 2 * DAY);
    assert_eq!(lost(&driver, &away), 20);
}

#[test]
fn an_owed_message_keeps_no_later_one_and_readers_are_told_of_the_gap() {
    let mut driver = Driver::new();
    let rare = name("t", "rare");
    declare(&mut driver, &rare, filtered("rare"));
    publish_draft(&mut driver, "t", draft("rare", 1)).unwrap();
    publish(&mut driver, "t", 10, 1);
    pass(&mut driver, 2 * DAY);

    let view = driver.store.view();
    assert_eq!(retained(&driver, "t"), 1);
    assert_eq!(topic::oldest(view, "t").seq, 0);
    assert_eq!(topic::find_gap(view, "t", None, topic::MessagePosition::after_seq(1), 0), Some((1, 11)));
    assert_eq!(topic::awaiting_subscription(view, "t"), Some(rare.clone()));

    let received = receive(&mut driver, &rare, 10);
    assert_eq!(received.deliveries.len(), 1);
    assert_eq!(received.gap, None);
}

#[test]
fn a_delivery_stays_owed_when_the_filter_changes() {
    let mut driver = Driver::new();
    let changing = name("t", "changing");
    declare(&mut driver, &changing, filtered("k"));
    publish(&mut driver, "t", 1, 1);
    receive(&mut driver, &changing, 1);
    declare(&mut driver, &changing, filtered("other"));

    pass(&mut driver, 2 * DAY);
    assert_eq!(consume(&mut driver, &changing).len(), 1);
}

#[test]
fn deleting_or_moving_a_subscription_frees_its_backlog_in_every_topic() {
    let skip = |name: SubscriptionName| Operation::Seek(name, Start::New);
    for release in [Operation::Unsubscribe, skip] {
        let mut driver = Driver::new();
        let abandoned = subscribe(&mut driver, "a.*", "abandoned");
        let topics: Vec<String> = (0..300).map(|number| format!("a.{number}")).collect();
        for topic in &topics {
            publish(&mut driver, topic, 1, 1);
        }
        let all_retained = |driver: &Driver| topics.iter().map(|topic| retained(driver, topic)).sum::<u64>();

        pass(&mut driver, 2 * DAY);
        assert_eq!(all_retained(&driver), 300);
        driver.run(&release(abandoned).into()).unwrap();
        pass(&mut driver, 10);
        assert_eq!(all_retained(&driver), 0);
    }
}

#[test]
fn a_dead_letter_stays_until_a_subscription_has_handled_it() {
    let mut driver = Driver::new();
    let worker = subscribe(&mut driver, "t", "worker");
    publish(&mut driver, "t", 1, 1);
    let delivery = receive(&mut driver, &worker, 1).deliveries.remove(0);
    settle(&mut driver, &worker, &delivery, give_up());

    let late = subscribe(&mut driver, "t.dead", "late");
    pass(&mut driver, 30 * DAY);
    assert_eq!(retained(&driver, "t.dead"), 1);

    driver.run(&Operation::Seek(late.clone(), Start::First).into()).unwrap();
    assert_eq!(consume(&mut driver, &late).len(), 1);
    pass(&mut driver, 0);
    assert_eq!(retained(&driver, "t.dead"), 0);
    assert_eq!(lost(&driver, &worker), 0);
}

#[test]
fn a_replaced_message_does_not_count_as_dead() {
    let mut driver = Driver::new();
    let worker = subscribe(&mut driver, "t", "worker");
    configure(&mut driver, "t", Retention { max_per_key: Some(1), ..Retention::default() });
    publish(&mut driver, "t", 1, 1);
    let delivery = receive(&mut driver, &worker, 1).deliveries.remove(0);

    publish(&mut driver, "t", 1, 1);
    settle(&mut driver, &worker, &delivery, give_up());
    assert_eq!(subscription(&driver, &worker).dead, retained(&driver, "t.dead"));
}

#[test]
fn a_delay_beyond_the_ttl_makes_a_dead_letter() {
    let mut driver = Driver::new();
    let worker = subscribe(&mut driver, "t", "worker");
    publish_draft(&mut driver, "t", NewTopicMessage { ttl: Some(Millis(10_000)), ..draft("k", 1) }).unwrap();
    let delivery = receive(&mut driver, &worker, 1).deliveries.remove(0);

    settle(&mut driver, &worker, &delivery, Settle::Nack(Nack { delay: Millis(60_000), ..Nack::default() }));
    pass(&mut driver, DAY);
    assert_eq!(retained(&driver, "t.dead"), 1);
    assert_eq!(lost(&driver, &worker), 0);
}
