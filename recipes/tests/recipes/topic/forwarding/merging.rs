//! Tests that the subscriptions of one queue forward together, and account for what they do not forward.

use std::collections::BTreeSet;

use coracle_store::FeatureLevel;
use coracle_store::testing::work_counter;
use coracle_test_support::property;
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

const TOPICS: [&str; 3] = ["t.a", "t.b", "u"];
const KEYS: [&str; 2] = ["eu", "us"];
/// Their subjects and filters overlap in every way, and nothing matches the key `eu` in `u`.
const SUBSCRIPTIONS: [(&str, Option<&str>); 5] =
    [("t.a", None), ("t.b", Some("eu")), ("t.*", None), (">", Some("us")), ("*.a", Some("eu"))];

fn forward_filtered(driver: &mut Driver, (subject, filter): (&str, Option<&str>)) {
    let filter = filter.map(Into::into);
    declare(
        driver,
        subject,
        SettingsChange { filter, forward_to: Some("q".into()), ..SettingsChange::default() },
    );
}

#[derive(Debug, Clone)]
enum Step {
    Publish {
        topic: usize,
        keys: Vec<usize>,
        has_ttl: bool,
    },
    Wait(u64),
    /// Time passes, but no timer fires yet.
    Skip(u64),
    Receive(u32),
    Limit(Option<u64>),
    Restore,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => (0..TOPICS.len(), vec(0..KEYS.len(), 1..5), prop::bool::weighted(0.2))
            .prop_map(|(topic, keys, has_ttl)| Step::Publish { topic, keys, has_ttl }),
        3 => (1..400_u64).prop_map(Step::Wait),
        2 => (1..700_u64).prop_map(Step::Skip),
        4 => (1..6_u32).prop_map(Step::Receive),
        2 => prop::option::of(1..5_u64).prop_map(Step::Limit),
        1 => Just(Step::Restore),
    ]
}

proptest! {
    #![proptest_config(property::runs(200))]

    #[test]
    fn a_queue_gets_each_message_once_and_in_order_or_it_is_counted_as_lost(
        subscriptions in proptest::sample::subsequence(&SUBSCRIPTIONS, 1..=SUBSCRIPTIONS.len()),
        max_per_key in prop::option::of(1..3_u64),
        steps in vec(step(), 1..60),
    ) {
        let mut driver = Driver::new();
        retain(&mut driver, "t.a", Retention { max_messages: Some(6), ..Retention::default() });
        retain(&mut driver, "t.b", Retention { max_per_key, ..Retention::default() });
        for it in &subscriptions {
            forward_filtered(&mut driver, *it);
        }

        let mut owed = vec![BTreeSet::new(); subscriptions.len()];
        let mut published = 0;
        let mut can_lose = false;
        let mut received = Vec::new();
        for step in steps {
            match step {
                Step::Publish { topic, keys, has_ttl } => {
                    let mut messages = Vec::new();
                    for key in keys.into_iter().map(|key| KEYS[key]) {
                        published += 1;
                        let ttl = has_ttl.then_some(Millis(500));
                        messages.push(NewTopicMessage { key: Some(key.into()), ttl, ..draft(published) });
                        for ((subject, filter), owed) in subscriptions.iter().zip(&mut owed) {
                            let matches = topic::covers(subject, TOPICS[topic]) && filter.is_none_or(|it| it == key);
                            owed.extend(matches.then_some(published));
                        }
                    }
                    try_publish(&mut driver, TOPICS[topic], messages).unwrap();
                    can_lose |= has_ttl;
                }
                Step::Wait(millis) => driver.wait(millis),
                Step::Skip(millis) => driver.now.0 += millis,
                Step::Receive(max) => received.extend(receive(&mut driver, "q", max).iter().map(number)),
                Step::Limit(max_length) => {
                    configure_queue(&mut driver, Config { max_length, ..Config::default() });
                    can_lose |= max_length.is_some();
                }
                Step::Restore => driver.restore(),
            }
        }
        configure_queue(&mut driver, Config::default());
        received.extend(drain(&mut driver, "q"));

        prop_assert!(received.is_sorted_by(|earlier, later| earlier < later), "{received:?}");
        let all: BTreeSet<u32> = owed.iter().flatten().copied().collect();
        prop_assert!(received.iter().all(|number| all.contains(number)));
        prop_assert!(can_lose || received.len() == all.len());

        let dropped = queue::read(driver.store.view(), "q").unwrap().dropped;
        for ((subject, _), owed) in subscriptions.iter().zip(&owed) {
            let forwarded = subscription(&driver, subject).acked;
            prop_assert_eq!(forwarded + lost(&driver, subject), owed.len() as u64, "{}", subject);

            let arrived = received.iter().filter(|number| owed.contains(number)).count() as u64;
            prop_assert!((arrived..=arrived + dropped).contains(&forwarded), "{}", subject);
        }
    }
}

#[test]
fn long_backlogs_of_several_subscriptions_stay_in_order() {
    let mut driver = Driver::new();
    for it in SUBSCRIPTIONS {
        forward_filtered(&mut driver, it);
    }

    let keyed = |number| NewTopicMessage { key: Some("us".into()), ..draft(number) };
    for (index, from) in (0..3_000).step_by(50).enumerate() {
        try_publish(&mut driver, TOPICS[index % 3], (from..from + 50).map(keyed).collect()).unwrap();
    }
    assert_eq!(drain(&mut driver, "q"), (0..3_000).collect::<Vec<_>>());
}

#[test]
fn alternating_subscriptions_need_about_as_many_entries_as_one() {
    let entries_with = |subscriptions: u32, shares_topic: bool| {
        let mut driver = Driver::new();
        let topic_of = |number: u32| if shares_topic { "t".to_owned() } else { format!("t{number}") };
        for number in 0..subscriptions {
            let name = SubscriptionName { subject: topic_of(number).into(), name: number.to_string().into() };
            let filter = Some(number.to_string().into());
            let change = SettingsChange { filter, forward_to: Some("q".into()), ..SettingsChange::default() };
            driver.run(&Operation::Declare { name, change, start: Start::New }.into()).unwrap();
        }

        for number in 0..4_000 {
            let turn = number % subscriptions;
            let message = NewTopicMessage { key: Some(turn.to_string().into()), ..draft(number) };
            try_publish(&mut driver, &topic_of(turn), vec![message]).unwrap();
        }

        let before = driver.store.revision();
        driver.wait(20);
        let entries = driver.store.revision().0 - before.0;
        let queue = queue::read(driver.store.view(), "q").unwrap();
        assert_eq!(queue.ready + queue.blocked, 4_000);
        entries
    };

    let alone = entries_with(1, true);
    for (subscriptions, shares_topic) in [(8, true), (40, false)] {
        let entries = entries_with(subscriptions, shares_topic);
        assert!(
            entries <= 2 * alone,
            "{subscriptions} subscriptions took {entries} entries, and one took {alone}"
        );
    }
}

/// Returns how many rows are read and written to forward a backlog of 6,000 keys `N.M`, of which 1% have each `M`.
fn rows_to_forward(filters: &[String]) -> u64 {
    let mut driver = Driver::new();
    for first in (0..6_000).step_by(500) {
        let keyed = |number: u32| {
            let key = format!("{}.{}", number / 100, number % 100);
            NewTopicMessage { key: Some(key.into()), ..draft(number) }
        };
        try_publish(&mut driver, "t", (first..first + 500).map(keyed).collect()).unwrap();
    }

    let before = work_counter::taken().rows;
    for (number, filter) in filters.iter().enumerate() {
        let name = SubscriptionName { subject: "t".into(), name: number.to_string().into() };
        let filter = Some(filter.as_str().into());
        let change = SettingsChange { filter, forward_to: Some("q".into()), ..SettingsChange::default() };
        driver.run(&Operation::Declare { name, change, start: Start::First }.into()).unwrap();
    }
    driver.wait(100);
    let rows = work_counter::taken().rows - before;

    let wildcards = filters.iter().filter(|filter| filter.starts_with('*')).count();
    let expected = filters.len() + 59 * wildcards;
    assert_eq!(queue::read(driver.store.view(), "q").unwrap().ready, expected as u64);
    rows
}

#[test]
fn a_filter_with_too_many_keys_to_look_up_costs_a_few_scans() {
    for subscriptions in [1, 20] {
        let filters: Vec<_> = (0..subscriptions).map(|number| format!("*.{number}")).collect();
        let scans = rows_to_forward(&filters) / (6_000 * subscriptions);
        assert!(scans <= 10, "each of {subscriptions} subscriptions cost {scans} scans");
    }
}

#[test]
fn a_filter_with_too_many_keys_does_not_make_other_subscriptions_scan() {
    let mut filters = vec!["*.0".to_owned()];
    let alone = rows_to_forward(&filters);

    filters.extend((1..=20).map(|number| format!("{number}.1")));
    let together = rows_to_forward(&filters);
    assert!(together < 2 * alone, "{together} rows together, and {alone} alone");
}

#[test]
fn more_subscriptions_than_fit_into_one_entry_pass_a_message_together() {
    let mut driver = Driver::new();
    for number in 0..600 {
        forward_as(
            &mut driver,
            &SubscriptionName { subject: "t".into(), name: format!("s{number}").into() },
            "q",
        );
    }
    publish(&mut driver, "t", 0..3);
    assert_eq!(drain(&mut driver, "q"), [0, 1, 2]);
}

#[test]
fn a_seek_repeats_only_the_messages_of_its_subscription() {
    let mut driver = Driver::new();
    forward(&mut driver, "t.a", "q");
    forward(&mut driver, "t.*", "q");
    publish(&mut driver, "t.a", 0..2);
    publish(&mut driver, "t.b", 2..4);
    assert_eq!(drain(&mut driver, "q"), [0, 1, 2, 3]);

    publish(&mut driver, "t.b", 4..5);
    publish(&mut driver, "t.a", 5..6);
    driver.run(&Operation::Seek(name("t.a"), Start::First).into()).unwrap();
    assert_eq!(drain(&mut driver, "q"), [0, 1, 4, 5]);
}

#[test]
fn a_backlog_from_level_11_continues_in_order_after_an_upgrade_or_a_restore() {
    for is_restored in [false, true] {
        let mut driver = Driver::at(FeatureLevel::FORWARDING);
        configure_queue(&mut driver, Config { max_length: Some(1), ..Config::default() });
        forward(&mut driver, "t.a", "q");
        forward(&mut driver, "*.b", "q");
        for number in 0..6 {
            publish(&mut driver, TOPICS[number as usize % 2], number..number + 1);
            driver.wait(20);
        }

        if is_restored {
            driver.restore();
        } else {
            driver.action(Action::RaiseLevel(FeatureLevel::NEWEST)).unwrap();
        }
        assert_eq!(drain(&mut driver, "q"), [0, 1, 2, 3, 4, 5]);
    }
}

#[test]
fn changing_the_queue_moves_the_rest_of_a_backlog_there() {
    let mut driver = Driver::new();
    configure_queue(&mut driver, Config { max_length: Some(2), ..Config::default() });
    forward(&mut driver, "t", "q");
    publish(&mut driver, "t", 0..5);
    driver.wait(20);

    forward(&mut driver, "t", "other");
    assert_eq!(drain(&mut driver, "other"), [2, 3, 4]);
    assert_eq!(drain(&mut driver, "q"), [0, 1]);
}
