//! Tests that very large queues do not make any single entry use more stack or time.

use coracle_recipes::queue::barrier::BarrierQueueConfig;
use coracle_recipes::queue::{
    self, Config, Kind, Message, Operation, Outcome, QueueReceiveOptions, Receipt, Receipts, Receive, Send,
};
use coracle_store::{Action, Attach, FeatureLevel, Revision, SessionId};
use coracle_test_support::property;

use crate::driver::{Driver, message};

const QUEUE: &str = "b";
/// A smaller stack than any thread of a node has. A debug build needs about half of it to decode one operation.
const STACK: usize = 512 * 1024;

fn run(driver: &mut Driver, operation: Operation) -> Outcome {
    match driver.run(&coracle_recipes::Operation::Queue(operation)) {
        Ok(coracle_recipes::Outcome::Queue(outcome)) => outcome,
        other => panic!("{other:?}"),
    }
}

fn receive(driver: &mut Driver) -> Option<Receipt> {
    let terms =
        QueueReceiveOptions { max: 1, visibility: None, bound: false, at_most_once: false, node: None };
    let receive = Receive {
        queue: QUEUE.into(),
        terms,
        attach: Attach::None,
        wait: false,
        acks: Vec::new(),
        owner: None,
    };
    let Outcome::Delivered(delivered) = run(driver, Operation::Receive(receive)) else { panic!("refused") };
    delivered.messages.first().map(|message| Receipt { id: message.id, delivery: message.delivery })
}

fn ack(driver: &mut Driver, receipt: Receipt) {
    let receipts = Receipts { queue: QUEUE.into(), receipts: vec![receipt], all: true };
    run(driver, Operation::Ack(receipts));
}

fn send(driver: &mut Driver, count: usize) {
    send_as(driver, count, &message());
}

fn send_as(driver: &mut Driver, count: usize, message: &Message) {
    for _ in 0..count.div_ceil(queue::MAX_SEND_BATCH) {
        let messages = vec![message.clone(); count.min(queue::MAX_SEND_BATCH)];
        run(
            driver,
            Operation::Send(Send {
                queue: QUEUE.into(),
                messages,
                attach: Attach::None,
                generation: None,
                replaces: None,
            }),
        );
    }
    driver.action(Action::Compact(driver.store.revision())).unwrap();
}

/// Releases `count` generations of one item each. The first is in flight, and all others are purged.
fn purged(level: FeatureLevel, count: usize) -> (Driver, Receipt) {
    let mut driver = Driver::at(level);
    let barrier = Some(BarrierQueueConfig { size: Some(1), ..BarrierQueueConfig::default() });
    let config = Config { kind: Kind::Barrier, barrier, ..Config::default() };
    run(&mut driver, Operation::Configure(QUEUE.into(), Some(config)));
    send(&mut driver, count);
    let first = receive(&mut driver).expect("released");
    while let Outcome::Moved { has_more: true, .. } = run(
        &mut driver,
        Operation::Purge { queue: QUEUE.into(), until: Revision(u64::MAX), in_flight: false },
    ) {}
    (driver, first)
}

/// Checks that a later generation is delivered immediately.
fn goes_on(driver: &mut Driver) {
    send(driver, 1);
    let next = receive(driver).expect("it is its turn");
    ack(driver, next);
    let seen = queue::progress(driver.store.view(), QUEUE).unwrap();
    assert_eq!((seen.waiting, seen.draining), (0, None));
    assert_eq!(queue::read(driver.store.view(), QUEUE).unwrap().ready, 0);
}

fn on_a_small_stack(test: fn()) {
    std::thread::Builder::new().stack_size(STACK).spawn(test).unwrap().join().unwrap();
}

/// At feature level 1, one entry must still end all of them. Each used to take a stack frame, which overflowed the
/// stack.
#[test]
#[ignore = "slow tier: creates thousands of generations"]
fn empty_generations_are_skipped_on_a_small_stack() {
    on_a_small_stack(|| {
        let count = if property::runs(1).cases > 1 { 100_000 } else { 10_000 };
        let (mut driver, first) = purged(FeatureLevel::FIRST, count);
        let rows = driver.store.rows();
        let now = driver.now;
        ack(&mut driver, first);
        goes_on(&mut driver);

        // The same, raised before: an entry ends some of them, and the rest follows.
        let mut driver = Driver::from_rows(&rows, now);
        driver.action(Action::RaiseLevel(FeatureLevel::NEWEST)).unwrap();
        ack(&mut driver, first);
        let waiting = |driver: &Driver| queue::progress(driver.store.view(), QUEUE).unwrap().waiting;
        let mut entries = 0;
        let mut left = waiting(&driver);
        assert!(left > count as u64 / 2, "one entry does not end them all");
        while left > 0 {
            driver.wait(1);
            entries += 1;
            assert!(waiting(&driver) < left, "each ends some");
            left = waiting(&driver);
        }
        assert!(entries > 10, "and none many");
        goes_on(&mut driver);
    });
}

/// A fully purged generation ends immediately, so it does not wait and need not be skipped later.
#[test]
fn purged_generation_does_not_count_as_waiting() {
    let (mut driver, first) = purged(FeatureLevel::NEWEST, 3_000);
    let seen = queue::progress(driver.store.view(), QUEUE).unwrap();
    assert_eq!((seen.waiting, seen.draining.map(|first| first.number)), (0, Some(1)));
    send(&mut driver, 2);
    assert_eq!(queue::progress(driver.store.view(), QUEUE).unwrap().waiting, 2);
    ack(&mut driver, first);
    assert_eq!(queue::progress(driver.store.view(), QUEUE).unwrap().waiting, 1);
    for _ in 0..2 {
        let next = receive(&mut driver).expect("its turn comes with the end of the one before");
        ack(&mut driver, next);
    }
    goes_on(&mut driver);
}

/// Fires all due timers, one entry at a time, and returns the number of entries.
fn entries(driver: &mut Driver) -> usize {
    let mut count = 0;
    while driver.store.due().is_some_and(|at| at.0 <= driver.now.0 + 1) {
        driver.now.0 += 1;
        driver.action(Action::Advance).unwrap();
        count += 1;
    }
    count
}

/// Receives `count` messages with a session.
fn take(driver: &mut Driver, session: u64, count: usize) {
    let terms =
        QueueReceiveOptions { max: 100, visibility: None, bound: true, at_most_once: false, node: None };
    let attach = Attach::Session(SessionId(session));
    let mut taken = 0;
    while taken < count {
        let queue = QUEUE.into();
        let attach = attach.clone();
        let acks = Vec::new();
        let receive = Receive { queue, terms, attach, wait: false, acks, owner: None };
        let Outcome::Delivered(delivered) = run(driver, Operation::Receive(receive)) else {
            panic!("refused")
        };
        assert!(!delivered.messages.is_empty());
        taken += delivered.messages.len();
    }
}

/// A deleted queue is empty for all readers at once, and none of its messages returns, whatever happens during cleanup.
#[test]
#[ignore = "slow tier: needs a large state"]
fn a_large_queue_is_deleted_at_once() {
    let mut driver = Driver::new();
    let deleted = |driver: &mut Driver| run(driver, Operation::Delete(QUEUE.into()));
    let there = |driver: &Driver| queue::read(driver.store.view(), QUEUE).is_some();
    assert!(driver.open(1));
    assert!(driver.open(2));
    send(&mut driver, 5_000);
    take(&mut driver, 1, 300);
    let ttl = Some(coracle_store::Millis(3_600_000));
    send_as(&mut driver, 1, &Message { ttl, delay: coracle_store::Millis(60_000), ..message() });
    assert_eq!(deleted(&mut driver), Outcome::Moved { count: 5_001, has_more: false });
    assert!(!there(&driver), "nobody sees what is cleared away");
    assert_eq!(receive(&mut driver), None);
    // Its next life: as if there had been none before.
    send(&mut driver, 3_000);
    assert_eq!(queue::read(driver.store.view(), QUEUE).unwrap().ready, 3_000);
    take(&mut driver, 2, 100);
    driver.expire(&[1]);
    assert_eq!(queue::read(driver.store.view(), QUEUE).unwrap().in_flight, 100, "the others are nobody's");
    assert_eq!(deleted(&mut driver), Outcome::Moved { count: 3_000, has_more: false });
    driver.restart();
    driver.expire(&[2]);
    send(&mut driver, 1);
    assert!(entries(&mut driver) > 3, "not all in one");
    let last = receive(&mut driver).expect("sent to the queue that is there now");
    assert_eq!(receive(&mut driver), None);
    ack(&mut driver, last);
    assert_eq!((driver.store.due(), driver.store.live_bytes()), (None, 0), "no ghosts");
}

/// A worker crashes with many large messages on their last attempt. Several entries dead-letter them, and none is lost.
#[test]
#[ignore = "slow tier: needs a large state"]
fn large_messages_are_dead_lettered_over_several_entries() {
    let mut driver = Driver::new();
    assert!(driver.open(1));
    let config = Config { max_deliveries: 1, ..Config::default() };
    run(&mut driver, Operation::Configure(QUEUE.into(), Some(config)));
    send_as(&mut driver, 300, &Message { value: vec![b'x'; 100_000].into(), ..message() });
    take(&mut driver, 1, 300);
    driver.expire(&[1]);
    let dead = |driver: &Driver| queue::read(driver.store.view(), QUEUE).unwrap().dead;
    assert!((1..200).contains(&dead(&driver)), "{}", dead(&driver));
    assert_eq!(receive(&mut driver), None, "what is to die is not delivered again");
    assert!(entries(&mut driver) > 1);
    assert_eq!(dead(&driver), 300);
    let seen = queue::read(driver.store.view(), QUEUE).unwrap();
    assert_eq!((seen.ready, seen.delayed, seen.in_flight, seen.bytes), (0, 0, 0, 0));
}

/// When a paused queue resumes, receivers are served in arrival order, ahead of any that arrive during the assignment.
#[test]
fn many_receivers_are_served_in_their_order() {
    let mut driver = Driver::new();
    run(&mut driver, Operation::Pause { queue: QUEUE.into(), is_paused: true });
    send(&mut driver, 2_000);
    let terms =
        QueueReceiveOptions { max: 5, visibility: None, bound: true, at_most_once: false, node: None };
    let mut tickets = Vec::new();
    for id in 1..=400 {
        assert!(driver.open(id));
        let queue = QUEUE.into();
        let attach = Attach::Session(SessionId(id));
        let acks = Vec::new();
        let outcome = run(
            &mut driver,
            Operation::Receive(Receive { queue, terms, attach, wait: true, acks, owner: None }),
        );
        let Outcome::Waiting { ticket, .. } = outcome else { panic!("{outcome:?}") };
        tickets.push(ticket);
    }
    run(&mut driver, Operation::Pause { queue: QUEUE.into(), is_paused: false });
    let waits = |driver: &Driver, ticket| {
        queue::receiver_state(driver.store.view(), QUEUE, ticket) == queue::ReceiverState::Waiting
    };
    assert!(!waits(&driver, tickets[0]), "not all in one entry");
    assert!(waits(&driver, tickets[399]), "not all in one entry");
    assert_eq!(receive(&mut driver), None, "it belongs to those in line");
    entries(&mut driver);
    assert!(tickets.iter().all(|ticket| !waits(&driver, *ticket)));
}
