//! Property tests of locks. Random sessions acquire, release, expire and wait on three locks, compared with the model.

use std::collections::BTreeMap;

use coracle_recipes::lock::{
    self, Acquire, AcquireMany, Config, LockClaimRef, LockClaimState, Mode, MultiLockClaimState, Operation,
};
use coracle_recipes::{Outcome, Rejection};
use coracle_store::command::OpenSession;
use coracle_store::{Action, Millis, Revision, SessionId, Store, Timestamp, View};
use coracle_test_support::property;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

use crate::driver::{Driver, DriverError, attach, open};
use crate::lock::model::{LOCKS, LockModel, Model, SESSIONS, Step, Verdict};

fn mode() -> impl Strategy<Value = Mode> + Clone {
    prop_oneof![Just(Mode::Exclusive), Just(Mode::Shared)]
}

fn millis(most: u64) -> impl Strategy<Value = Millis> {
    prop_oneof![Just(Millis(0)), (1..most).prop_map(Millis)]
}

/// Which kind of step the generator favors.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StepBias {
    All,
    /// Steps that depend on time, which block the other steps.
    Times,
    /// A few sessions that wait for each other and rarely release.
    Waits,
}

fn steps(mostly: StepBias) -> impl Strategy<Value = Vec<Step>> {
    let timed = mostly == StepBias::Times;
    let lock = 0..LOCKS.len();
    let session = 1..=if mostly == StepBias::Waits { 4 } else { SESSIONS };
    let acquire = (
        (lock.clone(), session.clone(), mode()),
        prop_oneof![4 => Just("ann"), 1 => Just("bob")],
        (prop::bool::weighted(0.85), prop::bool::weighted(0.15), prop::bool::weighted(0.3)),
    )
        .prop_map(|((lock, session, mode), owner, (wait, private, reentrant))| Step::Acquire {
            lock,
            session,
            mode,
            owner,
            wait,
            private,
            reentrant,
        });
    let convert = (lock.clone(), session.clone(), mode(), prop::bool::weighted(0.8))
        .prop_map(|(lock, session, mode, wait)| Step::Convert { lock, session, mode, wait });
    let together = (
        btree_map(lock.clone(), mode(), 1..4),
        session.clone(),
        (prop::bool::weighted(0.85), prop::bool::weighted(0.15)),
    )
        .prop_map(|(locks, session, (wait, private))| Step::Together { locks, session, wait, private });
    let config = (millis(3_000), millis(3_000), millis(4_000)).prop_map(move |times| {
        let (lock_delay, min_hold, max_hold) = times;
        if timed { Config { lock_delay, min_hold, max_hold } } else { Config::default() }
    });
    let release = (lock.clone(), session.clone(), prop::option::weighted(0.3, prop::bool::weighted(0.7)))
        .prop_map(|(lock, session, token)| Step::Release { lock, session, token });
    let withdraw = (lock.clone(), session.clone()).prop_map(|(lock, session)| Step::Withdraw(lock, session));
    let transfer = (lock.clone(), session.clone(), session.clone())
        .prop_map(|(lock, from, to)| Step::Transfer { lock, from, to });
    let reason = prop_oneof![Just(""), Just("stuck")];
    let (time, back) = match mostly {
        StepBias::All => (1, 4),
        StepBias::Times => (4, 4),
        StepBias::Waits => (1, 1),
    };
    let delay = move |millis: Millis| if timed { millis.0 } else { 0 };
    let step = prop_oneof![
        4 => (session.clone(), millis(2_000)).prop_map(move |(id, wanted)| Step::Open { session: id, lock_delay: delay(wanted) }),
        12 => acquire,
        5 => convert,
        5 => together,
        back => release,
        2 => withdraw,
        6 => transfer,
        1 => (lock.clone(), reason).prop_map(|(lock, reason)| Step::Break(lock, reason)),
        time => (lock, config).prop_map(|(lock, config)| Step::Configure(lock, config)),
        time => (1..3_000_u64).prop_map(Step::Wait),
        back.min(2) => vec(session.clone(), 1..4).prop_map(Step::Expire),
        1 => vec(session, 1..4).prop_map(Step::Close),
        1 => Just(Step::Compact),
        1 => Just(Step::Restart),
    ];
    // Some are there from the beginning, or most steps would be those of nobody.
    let opened = (1..=4).map(|session| Step::Open { session, lock_delay: 0 }).collect::<Vec<_>>();
    vec(step, 1..80).prop_map(move |steps| [opened.clone(), steps].concat())
}

fn operation(step: &Step, store: &Store) -> Option<Operation> {
    let claim = |lock: &usize, session: &u64, token| LockClaimRef {
        lock: LOCKS[*lock].into(),
        session: SessionId(*session),
        token,
    };
    let acquire = |lock: &usize, session: &u64, mode: &Mode, private, owner: &str| Acquire {
        lock: LOCKS[*lock].into(),
        mode: *mode,
        attach: attach(*session, private),
        owner: owner.into(),
        meta: "".into(),
        wait: true,
        reentrant: false,
        convert: false,
        within: None,
    };
    Some(match step {
        Step::Acquire { lock, session, mode, owner, wait, private, reentrant } => {
            let wait = *wait;
            let reentrant = *reentrant;
            Operation::Acquire(Acquire { wait, reentrant, ..acquire(lock, session, mode, *private, owner) })
        }
        Step::Convert { lock, session, mode, wait } => {
            let wait = *wait;
            let convert = true;
            Operation::Acquire(Acquire { wait, convert, ..acquire(lock, session, mode, false, "") })
        }
        Step::Together { locks, session, wait, private } => Operation::AcquireMany(AcquireMany {
            locks: locks.iter().rev().map(|(lock, mode)| (LOCKS[*lock].into(), *mode)).collect(),
            attach: attach(*session, *private),
            owner: "".into(),
            wait: *wait,
            within: None,
        }),
        Step::Release { lock, session, token } => {
            let current = match lock::poll(store.view(), LOCKS[*lock], SessionId(*session)) {
                LockClaimState::Granted(hold) => hold.token.0,
                _ => 0,
            };
            let token = token.map(|right| Revision(if right { current } else { current + 1 }));
            Operation::Release(claim(lock, session, token))
        }
        Step::Withdraw(lock, session) => Operation::Withdraw(claim(lock, session, None)),
        Step::Transfer { lock, from, to } => Operation::Transfer(claim(lock, from, None), SessionId(*to)),
        Step::Break(lock, reason) => Operation::Break { name: LOCKS[*lock].into(), reason: (*reason).into() },
        Step::Configure(lock, config) => Operation::Configure(LOCKS[*lock].into(), *config),
        _ => return None,
    })
}

/// Applies a step. A lock rejection is returned in the error.
fn run(driver: &mut Driver, step: &Step) -> Result<Option<lock::Outcome>, Option<lock::Rejection>> {
    if let Some(operation) = operation(step, &driver.store) {
        return match driver.run(&coracle_recipes::Operation::Lock(operation)) {
            Ok(Outcome::Lock(outcome)) => Ok(Some(outcome)),
            Err(DriverError::Recipe(Rejection::Lock(rejection))) => Err(Some(rejection)),
            Err(DriverError::Store(_)) => Err(None),
            other => panic!("{other:?}"),
        };
    }
    let done = match step {
        Step::Open { session: id, lock_delay: delay } => {
            let lock_delay = (*delay > 0).then_some(Millis(*delay));
            let open = OpenSession { lock_delay, ..open(*id) };
            driver.action(Action::One(coracle_store::Operation::OpenSession(open))).is_ok()
        }
        Step::Expire(sessions) => {
            driver.expire(sessions);
            true
        }
        Step::Close(sessions) => driver.close(sessions),
        Step::Wait(millis) => {
            driver.wait(*millis);
            true
        }
        Step::Compact => driver.action(Action::Compact(driver.store.revision())).is_ok(),
        Step::Restart => {
            driver.restart();
            true
        }
        _ => unreachable!("an operation of locks"),
    };
    if done { Ok(None) } else { Err(None) }
}

fn assert_line(name: &str, line: &LockModel, store: &Store) {
    let Some(actual) = lock::read(store.view(), name, 100) else {
        assert!(line.is_idle(), "{name} is not idle");
        assert!(line.closed.is_none(), "{name} is not idle");
        assert_eq!(line.config, Config::default(), "{name} is configured");
        return;
    };
    let holders = actual.holders.iter().map(|hold| {
        let terms = (hold.session.0, hold.terms, &*hold.owner);
        (terms, hold.ordinal, hold.count, hold.overdue)
    });
    let expected = line
        .holders
        .iter()
        .map(|hold| ((hold.session, hold.mode, hold.owner), hold.ordinal, hold.count, hold.overdue));
    assert_eq!(holders.collect::<Vec<_>>(), expected.collect::<Vec<_>>(), "holders of {name}");
    let waiters = actual.waiters.iter().map(|place| (place.session.0, place.terms, &*place.owner));
    let expected = line.waiters.iter().map(|wait| (wait.session, wait.mode, wait.owner));
    assert_eq!(waiters.collect::<Vec<_>>(), expected.collect::<Vec<_>>(), "line of {name}");
    assert_eq!(actual.waiting, line.waiters.len());
    assert_eq!(actual.closed_until, line.closed.map(Timestamp), "when {name} opens");
    assert_eq!(actual.config.unwrap_or_default(), line.config);
    let exclusive = line.holders.iter().filter(|hold| hold.mode == Mode::Exclusive).count();
    assert!(exclusive == 0 || line.holders.len() == 1, "an exclusive holder is alone");
}

/// The fencing token of each hold, by lock, session and grant revision.
#[derive(Default)]
struct Tokens {
    of: BTreeMap<(usize, u64, u64), Revision>,
    newest: Revision,
}

impl Tokens {
    /// Checks that each grant's token is greater than all earlier ones in any lock, and that a guard accepts it exactly
    /// while it is held. A claim on several locks has a single token.
    fn check(&mut self, driver: &mut Driver, model: &Model) {
        let mut standing = BTreeMap::new();
        let mut whose = BTreeMap::new();
        for (lock, line) in model.lines.iter().enumerate() {
            let Some(snapshot) = lock::read(driver.store.view(), LOCKS[lock], 100) else { continue };
            assert!(
                snapshot.holders.is_sorted_by(|one, next| one.token < next.token),
                "one each, and they rise"
            );
            for (hold, snapshot) in line.holders.iter().zip(&snapshot.holders) {
                let of = (lock, hold.session, hold.at);
                assert!(
                    self.of.get(&of).map_or(snapshot.token > self.newest, |token| *token == snapshot.token)
                );
                assert_eq!(*whose.entry(snapshot.token).or_insert(hold.session), hold.session);
                standing.insert(of, snapshot.token);
            }
        }
        let before = std::mem::replace(&mut self.of, standing);
        for ((lock, ..), token) in before.iter().filter(|(of, _)| !self.of.contains_key(of)) {
            assert!(!driver.holds(LOCKS[*lock], *token), "{} {token} is over", LOCKS[*lock]);
        }
        for ((lock, ..), token) in self.of.iter().filter(|(of, _)| !before.contains_key(of)) {
            assert!(driver.holds(LOCKS[*lock], *token), "{} {token}", LOCKS[*lock]);
        }
        self.newest = self.of.values().copied().max().unwrap_or_default().max(self.newest);
    }
}

/// Checks the claim state that each session sees when it polls.
fn assert_turns(model: &Model, store: &Store) {
    for session in 1..=SESSIONS {
        for (name, line) in LOCKS.iter().zip(&model.lines) {
            match lock::poll(store.view(), name, SessionId(session)) {
                LockClaimState::Granted(hold) => {
                    assert!(line.hold(session).is_some());
                    assert_eq!(hold.session.0, session);
                }
                LockClaimState::Waiting(place) => {
                    let position = usize::try_from(place.position).unwrap() - 1;
                    assert_eq!(line.waiters[position].session, session);
                }
                LockClaimState::Gone => assert!(!line.has(session)),
            }
            let converts = line.hold(session).is_some() && line.wait(session).is_some();
            let turn = lock::poll_convert(store.view(), name, SessionId(session), Mode::Exclusive);
            assert_eq!(converts, matches!(turn, LockClaimState::Waiting(_)) && line.hold(session).is_some());
            let Some(wait) = line.wait(session).filter(|wait| !wait.together.is_empty()) else { continue };
            let names: Vec<Box<str>> = wait.together.iter().map(|lock| LOCKS[*lock].into()).collect();
            let turn = lock::poll_many(store.view(), &names, SessionId(session));
            assert!(matches!(turn, MultiLockClaimState::Waiting(_)), "all of them or none: {turn:?}");
        }
    }
}

/// Returns everything that a view reports about locks: names, wait queues and each session's claim state.
fn everything(view: View<'_>) -> impl PartialEq + std::fmt::Debug + use<> {
    let names = lock::names(view, "", None, 100);
    let lines: Vec<_> = names.iter().map(|name| lock::read(view, name, 100)).collect();
    let turns = (1..=SESSIONS).flat_map(|id| LOCKS.map(|name| lock::poll(view, name, SessionId(id))));
    (names, lines, turns.collect::<Vec<_>>())
}

fn behaves(steps: Vec<Step>) -> Result<(), TestCaseError> {
    let mut driver = Driver::new();
    let mut model = Model::new();
    let mut tokens = Tokens::default();
    let mut seen = BTreeMap::new();
    for step in steps {
        let before = driver.store.revision();
        let model_before = model.clone();
        let reply = run(&mut driver, &step);
        let verdict = model.step(&step, before.next().0);
        match &reply {
            Ok(_) => prop_assert_eq!(verdict, Verdict::Done, "{:?}", step),
            // The second of two that convert is told so whether it would wait or not.
            Err(Some(lock::Rejection::WouldDeadlock(cycle))) => {
                prop_assert!(
                    verdict == Verdict::WouldDeadlock || matches!(step, Step::Convert { .. }),
                    "{step:?}"
                );
                prop_assert!(model_before.would_be_a_cycle(&step, cycle), "{:?} {:?}", step, cycle);
            }
            Err(rejection) => prop_assert_eq!(verdict, Verdict::Refused, "{:?} {:?}", step, rejection),
        }
        prop_assert!(!model.is_stuck(), "nobody waits for itself");
        tokens.check(&mut driver, &model);
        let store = &driver.store;
        for (name, line) in LOCKS.iter().zip(&model.lines) {
            assert_line(name, line, store);
        }
        assert_turns(&model, store);
        seen.insert(store.revision(), everything(store.view()));
        let alive: Vec<u64> = store.sessions().map(|session| session.id.0).collect();
        prop_assert_eq!(alive, model.sessions.keys().copied().collect::<Vec<_>>());
    }
    let Driver { store, .. } = &mut driver;
    for (revision, seen) in seen.into_iter().filter(|(revision, _)| *revision >= store.compact_revision()) {
        prop_assert_eq!(everything(store.view_at(revision).unwrap()), seen, "at {}", revision);
    }
    driver.expire(&(1..=SESSIONS).collect::<Vec<_>>());
    for lock in 0..LOCKS.len() {
        let forget = Step::Configure(lock, Config::default());
        prop_assert!(run(&mut driver, &forget).is_ok());
    }
    // What closed the locks, and nothing else, has its time.
    driver.wait(3_000);
    prop_assert_eq!(driver.store.view().scan(lock::RESOURCE_TYPE, &[]).count(), 0, "no ghosts");
    prop_assert_eq!(driver.store.live_bytes(), 0);
    Ok(())
}

proptest! {
    #![proptest_config(property::runs(300))]

    #[test]
    fn lock_agrees_with_the_model(steps in steps(StepBias::All)) {
        behaves(steps)?;
    }

    #[test]
    fn lock_with_hold_limits_and_delays_agrees_with_the_model(steps in steps(StepBias::Times)) {
        behaves(steps)?;
    }

    /// Also covers cycles that are closed by a transfer, an upgrade, or a second request of a waiting session.
    #[test]
    fn wait_cycles_never_form(steps in steps(StepBias::Waits)) {
        behaves(steps)?;
    }
}
