//! Tests that short queues and topics keep working while a backlog fills the quota.

use coracle_recipes::queue::{self, Message, Nack, QueueReceiveOptions, Receipt, Receipts};
use coracle_recipes::topic::{
    self, NewTopicMessage, Publish, Retention, SettingsChange, Start, SubscriptionName,
};
use coracle_recipes::{Operation, Outcome};
use coracle_store::limits::allowance_bytes;
use coracle_store::{Action, Attach, ContentType, FeatureLevel, Settings};

use crate::driver::{Driver, message, put};

const QUOTA: u64 = 4 << 20;
const MESSAGE_BYTES: usize = 50_000;

fn cluster(level: FeatureLevel) -> Driver {
    let mut driver = Driver::at(level);
    let settings = Settings { quota_bytes: QUOTA, ..driver.store.settings().clone() };
    driver.action(Action::Configure(settings)).unwrap();
    driver
}

fn send(queue: &str) -> Operation {
    let messages = vec![Message { value: vec![0; MESSAGE_BYTES].into(), ..message() }];
    let send =
        queue::Send { queue: queue.into(), messages, attach: Attach::None, generation: None, replaces: None };
    queue::Operation::Send(send).into()
}

fn publish(topic: &str) -> Operation {
    let messages = vec![NewTopicMessage {
        key: None,
        ttl: None,
        headers: Vec::new(),
        content_type: ContentType::Binary,
        body: vec![0; MESSAGE_BYTES].into(),
        dead: None,
        trace: None,
    }];
    topic::Operation::Publish(Publish { topic: topic.into(), messages, expect_last_seq: None }).into()
}

/// Forwards a topic that retains one message into the queue of the same name.
fn forward(driver: &mut Driver, name: &str) {
    let retention = Retention { max_messages: Some(1), ..Retention::default() };
    driver.run(&topic::Operation::Configure(name.into(), Some(retention)).into()).unwrap();

    let change = SettingsChange { forward_to: Some(name.into()), ..SettingsChange::default() };
    let name = SubscriptionName { subject: name.into(), name: "s".into() };
    driver.run(&topic::Operation::Declare { name, change, start: Start::New }.into()).unwrap();
}

/// Publishes to such a topic, and returns how many messages are then ready in its queue.
fn pass(driver: &mut Driver, name: &str) -> u64 {
    driver.run(&publish(name)).unwrap();
    driver.wait(20);
    queue::read(driver.store.view(), name).map_or(0, |queue| queue.ready)
}

/// Repeats an operation until it is rejected, and returns how often it succeeded.
fn fill(driver: &mut Driver, operation: &Operation) -> usize {
    (0..1_000).take_while(|_| driver.run(operation).is_ok()).count()
}

/// Receives one message, and acknowledges it or makes it a dead letter.
fn work(driver: &mut Driver, queue: &str, fails: bool) {
    let terms =
        QueueReceiveOptions { max: 1, visibility: None, bound: false, at_most_once: !fails, node: None };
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
    let receipt = Receipt { id: delivered.messages[0].id, delivery: delivered.messages[0].delivery };

    if fails {
        let receipts = Receipts { queue: queue.into(), receipts: vec![receipt], all: true };
        let nack = Nack { delay: None, uncounted: false, fatal: true, reason: "".into() };
        driver.run(&queue::Operation::Nack(receipts, nack).into()).unwrap();
    }
}

#[test]
fn one_backlog_holds_as_much_as_before_and_stops_only_itself() {
    for stuck in [send("stuck"), publish("stuck")] {
        let mut driver = cluster(FeatureLevel::NEWEST);
        assert_eq!(fill(&mut driver, &stuck), fill(&mut cluster(FeatureLevel::FORWARDING), &stuck));

        for _ in 0..200 {
            driver.run(&send("busy")).unwrap();
            work(&mut driver, "busy", false);
        }
        driver.run(&publish("news")).unwrap();
        assert!(driver.run(&stuck).is_err());
    }
}

#[test]
fn dead_letters_count_as_the_backlog_of_their_queue() {
    let mut driver = cluster(FeatureLevel::NEWEST);
    while driver.run(&send("failing")).is_ok() {
        work(&mut driver, "failing", true);
        assert!(driver.store.live_bytes() < QUOTA + 2 * MESSAGE_BYTES as u64);
    }
    driver.run(&send("busy")).unwrap();
}

#[test]
fn further_backlogs_share_the_allowance_and_leave_the_reserve() {
    let mut driver = cluster(FeatureLevel::NEWEST);
    fill(&mut driver, &send("stuck"));

    let second = fill(&mut driver, &send("second"));
    let third = fill(&mut driver, &publish("third"));
    assert_eq!((second, third), (14, 9), "each takes a third of what is left");

    for number in 0..100 {
        fill(&mut driver, &send(&format!("leaked-{number}")));
    }
    assert!(driver.store.live_bytes() <= QUOTA + allowance_bytes(QUOTA));
    driver.run(&queue::Operation::Configure("new".into(), Some(queue::Config::default())).into()).unwrap();
    driver.action(put("key", 1_000)).unwrap();
}

#[test]
fn forwarded_jobs_return_only_the_allowance_that_they_took() {
    let mut driver = cluster(FeatureLevel::NEWEST);
    forward(&mut driver, "events");
    fill(&mut driver, &send("stuck"));
    driver.run(&publish("news")).unwrap();

    for number in 0..5 {
        for _ in 0..20 {
            assert_eq!(pass(&mut driver, "events"), 1);
            work(&mut driver, "events", false);
        }
        fill(&mut driver, &send(&format!("leaked-{number}")));
    }
    assert!(driver.store.live_bytes() <= QUOTA + allowance_bytes(QUOTA));
}

#[test]
fn a_short_queue_takes_forwarded_messages_like_sent_ones() {
    let mut driver = cluster(FeatureLevel::NEWEST);
    forward(&mut driver, "events");
    fill(&mut driver, &send("stuck"));
    driver.run(&publish("news")).unwrap();

    let ready: Vec<_> = (0..5).map(|_| pass(&mut driver, "events")).collect();
    assert_eq!(ready, [1, 2, 3, 4, 5]);
}

#[test]
fn forwarded_dead_letters_stop_only_their_own_queue() {
    let mut driver = cluster(FeatureLevel::NEWEST);
    forward(&mut driver, "failing");
    forward(&mut driver, "events");
    while pass(&mut driver, "failing") > 0 {
        work(&mut driver, "failing", true);
    }

    assert_eq!(pass(&mut driver, "events"), 1);
    driver.run(&send("busy")).unwrap();
}

#[test]
fn a_short_queue_resumes_when_the_allowance_is_free_again() {
    let mut driver = cluster(FeatureLevel::NEWEST);
    forward(&mut driver, "failing");
    forward(&mut driver, "events");
    assert_eq!(pass(&mut driver, "events"), 1);
    work(&mut driver, "events", false);
    while pass(&mut driver, "failing") > 0 {
        work(&mut driver, "failing", true);
    }

    let leaked: Vec<_> = (0..20).map(|number| format!("leaked-{number}")).collect();
    for name in &leaked {
        fill(&mut driver, &send(name));
    }
    assert_eq!(pass(&mut driver, "events"), 0);

    for name in leaked {
        let _ = driver.run(&queue::Operation::Delete(name.into()).into());
    }
    driver.wait(20);
    assert_eq!(queue::read(driver.store.view(), "events").map(|queue| queue.ready), Some(1));
}
