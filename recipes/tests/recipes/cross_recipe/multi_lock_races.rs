//! Tests two claims of one session on the same two locks. One times out, while the other releases the locks one by one.

use coracle_recipes::lock::{self, Operation};
use coracle_store::{
    Action, Attach, ClaimCommand, ClaimId, ClaimStep, FeatureLevel, Rejection, Requester, SessionId,
};

use crate::driver::Driver;

const OURS: SessionId = SessionId(1);
const AHEAD: SessionId = SessionId(2);
const RELEASING: ClaimId = ClaimId(10);
const TIMING_OUT: ClaimId = ClaimId(20);
const LOCKS: [&str; 2] = ["a", "b"];

#[derive(Debug, Clone, Copy)]
enum Event {
    Granted,
    TimedOut,
    Released(&'static str),
}

fn acquire(session: SessionId) -> Operation {
    Operation::AcquireMany(lock::AcquireMany {
        locks: LOCKS.map(|name| (name.into(), lock::Mode::Exclusive)).into(),
        attach: Attach::Session(session),
        owner: "".into(),
        wait: true,
        within: None,
    })
}

fn hold(name: &str, session: SessionId) -> lock::LockClaimRef {
    lock::LockClaimRef { lock: name.into(), session, token: None }
}

fn step(driver: &mut Driver, step: ClaimStep, claim: ClaimId, locks: &[&str], operation: Operation) {
    let command = ClaimCommand {
        step,
        requester: Requester { claim, request: Some(claim.0) },
        resources: locks.iter().map(|name| lock::claimed_resource(name, OURS)).collect(),
        operation: Some(coracle_recipes::Operation::from(operation).encode()),
    };
    let result = driver.action(Action::Claim(Box::new(command)));
    // Leaving one wait queue leaves both, so the second release may find its claim ended.
    assert!(matches!(result, Ok(_) | Err(Rejection::ClaimEnded)), "{result:?}");
}

/// Returns whether the session ends up with a lock that no request wants.
fn leaves_unwanted_lock(level: FeatureLevel, events: &[Event]) -> bool {
    let mut driver = Driver::at(level);
    assert!(driver.open(OURS.0));
    assert!(driver.open(AHEAD.0));
    driver.run(&acquire(AHEAD).into()).unwrap();
    for claim in [RELEASING, TIMING_OUT] {
        step(&mut driver, ClaimStep::Request, claim, &LOCKS, acquire(OURS));
    }
    for event in events {
        match *event {
            Event::Granted => assert!(driver.close(&[AHEAD.0])),
            Event::TimedOut => {
                let withdraw = Operation::Withdraw(hold(LOCKS[0], OURS));
                step(&mut driver, ClaimStep::Withdraw, TIMING_OUT, &LOCKS, withdraw);
            }
            Event::Released(name) => {
                step(
                    &mut driver,
                    ClaimStep::Release,
                    RELEASING,
                    &[name],
                    Operation::Release(hold(name, OURS)),
                );
            }
        }
    }
    let mut resources = LOCKS.iter().map(|name| lock::claimed_resource(name, OURS));
    resources.any(|it| driver.store.has_resource(&it) && driver.store.requesters(&it).is_empty())
}

#[test]
fn a_timeout_leaves_no_unwanted_lock_in_any_order() {
    let mut orders = vec![Vec::new()];
    for event in [Event::Granted, Event::TimedOut, Event::Released("a"), Event::Released("b")] {
        let with_event = |order: &Vec<Event>, at: usize| [&order[..at], &[event], &order[at..]].concat();
        orders =
            orders.iter().flat_map(|order| (0..=order.len()).map(move |at| with_event(order, at))).collect();
    }
    for order in &orders {
        assert!(!leaves_unwanted_lock(FeatureLevel::NEWEST, order), "{order:?}");
    }
    // Older log entries must replay as they were applied.
    assert!(orders.iter().any(|order| leaves_unwanted_lock(FeatureLevel::STRICT_COMPACTION, order)));
}
