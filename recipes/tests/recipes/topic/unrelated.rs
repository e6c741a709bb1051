//! Tests that a subscription pays only for its own messages, and that skipping the others loses none.

use coracle_recipes::topic::{
    self, NewTopicMessage, Operation, Publish, Receive, Settings, Start, SubscriptionName,
};
use coracle_recipes::{Operation as Any, Outcome};
use coracle_store::testing::work_counter::taken;
use coracle_store::{Attach, ContentType, Revision, Watchers};
use coracle_test_support::property;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use crate::driver::Driver;

fn publish(driver: &mut Driver, topic: &str, key: Option<&str>, count: usize) {
    let message = NewTopicMessage {
        key: key.map(Into::into),
        ttl: None,
        headers: Vec::new(),
        content_type: ContentType::Text,
        body: vec![b'x'; 300].into(),
        dead: None,
        trace: None,
    };
    let publish = Publish { topic: topic.into(), messages: vec![message; count], expect_last_seq: None };
    driver.run(&Any::Topic(Operation::Publish(publish))).unwrap();
}

fn subscribe(driver: &mut Driver, subject: &str, filter: Option<&str>) -> SubscriptionName {
    let name = SubscriptionName { subject: subject.into(), name: "s".into() };
    let settings = Settings { filter: filter.map(Into::into), ..Settings::default() };
    driver
        .run(&Any::Topic(Operation::Subscribe { name: name.clone(), settings, start: Start::First }))
        .unwrap();
    name
}

/// Returns the topic and seq of the messages that one entry delivers.
fn receive(driver: &mut Driver, from: &SubscriptionName, max: u64) -> Vec<(String, u64)> {
    let receive = Receive {
        from: from.clone(),
        attach: Attach::None,
        max,
        visibility: None,
        acks: Vec::new(),
        ack: true,
        owner: None,
    };
    let outcome = driver.run(&Any::Topic(Operation::Receive(receive))).unwrap();
    let Outcome::Topic(topic::Outcome::Received(received)) = outcome else { panic!("{outcome:?}") };
    received.deliveries.iter().map(|it| (it.topic.to_string(), it.receipt.position.seq)).collect()
}

/// Returns how many watchers the changes after a revision wake.
fn woken(driver: &Driver, watchers: &Watchers, after: Revision) -> usize {
    let mut count = 0;
    for change in driver.store.changes_after(after).unwrap() {
        watchers.matching(change, &mut |_| count += 1);
    }
    count
}

#[test]
fn one_entry_skips_any_number_of_unrelated_messages() {
    let cases = [
        ("t.1.*", None, "logs"),
        ("*.1.paid", None, "t.2.paid"),
        ("t.1.paid", Some("ann.7"), "t.1.paid"),
        ("t.1.paid", Some("ann.*"), "t.1.paid"),
        ("t.>", Some("*.7"), "t.1.paid"),
    ];
    for (subject, filter, noisy) in cases {
        let rows = [250, 2_500].map(|count| {
            let mut driver = Driver::new();
            let name = subscribe(&mut driver, subject, filter);
            publish(&mut driver, noisy, Some("bob.8"), 200);
            for _ in 0..count {
                publish(&mut driver, noisy, Some("bob.8"), 1);
            }
            publish(&mut driver, "t.1.paid", Some("ann.7"), 1);
            let before = taken().rows;
            assert_eq!(receive(&mut driver, &name, 10).len(), 1, "{subject} {filter:?}");
            taken().rows - before
        });
        assert!(rows[1] <= rows[0] + 20, "{subject} {filter:?} {rows:?}");
    }
}

#[test]
fn a_publish_wakes_one_of_many_subscriptions() {
    let shapes = [("t", Some("#")), ("t", Some("#.*")), ("t", Some("*.#")), (">", Some("#")), ("*.#", None)];
    for (subject, filter) in shapes {
        let mut watchers = Watchers::default();
        for tenant in (0..300).map(|number| format!("tenant{number}")) {
            let filter = filter.map(|filter| filter.replace('#', &tenant));
            watchers
                .insert_pattern(topic::message_pattern(&subject.replace('#', &tenant), filter.as_deref()));
        }
        let concrete = |pattern: &str| pattern.replace('#', "tenant1").replace(['*', '>'], "x");
        let mut driver = Driver::new();
        publish(&mut driver, &concrete(subject), filter.map(concrete).as_deref(), 1);
        assert_eq!(woken(&driver, &watchers, Revision(0)), 1, "{subject} {filter:?}");
    }
}

const TOPICS: &[&str] = &["a", "a.x", "a.y", "a.x.y", "ab.x", "b.x"];
const SUBJECTS: &[&str] = &["a", "a.x", "*", ">", "a.*", "a.>", "*.x", "*.*.y"];
const KEYS: &[&str] = &["a", "a.x", "a.y", "ab.x", "b.x", "a\0.x", "a.x\0\u{1}"];

proptest! {
    #![proptest_config(property::runs(60))]

    #[test]
    fn wakeups_and_deliveries_are_exactly_the_matches(
        subject in select(SUBJECTS),
        filter in prop::option::of(select(SUBJECTS)),
        steps in vec((select(TOPICS), prop::option::of(select(KEYS)), select(&[1, 1, 40][..]), 1..3u64, 0..12u8), 1..20),
    ) {
        let mut driver = Driver::new();
        let name = subscribe(&mut driver, subject, filter);
        let mut watchers = Watchers::default();
        watchers.insert_pattern(topic::message_pattern(subject, filter));
        // A large store is not restarted after each entry, which keeps the test fast.
        publish(&mut driver, "c.c.c.c", None, 150);
        while !receive(&mut driver, &name, 100).is_empty() {}
        let mut expected = Vec::new();
        for (topic, key, count, batch, max) in steps {
            let is_match = topic::covers(subject, topic)
                && filter.is_none_or(|filter| key.is_some_and(|key| topic::covers(filter, key)));
            for _ in 0..count {
                let before = driver.store.revision();
                publish(&mut driver, topic, key, usize::try_from(batch).unwrap());
                prop_assert_eq!(woken(&driver, &watchers, before), usize::from(is_match));
                let last = topic::newest(driver.store.view(), topic).seq;
                expected.extend((last + 1 - batch..=last).filter(|_| is_match).map(|seq| (topic.to_owned(), seq)));
            }
            if (1..5).contains(&max) {
                let next: Vec<_> = expected.drain(..expected.len().min(max.into())).collect();
                prop_assert_eq!(receive(&mut driver, &name, max.into()), next);
            }
        }
        for next in expected.chunks(100).chain([&[][..]]) {
            prop_assert_eq!(&receive(&mut driver, &name, 100)[..], next);
        }
    }
}
