//! Tests of jobs that crash their worker, in queues and subscriptions.

use coracle_recipes::{Operation, Outcome, queue, topic};
use coracle_store::{Attach, ContentType, FeatureLevel, Millis, SessionId};

use crate::driver::{Driver, message};

const VISIBILITY: Millis = Millis(30_000);
const POISON: &[u8] = b"poison";

#[derive(Debug, Clone, Copy)]
enum Source {
    Queue,
    Subscription,
}

fn subscription() -> topic::SubscriptionName {
    topic::SubscriptionName { subject: "t".into(), name: "s".into() }
}

impl Source {
    /// Creates the source with `count` jobs, of which the one at `poison` crashes its worker.
    fn fill(self, driver: &mut Driver, max_deliveries: u32, count: usize, poison: usize) {
        let configure: Operation = match self {
            Self::Queue => {
                let config = queue::Config { max_deliveries, ..queue::Config::default() };
                queue::Operation::Configure("q".into(), Some(config)).into()
            }
            Self::Subscription => {
                let settings =
                    topic::Settings { max_deliveries: max_deliveries.into(), ..Default::default() };
                topic::Operation::Subscribe { name: subscription(), settings, start: topic::Start::First }
                    .into()
            }
        };
        driver.run(&configure).unwrap();
        for number in 0..count {
            let value = if number == poison { POISON } else { b"healthy" }.to_vec();
            let send: Operation = match self {
                Self::Queue => {
                    let messages = vec![queue::Message { value: value.into(), ..message() }];
                    queue::Operation::Send(queue::Send {
                        queue: "q".into(),
                        messages,
                        attach: Attach::None,
                        generation: None,
                        replaces: None,
                    })
                    .into()
                }
                Self::Subscription => {
                    let headers = Vec::new();
                    let content_type = ContentType::Text;
                    let body = value.into();
                    let message = topic::NewTopicMessage {
                        key: None,
                        ttl: None,
                        headers,
                        content_type,
                        body,
                        dead: None,
                        trace: None,
                    };
                    let publish =
                        topic::Publish { topic: "t".into(), messages: vec![message], expect_last_seq: None };
                    topic::Operation::Publish(publish).into()
                }
            };
            driver.run(&send).unwrap();
        }
    }

    /// Returns for each job whether it is the poison, and the operation that acknowledges it.
    fn receive(self, driver: &mut Driver, max: u32, attach: Attach) -> Vec<(bool, Operation)> {
        let visibility = Some(VISIBILITY);
        let acks = Vec::new();
        let bound = attach != Attach::None;
        let receive: Operation = match self {
            Self::Queue => {
                let terms =
                    queue::QueueReceiveOptions { max, visibility, bound, at_most_once: false, node: None };
                let receive =
                    queue::Receive { queue: "q".into(), terms, attach, wait: false, acks, owner: None };
                queue::Operation::Receive(receive).into()
            }
            Self::Subscription => {
                let from = subscription();
                let max = max.into();
                let acks = Vec::new();
                topic::Operation::Receive(topic::Receive {
                    from,
                    attach,
                    max,
                    visibility,
                    acks,
                    ack: false,
                    owner: None,
                })
                .into()
            }
        };
        match driver.run(&receive).unwrap() {
            Outcome::Queue(queue::Outcome::Delivered(delivered)) => {
                let job = |it: &queue::Delivery| {
                    let receipts = vec![queue::Receipt { id: it.id, delivery: it.delivery }];
                    let ack =
                        queue::Operation::Ack(queue::Receipts { queue: "q".into(), receipts, all: true });
                    (*it.value == *POISON, ack.into())
                };
                delivered.messages.iter().map(job).collect()
            }
            Outcome::Topic(topic::Outcome::Received(received)) => {
                let job = |it: &topic::Delivery| {
                    let ack = topic::Operation::Settle {
                        name: subscription(),
                        receipts: vec![it.receipt],
                        how: topic::Settle::Ack,
                    };
                    (*it.message.body == *POISON, ack.into())
                };
                received.deliveries.iter().map(job).collect()
            }
            other => panic!("{other:?}"),
        }
    }

    /// Runs a worker with eight handlers, which restarts after each crash. Returns how many jobs it finished.
    fn work(self, driver: &mut Driver, has_session: bool, restart_ms: u64) -> usize {
        let mut finished = 0;
        for session in 1..=25 {
            assert!(driver.open(session));
            let attach = if has_session { Attach::Session(SessionId(session)) } else { Attach::None };
            let jobs = self.receive(driver, 8, attach);
            if jobs.iter().any(|(is_poison, _)| *is_poison) {
                driver.expire(&[session]);
                driver.wait(restart_ms);
            } else {
                for (_, ack) in &jobs {
                    driver.run(ack).unwrap();
                }
                finished += jobs.len();
            }
            driver.wait(100);
        }
        finished
    }
}

#[test]
fn a_job_that_crashes_its_worker_is_the_only_one_that_fails() {
    for source in [Source::Queue, Source::Subscription] {
        for (max_deliveries, poison, has_session, restart_ms) in
            [(5, 0, false, 30_000), (3, 4, false, 300_000), (4, 7, true, 0)]
        {
            let mut driver = Driver::new();
            source.fill(&mut driver, max_deliveries, 21, poison);
            assert_eq!(source.work(&mut driver, has_session, restart_ms), 20, "{source:?} {max_deliveries}");
            driver.wait(7_200_000);
            assert!(source.receive(&mut driver, 8, Attach::None).is_empty());
        }
    }
}

#[test]
fn below_level_8_the_jobs_that_share_its_worker_fail_too() {
    for source in [Source::Queue, Source::Subscription] {
        let mut driver = Driver::at(FeatureLevel::WAITER_EVICTION);
        source.fill(&mut driver, 5, 21, 0);
        assert_eq!(source.work(&mut driver, false, 30_000), 13, "{source:?}");
    }
}

#[test]
fn at_most_a_hundred_messages_wait_for_their_turn_and_at_most_an_hour() {
    for source in [Source::Queue, Source::Subscription] {
        let mut driver = Driver::new();
        source.fill(&mut driver, 3, 120, 0);
        for _ in 0..2 {
            for _ in 0..2 {
                assert_eq!(source.receive(&mut driver, 60, Attach::None).len(), 60);
            }
            driver.wait(VISIBILITY.0);
            driver.wait(100);
        }
        driver.wait(3_600_000 - VISIBILITY.0 / 2);
        assert_eq!(source.receive(&mut driver, 100, Attach::None).len(), 21, "{source:?}");
        driver.wait(VISIBILITY.0 / 2);
        assert_eq!(source.receive(&mut driver, 100, Attach::None).len(), 99, "{source:?}");
    }
}

#[test]
fn a_delivery_is_overdue_after_ten_visibility_timeouts() {
    let mut driver = Driver::new();
    Source::Queue.fill(&mut driver, 5, 1, 0);
    let (_, Operation::Queue(queue::Operation::Ack(receipts))) =
        Source::Queue.receive(&mut driver, 1, Attach::None).remove(0)
    else {
        panic!("a queue's job")
    };
    for renewal in 1..=16 {
        driver.wait(20_000);
        driver.run(&queue::Operation::Renew(receipts.clone(), None).into()).unwrap();
        let is_overdue = queue::read(driver.store.view(), "q").unwrap().overdue_since.is_some();
        assert_eq!(is_overdue, renewal == 16);
    }
}

#[test]
fn a_suspect_does_not_wait_for_one_that_it_blocks() {
    let mut driver = Driver::new();
    let config = queue::Config { max_deliveries: 3, kind: queue::Kind::Priority, ..queue::Config::default() };
    driver.run(&queue::Operation::Configure("q".into(), Some(config)).into()).unwrap();
    for priority in [1, 9] {
        let messages = vec![queue::Message { priority, group: Some("g".into()), ..message() }];
        driver
            .run(
                &queue::Operation::Send(queue::Send {
                    queue: "q".into(),
                    messages,
                    attach: Attach::None,
                    generation: None,
                    replaces: None,
                })
                .into(),
            )
            .unwrap();
        for _ in 0..2 {
            assert_eq!(Source::Queue.receive(&mut driver, 1, Attach::None).len(), 1);
            driver.wait(VISIBILITY.0);
        }
    }
    assert_eq!(Source::Queue.work(&mut driver, false, 0), 2);
}
