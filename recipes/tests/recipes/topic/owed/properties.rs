//! Runs random histories in which no limit of a topic is set, in a small quota and over weeks of log time.
//!
//! Every accepted message must reach every subscription, nothing handled may stay for ever, and the state must stay
//! within the bound that `docs/operations/sizing.md` states.

use std::collections::BTreeSet;

use coracle_recipes::queue::{self, QueueReceiveOptions};
use coracle_test_support::property;
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

const QUOTA: u64 = MIB;
const TOPICS: [&str; 2] = ["a.x", "a.y"];
const KEYS: [&str; 2] = ["k", "rare"];
/// The subject and the filter of each plain subscription.
const PLAIN: [(&str, Option<&str>); 4] =
    [("a.x", None), ("a.x", Some("rare")), ("a.*", None), ("a.>", Some("k"))];
/// Each of these queues gets all messages. The first has a `max_length`.
const QUEUES: [&str; 4] = ["short", "q1", "q2", "q3"];

type Id = (Box<str>, u64);

#[derive(Debug, Clone)]
enum Step {
    Publish {
        topic: usize,
        key: usize,
        count: usize,
        bytes: usize,
    },
    /// Receives up to `max` messages, and settles them or lets them time out.
    Work {
        reader: usize,
        max: u64,
        how: Option<Settle>,
    },
    /// Takes up to `max` messages, or keeps them in flight so that their group is blocked.
    Take {
        queue: usize,
        max: u32,
        is_done: bool,
    },
    Wait(u64),
    Restart,
    Restore,
}

fn step() -> impl Strategy<Value = Step> {
    let how = prop_oneof![
        4 => Just(Some(Settle::Ack)),
        2 => Just(Some(give_up())),
        1 => Just(Some(Settle::Nack(Nack { delay: Millis(500), ..Nack::default() }))),
        1 => Just(None),
    ];
    prop_oneof![
        6 => (0..2usize, 0..2usize, 1..8usize, prop_oneof![Just(1), Just(200_000)])
            .prop_map(|(topic, key, count, bytes)| Step::Publish { topic, key, count, bytes }),
        6 => (0..PLAIN.len(), 1..8u64, how).prop_map(|(reader, max, how)| Step::Work { reader, max, how }),
        3 => (0..QUEUES.len(), 1..8u32, any::<bool>()).prop_map(|(queue, max, is_done)| Step::Take { queue, max, is_done }),
        4 => prop_oneof![Just(20), Just(60_000), Just(2 * DAY), Just(15 * DAY)].prop_map(Step::Wait),
        1 => prop_oneof![Just(Step::Restart), Just(Step::Restore)],
    ]
}

struct History {
    driver: Driver,
    /// The messages that each plain subscription, and then each queue, has yet to finish with.
    owed: Vec<BTreeSet<Id>>,
    accepted: u64,
}

fn plain(reader: usize) -> SubscriptionName {
    name(PLAIN[reader].0, &format!("s{reader}"))
}

impl History {
    fn new(level: FeatureLevel) -> Self {
        let mut driver = with_quota(level, QUOTA);
        for (reader, (_, filter)) in PLAIN.into_iter().enumerate() {
            let dead_letter = Some("dead".into());
            let change =
                SettingsChange { dead_letter, max_deliveries: Some(0), ..filter.map_or_default(filtered) };
            declare(&mut driver, &plain(reader), change);
        }

        for queue in QUEUES {
            let max_length = (queue == "short").then_some(2);
            let config = queue::Config { max_length, max_deliveries: 0, ..queue::Config::default() };
            driver.run(&queue::Operation::Configure(queue.into(), Some(config)).into()).unwrap();
            let change = SettingsChange { forward_to: Some(queue.into()), ..SettingsChange::default() };
            declare(&mut driver, &name("a.*", queue), change);
        }
        Self { driver, owed: vec![BTreeSet::new(); PLAIN.len() + QUEUES.len()], accepted: 0 }
    }

    fn run(&mut self, step: Step) {
        match step {
            Step::Publish { topic, key, count, bytes } => {
                (0..count).for_each(|_| self.publish(TOPICS[topic], KEYS[key], bytes));
            }
            Step::Work { reader, max, how } => self.work(reader, max, how.as_ref()),
            Step::Take { queue, max, is_done } => self.take(queue, max, is_done),
            Step::Wait(millis) => self.driver.wait(millis),
            Step::Restart => self.driver.restart(),
            Step::Restore => self.driver.restore(),
        }

        let deliveries = self.accepted * self.owed.len() as u64;
        assert!(self.driver.store.live_bytes() <= QUOTA * 9 / 4 + 6 * MIB + 1024 * deliveries);
    }

    fn publish(&mut self, topic: &str, key: &str, bytes: usize) {
        let Ok(seq) = publish_draft(&mut self.driver, topic, draft(key, bytes)) else { return };
        self.accepted += 1;
        for (reader, owed) in self.owed.iter_mut().enumerate() {
            let matches = |(subject, filter): &(&str, Option<&str>)| {
                topic::covers(subject, topic) && filter.is_none_or(|filter| filter == key)
            };
            if PLAIN.get(reader).is_none_or(matches) {
                owed.insert((topic.into(), seq));
            }
        }
    }

    fn work(&mut self, reader: usize, max: u64, how: Option<&Settle>) {
        let name = plain(reader);
        let deliveries = receive(&mut self.driver, &name, max).deliveries;
        let Some(how) = how else { return };

        for delivery in deliveries {
            let dead = subscription(&self.driver, &name).dead;
            settle(&mut self.driver, &name, &delivery, how.clone());
            if *how == Settle::Ack || subscription(&self.driver, &name).dead > dead {
                assert!(self.owed[reader].remove(&(delivery.topic, delivery.receipt.position.seq)));
            }
        }
    }

    fn take(&mut self, queue: usize, max: u32, at_most_once: bool) {
        let receive = queue::Receive {
            queue: QUEUES[queue].into(),
            terms: QueueReceiveOptions { max, visibility: None, bound: false, at_most_once, node: None },
            attach: Attach::None,
            wait: false,
            acks: Vec::new(),
            owner: None,
        };
        let outcome = self.driver.run(&queue::Operation::Receive(receive).into()).unwrap();
        let Outcome::Queue(queue::Outcome::Delivered(delivered)) = outcome else { panic!("{outcome:?}") };

        for source in delivered.messages.into_iter().filter(|_| at_most_once).filter_map(|it| it.source) {
            assert!(self.owed[PLAIN.len() + queue].remove(&(source.topic, source.seq)));
        }
    }

    /// Consumes everything, and returns how many messages never arrived.
    fn drain(&mut self) -> usize {
        let missing = |history: &Self| history.owed.iter().map(BTreeSet::len).sum();
        loop {
            let before: usize = missing(self);
            pass(&mut self.driver, 60_000);
            (0..PLAIN.len()).for_each(|reader| self.work(reader, 100, Some(&Settle::Ack)));
            (0..QUEUES.len()).for_each(|queue| self.take(queue, 100, true));
            if missing(self) == before {
                return before;
            }
        }
    }
}

proptest! {
    #![proptest_config(property::runs(40))]

    #[test]
    fn nothing_is_lost_and_the_state_is_bounded(steps in vec(step(), 1..60)) {
        let mut history = History::new(FeatureLevel::NEWEST);
        for step in steps {
            history.run(step);
        }
        prop_assert_eq!(history.drain(), 0);

        let driver = &mut history.driver;
        pass(driver, 2 * DAY);
        driver.store.check_invariants().unwrap();
        prop_assert_eq!(TOPICS.map(|topic| retained(driver, topic)), [0; 2]);

        let readers = || (0..PLAIN.len()).map(|reader| subscription(driver, &plain(reader)));
        prop_assert_eq!(readers().map(|it| it.gaps).sum::<u64>(), 0);
        prop_assert_eq!(readers().map(|it| it.dead).sum::<u64>(), retained(driver, "dead"));
        prop_assert_eq!((0..PLAIN.len()).map(|reader| lost(driver, &plain(reader))).sum::<u64>(), 0);
    }
}

#[test]
fn the_same_check_finds_the_losses_of_level_12() {
    let mut history = History::new(FeatureLevel::MERGED_FORWARDING);
    history.run(Step::Publish { topic: 0, key: 0, count: 5, bytes: 1 });
    history.run(Step::Wait(2 * DAY));
    assert!(history.drain() > 0);
}
