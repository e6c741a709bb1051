//! Tests that calls which share an entry have the results that they would have had alone.

use coracle_recipes::queue::{self, BarrierQueueConfig, Config, Kind, Message, QueueReceiveOptions, Send};
use coracle_recipes::topic::{self, NewTopicMessage, Publish};
use coracle_recipes::{Operation, Outcome, Recipes};
use coracle_store::command::KeyedOperation;
use coracle_store::limits::IDEMPOTENCY_MS;
use coracle_store::{
    Action, Attach, Command, ContentType, FeatureLevel, IdempotencyKey, Millis, Principal, Rejection, Reply,
    Store, Timestamp, Value,
};
use coracle_test_support::property;
use proptest::prelude::*;

use crate::driver::{Driver, message};

fn keyed(key: usize, operation: &Operation) -> KeyedOperation {
    let coracle_store::Operation::Program(operation) = operation.encode() else { unreachable!() };
    KeyedOperation { idempotency: IdempotencyKey { key: key.to_string().into(), fingerprint: 1 }, operation }
}

fn run_alone(driver: &mut Driver, call: &KeyedOperation) -> Reply {
    driver.command(&Command {
        principal: driver.principal.clone(),
        idempotency: Some(call.idempotency.clone()),
        guards: Vec::new(),
        action: Action::One(coracle_store::Operation::Program(call.operation.clone())),
    })
}

fn send(message: Message, replaces: Option<bool>) -> Operation {
    let send =
        Send { queue: "q".into(), messages: vec![message], attach: Attach::None, generation: None, replaces };
    queue::Operation::Send(send).into()
}

fn publish(key: Option<Box<str>>, body: Value) -> Operation {
    let content_type = ContentType::Text;
    let message =
        NewTopicMessage { key, ttl: None, headers: Vec::new(), content_type, body, dead: None, trace: None };
    topic::Operation::Publish(Publish { topic: "t".into(), messages: vec![message], expect_last_seq: None })
        .into()
}

/// Sets up the queue `q`, and the topic `t` that forwards into it unless it is a barrier queue.
fn start(config: &Config, max_per_key: Option<u64>) -> Driver {
    let mut driver = Driver::new();
    driver.run(&queue::Operation::Configure("q".into(), Some(config.clone())).into()).unwrap();

    let retention = topic::Retention { max_per_key, ..Default::default() };
    driver.run(&topic::Operation::Configure("t".into(), Some(retention)).into()).unwrap();

    let name = topic::SubscriptionName { subject: "t".into(), name: "s".into() };
    let change = topic::SettingsChange { forward_to: Some("q".into()), ..Default::default() };
    let declared = driver.run(&topic::Operation::Declare { name, change, start: topic::Start::First }.into());
    assert_eq!(declared.is_err(), config.kind == Kind::Barrier);
    driver
}

/// Returns the values that a worker gets, in order.
fn drain(driver: &mut Driver) -> Vec<Value> {
    let terms =
        QueueReceiveOptions { max: 1, visibility: None, bound: false, at_most_once: true, node: None };
    let receive = queue::Receive {
        queue: "q".into(),
        terms,
        attach: Attach::None,
        wait: false,
        acks: Vec::new(),
        owner: None,
    };
    let receive = queue::Operation::Receive(receive).into();

    let mut values = Vec::new();
    for _ in 0..12 {
        driver.wait(400);
        let Ok(Outcome::Queue(queue::Outcome::Delivered(delivered))) = driver.run(&receive) else {
            unreachable!()
        };
        values.extend(delivered.messages.into_iter().map(|message| message.value));
    }
    values
}

fn configs() -> impl Strategy<Value = Config> {
    let barrier = Some(BarrierQueueConfig { size: Some(2), ..Default::default() });
    prop::sample::select(vec![
        Config::default(),
        Config { max_length: Some(3), ..Config::default() },
        Config { kind: Kind::Priority, ..Config::default() },
        Config { kind: Kind::Barrier, barrier, ..Config::default() },
    ])
}

fn operations() -> impl Strategy<Value = Operation> {
    (0..8, any::<u8>(), "[ab]").prop_map(|(kind, byte, name)| {
        let name = Some(Box::from(name));
        let plain = Message { value: vec![byte].into(), ..message() };
        match kind {
            0 => publish(name, plain.value),
            1 => send(Message { group: name, ..plain }, None),
            2 => send(Message { dedup_id: name, ..plain }, None),
            3 => send(Message { dedup_id: name, ..plain }, Some(true)),
            4 => send(Message { priority: byte % 2, ..plain }, None),
            5 => send(Message { delay: Millis(1_000), ..plain }, None),
            _ => send(plain, None),
        }
    })
}

proptest! {
    #![proptest_config(property::runs(64))]

    #[test]
    fn a_worker_cannot_tell_that_calls_shared_an_entry(
        config in configs(),
        max_per_key in prop::option::of(Just(1)),
        operations in prop::collection::vec(operations(), 2..8),
    ) {
        let calls: Vec<_> = operations.iter().enumerate().map(|(key, operation)| keyed(key, operation)).collect();
        let mut apart = start(&config, max_per_key);
        let mut together = start(&config, max_per_key);

        let all_succeed = calls.iter().filter(|call| run_alone(&mut apart, call).result.is_err()).count() == 0;
        let shared = together.action(Action::Combined(calls.clone()));
        prop_assert_eq!(shared.is_ok(), all_succeed);

        // After a success these are retries, and after a rejection the calls' own entries.
        for (position, call) in calls.iter().enumerate() {
            let reply = run_alone(&mut together, call);
            prop_assert_eq!(reply.replayed, all_succeed);
            if let Ok(coracle_store::Outcome::Transaction(applied)) = &shared {
                prop_assert_eq!(reply.result.as_ref(), Ok(&applied.results[position]));
            }
        }

        let received = [&mut together, &mut apart].map(drain);
        if config.kind == Kind::Barrier {
            prop_assert_eq!(received[0].len(), received[1].len());
        } else {
            prop_assert_eq!(&received[0], &received[1]);
        }
    }
}

#[test]
fn an_entry_with_a_used_or_repeated_key_changes_nothing() {
    let mut driver = Driver::new();
    let call = |key| keyed(key, &send(message(), None));
    run_alone(&mut driver, &call(1)).result.unwrap();
    driver.action(Action::Combined(vec![call(2), call(3)])).unwrap();
    let before = driver.store.revision();

    for repeated in 1..=4 {
        let result = driver.action(Action::Combined(vec![call(4), call(repeated)]));
        assert_eq!(result, Err(Rejection::IdempotencyKeyReused));
    }
    assert_eq!(driver.store.revision(), before);
    assert!(!run_alone(&mut driver, &call(4)).replayed);
}

#[test]
fn a_shared_entry_is_malformed_below_level_12() {
    let calls = vec![keyed(1, &send(message(), None))];
    assert_eq!(Driver::at(FeatureLevel(11)).action(Action::Combined(calls)), Err(Rejection::Malformed));
}

#[test]
fn a_shared_entry_evicts_as_many_old_replies_as_its_calls_would() {
    let mut store = Store::new(Box::new(Recipes), FeatureLevel::NEWEST);
    let mut apply = |at, action| {
        let command =
            Command { principal: Principal("ann".into()), idempotency: None, guards: Vec::new(), action };
        store.apply(Timestamp(at), &command.encode()).result.unwrap();
    };
    let call = |key| keyed(key, &send(message(), None));
    let shared = |entry: usize| Action::Combined((100 * entry..100 * (entry + 1)).map(call).collect());

    for entry in 0..10 {
        apply(0, shared(entry));
    }
    for at in (0..IDEMPOTENCY_MS).step_by(1_000) {
        apply(at, Action::Noop);
    }
    apply(IDEMPOTENCY_MS, shared(10));

    let is_kept = |key| store.has_idempotency_key(&Principal("ann".into()), &call(key).idempotency);
    assert_eq!([0, 900, 1_000].map(is_kept), [false, false, true]);
}
