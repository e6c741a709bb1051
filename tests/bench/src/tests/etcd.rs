//! The gRPC client against the fake etcd: what it sends, and which wrong answers it finds.

use std::time::Duration;

use anyhow::Result;
use tokio::time::Instant;

use super::fake_etcd::{Fault, Shared, serve};
use crate::delivery::WRITERS;
use crate::etcd::Etcd;
use crate::load::{LoadResults, Plan, offer, prepare};
use crate::service::{Client, Service};
use crate::workload::{Connections, InitialData, Shape, Workload};

const SHAPE: Shape = Shape { clients: 4, keys: 20, value_bytes: 60, sessions: 10 };

fn against<T>(
    state: &Shared,
    shape: Shape,
    connections: Connections,
    work: impl AsyncFnOnce(Etcd) -> T,
) -> T {
    super::on_one_thread(async {
        work(Etcd::open(&[serve(state.clone()).await], shape, connections).await.unwrap()).await
    })
}

fn faulty(fault: Option<Fault>) -> Shared {
    let state = Shared::default();
    state.borrow_mut().fault = fault;
    state
}

/// Forty operations of one client, and the audit after them.
fn steps(workload: Workload, state: &Shared) -> Result<()> {
    against(state, SHAPE, Connections::Each, async |service| {
        if workload == Workload::Get {
            let mut writer = service.client(Workload::Put, 0).await?;
            for key in 0..SHAPE.keys {
                writer.prepare(key).await?;
            }
        }
        let mut client = service.client(workload, WRITERS).await?;
        if workload == Workload::WatchRate {
            let mut writer = service.client(workload, 0).await?;
            for _ in 0..40 {
                writer.step(Instant::now()).await?;
            }
        }
        for _ in 0..40 {
            client.step(Instant::now()).await?;
        }
        service.audit().await
    })
}

fn load(workload: Workload, rate: Option<f64>, connections: Connections) -> (LoadResults, Shared) {
    let state = Shared::default();
    let tally = against(&state, SHAPE, connections, async |service| {
        let warmup = Duration::from_millis(20);
        let window = Duration::from_millis(300);
        offer(&service, Plan { workload, shape: SHAPE, warmup, window, rate }, || {}).await.unwrap()
    });
    assert_eq!(tally.errors, [].into(), "{workload:?}");
    assert!(!tally.latencies.is_empty(), "{workload:?}");
    (tally, state)
}

#[test]
fn contended_queue_does_not_grow() {
    let (tally, state) = load(Workload::QueuePairs, None, Connections::Each);
    let state = state.borrow();
    assert!(state.deleted >= tally.latencies.len());
    assert!(state.tries > state.deleted, "who came too late has to ask again");
    assert_eq!(state.puts.len() as u64, state.deleted + state.keys.len() as u64);
    assert!(state.longest <= Workload::QueuePairs.backlog().unwrap(), "{} keys", state.longest);
    assert!(state.puts.iter().all(|(key, value)| key.starts_with(b"queue/") && value.len() == 60));
}

#[test]
fn every_watch_receives_every_write() {
    for connections in [Connections::Each, Connections::Shared(2)] {
        let (tally, state) = load(Workload::WatchRate, Some(300.0), connections);
        // There are four streams. Events outside the window are not counted.
        let reported = state.borrow().puts.len() as u64 * 4;
        assert!(tally.latencies.len() <= reported, "{} of {reported}", tally.latencies.len());
    }
}

#[test]
fn each_of_many_leases_is_renewed_and_revoked() {
    let (_, state) = load(Workload::RenewMany, Some(1000.0), Connections::Each);
    let state = state.borrow();
    assert_eq!((state.opened, state.leases, state.renewed.len(), state.ttl), (10, 0, 10, 60));
}

#[test]
fn correct_responses_pass() {
    use Workload::{Cas, Get, Put, Renew, Update, WatchRate};
    for workload in [Put, Get, Cas, Update, Renew, WatchRate] {
        steps(workload, &Shared::default()).unwrap_or_else(|error| panic!("{workload:?}: {error:#}"));
    }
}

#[test]
fn incorrect_responses_are_reported() {
    for (workload, fault, reported) in [
        (Workload::Put, Fault::RevisionStands, "a revision that existed before"),
        (Workload::Put, Fault::KeepsNothing, "written keys are missing"),
        (Workload::Put, Fault::KeepsTheFirst, "differs from its last write"),
        (Workload::Put, Fault::CutsValues, "differs from what was written"),
        (Workload::Get, Fault::KeepsNothing, "did not find its key"),
        (Workload::Get, Fault::CutsValues, "range returned the wrong value"),
        (Workload::Get, Fault::ReadsThePast, "returned a stale revision"),
        (Workload::Update, Fault::ComparesTrue, "outdated revision was accepted"),
        (Workload::Update, Fault::ComparesFalse, "newest revision was rejected"),
        (Workload::Update, Fault::PutsWhenRefused, "did not return the latest value"),
        (Workload::Update, Fault::CutsValues, "did not return the latest value"),
        (Workload::Renew, Fault::RenewsAnother, "wrong lease or TTL"),
        (Workload::Renew, Fault::RenewsShorter, "wrong lease or TTL"),
        (Workload::WatchRate, Fault::TellsTwice, "revisions out of order"),
        (Workload::WatchRate, Fault::SkipsEvents, "duplicated or missed"),
        (Workload::WatchRate, Fault::CutsValues, "was never written"),
    ] {
        let outcome = format!("{:?}", steps(workload, &faulty(Some(fault))));
        assert!(outcome.contains(reported), "{workload:?}, {fault:?}: {outcome}");
    }
}

#[test]
fn concurrent_writes_must_have_distinct_revisions() {
    let failure = against(&faulty(Some(Fault::RevisionStands)), SHAPE, Connections::Each, async |service| {
        let mut one = service.client(Workload::Put, 0).await.unwrap();
        let mut other = service.client(Workload::Put, 1).await.unwrap();
        tokio::try_join!(one.prepare(0), other.prepare(1)).unwrap();
        service.audit().await.unwrap_err()
    });
    assert_eq!(failure.to_string(), "two writes returned the same revision");
}

/// Regression: an etcd follower sent a new watch the last write of the previous load, which counted as an error.
#[test]
fn watch_starts_after_earlier_writes() {
    let state = Shared::default();
    steps(Workload::Put, &state).unwrap();
    state.borrow_mut().lags_at = Some(39);
    steps(Workload::WatchRate, &state).unwrap();
}

#[test]
fn one_update_in_twenty_conflicts_and_reads() {
    let state = Shared::default();
    steps(Workload::Update, &state).unwrap();
    let state = state.borrow();
    // The first put makes the key.
    assert_eq!((state.tries, state.puts.len(), state.ranges), (40, 1 + 38, 2));
}

#[test]
fn prepared_keys_are_verified_in_pages() {
    let shape = Shape { keys: 70, value_bytes: 8000, ..SHAPE };
    let fill = |state: &Shared| {
        against(state, shape, Connections::Each, async |service| {
            prepare(&service, InitialData::Keys, shape).await
        })
    };
    let state = Shared::default();
    fill(&state).unwrap();
    assert_eq!((state.borrow().keys.len(), state.borrow().ranges), (70, 3));
    let failure = fill(&faulty(Some(Fault::KeepsNothing))).unwrap_err();
    assert!(format!("{failure:#}").ends_with("are missing count=70"), "{failure:#}");
}

#[test]
fn a_load_ends_with_the_audit() {
    let state = faulty(Some(Fault::KeepsNothing));
    let tally = against(&state, SHAPE, Connections::Each, async |service| {
        service.client(Workload::Put, 0).await.unwrap().prepare(0).await.unwrap();
        let warmup = Duration::ZERO;
        let window = Duration::from_millis(1);
        let plan = Plan { workload: Workload::Renew, shape: SHAPE, warmup, window, rate: None };
        offer(&service, plan, || {}).await.unwrap()
    });
    assert_eq!(tally.errors.keys().collect::<Vec<_>>(), ["afterwards: written keys are missing count=1"]);
}
