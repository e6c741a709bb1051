//! Tests that a burst of timers does not delay those of other objects, and keeps the order within each object.

use coracle_recipes::Operation;
use coracle_recipes::queue::{self, Message, Send};
use coracle_recipes::topic::{self, NewTopicMessage, Publish};
use coracle_store::testing::work_counter::taken;
use coracle_store::{Action, Attach, ContentType, FeatureLevel, Millis};

use crate::driver::{Driver, message};

/// Sends messages whose delays end at `due`, or in the `spread` milliseconds from then.
fn send(driver: &mut Driver, queue: &str, count: u64, due: u64, spread: u64) {
    let delayed = |number| Message { delay: Millis(due + number * spread / count), ..message() };
    for first in (0..count).step_by(1_000) {
        let messages = (first..count.min(first + 1_000)).map(delayed).collect();
        let send =
            Send { queue: queue.into(), messages, attach: Attach::None, generation: None, replaces: None };
        driver.run(&Operation::Queue(queue::Operation::Send(send))).unwrap();
    }
}

fn publish_expiring(driver: &mut Driver, topic: &str, count: usize, ttl: u64) {
    let message = NewTopicMessage {
        key: None,
        ttl: Some(Millis(ttl)),
        headers: Vec::new(),
        content_type: ContentType::Text,
        body: b"x".to_vec().into(),
        dead: None,
        trace: None,
    };
    let publish = Publish { topic: topic.into(), messages: vec![message; count], expect_last_seq: None };
    driver.run(&Operation::Topic(topic::Operation::Publish(publish))).unwrap();
}

fn ready(driver: &Driver, queue: &str) -> u64 {
    queue::read(driver.store.view(), queue).unwrap().ready
}

/// Fires timers between unrelated writes until `is_done`. Returns the number of entries, and the most rows of one.
fn advance_until(driver: &mut Driver, is_done: impl Fn(&Driver) -> bool) -> (u64, u64) {
    let mut entries = 0;
    let mut most_rows = 0;
    driver.now.0 += 2_000;
    while !is_done(driver) {
        assert!(driver.store.due().is_some_and(|at| at <= driver.now));
        driver.action(crate::driver::put("unrelated", 1)).unwrap();
        let before = taken().rows;
        driver.action(Action::Advance).unwrap();
        entries += 1;
        most_rows = most_rows.max(taken().rows - before);
    }
    (entries, most_rows)
}

#[test]
fn a_burst_of_one_queue_delays_no_other_at_any_size() {
    for spread in [0, 50] {
        let costs = [1_000, 10_000].map(|count| {
            let mut driver = Driver::new();
            send(&mut driver, "burst", count, 1_000, spread);
            send(&mut driver, "other", 1, 1_200, 0);
            advance_until(&mut driver, |driver| ready(driver, "other") == 1)
        });
        assert_eq!(costs.map(|(entries, _)| entries), [1, 1]);
        assert!(costs[1].1 <= costs[0].1 + costs[0].1 / 10, "{costs:?}");
    }
}

#[test]
fn the_oldest_timer_fires_first_below_level_10() {
    let mut driver = Driver::at(FeatureLevel::STRICT_COMPACTION);
    send(&mut driver, "burst", 1_000, 1_000, 0);
    send(&mut driver, "other", 1, 1_200, 0);
    advance_until(&mut driver, |driver| ready(driver, "other") == 1);
    assert_eq!(ready(&driver, "burst"), 1_000);
}

#[test]
fn two_bursts_share_the_entries_and_each_keeps_its_order() {
    let mut driver = Driver::new();
    send(&mut driver, "large", 3_000, 1_000, 100);
    send(&mut driver, "small", 500, 1_200, 100);
    let sent = driver.store.revision();
    advance_until(&mut driver, |driver| ready(driver, "small") == 500);
    assert!((500..=756).contains(&ready(&driver, "large")), "{}", ready(&driver, "large"));

    let events = driver.store.changes_after(sent).unwrap().flat_map(|change| &change.events);
    let of_large = events.filter(|it| it.key.as_bytes().starts_with(b"qlarge\0\x01r")).map(|it| &it.key);
    let of_large: Vec<_> = of_large.collect();
    assert!(of_large.len() >= 500);
    assert!(of_large.is_sorted());
}

#[test]
fn an_object_gets_its_turn_among_more_bursts_than_one_entry_serves() {
    let mut driver = Driver::new();
    for number in 0..400 {
        send(&mut driver, &format!("burst-{number}"), 12, 1_000, 0);
    }
    send(&mut driver, "other", 1, 1_200, 0);
    let (entries, _) = advance_until(&mut driver, |driver| ready(driver, "other") == 1);
    assert!(entries <= 4, "{entries}");
}

#[test]
fn topics_take_turns_too() {
    let mut driver = Driver::new();
    publish_expiring(&mut driver, "burst", 1_000, 1_000);
    publish_expiring(&mut driver, "other", 1, 1_200);
    let (entries, _) =
        advance_until(&mut driver, |driver| topic::message(driver.store.view(), "other", 1).is_none());
    assert_eq!(entries, 1);
}
