//! Tests that a queue's lost messages stay listed until they are dismissed, in a bounded space.

use coracle_recipes::losses::{self, Dismiss, Family, Object, Scope};
use coracle_recipes::queue::{self, Config, Message, Operation, Send};
use coracle_store::{Action, Attach, FeatureLevel, Millis, Rejection, Revision, Settings};

use crate::driver::{Driver, DriverError, message, put};

const QUOTA: u64 = 128 * 1024;
const TWO_WEEKS: u64 = 14 * 24 * 3_600_000;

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

fn listed(driver: &Driver, queue: &str) -> Option<u64> {
    losses::read(driver.store.view(), &Object::Queue(queue.into())).map(|loss| loss.messages)
}

#[test]
fn a_loss_stays_until_it_is_dismissed_and_then_leaves_nothing() {
    let mut driver = small_store();
    lose_message(&mut driver, "q");
    lose_message(&mut driver, "q");

    driver.wait(2 * TWO_WEEKS);
    driver.restore();
    assert_eq!(listed(&driver, "q"), Some(2));
    assert_eq!(dropped(&driver, "q"), Some(2));

    assert_eq!(driver.dismiss(&Scope::One(Object::Queue("q".into()))), 1);
    assert_eq!(driver.dismiss(&Scope::One(Object::Queue("q".into()))), 0);
    assert_eq!(dropped(&driver, "q"), None);
    assert_eq!(driver.store.live_bytes(), 0);
}

#[test]
fn a_loss_after_a_dismissal_is_listed_alone() {
    let mut driver = small_store();
    driver.run(&Operation::Configure("q".into(), Some(Config::default())).into()).unwrap();
    lose_message(&mut driver, "q");
    driver.dismiss(&Scope::One(Object::Queue("q".into())));

    lose_message(&mut driver, "q");
    assert_eq!(listed(&driver, "q"), Some(1));
    assert_eq!(dropped(&driver, "q"), Some(2));
}

#[test]
fn a_purge_is_no_loss_and_a_deletion_removes_the_entry() {
    let mut driver = small_store();
    send(&mut driver, "q", None);
    let purge = Operation::Purge { queue: "q".into(), until: Revision(u64::MAX), in_flight: false };
    driver.run(&purge.into()).unwrap();
    assert_eq!(listed(&driver, "q"), None);

    lose_message(&mut driver, "q");
    driver.run(&Operation::Delete("q".into()).into()).unwrap();
    assert_eq!(driver.store.live_bytes(), 0);
}

#[test]
fn the_oldest_entries_overflow_and_their_losses_stay_counted() {
    let mut driver = small_store();
    for number in 0..120 {
        lose_message(&mut driver, &reply_queue(number));
    }
    driver.restart();

    assert!(driver.store.live_bytes() <= QUOTA / 2);
    assert_eq!(dropped(&driver, &reply_queue(0)), None);
    assert_eq!(dropped(&driver, &reply_queue(119)), Some(1));

    let named: u64 = (0..120).filter_map(|number| listed(&driver, &reply_queue(number))).sum();
    let overflow = losses::overflow(driver.store.view(), Family::Queues).unwrap();
    assert_eq!(named + overflow.loss.messages, 120);
    assert_eq!(named + losses::dropped_by_evicted_queues(driver.store.view()), 120);

    assert_eq!(driver.dismiss(&Scope::Prefix(Family::Queues, "other".into())), 0);
    assert_eq!(driver.dismiss(&Scope::Prefix(Family::Queues, "reply-".into())), named);
    assert_eq!(driver.dismiss(&Scope::Overflow(Family::Queues)), 1);
    assert_eq!(losses::overflow(driver.store.view(), Family::Queues), None);
}

#[test]
fn a_queue_that_is_in_use_keeps_its_count_when_its_entry_overflows() {
    let mut driver = small_store();
    lose_message(&mut driver, "busy");
    send(&mut driver, "busy", None);
    lose_message(&mut driver, "configured");
    driver.run(&Operation::Configure("configured".into(), Some(Config::default())).into()).unwrap();

    for number in 0..40 {
        lose_message(&mut driver, &reply_queue(number));
    }

    assert_eq!(listed(&driver, "busy"), None);
    assert_eq!(dropped(&driver, "busy"), Some(1));
    assert_eq!(dropped(&driver, "configured"), Some(1));

    let entries = losses::overflow(driver.store.view(), Family::Queues).unwrap().entries;
    assert_eq!(losses::dropped_by_evicted_queues(driver.store.view()), entries - 2);
}

#[test]
fn losses_are_listed_and_dismissed_at_a_full_quota() {
    let mut driver = small_store();
    send(&mut driver, "q", Some(Millis(1_000)));
    driver.action(put("large", 100_000)).unwrap();
    driver.action(Action::Configure(Settings { quota_bytes: QUOTA / 2, ..Settings::default() })).unwrap();

    driver.wait(1_000);
    assert_eq!(listed(&driver, "q"), Some(1));
    assert_eq!(driver.dismiss(&Scope::One(Object::Queue("q".into()))), 1);
}

#[test]
fn a_lower_feature_level_keeps_the_count_for_two_weeks() {
    let mut driver = Driver::at(FeatureLevel::SESSION_COUNTDOWN);
    lose_message(&mut driver, "q");
    let dismissal = Dismiss(Scope::One(Object::Queue("q".into())));
    assert_eq!(driver.run(&dismissal.into()), Err(DriverError::Store(Rejection::Malformed)));
    assert_eq!(dropped(&driver, "q"), Some(1));

    driver.wait(TWO_WEEKS);
    assert_eq!(driver.store.live_bytes(), 0);
}
