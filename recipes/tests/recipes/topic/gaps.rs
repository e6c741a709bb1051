//! Tests that readers are told about a gap exactly when there is one, with many topics, keys or dead letters.

use coracle_recipes::topic::{
    self, NewTopicMessage, Operation, Publish, Receive, Received, Retention, Settings, Start,
    SubscriptionName,
};
use coracle_recipes::{Operation as Any, Outcome};
use coracle_store::{Attach, ContentType, SessionId};

use crate::driver::Driver;

fn run(driver: &mut Driver, operation: Operation) -> topic::Outcome {
    let Outcome::Topic(outcome) = driver.run(&Any::Topic(operation)).unwrap() else { panic!("of a topic") };
    outcome
}

fn publish(driver: &mut Driver, topic: &str, keys: impl Iterator<Item = String>) {
    let draft = |key: String| NewTopicMessage {
        key: Some(key.into()),
        ttl: None,
        headers: Vec::new(),
        content_type: ContentType::Text,
        body: b"x".to_vec().into(),
        dead: None,
        trace: None,
    };
    let messages = keys.map(draft).collect();
    run(driver, Operation::Publish(Publish { topic: topic.into(), messages, expect_last_seq: None }));
}

fn subscribe(driver: &mut Driver, subject: &str, settings: Settings) -> SubscriptionName {
    let name = SubscriptionName { subject: subject.into(), name: "s".into() };
    run(driver, Operation::Subscribe { name: name.clone(), settings, start: Start::New });
    name
}

fn receive(driver: &mut Driver, from: &SubscriptionName, session: Option<u64>) -> Received {
    let attach = session.map_or(Attach::None, |id| Attach::Session(SessionId(id)));
    let from = from.clone();
    let visibility = None;
    let acks = Vec::new();
    let ack = session.is_none();
    let receive = Receive { from, attach, max: 100, visibility, acks, ack, owner: None };
    let topic::Outcome::Received(received) = run(driver, Operation::Receive(receive)) else { panic!("one") };
    received
}

fn filtered(filter: &str) -> Settings {
    Settings { filter: Some(filter.into()), ..Settings::default() }
}

fn keep_only(driver: &mut Driver, topic: &str, messages: u64) {
    let bounds = Retention { max_messages: Some(messages), ..Retention::default() };
    run(driver, Operation::Configure(topic.into(), Some(bounds)));
}

#[test]
fn a_filter_gets_a_gap_only_for_its_own_keys_however_many_others_are_lost() {
    for subject in ["orders", "*"] {
        let mut driver = Driver::new();
        keep_only(&mut driver, "orders", 500);
        let mine = subscribe(&mut driver, subject, filtered("mine.*"));
        let others = subscribe(&mut driver, ">", filtered("other.>"));
        let publish_others = |driver: &mut Driver, from: u32| {
            publish(driver, "orders", (from..from + 500).map(|number| format!("other.{number}")));
        };
        for from in [0, 500, 1_000, 1_500] {
            publish_others(&mut driver, from);
        }
        assert_eq!(receive(&mut driver, &mine, None).gap, None, "{subject}");
        assert!(receive(&mut driver, &others, None).gap.is_some());

        publish(&mut driver, "orders", ["mine.1".to_owned()].into_iter());
        publish_others(&mut driver, 2_000);
        assert!(receive(&mut driver, &mine, None).gap.is_some(), "{subject}");
    }
}

#[test]
fn a_new_filter_neither_hides_nor_invents_a_gap() {
    for (lost, has_gap) in [("old", true), ("new", false)] {
        let mut driver = Driver::new();
        keep_only(&mut driver, "orders", 1);
        subscribe(&mut driver, "orders", filtered("old"));
        for key in [lost, "other"] {
            publish(&mut driver, "orders", [key.to_owned()].into_iter());
        }

        let changed = subscribe(&mut driver, "orders", filtered("new"));
        assert_eq!(receive(&mut driver, &changed, None).gap.is_some(), has_gap, "{lost}");
    }
}

#[test]
fn a_dead_letter_reaches_a_pattern_only_if_that_ends_in_dead() {
    let mut driver = Driver::new();
    let billing =
        subscribe(&mut driver, "orders.paid", Settings { max_deliveries: 1, ..Settings::default() });
    publish(&mut driver, "orders.paid", ["k".to_owned()].into_iter());
    let patterns =
        [">", "orders.>", "orders.paid.*", "*.*.*"].map(|it| subscribe(&mut driver, it, Settings::default()));
    let collector = subscribe(&mut driver, "orders.*.dead", Settings::default());

    assert!(driver.open(1));
    receive(&mut driver, &billing, Some(1));
    driver.expire(&[1]);
    assert_eq!(receive(&mut driver, &collector, None).deliveries.len(), 1);
    assert_eq!(receive(&mut driver, &patterns[0], None), Received::default());

    // Nor is its expiry a loss for the others.
    driver.wait(25 * 3_600_000);
    for pattern in &patterns {
        assert_eq!(receive(&mut driver, pattern, None), Received::default(), "{pattern:?}");
    }
}

/// Thousands of topics were deleted earlier, and it is no longer known which patterns they matched.
#[test]
#[ignore = "slow tier: deletes thousands of topics"]
fn quiet_pattern_gets_no_gap_for_unrelated_deleted_topics() {
    let mut driver = Driver::new();
    let quiet = subscribe(&mut driver, "orders.*", Settings::default());
    for number in 0..2_500 {
        let reply = format!("reply.{number}");
        publish(&mut driver, &reply, ["k".to_owned()].into_iter());
        run(&mut driver, Operation::Delete(reply.into()));
        if number % 100 == 0 {
            driver.wait(61_000);
            assert_eq!(receive(&mut driver, &quiet, None).gap, None, "after {number}");
        }
    }
}

/// The lost keys of a deleted topic are remembered for a while, in bounded space.
#[test]
#[ignore = "slow tier: needs a large state"]
fn filter_gets_a_gap_only_for_its_own_keys_of_deleted_topics() {
    let mut driver = Driver::new();
    let mine = subscribe(&mut driver, "orders.*", filtered("mine"));
    let keys = |last: &str| (0..90).map(|number| format!("order-{number}")).chain([last.to_owned()]);
    for (number, last, is_reported) in [(1, "yours", false), (2, "mine", true), (3, "yours", false)] {
        let topic = format!("orders.{number}");
        publish(&mut driver, &topic, keys(last));
        run(&mut driver, Operation::Delete(topic.into()));
        driver.restart();
        assert_eq!(receive(&mut driver, &mine, None).gap.is_some(), is_reported, "{last}");
    }
    for number in 0..2_500 {
        let topic = format!("orders.{number}");
        publish(&mut driver, &topic, ["yours".to_owned()].into_iter());
        run(&mut driver, Operation::Delete(topic.into()));
    }
    let rows = driver.store.view().scan(topic::RESOURCE_TYPE, &[]).count();
    assert!(rows < 2_500 + 260, "{rows} rows");
}

/// Retention removes messages that are waiting to be published as dead letters.
#[test]
fn pending_dead_letters_removed_by_retention_are_reported_as_a_gap() {
    let mut driver = Driver::new();
    publish(&mut driver, "jobs", ["before".to_owned()].into_iter());
    let workers = subscribe(&mut driver, "jobs", Settings { max_deliveries: 1, ..Settings::default() });
    publish(&mut driver, "jobs", (0..100).map(|number| number.to_string()));
    assert!(driver.open(1));
    assert_eq!(receive(&mut driver, &workers, Some(1)).deliveries.len(), 100);
    driver.expire(&[1]);
    let bounds = Retention { max_messages: Some(1), max_age: None, ..Retention::default() };
    run(&mut driver, Operation::Configure("jobs".into(), Some(bounds)));
    driver.wait(1_000);
    let buried = topic::read(driver.store.view(), "jobs.dead").unwrap().log.unwrap().count;
    assert!((1..100).contains(&buried), "{buried}");
    // The last is still there, and got its letter.
    assert_eq!(receive(&mut driver, &workers, None).gap, Some((buried, 100)));
    assert_eq!(receive(&mut driver, &workers, None).gap, None);
}
