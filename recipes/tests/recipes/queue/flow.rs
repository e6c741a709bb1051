//! Tests of flow control: random operations against a model of the limits, and queues with many groups.

use std::collections::{BTreeMap, BTreeSet};

use coracle_recipes::queue::{
    self, Config, Delivery, FlowChange, Message, MessageId, Nack, Operation, Outcome, QueueReceiveOptions,
    RateChange, Receipt, Receipts, Receive, Send,
};
use coracle_recipes::rate::Rate;
use coracle_store::{Action, Attach, FeatureLevel, Millis, Rejection};
use coracle_test_support::property;
use proptest::collection::vec;
use proptest::prelude::*;

use crate::driver::{Driver, DriverError, message};

fn run(driver: &mut Driver, operation: Operation) -> Outcome {
    match driver.run(&operation.into()) {
        Ok(coracle_recipes::Outcome::Queue(outcome)) => outcome,
        other => panic!("{other:?}"),
    }
}

fn configure(change: FlowChange) -> Operation {
    let config = Config { max_deliveries: 0, visibility: Millis(3_600_000), ..Config::default() };
    Operation::ConfigureFlow { queue: "q".into(), config: config.into(), flow: change }
}

fn send(driver: &mut Driver, messages: Vec<Message>) -> queue::Sent {
    match run(
        driver,
        Operation::Send(Send {
            queue: "q".into(),
            messages,
            attach: Attach::None,
            generation: None,
            replaces: None,
        }),
    ) {
        Outcome::Sent(sent) => sent[0],
        other => panic!("{other:?}"),
    }
}

fn in_group(group: Option<usize>) -> Message {
    Message { group: group.map(|group| format!("g{group}").into()), ..message() }
}

fn receive(driver: &mut Driver) -> Option<Delivery> {
    let terms =
        QueueReceiveOptions { max: 1, visibility: None, bound: false, at_most_once: false, node: None };
    let receive =
        Receive { queue: "q".into(), terms, attach: Attach::None, wait: false, acks: vec![], owner: None };
    match run(driver, Operation::Receive(receive)) {
        Outcome::Delivered(mut delivered) => delivered.messages.pop(),
        other => panic!("{other:?}"),
    }
}

fn receipts(receipt: Receipt) -> Receipts {
    Receipts { queue: "q".into(), receipts: vec![receipt], all: true }
}

fn receipt(delivery: &Delivery) -> Receipt {
    Receipt { id: delivery.id, delivery: delivery.delivery }
}

#[derive(Debug, Clone)]
enum Step {
    Send { group: Option<usize>, dedup_id: Option<u8> },
    Receive,
    Ack(usize),
    Nack(usize, u64),
    Remove(usize),
    Tick(u64),
    Limits { fair: bool, group_concurrency: u32, max_in_flight: u32 },
}

fn limits() -> impl Strategy<Value = Step> {
    (any::<bool>(), 0..4u32, prop_oneof![Just(0), 1..6u32]).prop_map(
        |(fair, group_concurrency, max_in_flight)| Step::Limits { fair, group_concurrency, max_in_flight },
    )
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        14 => (prop::option::weighted(0.8, 0..4usize), prop::option::weighted(0.3, 0..3u8))
            .prop_map(|(group, dedup_id)| Step::Send { group, dedup_id }),
        16 => Just(Step::Receive),
        7 => any::<usize>().prop_map(Step::Ack),
        4 => (any::<usize>(), prop_oneof![Just(0), 1..900u64]).prop_map(|(n, delay)| Step::Nack(n, delay)),
        1 => any::<usize>().prop_map(Step::Remove),
        5 => (1..700u64).prop_map(Step::Tick),
        1 => limits(),
    ]
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum State {
    Waiting,
    InFlight(Receipt),
    Backoff { until: u64, is_active: bool },
}

#[derive(Default)]
struct Model {
    messages: BTreeMap<MessageId, (Option<usize>, State)>,
    dedup: BTreeMap<u8, MessageId>,
    fair: bool,
    group_concurrency: usize,
    max_in_flight: usize,
    /// In thousandths of a token, for a rate of 7 per second and a burst of 3.
    tokens: Option<u64>,
    /// For each group that could be served, the others that have been served since.
    overtaken_by: BTreeMap<Option<usize>, BTreeSet<Option<usize>>>,
}

impl Model {
    /// The oldest waiting message of each group that is below its limit.
    fn candidates(&self) -> BTreeMap<Option<usize>, MessageId> {
        let is_active =
            |state: &State| matches!(state, State::InFlight(_) | State::Backoff { is_active: true, .. });
        let active = |group| self.messages.values().filter(|it| it.0 == group && is_active(&it.1)).count();
        let has_room = |group: Option<usize>| {
            group.is_none() || self.group_concurrency == 0 || active(group) < self.group_concurrency
        };
        let waiting = self.messages.iter().rev().filter(|(_, it)| it.1 == State::Waiting && has_room(it.0));
        waiting.map(|(id, it)| (it.0, *id)).collect()
    }

    fn in_flight(&self) -> Vec<Receipt> {
        let receipt =
            |it: &(_, State)| if let State::InFlight(receipt) = it.1 { Some(receipt) } else { None };
        self.messages.values().filter_map(receipt).collect()
    }

    fn receive(&mut self, delivery: Option<Delivery>) {
        let candidates = self.candidates();
        let is_throttled = self.tokens.is_some_and(|tokens| tokens < 1_000)
            || (self.max_in_flight > 0 && self.in_flight().len() >= self.max_in_flight);
        assert_eq!(delivery.is_none(), is_throttled || candidates.is_empty());
        let Some(delivery) = delivery else { return };
        let group = self.messages[&delivery.id].0;
        assert_eq!(candidates.get(&group), Some(&delivery.id));
        assert!(self.fair || candidates.values().min() == Some(&delivery.id));
        self.overtaken_by.remove(&group);
        for other in candidates.keys().filter(|other| **other != group && self.fair) {
            assert!(
                self.overtaken_by.entry(*other).or_default().insert(group),
                "{group:?} twice before {other:?}"
            );
        }
        self.messages.insert(delivery.id, (group, State::InFlight(receipt(&delivery))));
        self.dedup.retain(|_, id| *id != delivery.id);
        self.tokens = self.tokens.map(|tokens| tokens - 1_000);
    }

    fn apply(&mut self, driver: &mut Driver, step: &Step) {
        let in_flight = |n: usize| self.in_flight().into_iter().cycle().nth(n % 100);
        match *step {
            Step::Send { group, dedup_id } => {
                let message =
                    Message { dedup_id: dedup_id.map(|id| id.to_string().into()), ..in_group(group) };
                let sent = send(driver, vec![message]);
                let known = dedup_id.and_then(|id| self.dedup.get(&id).copied());
                assert_eq!(sent.duplicate.then_some(sent.id), known);
                self.messages.entry(sent.id).or_insert((group, State::Waiting));
                self.dedup.extend(dedup_id.map(|id| (id, sent.id)));
            }
            Step::Receive => self.receive(receive(driver)),
            Step::Ack(n) => {
                let Some(receipt) = in_flight(n) else { return };
                run(driver, Operation::Ack(receipts(receipt)));
                self.messages.remove(&receipt.id);
            }
            Step::Nack(n, delay) => {
                let Some(receipt) = in_flight(n) else { return };
                run(
                    driver,
                    Operation::Nack(
                        receipts(receipt),
                        Nack { delay: Some(Millis(delay)), ..Nack::default() },
                    ),
                );
                let backoff =
                    State::Backoff { until: driver.now.0 + delay, is_active: self.group_concurrency == 1 };
                self.messages.get_mut(&receipt.id).unwrap().1 =
                    if delay == 0 { State::Waiting } else { backoff };
            }
            Step::Remove(n) => {
                let Some(&id) = self.messages.keys().cycle().nth(n % 100) else { return };
                run(driver, Operation::Remove("q".into(), id));
                self.overtaken_by.remove(&self.messages.remove(&id).unwrap().0);
                self.dedup.retain(|_, other| *other != id);
            }
            Step::Tick(millis) => {
                driver.wait(millis);
                self.tokens = self.tokens.map(|tokens| (tokens + 7 * millis).min(3_000));
                for (_, state) in self.messages.values_mut() {
                    if matches!(state, State::Backoff { until, .. } if *until <= driver.now.0) {
                        *state = State::Waiting;
                    }
                }
            }
            Step::Limits { fair, group_concurrency, max_in_flight } => {
                let change = FlowChange {
                    fair: Some(fair),
                    group_concurrency: Some(group_concurrency),
                    max_in_flight: Some(max_in_flight),
                    ..FlowChange::default()
                };
                run(driver, configure(change));
                self.overtaken_by.retain(|_, _| fair);
                self.fair = fair;
                self.group_concurrency = group_concurrency as usize;
                self.max_in_flight = max_in_flight as usize;
            }
        }
    }
}

proptest! {
    #![proptest_config(property::runs(150))]

    #[test]
    fn a_receive_gets_the_message_that_the_limits_and_the_order_allow(
        first in limits(), has_rate in any::<bool>(), steps in vec(step(), 1..120),
    ) {
        let mut driver = Driver::new();
        let rate = has_rate.then_some(RateChange::To(Rate { count: 7, period: Millis(1_000), burst: 3 }));
        run(&mut driver, configure(FlowChange { rate, dedup_while_waiting: Some(true), ..FlowChange::default() }));
        let mut model = Model { tokens: has_rate.then_some(3_000), ..Model::default() };
        for step in [first].iter().chain(&steps) {
            model.apply(&mut driver, step);
            let candidates = model.candidates();
            model.overtaken_by.retain(|group, _| candidates.contains_key(group));
                        let counts = queue::read(driver.store.view(), "q").unwrap();
            let ungrouped = model.messages.values().filter(|it| **it == (None, State::Waiting)).count();
            prop_assert_eq!(counts.ready, (candidates.keys().flatten().count() + ungrouped) as u64);
            prop_assert_eq!(counts.in_flight, model.in_flight().len() as u64);
            prop_assert_eq!(counts.ready + counts.blocked + counts.delayed + counts.in_flight, model.messages.len() as u64);
        }
        for id in model.messages.keys() {
            run(&mut driver, Operation::Remove("q".into(), *id));
        }
        prop_assert_eq!(driver.store.view().scan(queue::RESOURCE_TYPE, &[]).count(), 2, "the configuration and the counts");
        prop_assert_eq!(driver.store.due(), None);
    }
}

#[test]
fn a_quiet_group_behind_three_busy_ones_is_served_fourth_instead_of_last() {
    let order = |fair| configure(FlowChange { fair: Some(fair), ..FlowChange::default() });
    for (before, after, expected) in
        [(false, false, 91), (true, true, 4), (false, true, 4), (true, false, 91)]
    {
        let mut driver = Driver::new();
        run(&mut driver, order(before));
        send(&mut driver, (0..90).map(|n| in_group(Some(n / 30))).collect());
        let quiet = send(&mut driver, vec![in_group(Some(9))]).id;
        run(&mut driver, order(after));
        let place = (1..=91).find(|_| {
            let delivery = receive(&mut driver).unwrap();
            run(&mut driver, Operation::Ack(receipts(receipt(&delivery))));
            delivery.id == quiet
        });
        assert_eq!(place, Some(expected));
    }
}

#[test]
fn a_new_group_concurrency_reaches_more_groups_than_one_entry_can_review() {
    const GROUPS: usize = 700;
    let mut driver = Driver::new();
    let concurrency =
        |limit| configure(FlowChange { group_concurrency: Some(limit), ..FlowChange::default() });
    let ready = |driver: &Driver| queue::read(driver.store.view(), "q").unwrap().ready;
    run(&mut driver, concurrency(1));
    for _ in 0..2 {
        send(&mut driver, (0..GROUPS).map(|n| in_group(Some(n))).collect());
    }
    assert_eq!(std::iter::from_fn(|| receive(&mut driver)).count(), GROUPS);
    run(&mut driver, concurrency(2));
    assert!(ready(&driver) < GROUPS as u64);
    (0..5).for_each(|_| driver.wait(1));
    assert_eq!(ready(&driver), GROUPS as u64);
    // The lower limit holds for the groups that have not been reviewed yet, too.
    run(&mut driver, concurrency(1));
    assert!(ready(&driver) > 0);
    assert_eq!(receive(&mut driver), None);
}

#[test]
fn urgent_messages_without_a_group_do_not_starve_the_others_without_one() {
    let mut driver = Driver::new();
    let config = Config { kind: queue::Kind::Priority, ..Config::default() };
    let flow = FlowChange { fair: Some(true), group_concurrency: Some(0), ..FlowChange::default() };
    run(&mut driver, Operation::ConfigureFlow { queue: "q".into(), config: config.into(), flow });
    send(&mut driver, (0..10).map(|n| in_group(Some(n % 2))).collect());
    let low = send(&mut driver, vec![message()]).id;
    let mut after_an_urgent_one = || {
        send(&mut driver, vec![Message { priority: 9, ..message() }]);
        assert_eq!(receive(&mut driver).unwrap().priority, 9);
        receive(&mut driver).unwrap().id
    };
    assert!((0..3).any(|_| after_an_urgent_one() == low));
}

#[test]
fn concurrent_messages_of_a_group_get_their_last_delivery_in_turn() {
    let mut driver = Driver::new();
    let config = Config { max_deliveries: 3, visibility: Millis(1_000), ..Config::default() };
    let flow = FlowChange { group_concurrency: Some(5), ..FlowChange::default() };
    run(&mut driver, Operation::ConfigureFlow { queue: "q".into(), config: config.into(), flow });
    send(&mut driver, vec![in_group(Some(0)); 4]);
    let rounds = [(); 3].map(|()| {
        driver.wait(1_000);
        std::iter::from_fn(|| receive(&mut driver)).count()
    });
    assert_eq!(rounds, [4, 4, 1]);
}

#[test]
fn flow_control_is_rejected_until_the_level_is_raised() {
    let mut driver = Driver::at(FeatureLevel::WAITER_EVICTION);
    let operation = configure(FlowChange { fair: Some(true), ..FlowChange::default() });
    assert_eq!(driver.run(&operation.clone().into()), Err(DriverError::Store(Rejection::Malformed)));
    driver.action(Action::RaiseLevel(FeatureLevel::NEWEST)).unwrap();
    run(&mut driver, operation);
}

#[test]
fn reconfiguring_needs_its_level_and_keeps_a_pause() {
    let mut driver = Driver::at(FeatureLevel::HISTORY_ARCHIVE);
    let operation = Operation::Reconfigure("q".into(), Box::default(), FlowChange::default());
    assert_eq!(driver.run(&operation.clone().into()), Err(DriverError::Store(Rejection::Malformed)));
    driver.action(Action::RaiseLevel(FeatureLevel::NEWEST)).unwrap();
    for is_paused in [true, false] {
        run(&mut driver, Operation::Pause { queue: "q".into(), is_paused });
        run(&mut driver, operation.clone());
        assert_eq!(queue::config(driver.store.view(), "q").paused, is_paused);
    }
}
