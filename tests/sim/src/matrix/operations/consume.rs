//! Receives, settles and drains in the same way for queues and plain subscriptions.

use std::time::Duration;

use coracle_recipes::{queue, topic};
use coracle_store::Millis;
use tokio::time::sleep;

use super::{queue as queues, subscription as subscriptions};
use crate::matrix::ledger::{Part, Rule};
use crate::matrix::scene::Scene;
use crate::matrix::subjects::{QUEUE, Subscription, VISIBILITY};

/// The limit of one receive, and of the receipts in one request.
pub const PAGE: usize = 100;
/// A drain waits this many seconds for a message, which outlasts any delay and visibility timeout.
const PATIENCE: u64 = VISIBILITY.0 / 1000 + 5;

/// One delivery.
#[derive(Debug, Clone)]
pub struct Job {
    /// `None` if there is nothing to settle.
    pub receipt: Option<Receipt>,
    pub parts: Vec<Part>,
    /// The number of parts that the response announces.
    pub size: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Receipt {
    Queue(queue::Receipt),
    Topic(topic::Receipt),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Settlement {
    Ack,
    Retry,
    /// Requeues with a delay, and without counting the delivery.
    Postpone,
    /// Dead-letters at once.
    Fail,
}

impl Receipt {
    pub fn of_queue(self) -> Option<queue::Receipt> {
        if let Self::Queue(receipt) = self { Some(receipt) } else { None }
    }

    pub fn of_topic(self) -> Option<topic::Receipt> {
        if let Self::Topic(receipt) = self { Some(receipt) } else { None }
    }
}

impl Settlement {
    pub fn as_nack(self) -> Option<queue::Nack> {
        (self != Self::Ack).then(|| queue::Nack {
            delay: (self == Self::Postpone).then_some(Millis(2000)),
            uncounted: self == Self::Postpone,
            fatal: self == Self::Fail,
            reason: "".into(),
        })
    }
}

/// What a client receives from.
#[derive(Clone, Copy)]
pub enum Consumer {
    Queue,
    Subscription(&'static Subscription),
}

impl Consumer {
    /// The consumers of a cell. The script uses the first.
    pub fn all(scene: &Scene) -> Vec<Self> {
        let plain = scene.subject.subscriptions.iter().filter(|_| !scene.is_forwarding.get());
        plain.map(Self::Subscription).chain(scene.subject.queue.map(|_| Self::Queue)).collect()
    }

    fn name(self, scene: &Scene) -> &'static str {
        match self {
            Self::Queue => QUEUE,
            Self::Subscription(subscription) => scene.subject.consumer_of(subscription),
        }
    }

    /// Receives once. Returns `None` if the response had neither a message nor a gap.
    async fn receive(self, scene: &Scene, wait: Duration, acks: &[Job]) -> Option<Vec<Job>> {
        let mut jobs = match self {
            Self::Queue => queues::receive(scene, wait, acks).await?,
            Self::Subscription(subscription) => {
                subscriptions::receive(scene, subscription, wait, acks).await?
            }
        };
        self.record(scene, &jobs);
        jobs.retain(|job| job.receipt.is_some());
        Some(jobs)
    }

    pub fn record(self, scene: &Scene, jobs: &[Job]) {
        let mut ledger = scene.ledger();
        let book = ledger.book(self.name(scene));
        for Job { receipt, parts, size } in jobs {
            Rule::Whole.require(parts.len() as u64 == *size, || {
                format!("a batch has {} of {size} items", parts.len())
            });
            for part in parts {
                book.record_delivery(part);
                if receipt.is_none() {
                    book.record_handled(part.label);
                }
            }
        }
    }

    async fn settle(self, scene: &Scene, jobs: &[Job], how: Settlement) {
        for jobs in jobs.chunks(PAGE) {
            let receipts = jobs.iter().filter_map(|job| job.receipt);
            let were_current = match self {
                Self::Queue => queues::settle(scene, receipts, how).await,
                Self::Subscription(subscription) => {
                    subscriptions::settle(scene, subscription, receipts, how).await
                }
            };

            if how == Settlement::Ack {
                self.record_acks(scene, jobs, were_current.unwrap_or_default());
            }
        }
    }

    pub fn record_acks(self, scene: &Scene, jobs: &[Job], were_current: Vec<bool>) {
        let acknowledged = jobs.iter().zip(were_current).filter(|(_, was_current)| *was_current);
        for part in acknowledged.flat_map(|(job, _)| &job.parts) {
            scene.ledger().book(self.name(scene)).record_handled(part.label);
        }
    }

    /// Handles messages until the consumer has none left, or none arrives any more.
    async fn drain(self, scene: &Scene) {
        let mut idle_rounds = 0;
        while idle_rounds < PATIENCE * 10 {
            if let Some(jobs) = self.receive(scene, Duration::ZERO, &[]).await {
                self.settle(scene, &jobs, Settlement::Ack).await;
                let is_settled = |part: &Part| !scene.ledger().book(self.name(scene)).is_open(part.label);
                let are_settled = jobs.iter().flat_map(|job| &job.parts).all(is_settled);
                Rule::Accounted.require(are_settled, || format!("a new receipt is not accepted: {jobs:?}"));
                idle_rounds = 0;
                continue;
            }

            let is_empty = match self {
                Self::Queue => queues::flush(scene).await,
                Self::Subscription(subscription) => subscriptions::is_empty(scene, subscription).await,
            };
            if is_empty {
                break;
            }
            let rounds = if idle_rounds < 3 { 1 } else { 10 };
            sleep(Duration::from_millis(100 * rounds)).await;
            idle_rounds += rounds;
        }
    }
}

/// Receives for the script, and keeps the deliveries. Returns whether there was a message or a gap.
pub async fn receive_within(scene: &Scene, wait: Duration) -> bool {
    receive_and_hold(scene, wait, &[]).await
}

pub async fn receive_with_acks(scene: &Scene) {
    let page = scene.held.borrow().len().min(PAGE);
    let acks: Vec<Job> = scene.held.borrow_mut().drain(..page).collect();
    receive_and_hold(scene, Duration::from_secs(1), &acks).await;
}

/// Forgets the deliveries, and waits until their visibility timeout has ended.
pub async fn time_out(scene: &Scene) {
    scene.held.take();
    sleep(Duration::from_millis(VISIBILITY.0 + 200)).await;
}

async fn receive_and_hold(scene: &Scene, wait: Duration, acks: &[Job]) -> bool {
    let Some(jobs) = Consumer::all(scene)[0].receive(scene, wait, acks).await else { return false };
    let mut held = scene.held.borrow_mut();
    for job in jobs {
        // Twins of a producer read the same receipt.
        if held.iter().all(|other| other.receipt != job.receipt) {
            held.push(job);
        }
    }
    true
}

pub async fn receive_next(scene: &Scene) {
    let has_received = receive_within(scene, Duration::from_secs(1)).await;
    Rule::Script.require(has_received || scene.is_disturbed(), || "an undisturbed receive is empty".into());
}

pub async fn settle_held(scene: &Scene, how: Settlement) {
    let jobs = scene.held.borrow().clone();
    Consumer::all(scene)[0].settle(scene, &jobs, how).await;
    scene.held.take();
}

/// Lets the second subscription dead-letter its messages.
pub async fn fail_in_other_group(scene: &Scene) {
    let other = Consumer::all(scene)[1];
    let jobs = other.receive(scene, Duration::ZERO, &[]).await.unwrap_or_default();
    other.settle(scene, &jobs, Settlement::Fail).await;
}

/// Handles everything that is left, and then records the dead letters and the counted losses.
pub async fn drain(scene: &Scene) {
    if !scene.held.borrow().is_empty() {
        settle_held(scene, Settlement::Ack).await;
    }
    for consumer in Consumer::all(scene) {
        consumer.drain(scene).await;
    }

    // Later entries remove the items of a generation that has ended.
    sleep(Duration::from_millis(500)).await;
    for consumer in Consumer::all(scene) {
        match consumer {
            Consumer::Queue => {
                queues::record_dead_letters(scene).await;
                queues::record_dropped(scene).await;
                queues::record_broadcast_left(scene).await;
            }
            // The queue lists the dead letters of a subscription that has forwarded into it.
            Consumer::Subscription(_) if scene.subject.switches => {}
            Consumer::Subscription(subscription) => {
                let listed = subscriptions::dead_letters(scene, subscription).await;
                scene.ledger().book(subscription.name).record_dead_letters(&listed);
            }
        }
    }

    for subscription in scene.subject.subscriptions {
        subscriptions::record_lost(scene, subscription).await;
    }
}
