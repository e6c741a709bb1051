//! Tests that a queue with a TTL is deleted when its job is over, and no sooner.

use coracle_recipes::losses::{Object, Scope};
use coracle_recipes::queue::barrier::{BarrierQueueConfig, Control, ControlAction, DeliveryMode};
use coracle_recipes::queue::{self, Config, Kind, Operation, Receive};
use coracle_store::Millis;

use super::fan_in::{FanIn, of_size, receive_one};
use crate::driver::{Driver, attach};

const TTL: u64 = 1_000;
const RETENTION: u64 = 100 * TTL;

fn job(delivery: DeliveryMode) -> FanIn {
    let config = Config {
        kind: Kind::Barrier,
        barrier: Some(of_size(2, delivery)),
        ttl: Some(Millis(TTL)),
        retention: Millis(RETENTION),
        ..Config::default()
    };
    let mut job = FanIn(Driver::new());
    job.run(Operation::Configure("q".into(), Some(config)));
    job
}

fn exists_after(job: &mut FanIn, millis: u64) -> bool {
    job.0.wait(millis);
    queue::read(job.0.store.view(), "q").is_some()
}

#[test]
fn a_queue_expires_after_its_last_use_and_leaves_nothing() {
    let mut job = job(DeliveryMode::Batch);
    job.send(&["x-a"], Some(1));
    assert!(exists_after(&mut job, 3 * TTL));
    job.send(&["x-b"], Some(1));
    assert!(exists_after(&mut job, 3 * TTL));

    job.take_batch();
    assert!(exists_after(&mut job, TTL / 2));
    assert!(job.send(&["x-b"], Some(1))[0].duplicate);
    assert!(exists_after(&mut job, TTL * 3 / 4));
    assert!(!exists_after(&mut job, TTL / 2));

    job.0.wait(Config::default().dedup_window.0);
    assert_eq!(job.0.store.live_bytes(), 0);
}

#[test]
fn a_broadcast_expires_after_its_release() {
    let mut job = job(DeliveryMode::Broadcast);
    job.send(&["x-a"], None);
    assert!(exists_after(&mut job, 3 * TTL));

    job.send(&["x-b"], None);
    assert!(!exists_after(&mut job, TTL));
}

#[test]
fn a_signal_keeps_a_queue() {
    let mut job = job(DeliveryMode::Batch);
    let barrier =
        BarrierQueueConfig { signals: vec!["a".into(), "b".into()], ..BarrierQueueConfig::default() };
    let config =
        Config { kind: Kind::Barrier, barrier: Some(barrier), ttl: Some(Millis(TTL)), ..Config::default() };
    job.run(Operation::Configure("q".into(), Some(config)));

    job.run(Operation::Control(Control {
        queue: "q".into(),
        token: None,
        act: ControlAction::Signal("a".into()),
    }));
    assert!(exists_after(&mut job, 3 * TTL));
}

#[test]
fn dead_letters_keep_their_queue() {
    let mut job = job(DeliveryMode::Batch);
    job.send(&["x-a", "x-b"], Some(1));
    job.fail_next();
    assert!(exists_after(&mut job, 3 * TTL));

    job.run(Operation::Delete("q.dead".into()));
    assert!(!exists_after(&mut job, TTL));
}

#[test]
fn a_loss_keeps_its_queue_until_it_is_dismissed() {
    let mut job = job(DeliveryMode::Batch);
    job.send(&["x-a"], None);
    job.0.wait(RETENTION);
    assert!(exists_after(&mut job, 3 * TTL));

    assert_eq!(job.0.dismiss(&Scope::One(Object::Queue("q".into()))), 1);
    assert!(!exists_after(&mut job, TTL));
}

#[test]
fn a_waiting_receiver_or_a_pause_keeps_a_queue() {
    let wait = Operation::Receive(Receive { attach: attach(1, true), wait: true, ..receive_one() });
    for operation in [wait, Operation::Pause { queue: "q".into(), is_paused: true }] {
        let mut job = job(DeliveryMode::Batch);
        job.run(operation);
        assert!(exists_after(&mut job, 3 * TTL));
    }
}

#[test]
fn a_deletion_or_a_configuration_without_a_ttl_ends_it() {
    let mut deleted = job(DeliveryMode::Batch);
    deleted.run(Operation::Delete("q".into()));
    assert_eq!(deleted.0.store.live_bytes(), 0);

    let mut kept = job(DeliveryMode::Batch);
    kept.configure(of_size(2, DeliveryMode::Batch));
    assert!(exists_after(&mut kept, 3 * TTL));
}
