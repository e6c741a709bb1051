//! Tests that the stored replies of receives and sends are short, and that a retry still returns all messages.

use coracle_recipes::queue::{
    self, BarrierQueueConfig, Config, Kind, Message, QueueReceiveOptions, Receipt, Receipts, Send,
};
use coracle_recipes::topic::{self, NewTopicMessage, Publish, Settings, Start, SubscriptionName};
use coracle_recipes::{Operation, Outcome};
use coracle_store::{
    Action, Attach, Command, ContentType, IdempotencyKey, Principal, Rejection, Reply, Table,
};

use crate::driver::{Driver, message};

const BODY_BYTES: usize = 10_000;

/// Runs an operation with the same idempotency key each time.
fn run_once(driver: &mut Driver, operation: &Operation) -> Outcome {
    let reply = run_with_key(driver, "k", operation);
    let Ok(coracle_store::Outcome::Program(bytes)) = reply.result else { panic!("{reply:?}") };
    Outcome::decode(&bytes).unwrap()
}

fn run_with_key(driver: &mut Driver, key: &str, operation: &Operation) -> Reply {
    let idempotency = Some(IdempotencyKey { key: key.into(), fingerprint: 1 });
    let principal = Principal("ann".into());
    let action = Action::One(operation.encode());
    driver.command(&Command { principal, idempotency, guards: Vec::new(), action })
}

fn stored_reply_bytes(driver: &Driver) -> usize {
    let rows = driver.store.rows();
    rows.iter().filter(|row| row.table == Table::Replies).flat_map(|row| &row.value).map(Vec::len).sum()
}

/// Sends two messages, and returns the operation that receives them.
fn receive_two(driver: &mut Driver, at_most_once: bool) -> Operation {
    let messages = b"ab".map(|byte| Message { value: vec![byte; BODY_BYTES].into(), ..message() }).into();
    let send = Send { queue: "q".into(), messages, attach: Attach::None, generation: None, replaces: None };
    driver.run(&Operation::Queue(queue::Operation::Send(send))).unwrap();
    receive_two_from_queue(at_most_once)
}

fn receive_two_from_queue(at_most_once: bool) -> Operation {
    let terms = QueueReceiveOptions { max: 2, visibility: None, bound: false, at_most_once, node: None };
    let receive = queue::Receive {
        queue: "q".into(),
        terms,
        attach: Attach::None,
        wait: false,
        acks: Vec::new(),
        owner: None,
    };
    Operation::Queue(queue::Operation::Receive(receive))
}

#[test]
fn a_retried_receive_gets_the_unsettled_bodies_from_the_queue() {
    let mut driver = Driver::new();
    let receive = receive_two(&mut driver, false);
    let first = run_once(&mut driver, &receive);
    assert!(stored_reply_bytes(&driver) < 500);
    driver.restart();
    assert_eq!(run_once(&mut driver, &receive), first);

    let Outcome::Queue(queue::Outcome::Delivered(mut delivered)) = first else { panic!("{first:?}") };
    let acked = delivered.messages.remove(0);
    let receipts = vec![Receipt { id: acked.id, delivery: acked.delivery }];
    driver
        .run(&Operation::Queue(queue::Operation::Ack(Receipts { queue: "q".into(), receipts, all: true })))
        .unwrap();
    assert_eq!(run_once(&mut driver, &receive), Outcome::Queue(queue::Outcome::Delivered(delivered)));
}

#[test]
fn messages_that_are_deleted_on_delivery_are_stored_whole() {
    let mut driver = Driver::new();
    let receive = receive_two(&mut driver, true);
    let first = run_once(&mut driver, &receive);
    assert!(stored_reply_bytes(&driver) > 2 * BODY_BYTES);
    assert_eq!(run_once(&mut driver, &receive), first);
}

#[test]
fn a_retried_receive_gets_the_bodies_from_the_topic() {
    let mut driver = Driver::new();
    let from = SubscriptionName { subject: "t".into(), name: "s".into() };
    let subscribe = topic::Operation::Subscribe {
        name: from.clone(),
        settings: Settings::default(),
        start: Start::First,
    };
    driver.run(&Operation::Topic(subscribe)).unwrap();
    let message = NewTopicMessage {
        key: None,
        ttl: None,
        headers: Vec::new(),
        content_type: ContentType::Text,
        body: vec![b'a'; BODY_BYTES].into(),
        dead: None,
        trace: None,
    };
    let publish = Publish { topic: "t".into(), messages: vec![message], expect_last_seq: None };
    driver.run(&Operation::Topic(topic::Operation::Publish(publish))).unwrap();
    let receive = topic::Receive {
        from,
        attach: Attach::None,
        max: 1,
        visibility: None,
        acks: Vec::new(),
        ack: true,
        owner: None,
    };
    let receive = Operation::Topic(topic::Operation::Receive(receive));

    let first = run_once(&mut driver, &receive);
    assert!(matches!(&first, Outcome::Topic(topic::Outcome::Received(it)) if it.deliveries.len() == 1));
    assert!(stored_reply_bytes(&driver) < 500);
    assert_eq!(run_once(&mut driver, &receive), first);
}

#[test]
fn the_reply_of_a_batch_is_about_as_short_as_that_of_a_single_send() {
    let stored_bytes = |count: usize| {
        let mut driver = Driver::new();
        let messages = vec![message(); count];
        let send =
            Send { queue: "q".into(), messages, attach: Attach::None, generation: None, replaces: None };
        let send = Operation::Queue(queue::Operation::Send(send));

        let first = run_once(&mut driver, &send);
        driver.restart();
        assert_eq!(run_once(&mut driver, &send), first);
        stored_reply_bytes(&driver)
    };
    assert!(stored_bytes(100) <= stored_bytes(1) + 8);
}

/// Stores long replies until the first of them is forgotten.
fn evict_long_replies(driver: &mut Driver) {
    let settings = coracle_store::Settings { quota_bytes: 32 << 20, ..Default::default() };
    driver.action(Action::Configure(settings)).unwrap();

    let messages = vec![Message { value: vec![b'a'; 900_000].into(), ..message() }];
    let send = Send { queue: "q".into(), messages, attach: Attach::None, generation: None, replaces: None };
    let send = Operation::Queue(queue::Operation::Send(send));
    let receive = receive_two_from_queue(true);
    for key in 0..6 {
        driver.run(&send).unwrap();
        run_with_key(driver, &key.to_string(), &receive).result.unwrap();
    }

    let retried = run_with_key(driver, "0", &receive);
    assert!(matches!(retried.result, Err(Rejection::ReplyForgotten(_))));
}

/// Sends 100 messages, evicts all long replies, and checks that a retry still gets the first reply.
fn assert_batch_is_remembered(driver: &mut Driver, messages: Vec<Message>) {
    assert_eq!(messages.len(), 100);
    let send =
        Send { queue: "batch".into(), messages, attach: Attach::None, generation: None, replaces: None };
    let send = Operation::Queue(queue::Operation::Send(send));
    let first = run_once(driver, &send);

    evict_long_replies(driver);
    driver.restart();
    assert_eq!(run_once(driver, &send), first);
}

#[test]
fn a_batch_with_duplicates_outlasts_long_replies() {
    let named = |number: usize| Message { dedup_id: Some((number / 2).to_string().into()), ..message() };
    assert_batch_is_remembered(&mut Driver::new(), (0..100).map(named).collect());
}

#[test]
fn a_batch_for_a_barrier_queue_outlasts_long_replies() {
    let mut driver = Driver::new();
    let barrier = BarrierQueueConfig { size: Some(200), ..BarrierQueueConfig::default() };
    let config = Config { kind: Kind::Barrier, barrier: Some(barrier), ..Config::default() };
    driver.run(&Operation::Queue(queue::Operation::Configure("batch".into(), Some(config)))).unwrap();

    assert_batch_is_remembered(&mut driver, vec![message(); 100]);
}
