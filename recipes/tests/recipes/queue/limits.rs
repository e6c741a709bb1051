//! Property test of a queue's limits: maximum length, deduplication, TTLs, backoff, dead letters and redrive. Random
//! senders and consumers are compared with a model that checks every message every second.

use std::collections::BTreeMap;

use coracle_recipes::losses::{Family, Scope};
use coracle_recipes::queue::{
    self, Backoff, Config, Message, MessageId, MessageStatus, Nack, Operation, Outcome, Overflow,
    QueueReceiveOptions, Receipt, Receipts, Receive, Send,
};
use coracle_store::{Attach, Millis, Revision};
use coracle_test_support::property;
use proptest::collection::vec;
use proptest::prelude::*;

use crate::driver::{Driver, message};

const QUEUE: &str = "q";
const SECOND: u64 = 1_000;
const VISIBILITY: u64 = 4 * SECOND;
const MOST: u32 = 2;

#[derive(Debug, Clone)]
enum Step {
    /// Sends messages, each with an optional dedup ID and an optional TTL in seconds.
    Send(Vec<(Option<u8>, Option<u64>)>),
    Receive(u32),
    /// Acknowledges the nth receipt ever issued, counting from the newest.
    Ack(usize),
    Nack {
        delivery: usize,
        fatal: bool,
        counted: bool,
    },
    Redrive(u32),
    Purge(bool),
    Seconds(u64),
    Restart,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let message = (prop::option::weighted(0.4, 0..3_u8), prop::option::weighted(0.2, 1..9_u64));
    let step = prop_oneof![
        10 => vec(message, 1..4).prop_map(Step::Send),
        8 => (1..4_u32).prop_map(Step::Receive),
        5 => (0..9_usize).prop_map(Step::Ack),
        5 => (0..9_usize, prop::bool::weighted(0.2), prop::bool::weighted(0.7))
            .prop_map(|(n, fatal, counted)| Step::Nack { delivery: n, fatal, counted }),
        2 => (1..4_u32).prop_map(Step::Redrive),
        1 => any::<bool>().prop_map(Step::Purge),
        6 => (1..7_u64).prop_map(Step::Seconds),
        1 => Just(Step::Restart),
    ];
    vec(step, 1..60)
}

fn config() -> impl Strategy<Value = Config> {
    let backoff = (0..4_u64, 1..9_u64, 1..4_u32).prop_map(|(min, more, factor)| Backoff {
        min: Millis(min * SECOND),
        max: Millis((min + more) * SECOND),
        factor,
    });
    let overflow = prop_oneof![Just(Overflow::Reject), Just(Overflow::DropOldest)];
    (prop::option::of(1..6_u64), overflow, 1..9_u64, 5..30_u64, prop::option::of(backoff)).prop_map(
        |(max_length, overflow, window, retention, retry)| Config {
            visibility: Millis(VISIBILITY),
            max_deliveries: MOST,
            max_length,
            overflow,
            dedup_window: Millis(window * SECOND),
            retention: Millis(retention * SECOND),
            retry,
            ..Config::default()
        },
    )
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Ready,
    Delayed(u64),
    Flight { delivery: u64, until: u64 },
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Sent {
    id: MessageId,
    at: u64,
    expires: Option<u64>,
    deliveries: u32,
    state: State,
}

#[derive(Debug, Clone)]
struct Model {
    config: Config,
    now: u64,
    /// The messages in send order.
    messages: Vec<Sent>,
    /// The original IDs of the dead letters, in the order in which they were dead-lettered.
    dead: Vec<MessageId>,
    dropped: u64,
    /// The message and the end of the window for each dedup ID.
    known: BTreeMap<u8, (MessageId, u64)>,
}

impl Model {
    fn current(&self, receipt: Receipt) -> Option<usize> {
        let is_it = |sent: &Sent| {
            sent.id == receipt.id
                && matches!(sent.state, State::Flight { delivery, .. } if delivery == receipt.delivery.0)
        };
        self.messages.iter().position(is_it)
    }

    /// Makes space for one more message. Returns false if none can be evicted.
    fn make_place(&mut self) -> bool {
        while self.config.max_length.is_some_and(|most| self.messages.len() as u64 >= most) {
            let oldest = self.messages.iter().position(|sent| sent.state == State::Ready);
            let Some(oldest) = oldest.filter(|_| self.config.overflow == Overflow::DropOldest) else {
                return false;
            };
            self.dead.push(self.messages.remove(oldest).id);
        }
        true
    }

    fn fail(&mut self, at: usize, fatal: bool, counted: bool) {
        let sent = &mut self.messages[at];
        sent.deliveries -= u32::from(!counted);
        let wait =
            self.config.retry.filter(|_| counted).map_or(0, |it| it.jittered(sent.id, sent.deliveries).0);
        let end = sent.expires.unwrap_or(u64::MAX).min(sent.at + self.config.retention.0);
        let is_too_late = wait > 0 && end <= self.now + wait;

        if sent.expires.is_some_and(|end| end <= self.now) {
            self.messages.remove(at);
            self.dropped += 1;
        } else if fatal || is_too_late || (counted && sent.deliveries >= MOST) {
            self.dead.push(sent.id);
            self.messages.remove(at);
        } else {
            sent.state = if wait > 0 { State::Delayed(self.now + wait) } else { State::Ready };
        }
    }

    /// Advances one second. Delays end first, then visibility timeouts, then the retention, and then TTLs.
    fn second(&mut self) {
        self.now += SECOND;
        let now = self.now;
        for sent in &mut self.messages {
            if matches!(sent.state, State::Delayed(until) if until <= now) {
                sent.state = State::Ready;
            }
        }
        let late = |sent: &Sent| matches!(sent.state, State::Flight { until, .. } if until <= now);
        while let Some(at) = self.messages.iter().position(late) {
            self.fail(at, false, true);
        }
        let retention = self.config.retention.0;
        let before = self.messages.len();
        self.messages.retain(|sent| sent.at + retention > now);
        self.known.retain(|_, (_, until)| *until > now);
        self.messages.retain(|sent| {
            sent.expires.is_none_or(|end| end > now) || matches!(sent.state, State::Flight { .. })
        });
        self.dropped += (before - self.messages.len()) as u64;
    }
}

struct Run {
    driver: Driver,
    model: Model,
    receipts: Vec<Receipt>,
}

impl Run {
    fn queue(&mut self, operation: Operation) -> Option<Outcome> {
        match self.driver.run(&coracle_recipes::Operation::Queue(operation)) {
            Ok(coracle_recipes::Outcome::Queue(outcome)) => Some(outcome),
            Ok(other) => panic!("{other:?}"),
            Err(_) => None,
        }
    }

    fn step(&mut self, step: &Step) -> Result<(), TestCaseError> {
        let receipt = |n: usize| self.receipts.iter().rev().nth(n).copied();
        let of = |receipt: Receipt| Receipts { queue: QUEUE.into(), receipts: vec![receipt], all: true };
        match step {
            Step::Send(messages) => self.send(messages)?,
            Step::Receive(max) => self.receive(*max)?,
            Step::Ack(n) => {
                let Some(receipt) = receipt(*n) else { return Ok(()) };
                let at = self.model.current(receipt);
                prop_assert_eq!(self.queue(Operation::Ack(of(receipt))).is_some(), at.is_some());
                at.map(|at| self.model.messages.remove(at));
            }
            Step::Nack { delivery: n, fatal, counted } => {
                let Some(receipt) = receipt(*n) else { return Ok(()) };
                let at = self.model.current(receipt);
                let nack = Nack { fatal: *fatal, uncounted: !counted, ..Nack::default() };
                prop_assert_eq!(self.queue(Operation::Nack(of(receipt), nack)).is_some(), at.is_some());
                if let Some(at) = at {
                    self.model.fail(at, *fatal, *counted);
                }
            }
            Step::Redrive(limit) => {
                let limit = *limit as usize;
                let most = u32::try_from(limit).unwrap();
                let moved = self.queue(Operation::Redrive {
                    queue: QUEUE.into(),
                    to: None,
                    limit: most,
                    after: None,
                });
                let back = self.model.dead.len().min(limit);
                prop_assert!(matches!(moved, Some(Outcome::Redriven(moved, _)) if moved == back as u64));
                self.model.dead.drain(..back);
                for number in 0..u32::try_from(back).unwrap() {
                    let id = MessageId { revision: self.driver.store.revision(), number };
                    let at = self.model.now;
                    self.model.messages.push(Sent {
                        id,
                        at,
                        expires: None,
                        deliveries: 0,
                        state: State::Ready,
                    });
                }
            }
            Step::Purge(in_flight) => {
                self.queue(Operation::Purge {
                    queue: QUEUE.into(),
                    until: Revision(u64::MAX),
                    in_flight: *in_flight,
                })
                .unwrap();
                let remains = |sent: &Sent| !in_flight && matches!(sent.state, State::Flight { .. });
                self.model.messages.retain(remains);
            }
            Step::Seconds(count) => {
                for _ in 0..*count {
                    self.model.second();
                    self.driver.wait(SECOND);
                }
            }
            Step::Restart => self.driver.restart(),
        }
        self.check()
    }

    fn send(&mut self, messages: &[(Option<u8>, Option<u64>)]) -> Result<(), TestCaseError> {
        let message = |(dedup, ttl): &(Option<u8>, Option<u64>)| Message {
            ttl: ttl.map(|ttl| Millis(ttl * SECOND)),
            dedup_id: dedup.map(|id| id.to_string().into()),
            ..message()
        };
        let wanted = messages.iter().map(message).collect();
        let wanted = Send {
            queue: QUEUE.into(),
            messages: wanted,
            attach: Attach::None,
            generation: None,
            replaces: None,
        };
        let outcome = self.queue(Operation::Send(wanted));
        let mut after = self.model.clone();
        let mut answers = match &outcome {
            Some(Outcome::Sent(sent)) => sent.iter(),
            _ => [].iter(),
        };
        for (dedup, ttl) in messages {
            let answer = answers.next();
            if let Some((id, _)) = dedup.and_then(|id| after.known.get(&id)) {
                prop_assert!(answer.is_none_or(|sent| sent.duplicate && sent.id == *id), "{answer:?}");
                continue;
            }
            if !after.make_place() {
                prop_assert!(outcome.is_none(), "all of it or nothing: {outcome:?}");
                return Ok(());
            }
            // Refused for what comes later in the batch: then the id is nobody's.
            let id = answer.map_or(MessageId { revision: Revision(0), number: 0 }, |sent| sent.id);
            prop_assert!(answer.is_none_or(|sent| !sent.duplicate));
            let at = after.now;
            let expires = ttl.map(|ttl| after.now + ttl * SECOND);
            after.messages.push(Sent { id, at, expires, deliveries: 0, state: State::Ready });
            if let Some(dedup) = dedup {
                after.known.insert(*dedup, (id, after.now + after.config.dedup_window.0));
            }
        }
        prop_assert!(outcome.is_some(), "there was room");
        self.model = after;
        Ok(())
    }

    fn receive(&mut self, max: u32) -> Result<(), TestCaseError> {
        let terms =
            QueueReceiveOptions { max, visibility: None, bound: false, at_most_once: false, node: None };
        let receive = Receive {
            queue: QUEUE.into(),
            terms,
            attach: Attach::None,
            wait: false,
            acks: Vec::new(),
            owner: None,
        };
        let Some(Outcome::Delivered(delivered)) = self.queue(Operation::Receive(receive)) else {
            panic!("refused")
        };
        let revision = self.driver.store.revision().0;
        let now = self.model.now;
        let mut expected = Vec::new();
        let ready = self.model.messages.iter_mut().filter(|sent| sent.state == State::Ready);
        for sent in ready.take(max as usize) {
            sent.deliveries += 1;
            sent.state = State::Flight { delivery: revision, until: now + VISIBILITY };
            expected.push((sent.id, sent.deliveries));
        }
        let seen: Vec<_> =
            delivered.messages.iter().map(|message| (message.id, message.deliveries)).collect();
        prop_assert_eq!(seen, expected);
        let receipts = delivered.messages.iter();
        self.receipts.extend(receipts.map(|message| Receipt { id: message.id, delivery: message.delivery }));
        Ok(())
    }

    fn check(&self) -> Result<(), TestCaseError> {
        let view = self.driver.store.view();
        let wanted = queue::MessageQuery { state: None, after: None, limit: 1_000 };
        let seen = queue::messages(view, QUEUE, &wanted).into_iter().map(|item| {
            let state = match item.status {
                MessageStatus::Ready => State::Ready,
                MessageStatus::Delayed { until, .. } => State::Delayed(until.0),
                MessageStatus::InFlight { until: Some(until), delivery, .. } => {
                    State::Flight { delivery: delivery.0, until: until.0 }
                }
                other => panic!("{other:?}"),
            };
            (item.id, item.deliveries, state)
        });
        let expected = self.model.messages.iter().map(|sent| (sent.id, sent.deliveries, sent.state));
        prop_assert_eq!(seen.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
        let dead = queue::messages(view, "q.dead", &wanted);
        let dead: Vec<_> = dead.iter().map(|item| item.death.as_ref().expect("a death").id).collect();
        prop_assert_eq!(&dead, &self.model.dead, "each dies once, in the order of the deaths");
        prop_assert_eq!(queue::read(view, QUEUE).unwrap().dropped, self.model.dropped);
        Ok(())
    }
}

proptest! {
    #![proptest_config(property::runs(300))]

    #[test]
    fn bounded_queue_agrees_with_the_model(config in config(), steps in steps()) {
        let mut driver = Driver::new();
        let configure = Operation::Configure(QUEUE.into(), Some(config.clone()));
        driver.run(&coracle_recipes::Operation::Queue(configure)).unwrap();
        let messages = Vec::new();
        let dead = Vec::new();
        let known = BTreeMap::new();
        let model = Model { config, now: driver.now.0, messages, dead, dropped: 0, known };
        let mut run = Run { driver, model, receipts: Vec::new() };
        for step in &steps {
            run.step(step)?;
        }
        for name in [QUEUE, "q.dead"] {
            run.queue(Operation::Purge { queue: name.into(), until: Revision(u64::MAX), in_flight: true }).unwrap();
        }
        run.queue(Operation::Configure(QUEUE.into(), None)).unwrap();
        run.driver.dismiss(&Scope::Prefix(Family::Queues, "".into()));
        run.driver.wait(10 * SECOND);
        prop_assert_eq!(run.driver.store.due(), None, "no timers");
        prop_assert_eq!(run.driver.store.live_bytes(), 0, "no ghosts");
    }
}

/// The `configured` flag is stored with the counts, which are created and deleted with the messages.
#[test]
fn configuration_applies_to_empty_and_nonempty_queues() {
    let queue = |driver: &mut Driver, operation| driver.run(&coracle_recipes::Operation::Queue(operation));
    let send = |driver: &mut Driver| {
        let send = Send {
            queue: QUEUE.into(),
            messages: vec![message()],
            attach: Attach::None,
            generation: None,
            replaces: None,
        };
        queue(driver, Operation::Send(send)).is_ok()
    };
    for before in [0, 1] {
        for restarts in [false, true] {
            let mut driver = Driver::new();
            (0..before).for_each(|_| assert!(send(&mut driver)));
            let short = Config { max_length: Some(2), ..Config::default() };
            queue(&mut driver, Operation::Configure(QUEUE.into(), Some(short))).unwrap();
            if restarts {
                driver.restart();
            }
            (before..2).for_each(|_| assert!(send(&mut driver), "not full"));
            assert!(!send(&mut driver), "full");
            queue(&mut driver, Operation::Configure(QUEUE.into(), None)).unwrap();
            assert!(send(&mut driver), "an ordinary queue again");
            queue(
                &mut driver,
                Operation::Purge { queue: QUEUE.into(), until: Revision(u64::MAX), in_flight: true },
            )
            .unwrap();
            assert_eq!(driver.store.live_bytes(), 0, "no ghosts");
        }
    }
}
