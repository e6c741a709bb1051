//! Tests that the empty queues that have lost messages take a bounded space, and that every loss stays counted.

use coracle_recipes::losses;
use coracle_recipes::queue::{self, Config, Message, Operation, Send};
use coracle_store::{Action, Attach, Millis, Settings};

use crate::driver::{Driver, message};

const QUOTA: u64 = 128 * 1024;

fn small_store() -> Driver {
    let mut driver = Driver::new();
    driver.action(Action::Configure(Settings { quota_bytes: QUOTA, ..Settings::default() })).unwrap();
    driver
}

fn send(driver: &mut Driver, queue: &str, ttl: Option<Millis>) {
    let messages = vec![Message { ttl, ..message() }];
    let send = Send { queue: queue.into(), messages, attach: Attach::None, generation: None, replaces: None };
    driver.run(&Operation::Send(send).into()).unwrap();
}

fn lose_message(driver: &mut Driver, queue: &str) {
    send(driver, queue, Some(Millis(1_000)));
    driver.wait(1_000);
    driver.wait(1);
}

/// Long names fill the record with few queues.
fn reply_queue(number: u64) -> String {
    format!("reply-{number:0400}")
}

fn dropped(driver: &Driver, queue: &str) -> Option<u64> {
    queue::backlog(driver.store.view(), queue).map(|backlog| backlog.dropped)
}

#[test]
fn the_oldest_empty_queues_are_evicted_and_their_losses_stay_counted() {
    let mut driver = small_store();
    for number in 0..120 {
        lose_message(&mut driver, &reply_queue(number));
    }
    driver.restart();

    assert!(driver.store.live_bytes() <= QUOTA / 2);
    assert_eq!(dropped(&driver, &reply_queue(0)), None);
    assert_eq!(dropped(&driver, &reply_queue(119)), Some(1));

    let listed: u64 = (0..120).filter_map(|number| dropped(&driver, &reply_queue(number))).sum();
    assert_eq!(listed + losses::overflow(driver.store.view()).unwrap().messages, 120);
}

#[test]
fn a_queue_that_is_used_again_keeps_its_count() {
    let mut driver = small_store();
    lose_message(&mut driver, "busy");
    send(&mut driver, "busy", None);
    lose_message(&mut driver, "configured");
    driver.run(&Operation::Configure("configured".into(), Some(Config::default())).into()).unwrap();

    for number in 0..40 {
        lose_message(&mut driver, &reply_queue(number));
    }

    assert_eq!(dropped(&driver, &reply_queue(0)), None);
    assert_eq!(dropped(&driver, "busy"), Some(1));
    assert_eq!(dropped(&driver, "configured"), Some(1));
}

#[test]
fn an_expired_count_leaves_nothing() {
    let mut driver = small_store();
    lose_message(&mut driver, "q");
    lose_message(&mut driver, "q");

    driver.wait(14 * 24 * 3_600_000);
    assert_eq!(driver.store.live_bytes(), 0);
}
