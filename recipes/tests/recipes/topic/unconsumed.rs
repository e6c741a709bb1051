//! Tests that the record of losses has the exact number of messages that each subscription lost.

use std::collections::{BTreeMap, BTreeSet};

use coracle_recipes::Outcome;
use coracle_recipes::losses::{Object, Scope};
use coracle_recipes::topic::{
    self, Nack, NewTopicMessage, Operation, Publish, Receipt, Receive, Received, Retention, Settings, Settle,
    Start, SubscriptionName,
};
use coracle_store::{Action, Attach, ContentType, FeatureLevel, Millis, Revision};
use coracle_test_support::property;
use proptest::collection::vec;
use proptest::prelude::*;

use crate::driver::Driver;

/// Each topic has another retention, so a pattern loses its messages out of order.
const TOPICS: [(&str, u64, u64); 3] = [("t.a", 3, 9_000), ("t.b", 8, 4_000), ("u", 2, 9_000)];
/// It outlasts every generated run.
const VISIBILITY: u64 = 3_600_000;
const KEYS: [&str; 2] = ["eu", "us"];
const SUBSCRIPTIONS: [(&str, &str, Option<&str>); 6] = [
    ("t.a", "one", None),
    ("t.a", "two", None),
    ("t.a", "filtered", Some("eu")),
    ("t.*", "one", None),
    ("t.*", "two", None),
    (">", "filtered", Some("us")),
];

fn name(subject: &str, name: &str) -> SubscriptionName {
    SubscriptionName { subject: subject.into(), name: name.into() }
}

fn subscribe(driver: &mut Driver, name: &SubscriptionName, filter: Option<&str>) {
    let settings = Settings { filter: filter.map(Into::into), max_deliveries: 1_000, ..Settings::default() };
    driver.run(&Operation::Subscribe { name: name.clone(), settings, start: Start::New }.into()).unwrap();
}

fn retain(driver: &mut Driver, topic: &str, max_messages: u64, max_age: u64) {
    let retention = Retention {
        max_messages: Some(max_messages),
        max_age: Some(Millis(max_age)),
        ..Retention::default()
    };
    driver.run(&Operation::Configure(topic.into(), Some(retention)).into()).unwrap();
}

/// Returns the message's seq.
fn publish(driver: &mut Driver, topic: &str, key: &str, ttl: Option<Millis>) -> u64 {
    let message = NewTopicMessage {
        key: Some(key.into()),
        ttl,
        headers: Vec::new(),
        content_type: ContentType::Text,
        body: Vec::new().into(),
        dead: None,
        trace: None,
    };
    let publish = Publish { topic: topic.into(), messages: vec![message], expect_last_seq: None };
    match driver.run(&Operation::Publish(publish).into()) {
        Ok(Outcome::Topic(topic::Outcome::Published { last, .. })) => last,
        other => panic!("{other:?}"),
    }
}

fn receive(driver: &mut Driver, from: &SubscriptionName, max: u64, ack: bool) -> Received {
    let visibility = Some(Millis(VISIBILITY));
    let receive = Receive {
        from: from.clone(),
        attach: Attach::None,
        max,
        visibility,
        acks: Vec::new(),
        ack,
        owner: None,
    };
    match driver.run(&Operation::Receive(receive).into()) {
        Ok(Outcome::Topic(topic::Outcome::Received(received))) => received,
        other => panic!("{other:?}"),
    }
}

fn lost(driver: &Driver, name: &SubscriptionName) -> Option<u64> {
    let view = driver.store.view();
    topic::lost_messages(view, name, &topic::subscription(view, name).unwrap()).map(|lost| lost.count)
}

fn dismiss_one(driver: &mut Driver, name: &SubscriptionName) -> u64 {
    driver.dismiss(&Scope::One(Object::Subscription(name.clone())))
}

#[derive(Debug, Clone)]
enum Step {
    Publish { topic: usize, key: usize, has_ttl: bool },
    Wait(u64),
    Receive { subscription: usize, max: u64, ack: bool },
    Settle { subscription: usize, how: Settle },
    Rewind(usize),
    Recreate(usize),
    Dismiss(usize),
}

fn step() -> impl Strategy<Value = Step> {
    let subscription = 0..SUBSCRIPTIONS.len();
    prop_oneof![
        12 => (0..TOPICS.len(), 0..KEYS.len(), prop::bool::weighted(0.2))
            .prop_map(|(topic, key, has_ttl)| Step::Publish { topic, key, has_ttl }),
        3 => (1..3_000_u64).prop_map(Step::Wait),
        8 => (subscription.clone(), 1..6_u64, any::<bool>())
            .prop_map(|(subscription, max, ack)| Step::Receive { subscription, max, ack }),
        6 => (subscription.clone(), prop::option::of(0..2_u64)).prop_map(|(subscription, nack)| {
            let nack = nack.map(|delays| Nack { delay: Millis(delays * 2_000), ..Nack::default() });
            Step::Settle { subscription, how: nack.map_or(Settle::Ack, Settle::Nack) }
        }),
        1 => subscription.clone().prop_map(Step::Rewind),
        1 => subscription.clone().prop_map(Step::Recreate),
        1 => subscription.prop_map(Step::Dismiss),
    ]
}

/// A subscription has lost each message that disappears while it is pending, or is gone when its delivery fails.
struct Model {
    name: SubscriptionName,
    filter: Option<&'static str>,
    published: BTreeSet<(String, u64)>,
    pending: BTreeSet<(String, u64)>,
    in_flight: BTreeMap<(String, u64), Receipt>,
    lost: u64,
}

impl Model {
    fn on_publish(&mut self, topic: &str, key: &str, seq: u64) {
        if topic::covers(&self.name.subject, topic) && self.filter.is_none_or(|filter| filter == key) {
            self.published.insert((topic.to_owned(), seq));
            self.pending.insert((topic.to_owned(), seq));
        }
    }

    fn count_removed(&mut self, driver: &Driver) {
        let is_retained =
            |(topic, seq): &(String, u64)| topic::message(driver.store.view(), topic, *seq).is_some();
        let before = self.pending.len();
        self.pending.retain(is_retained);
        self.published.retain(is_retained);
        self.lost += (before - self.pending.len()) as u64;
    }
}

fn take(step: &Step, driver: &mut Driver, models: &mut [Model]) {
    match *step {
        Step::Publish { topic, key, has_ttl } => {
            let (topic, ..) = TOPICS[topic];
            let seq = publish(driver, topic, KEYS[key], has_ttl.then_some(Millis(500)));
            for model in models {
                model.on_publish(topic, KEYS[key], seq);
            }
        }
        Step::Wait(millis) => driver.wait(millis),
        Step::Receive { subscription, max, ack } => {
            let model = &mut models[subscription];
            for delivery in receive(driver, &model.name, max, ack).deliveries {
                let message = (delivery.topic.into(), delivery.receipt.position.seq);
                assert!(model.pending.remove(&message));
                model.in_flight.extend((!ack).then_some((message, delivery.receipt)));
            }
        }
        Step::Settle { subscription, ref how } => {
            let model = &mut models[subscription];
            let Some((message, receipt)) = model.in_flight.pop_last() else { return };
            let settle =
                Operation::Settle { name: model.name.clone(), receipts: vec![receipt], how: how.clone() };
            driver.run(&settle.into()).unwrap();
            model.pending.extend((*how != Settle::Ack).then_some(message));
        }
        Step::Rewind(index) => {
            let model = &mut models[index];
            driver.run(&Operation::Seek(model.name.clone(), Start::First).into()).unwrap();
            model.pending = model.published.clone();
            model.pending.extend(std::mem::take(&mut model.in_flight).into_keys());
        }
        Step::Recreate(index) => {
            let model = &mut models[index];
            driver.run(&Operation::Unsubscribe(model.name.clone()).into()).unwrap();
            subscribe(driver, &model.name, model.filter);
            model.pending.clear();
            model.in_flight.clear();
            model.lost = 0;
        }
        Step::Dismiss(index) => {
            let model = &mut models[index];
            assert_eq!(dismiss_one(driver, &model.name), u64::from(model.lost > 0));
            model.lost = 0;
        }
    }
}

proptest! {
    #![proptest_config(property::runs(200))]

    #[test]
    fn each_subscription_counts_exactly_what_it_lost(steps in vec(step(), 1..120)) {
        let mut driver = Driver::new();
        for (topic, max_messages, max_age) in TOPICS {
            retain(&mut driver, topic, max_messages, max_age);
        }
        let mut models = SUBSCRIPTIONS.map(|(subject, own, filter)| {
            let name = name(subject, own);
            subscribe(&mut driver, &name, filter);
            Model { name, filter, published: BTreeSet::new(), pending: BTreeSet::new(), in_flight: BTreeMap::new(), lost: 0 }
        });

        for step in &steps {
            take(step, &mut driver, &mut models);
            for model in &mut models {
                model.count_removed(&driver);
                let expected = Some(model.lost).filter(|count| *count > 0);
                prop_assert_eq!(lost(&driver, &model.name), expected, "{:?} after {:?}", model.name, step);
            }
        }
    }
}

#[test]
fn a_publish_to_a_full_topic_writes_nothing_for_each_abandoned_subscription() {
    let events_with = |subscriptions: u32| {
        let mut driver = Driver::new();
        retain(&mut driver, "t", 1, 9_000);
        for number in 0..subscriptions {
            subscribe(&mut driver, &name("t", &format!("s{number}")), None);
        }
        for _ in 0..4 {
            publish(&mut driver, "t", "k", None);
        }

        assert_eq!(lost(&driver, &name("t", "s0")), Some(3));
        let before = Revision(driver.store.revision().0 - 1);
        driver.store.changes_after(before).unwrap().next().unwrap().events.len()
    };
    assert_eq!(events_with(20), events_with(1));
}

#[test]
fn the_messages_of_a_crashed_consumer_count_once_and_a_dismissal_keeps_the_gap() {
    for dismisses in [false, true] {
        let mut driver = Driver::new();
        let name = name("t", "s");
        retain(&mut driver, "t", 10, 5_000);
        subscribe(&mut driver, &name, None);
        for _ in 0..3 {
            publish(&mut driver, "t", "k", None);
        }

        receive(&mut driver, &name, 2, false);
        driver.wait(6_000);
        assert_eq!(lost(&driver, &name), Some(1));
        driver.wait(VISIBILITY);
        assert_eq!(lost(&driver, &name), Some(3));

        if dismisses {
            assert_eq!(dismiss_one(&mut driver, &name), 1);
            assert_eq!(lost(&driver, &name), None);
        }
        assert_eq!(receive(&mut driver, &name, 1, true).gap, Some((0, 3)));
        assert_eq!(lost(&driver, &name), (!dismisses).then_some(3));
    }
}

#[test]
fn a_dead_letter_that_expires_is_lost_by_its_subscription_or_else_by_its_reader() {
    for has_reader in [false, true] {
        let mut driver = Driver::new();
        let failing = name("t", "s");
        let reader = name(if has_reader { "t.dead" } else { "other" }, "reader");
        retain(&mut driver, "t.dead", 10, 5_000);
        subscribe(&mut driver, &failing, None);
        subscribe(&mut driver, &reader, None);
        publish(&mut driver, "t", "k", None);

        let receipts = vec![receive(&mut driver, &failing, 1, false).deliveries[0].receipt];
        let how = Settle::Nack(Nack { fatal: true, ..Nack::default() });
        driver.run(&Operation::Settle { name: failing.clone(), receipts, how }.into()).unwrap();
        driver.wait(6_000);

        assert_eq!(lost(&driver, &failing), (!has_reader).then_some(1));
        assert_eq!(lost(&driver, &reader), has_reader.then_some(1));
    }
}

#[test]
fn a_subscription_that_starts_after_a_dead_letter_does_not_hide_its_loss() {
    let mut driver = Driver::new();
    let failing = name("t", "s");
    retain(&mut driver, "t.dead", 10, 5_000);
    subscribe(&mut driver, &failing, None);
    publish(&mut driver, "t", "k", None);

    let receipts = vec![receive(&mut driver, &failing, 1, false).deliveries[0].receipt];
    let how = Settle::Nack(Nack { fatal: true, ..Nack::default() });
    driver.run(&Operation::Settle { name: failing.clone(), receipts, how }.into()).unwrap();
    subscribe(&mut driver, &name("t.dead", "late"), None);

    driver.wait(6_000);
    assert_eq!(lost(&driver, &failing), Some(1));
}

#[test]
fn a_receive_counts_the_expired_messages_that_it_passes_before_their_timers() {
    for subject in ["t", "*"] {
        let mut driver = Driver::new();
        let name = name(subject, "s");
        subscribe(&mut driver, &name, Some("k"));
        for (key, ttl) in [("k", 500), ("other", 500), ("k", 500), ("k", 9_000)] {
            publish(&mut driver, "t", key, Some(Millis(ttl)));
        }

        driver.now.0 += 500;
        assert_eq!(receive(&mut driver, &name, 10, true).deliveries.len(), 1);
        driver.wait(10_000);
        assert_eq!(lost(&driver, &name), Some(2));
    }
}

#[test]
fn an_unused_subscription_from_a_lower_feature_level_counts_its_losses() {
    let mut driver = Driver::at(FeatureLevel::SESSION_COUNTDOWN);
    let name = name("t", "s");
    subscribe(&mut driver, &name, None);
    driver.action(Action::RaiseLevel(FeatureLevel::NEWEST)).unwrap();

    publish(&mut driver, "t", "k", Some(Millis(500)));
    driver.wait(500);
    assert_eq!(lost(&driver, &name), Some(1));
}

#[test]
fn deleting_a_topic_is_no_loss() {
    let mut driver = Driver::new();
    let name = name("t.*", "s");
    subscribe(&mut driver, &name, None);
    publish(&mut driver, "t.a", "k", None);
    publish(&mut driver, "t.a", "k", None);
    receive(&mut driver, &name, 1, false);

    driver.run(&Operation::Delete("t.a".into()).into()).unwrap();
    driver.wait(VISIBILITY);
    receive(&mut driver, &name, 1, false);
    assert_eq!(lost(&driver, &name), None);
}

#[test]
fn a_loss_from_a_lower_feature_level_is_listed_without_a_number() {
    let mut driver = Driver::at(FeatureLevel::SESSION_COUNTDOWN);
    let name = name("t", "s");
    retain(&mut driver, "t", 1, 9_000);
    subscribe(&mut driver, &name, None);
    publish(&mut driver, "t", "k", None);
    publish(&mut driver, "t", "k", None);
    assert_eq!(lost(&driver, &name), Some(0));

    driver.action(Action::RaiseLevel(FeatureLevel::NEWEST)).unwrap();
    assert_eq!(dismiss_one(&mut driver, &name), 1);
    assert_eq!(lost(&driver, &name), None);

    publish(&mut driver, "t", "k", None);
    assert_eq!(lost(&driver, &name), Some(1));
}
