//! Tests that visibility timeouts need no timer key, also while the feature level rises or a queue is deleted.

use coracle_recipes::Outcome;
use coracle_recipes::queue::{self, Operation, QueueReceiveOptions, Receipt, Receipts, Receive, Send};
use coracle_store::{Action, Attach, FeatureLevel, Millis, ResourceType, Revision};

use crate::driver::{Driver, message};

const VISIBILITY: u64 = 1_000;

/// Sends and receives up to 100 messages.
fn deliver(driver: &mut Driver, count: u32) -> Vec<Receipt> {
    let messages = vec![message(); count as usize];
    let send = Send { queue: "q".into(), messages, attach: Attach::None, generation: None, replaces: None };
    driver.run(&Operation::Send(send).into()).unwrap();

    let visibility = Some(Millis(VISIBILITY));
    let terms = QueueReceiveOptions { max: count, visibility, bound: false, at_most_once: false, node: None };
    let receive = Receive {
        queue: "q".into(),
        terms,
        attach: Attach::None,
        wait: false,
        acks: Vec::new(),
        owner: None,
    };
    let outcome = driver.run(&Operation::Receive(receive).into()).unwrap();
    let Outcome::Queue(queue::Outcome::Delivered(delivered)) = outcome else { panic!("{outcome:?}") };
    delivered.messages.iter().map(|it| Receipt { id: it.id, delivery: it.delivery }).collect()
}

fn in_flight(driver: &Driver) -> u64 {
    queue::read(driver.store.view(), "q").map_or(0, |it| it.in_flight)
}

#[test]
fn a_delivery_writes_no_timer_and_times_out_after_a_restart() {
    let mut driver = Driver::new();
    deliver(&mut driver, 3);
    let before = Revision(driver.store.revision().0 - 1);
    let receive = driver.store.changes_after(before).unwrap().next().unwrap();
    assert!(receive.events.iter().all(|event| event.key.resource_type() != ResourceType(b't')));

    driver.restart();
    driver.wait(VISIBILITY - 1);
    assert_eq!(in_flight(&driver), 3);
    driver.wait(1);
    assert_eq!(in_flight(&driver), 0);
}

#[test]
fn deliveries_from_a_lower_feature_level_time_out_once_or_are_renewed() {
    let mut driver = Driver::at(FeatureLevel::SESSION_COUNTDOWN);
    let receipts = deliver(&mut driver, 3);
    driver.action(Action::RaiseLevel(FeatureLevel::NEWEST)).unwrap();

    let one = |index: usize| Receipts { queue: "q".into(), receipts: vec![receipts[index]], all: true };
    driver.run(&Operation::Ack(one(0)).into()).unwrap();
    driver.run(&Operation::Renew(one(1), Some(Millis(3 * VISIBILITY))).into()).unwrap();

    driver.wait(VISIBILITY);
    assert_eq!(in_flight(&driver), 1);
    driver.wait(2 * VISIBILITY);
    assert_eq!(in_flight(&driver), 0);
    assert_eq!(queue::read(driver.store.view(), "q").unwrap().totals.unwrap().failed, 2);
}

#[test]
fn the_deliveries_of_a_deleted_queue_that_time_out_during_its_cleanup_leave_nothing() {
    let mut driver = Driver::new();
    for _ in 0..30 {
        deliver(&mut driver, 100);
    }
    driver.run(&Operation::Delete("q".into()).into()).unwrap();
    assert!(driver.store.live_bytes() > 0);

    for _ in 0..100 {
        driver.wait(VISIBILITY);
    }
    assert_eq!(driver.store.live_bytes(), 0);
    assert_eq!(driver.store.due(), None);
}
