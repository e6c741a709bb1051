//! Tests operations that are too large for one entry. Each entry does one batch, and readers see the full effect at
//! once.

use coracle_recipes::lock::{self, Acquire, LockClaimRef, Mode};
use coracle_recipes::{ClaimState, Operation, Outcome, barrier, break_reason, latch, semaphore};
use coracle_store::{Attach, Revision, SessionId};

use crate::driver::{Driver, attach};

const MANY: u64 = 3_000;
/// Maximum number of keys that one entry may change. It starts no batch after 2,000, and a batch changes up to 2,000.
/// The tests involve more keys than this.
const EVENTS: usize = 4_100;

/// Fires all due timers, and returns the number of keys that the largest entry since `after` changed.
fn settle(driver: &mut Driver, after: Revision) -> usize {
    driver.wait(0);
    let changes = driver.store.changes_after(after).unwrap();
    changes.map(|change| change.events.len()).max().unwrap_or(0)
}

fn acquire(driver: &mut Driver, id: u64, mode: Mode) -> Outcome {
    let acquire = Acquire {
        lock: "db".into(),
        mode,
        attach: attach(id, true),
        owner: "".into(),
        meta: "".into(),
        wait: true,
        reentrant: false,
        convert: false,
        within: None,
    };
    driver.run(&Operation::Lock(lock::Operation::Acquire(acquire))).unwrap()
}

fn tokens(driver: &Driver) -> Vec<Revision> {
    let snapshot = lock::read(driver.store.view(), "db", 9).unwrap();
    snapshot.holders.iter().map(|hold| hold.token).collect()
}

/// Sets up one exclusive holder, and thousands of readers that wait for it to release.
fn readers() -> Driver {
    let mut driver = Driver::new();
    acquire(&mut driver, 1, Mode::Exclusive);
    for id in 2..=MANY + 1 {
        acquire(&mut driver, id, Mode::Shared);
    }
    driver
}

#[test]
#[ignore = "slow tier: needs a large state"]
fn thousands_of_readers_are_granted_step_by_step() {
    let mut driver = readers();
    let before = driver.store.revision();
    driver.expire(&[1]);
    let first = lock::read(driver.store.view(), "db", 9).unwrap();
    assert!(!first.holders.is_empty(), "the first of them by the entry that ends the hold");
    assert!(first.waiting > 0, "the first of them by the entry that ends the hold");
    assert!(settle(&mut driver, before) < EVENTS);
    let line = lock::read(driver.store.view(), "db", 9).unwrap();
    assert_eq!((line.holders.len(), line.more_holders, line.waiting), (lock::MAX_LISTED_HOLDERS, true, 0));
    assert!(tokens(&driver).is_sorted_by(|one, next| one < next), "a token each");
    assert!(driver.store.due().is_none());
}

#[test]
#[ignore = "slow tier: needs a large state"]
fn breaking_thousands_of_holds_takes_effect_immediately() {
    let mut driver = readers();
    driver.expire(&[1]);
    driver.wait(0);
    let before = driver.store.revision();
    let held = tokens(&driver);
    let reason = lock::Operation::Break { name: "db".into(), reason: "stuck".into() };
    let Outcome::Lock(lock::Outcome::BrokenMany { ended: broken, .. }) =
        driver.run(&Operation::Lock(reason)).unwrap()
    else {
        panic!("more than are named")
    };
    assert!(broken.len() < held.len());
    // One of them comes again, and somebody else, before anything is cleared away.
    assert!(!driver.holds("db", held[0]));
    assert!(lock::read(driver.store.view(), "db", 9).is_none());
    let claim = |id| LockClaimRef { lock: "db".into(), session: SessionId(id), token: None };
    driver.run(&Operation::Lock(lock::Operation::Release(claim(3)))).unwrap_err();
    driver.open(9_001);
    let again = |driver: &mut Driver, id: u64| {
        let mode = Mode::Exclusive;
        let attach = attach(id, false);
        let owner = "".into();
        let meta = "".into();
        let wait = true;
        let reentrant = false;
        let convert = false;
        let acquire =
            Acquire { lock: "db".into(), mode, attach, owner, meta, wait, reentrant, convert, within: None };
        driver.run(&Operation::Lock(lock::Operation::Acquire(acquire))).unwrap()
    };
    assert!(matches!(again(&mut driver, 2), Outcome::Lock(lock::Outcome::Held(_))));
    assert!(matches!(again(&mut driver, 9_001), Outcome::Lock(lock::Outcome::Waiting(_))));
    // The end of a session takes nothing from those who hold now.
    driver.expire(&[4, 5]);
    driver.restart();
    assert!(settle(&mut driver, before) < EVENTS);
    let line = lock::read(driver.store.view(), "db", 9).unwrap();
    assert_eq!((line.holders.len(), line.holders[0].session, line.waiting), (1, SessionId(2), 1));
    assert_eq!(driver.store.sessions().count(), 2, "the others had nothing else");
    let described = driver.store.changes_after(before).unwrap().flat_map(|change| {
        let broken = change.events.iter().filter(|event| event.cause == coracle_store::Cause::Broken);
        broken.map(|event| break_reason(change, &event.key))
    });
    assert_eq!(described.filter(|reason| reason.as_deref() == Some("stuck")).count() as u64, MANY - 2);
    driver.expire(&[2, 9_001]);
    driver.wait(0);
    assert_eq!(driver.store.live_bytes(), 0);
}

#[test]
#[ignore = "slow tier: creates thousands of holders"]
fn breaking_thousands_of_holds_frees_their_permits_immediately() {
    let mut driver = Driver::new();
    let acquire = |driver: &mut Driver, id: u64, permits| {
        let acquire = semaphore::Acquire {
            semaphore: "pool".into(),
            permits,
            limit: Some(MANY),
            attach: attach(id, true),
            owner: "".into(),
            meta: "".into(),
            wait: true,
        };
        driver.run(&Operation::Semaphore(semaphore::Operation::Acquire(acquire))).unwrap();
    };
    (1..=MANY).for_each(|id| acquire(&mut driver, id, 1));
    (1..=MANY).for_each(|id| acquire(&mut driver, MANY + id, 1));
    let before = driver.store.revision();
    let run = |driver: &mut Driver, operation| driver.run(&Operation::Semaphore(operation)).unwrap();
    run(&mut driver, semaphore::Operation::Break { name: "pool".into(), reason: "".into() });
    let snapshot = semaphore::read(driver.store.view(), "pool", 9).unwrap();
    assert_eq!(snapshot.free + snapshot.holders.len() as u64, MANY, "only who was granted since has any");
    driver.expire(&[1, 2, 3]);
    assert!(settle(&mut driver, before) < EVENTS);
    let snapshot = semaphore::read(driver.store.view(), "pool", 9).unwrap();
    assert_eq!((snapshot.free, snapshot.waiting, snapshot.more_holders), (0, 0, true));
    let all: Vec<u64> = (1..=2 * MANY).collect();
    all.chunks(256).for_each(|slice| driver.expire(slice));
    driver.wait(0);
    assert_eq!(driver.store.live_bytes(), 0);
    // A lower limit turns away thousands who want more.
    acquire(&mut driver, 1, MANY);
    (2..=MANY).for_each(|id| acquire(&mut driver, id, 2));
    acquire(&mut driver, MANY + 1, 1);
    let before = driver.store.revision();
    run(&mut driver, semaphore::Operation::Configure("pool".into(), 1));
    driver.expire(&[1]);
    assert!(settle(&mut driver, before) < EVENTS);
    let snapshot = semaphore::read(driver.store.view(), "pool", 9).unwrap();
    assert_eq!((snapshot.holders[0].session.0, snapshot.waiting), (MANY + 1, 0));
}

fn at(driver: &mut Driver, operation: barrier::Operation) -> barrier::Outcome {
    match driver.run(&Operation::Barrier(operation)).unwrap() {
        Outcome::Barrier(outcome) => outcome,
        other => panic!("{other:?}"),
    }
}

fn meeting(driver: &mut Driver, kind: barrier::Kind, exact: bool) {
    let config = barrier::Config { kind, parties: MANY, exact, timeout: None };
    let create = barrier::Create { barrier: "b".into(), config, members: Vec::new(), ttl: None };
    at(driver, barrier::Operation::Create(create));
}

fn enter(driver: &mut Driver, id: u64, attach: Attach) -> barrier::Outcome {
    let barrier = "b".into();
    let id = id.to_string().into();
    at(
        driver,
        barrier::Operation::Enter(barrier::Enter { barrier, id, attach, wait: true, generation: None }),
    )
}

fn delete(driver: &mut Driver) {
    at(driver, barrier::Operation::Delete("b".into()));
}

fn keys(driver: &Driver) -> usize {
    driver.store.view().scan(barrier::RESOURCE_TYPE, &[]).count()
}

#[test]
#[ignore = "slow tier: needs a large state"]
fn thousands_of_parties_pass_a_barrier_together_and_can_reenter() {
    let mut driver = Driver::new();
    meeting(&mut driver, barrier::Kind::Cyclic, false);
    let mut described = Vec::new();
    for id in 1..MANY {
        let barrier::Outcome::Waiting(place) = enter(&mut driver, id, Attach::None) else { panic!("{id}") };
        assert_eq!(place.position, id);
        described.push(place);
    }
    let before = driver.store.revision();
    let last = enter(&mut driver, MANY, Attach::None);
    assert!(matches!(last, barrier::Outcome::Passed(passed) if passed.index == Some(MANY - 1)));
    let passed = |driver: &Driver, place: &barrier::PartyPosition| {
        let turn = barrier::poll(driver.store.view(), "b", &place.id, place);
        matches!(turn, ClaimState::Granted(Ok(passed)) if Some(passed.generation) == place.generation)
    };
    assert!(described.iter().all(|place| passed(&driver, place)));
    // The next time begins with the same ids, while those of this time are cleared away.
    for id in [7, 3] {
        assert!(
            matches!(enter(&mut driver, id, Attach::None), barrier::Outcome::Waiting(place) if place.position == 1 + u64::from(id == 3))
        );
    }
    driver.restart();
    assert!(settle(&mut driver, before) < EVENTS);
    let it = barrier::read(driver.store.view(), "b").unwrap();
    assert_eq!((it.waiting, keys(&driver)), (2, 2 + 2 * 2), "what is said of the barrier, and of two");
    let parties = barrier::parties(driver.store.view(), "b", 9);
    assert_eq!(parties.iter().map(|party| &*party.id).collect::<Vec<_>>(), ["7", "3"]);
    delete(&mut driver);
    assert_eq!(driver.store.live_bytes(), 0);
}

#[test]
#[ignore = "slow tier: creates thousands of sessions"]
fn thousands_of_parties_enter_and_leave_a_double_barrier_together() {
    for exact in [true, false] {
        let mut driver = Driver::new();
        meeting(&mut driver, barrier::Kind::Double, exact);
        for id in 1..MANY {
            enter(&mut driver, id, attach(id, true));
        }
        let before = driver.store.revision();
        let last = enter(&mut driver, MANY, attach(MANY, true));
        assert!(matches!(last, barrier::Outcome::Passed(passed) if passed.index == Some(MANY - 1)));
        // Some are lost on their way in, one comes late.
        driver.expire(&[MANY - 1, MANY - 2]);
        let late = enter(&mut driver, MANY + 1, Attach::None);
        assert_eq!(matches!(late, barrier::Outcome::Passed(passed) if passed.index == Some(MANY)), !exact);
        assert_eq!(barrier::read(driver.store.view(), "b").unwrap().inside, MANY - 2 + u64::from(!exact));
        assert!(settle(&mut driver, before) < EVENTS);
        let parties = barrier::parties(driver.store.view(), "b", usize::MAX);
        let mut indexes: Vec<_> = parties.iter().filter_map(|party| party.inside).collect();
        indexes.sort_unstable();
        assert!(indexes.is_sorted_by(|one, next| one < next));
        assert!(indexes.len() as u64 >= MANY - 2);
        let before = driver.store.revision();
        for id in (1..=MANY - 3).chain([MANY]).chain((!exact).then_some(MANY + 1)) {
            let barrier = "b".into();
            let id = id.to_string().into();
            let claim = barrier::PartyRef { barrier, id, session: None, generation: None, failed: None };
            at(&mut driver, barrier::Operation::Leave(claim));
        }
        let it = barrier::read(driver.store.view(), "b").unwrap();
        assert_eq!((it.inside, it.leaving, it.waiting), (0, 0, u64::from(exact)));
        // One that was out comes again before that is cleared away.
        enter(&mut driver, 5, Attach::None);
        assert!(settle(&mut driver, before) < EVENTS);
        let it = barrier::read(driver.store.view(), "b").unwrap();
        assert_eq!((it.inside, it.leaving, it.waiting), (0, 0, 1 + u64::from(exact)));
        delete(&mut driver);
        driver.wait(0);
        assert_eq!(driver.store.live_bytes(), 0);
    }
}

#[test]
#[ignore = "slow tier: needs a large state"]
fn deleted_object_with_thousands_of_keys_can_be_recreated_immediately() {
    let mut driver = Driver::new();
    let run = |driver: &mut Driver, operation| driver.run(&Operation::Latch(operation)).unwrap();
    let create = || {
        let latch = "l".into();
        let count = MANY;
        latch::Operation::Create(latch::Create { latch, count, members: Vec::new(), ttl: None })
    };
    let down = |id: u64| {
        latch::Operation::CountDown(latch::CountDown { latch: "l".into(), id: id.to_string().into() })
    };
    run(&mut driver, create());
    (1..MANY).for_each(|id| drop(run(&mut driver, down(id))));
    meeting(&mut driver, barrier::Kind::Cyclic, false);
    (1..MANY).for_each(|id| drop(enter(&mut driver, id, Attach::None)));
    let before = driver.store.revision();
    run(&mut driver, latch::Operation::Delete("l".into()));
    delete(&mut driver);
    assert!(latch::read(driver.store.view(), "l").is_none());
    assert!(barrier::read(driver.store.view(), "b").is_none());
    run(&mut driver, create());
    meeting(&mut driver, barrier::Kind::Cyclic, false);
    let counted = run(&mut driver, down(MANY / 2));
    assert!(
        matches!(counted, Outcome::Latch(latch::Outcome::Counted { latch: it, is_changed: true }) if it.left == MANY - 1)
    );
    assert!(matches!(enter(&mut driver, 9, Attach::None), barrier::Outcome::Waiting(it) if it.position == 1));
    assert!(settle(&mut driver, before) < EVENTS);
    let again = run(&mut driver, down(MANY / 2));
    assert!(
        matches!(again, Outcome::Latch(latch::Outcome::Counted { is_changed: false, .. })),
        "it has counted"
    );
    assert_eq!(keys(&driver), 4);
    run(&mut driver, latch::Operation::Delete("l".into()));
    delete(&mut driver);
    driver.wait(0);
    assert_eq!(driver.store.live_bytes(), 0);
}
