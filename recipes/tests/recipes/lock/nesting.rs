//! Checks that nested claims with their own sessions get the same results as claims that share one session.

use std::collections::BTreeSet;

use coracle_recipes::lock::{self, Acquire, AcquireMany, LockClaimRef, Mode, Operation, Outcome};
use coracle_recipes::{ClaimState, Rejection};
use coracle_store::{
    Action, Attach, Command, Operation as StoreOperation, Principal, ResourceType, SessionId,
};
use coracle_test_support::property;
use proptest::prelude::*;

use crate::driver::{Driver, DriverError, open};

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Granted,
    Waiting,
    Deadlock,
}

fn acquire(driver: &mut Driver, session: u64, locks: &[(Box<str>, Mode)], within: &[u64]) -> Verdict {
    let attach = Attach::Session(SessionId(session));
    let owner = "".into();
    let wait = true;
    let within = (!within.is_empty()).then(|| within.iter().copied().map(SessionId).collect());
    let operation = match locks {
        [(lock, mode)] => {
            let lock = lock.clone();
            let mode = *mode;
            let meta = "".into();
            let reentrant = false;
            let convert = false;
            Operation::Acquire(Acquire { lock, mode, attach, owner, meta, wait, reentrant, convert, within })
        }
        _ => Operation::AcquireMany(AcquireMany { locks: locks.to_vec(), attach, owner, wait, within }),
    };
    match driver.run(&operation.into()) {
        Ok(coracle_recipes::Outcome::Lock(Outcome::Waiting(_))) => Verdict::Waiting,
        Ok(_) => Verdict::Granted,
        Err(DriverError::Recipe(Rejection::Lock(lock::Rejection::WouldDeadlock(_)))) => Verdict::Deadlock,
        Err(other) => panic!("{other:?}"),
    }
}

fn exclusive(name: &str) -> [(Box<str>, Mode); 1] {
    [(name.into(), Mode::Exclusive)]
}

fn release(driver: &mut Driver, session: u64, lock: &str) {
    let claim = LockClaimRef { lock: lock.into(), session: SessionId(session), token: None };
    // Leaving one wait queue of a claim on several locks leaves the others too, and their releases then fail.
    let _ = driver.run(&Operation::Release(claim).into());
}

fn index_keys(driver: &Driver) -> usize {
    driver.store.view().scan(ResourceType(b'n'), &[]).count()
}

/// The session and locks of one block.
type Block = (u64, Vec<(Box<str>, Mode)>);

proptest! {
    #![proptest_config(property::runs(256))]

    /// Each caller enters a block, or leaves its innermost one if a step has no locks.
    #[test]
    fn nested_sessions_deadlock_exactly_when_one_session_does(
        steps in prop::collection::vec((0..4_u64, prop::collection::btree_map(0..5_u8, any::<bool>(), 0..3)), 1..40),
    ) {
        let mut nested = Driver::new();
        let mut shared = Driver::new();
        let mut callers: [Vec<Block>; 4] = Default::default();
        (1..=4).for_each(|id| assert!(shared.open(id)));
        for (session, (caller, locks)) in (100..).zip(steps) {
            let blocks = &mut callers[usize::try_from(caller).unwrap()];
            if locks.is_empty() {
                let Some((session, locks)) = blocks.pop() else { continue };
                for (lock, _) in &locks {
                    release(&mut shared, caller + 1, lock);
                    release(&mut nested, session, lock);
                }
                continue;
            }
            let mode = |is_shared| if is_shared { Mode::Shared } else { Mode::Exclusive };
            let locks: Vec<(Box<str>, _)> = locks.into_iter().map(|(n, it)| (n.to_string().into(), mode(it))).collect();
            let claimed: BTreeSet<_> = blocks.iter().flat_map(|(_, locks)| locks).map(|(lock, _)| lock).collect();
            let is_waiting = blocks.last().is_some_and(|(session, locks)| {
                matches!(lock::poll(nested.store.view(), &locks[0].0, SessionId(*session)), ClaimState::Waiting(_))
            });
            if is_waiting || locks.iter().any(|(lock, _)| claimed.contains(lock)) {
                continue;
            }
            nested.open(session);
            let within: Vec<_> = blocks.iter().map(|(session, _)| *session).collect();
            let verdict = acquire(&mut nested, session, &locks, &within);
            prop_assert_eq!(&verdict, &acquire(&mut shared, caller + 1, &locks, &[]));
            if verdict != Verdict::Deadlock {
                blocks.push((session, locks));
            }
        }
        for (session, _) in callers.iter().flatten() {
            nested.expire(&[*session]);
        }
        prop_assert_eq!(index_keys(&nested), 0);
    }
}

#[test]
fn a_lock_inside_its_own_block_is_a_deadlock() {
    let mut driver = Driver::new();
    assert!(driver.open(1));
    assert!(driver.open(2));
    assert_eq!(acquire(&mut driver, 1, &exclusive("a"), &[]), Verdict::Granted);
    assert_eq!(acquire(&mut driver, 2, &exclusive("a"), &[1]), Verdict::Deadlock);
    assert_eq!(index_keys(&driver), 0);
    assert_eq!(acquire(&mut driver, 2, &exclusive("a"), &[]), Verdict::Waiting);
}

#[test]
fn a_session_of_another_owner_encloses_nothing() {
    let mut driver = Driver::new();
    let action = Action::One(StoreOperation::OpenSession(open(1)));
    let command =
        Command { principal: Principal("user:bob".into()), idempotency: None, guards: Vec::new(), action };
    driver.command(&command).result.unwrap();
    assert!(driver.open(2));
    assert_eq!(acquire(&mut driver, 1, &exclusive("a"), &[]), Verdict::Granted);
    assert_eq!(acquire(&mut driver, 2, &exclusive("a"), &[1, 99]), Verdict::Waiting);
    assert_eq!(index_keys(&driver), 0);
}

#[test]
fn a_nested_upgrade_finds_a_cycle_through_the_waiters_that_it_overtakes() {
    let mut driver = Driver::new();
    (1..=6).for_each(|id| assert!(driver.open(id)));
    let shared = || (Box::from("x"), Mode::Shared);
    for (session, locks) in [(1, [shared()]), (2, [shared()]), (3, exclusive("z")), (4, exclusive("y"))] {
        assert_eq!(acquire(&mut driver, session, &locks, &[]), Verdict::Granted);
    }
    assert_eq!(acquire(&mut driver, 5, &[shared(), ("z".into(), Mode::Exclusive)], &[]), Verdict::Waiting);
    assert_eq!(acquire(&mut driver, 4, &[shared()], &[]), Verdict::Waiting);
    assert_eq!(acquire(&mut driver, 1, &exclusive("y"), &[]), Verdict::Waiting);
    let upgrade = Acquire {
        lock: "x".into(),
        mode: Mode::Exclusive,
        attach: Attach::Session(SessionId(1)),
        owner: "".into(),
        meta: "".into(),
        wait: true,
        reentrant: false,
        convert: true,
        within: Some(vec![SessionId(6)]),
    };
    let result = driver.run(&Operation::Acquire(upgrade).into());
    assert!(matches!(result, Err(DriverError::Recipe(Rejection::Lock(lock::Rejection::WouldDeadlock(_))))));
}
