//! Tests that a queue keeps its messages unless a limit was set, and that it is judged by what it holds.

use coracle_recipes::Outcome;
use coracle_recipes::queue::barrier::BarrierQueueConfig;
use coracle_recipes::queue::{
    self, Backoff, Config, Kind, Message, Nack, Operation, Overflow, QueueReceiveOptions, Receipt, Receipts,
    Statistics,
};
use coracle_store::{Action, Attach, FeatureLevel, Millis, Settings};

use crate::driver::{Driver, DriverError, message};

const DAY: u64 = 24 * 3_600_000;

fn configure(driver: &mut Driver, queue: &str, config: Config) {
    driver.run(&Operation::Configure(queue.into(), Some(config)).into()).unwrap();
}

fn sized(bytes: usize) -> Message {
    Message { value: vec![0; bytes].into(), ..message() }
}

fn send(driver: &mut Driver, queue: &str, message: Message) -> Result<Outcome, DriverError> {
    let send = queue::Send {
        queue: queue.into(),
        messages: vec![message],
        attach: Attach::None,
        generation: None,
        replaces: None,
    };
    driver.run(&Operation::Send(send).into())
}

/// Receives the next message, and acknowledges it unless there is a `nack`.
fn work(driver: &mut Driver, queue: &str, nack: Option<Nack>) {
    let terms =
        QueueReceiveOptions { max: 1, visibility: None, bound: false, at_most_once: false, node: None };
    let receive = queue::Receive {
        queue: queue.into(),
        terms,
        attach: Attach::None,
        wait: false,
        acks: Vec::new(),
        owner: None,
    };
    let outcome = driver.run(&Operation::Receive(receive).into()).unwrap();
    let Outcome::Queue(queue::Outcome::Delivered(delivered)) = outcome else { panic!("{outcome:?}") };

    let receipt = Receipt { id: delivered.messages[0].id, delivery: delivered.messages[0].delivery };
    let receipts = Receipts { queue: queue.into(), receipts: vec![receipt], all: true };
    let settle = match nack {
        Some(nack) => Operation::Nack(receipts, nack),
        None => Operation::Ack(receipts),
    };
    driver.run(&settle.into()).unwrap();
}

fn fatal() -> Nack {
    Nack { fatal: true, ..Nack::default() }
}

fn read(driver: &Driver, queue: &str) -> Statistics {
    queue::read(driver.store.view(), queue).unwrap()
}

/// Returns a cluster whose quota the queue `stuck` has filled.
fn with_full_quota(mut driver: Driver) -> Driver {
    let settings = Settings { quota_bytes: 4 << 20, ..driver.store.settings().clone() };
    driver.action(Action::Configure(settings)).unwrap();
    for bytes in [100_000, 1_000] {
        while send(&mut driver, "stuck", sized(bytes)).is_ok() {}
    }
    driver
}

#[test]
fn messages_and_dead_letters_from_before_the_upgrade_stay_until_a_retention_is_set() {
    let mut driver = Driver::at(FeatureLevel::MERGED_FORWARDING);
    configure(&mut driver, "q", Config::default());
    for _ in 0..2 {
        send(&mut driver, "q", message()).unwrap();
    }
    work(&mut driver, "q", Some(fatal()));

    driver.restore();
    driver.wait(100 * DAY);
    assert_eq!(read(&driver, "q").ready, 1);
    assert_eq!(read(&driver, "q").dead, 1);

    configure(&mut driver, "q", Config { is_retention_set: Some(true), ..Config::default() });
    driver.wait(1);
    assert_eq!(read(&driver, "q").dropped, 1);
}

#[test]
fn max_bytes_rejects_sends_until_the_queue_has_drained() {
    let mut driver = Driver::new();
    configure(&mut driver, "q", Config { max_bytes: Some(1_000), ..Config::default() });
    send(&mut driver, "q", sized(1_001)).unwrap_err();

    send(&mut driver, "q", sized(600)).unwrap();
    send(&mut driver, "q", sized(401)).unwrap_err();
    send(&mut driver, "q", sized(400)).unwrap();
    work(&mut driver, "q", None);
    send(&mut driver, "q", sized(600)).unwrap();

    configure(
        &mut driver,
        "q",
        Config { max_bytes: Some(1_000), overflow: Overflow::DropOldest, ..Config::default() },
    );
    send(&mut driver, "q", sized(900)).unwrap();
    assert_eq!(read(&driver, "q").dead, 2);
}

#[test]
fn a_retry_that_would_come_after_the_expiry_makes_a_dead_letter() {
    let minute = Millis(60_000);
    let with_ttl = Message { ttl: Some(Millis(55_000)), ..message() };
    let postpone = Nack { delay: Some(minute), uncounted: true, ..Nack::default() };
    let with_backoff =
        Config { retry: Some(Backoff { min: minute, max: minute, factor: 1 }), ..Config::default() };
    let with_retention = Config { retention: Millis(65_000), ..Config::default() };

    for (config, message, nack) in [
        (Config::default(), with_ttl.clone(), postpone.clone()),
        (with_backoff, with_ttl, Nack::default()),
        (with_retention, message(), postpone),
    ] {
        let mut driver = Driver::new();
        configure(&mut driver, "q", config);
        send(&mut driver, "q", message).unwrap();
        driver.wait(10_000);
        work(&mut driver, "q", Some(nack));

        driver.wait(DAY);
        assert_eq!(read(&driver, "q").dead, 1);
        assert_eq!(read(&driver, "q").dropped, 0);
    }
}

#[test]
fn the_deduplication_records_of_a_healthy_queue_leave_the_allowance_to_others() {
    let mut driver = with_full_quota(Driver::new());
    for number in 0.. {
        let job = Message { dedup_id: Some(format!("{number:400}").into()), ..message() };
        if send(&mut driver, "healthy", job).is_err() {
            break;
        }
        work(&mut driver, "healthy", None);
    }

    send(&mut driver, "other", sized(200_000)).unwrap();
}

#[test]
fn a_shared_dead_letter_queue_counts_only_towards_the_queue_that_filled_it() {
    let mut driver = Driver::new();
    let shared = Config { dead_letter: Some("failed".into()), ..Config::default() };
    for queue in ["a", "b"] {
        configure(&mut driver, queue, shared.clone());
    }
    for _ in 0..2 {
        send(&mut driver, "a", sized(800_000)).unwrap();
        work(&mut driver, "a", Some(fatal()));
    }

    let mut driver = with_full_quota(driver);
    send(&mut driver, "a", sized(10_000)).unwrap_err();
    send(&mut driver, "b", sized(10_000)).unwrap();
}

#[test]
fn only_its_own_dead_letters_keep_a_queue_from_expiring() {
    let mut driver = Driver::new();
    let config = Config {
        kind: Kind::Barrier,
        barrier: Some(BarrierQueueConfig { size: Some(1), ..BarrierQueueConfig::default() }),
        dead_letter: Some("failed".into()),
        ttl: Some(Millis(2_000)),
        ..Config::default()
    };
    for (queue, nack) in [("bad", Some(fatal())), ("good", None)] {
        configure(&mut driver, queue, config.clone());
        send(&mut driver, queue, message()).unwrap();
        work(&mut driver, queue, nack);
    }

    driver.wait(10_000);
    assert!(queue::read(driver.store.view(), "bad").is_some());
    assert!(queue::read(driver.store.view(), "good").is_none());
}
