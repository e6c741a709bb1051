//! Measures the recipes that have a wait queue: locks, semaphores and elections.

use coracle_recipes::{Operation, election, lock, semaphore};
use coracle_store::{Attach, ContentType, SessionId, Value, View};

use crate::fixture::Fixture;
use crate::meter::Meter;
use crate::stored_data::scattered_index;

/// The number of waiters in one wait queue. The limit is 10,000, and the measurements add some.
pub const WAITERS_PER_QUEUE: usize = 9_000;
/// How often each operation runs. Each run removes a waiter from the queue.
const FEW: usize = 100;

/// The equivalent operations of each recipe.
#[derive(Clone, Copy)]
struct RecipeOperations {
    claim: fn(&str, u64, bool) -> Operation,
    /// Gives up a claim, whether it holds or waits.
    give_up: fn(&str, u64) -> Operation,
    place: fn(View<'_>, &str, u64) -> Option<u64>,
    first: fn(View<'_>, &str, usize) -> usize,
}

const LOCK: RecipeOperations = RecipeOperations {
    claim: |name, session, wait| {
        let attach = Attach::Session(SessionId(session));
        let owner = "".into();
        let meta = "".into();
        let mode = lock::Mode::Exclusive;
        let reentrant = false;
        let convert = false;
        Operation::Lock(lock::Operation::Acquire(lock::Acquire {
            lock: name.into(),
            mode,
            attach,
            owner,
            meta,
            wait,
            reentrant,
            convert,
            within: None,
        }))
    },
    give_up: |name, session| {
        let claim = lock::LockClaimRef { lock: name.into(), session: SessionId(session), token: None };
        Operation::Lock(lock::Operation::Release(claim))
    },
    place: |view, name, session| match lock::poll(view, name, SessionId(session)) {
        lock::LockClaimState::Waiting(place) => Some(place.position),
        _ => None,
    },
    first: |view, name, limit| lock::read(view, name, limit).map_or(0, |shown| shown.waiters.len()),
};

const SEMAPHORE: RecipeOperations = RecipeOperations {
    claim: |name, session, wait| {
        let attach = Attach::Session(SessionId(session));
        let owner = "".into();
        let meta = "".into();
        let permits = 1;
        let limit = Some(1);
        let acquire =
            semaphore::Acquire { semaphore: name.into(), permits, limit, attach, owner, meta, wait };
        Operation::Semaphore(semaphore::Operation::Acquire(acquire))
    },
    give_up: |name, session| {
        let claim =
            semaphore::PermitClaimRef { semaphore: name.into(), session: SessionId(session), token: None };
        Operation::Semaphore(semaphore::Operation::Release(claim))
    },
    place: |view, name, session| match semaphore::poll(view, name, SessionId(session)) {
        semaphore::SemaphoreClaimState::Waiting(place) => Some(place.position),
        _ => None,
    },
    first: |view, name, limit| semaphore::read(view, name, limit).map_or(0, |shown| shown.waiters.len()),
};

const ELECTION: RecipeOperations = RecipeOperations {
    claim: |name, session, wait| {
        let value = Value::from(&b"10.0.0.1:80"[..]);
        let content_type = ContentType::Text;
        let candidacy = election::Candidacy { priority: 0, value, content_type };
        let attach = Attach::Session(SessionId(session));
        let owner = "".into();
        let campaign = election::Campaign { election: name.into(), candidacy, attach, owner, wait };
        Operation::Election(election::Operation::Campaign(campaign))
    },
    give_up: |name, session| {
        let claim =
            election::CandidateRef { election: name.into(), session: SessionId(session), token: None };
        Operation::Election(election::Operation::Resign { candidate: claim, campaigns_again: false })
    },
    place: |view, name, session| match election::poll(view, name, SessionId(session)) {
        election::CandidacyState::Waiting(place) => Some(place.position),
        _ => None,
    },
    first: |view, name, limit| election::read(view, name, limit).candidates.len(),
};

pub fn locks(count: usize, meter: &mut Meter) {
    let mut fixture = measure_wait_queue(LOCK, count, meter);

    // Somebody waits for what the session holds: so its own waiting might close a cycle.
    let few = meter.times(10);
    for number in 0..few {
        let name = format!("own-{number}");
        let holder = extra(2_000 + number);
        let waiter = extra(3_000 + number);
        fixture.open(holder);
        fixture.open(waiter);
        fixture.run(&(LOCK.claim)(&name, holder, true));
        fixture.run(&(LOCK.claim)(&name, waiter, true));
    }

    meter.measure("wait while another waits for it", few, |number| {
        fixture.run(&(LOCK.claim)(&named(0), extra(2_000 + number), true));
    });

    // Both ways are long: whoever of the line holds what all the others want.
    let other = named(1_000);
    let holder = extra(4_000);
    let length = count.min(WAITERS_PER_QUEUE);
    fixture.open(holder);
    fixture.run(&(LOCK.claim)(&other, holder, true));
    for number in 0..length {
        fixture.open(extra(10_000 + number));
        fixture.run(&(LOCK.claim)(&other, extra(10_000 + number), true));
    }

    meter
        .measure("wait behind a line, with a line behind it", 1, |_| {
            fixture.run(&(LOCK.claim)(&named(0), holder, true));
        })
        .grows("looks for a cycle among all of them");
}

pub fn semaphores(count: usize, meter: &mut Meter) {
    measure_wait_queue(SEMAPHORE, count, meter);
}

pub fn elections(count: usize, meter: &mut Meter) {
    measure_wait_queue(ELECTION, count, meter);
}

fn named(line: usize) -> String {
    format!("line-{line:04}")
}

/// Returns the session of the initial claim with this number.
fn session(number: usize) -> u64 {
    number as u64 + 1
}

/// Returns a session that is not in any wait queue yet.
fn extra(number: usize) -> u64 {
    1_000_000_000 + number as u64
}

/// Measures one wait queue of [`WAITERS_PER_QUEUE`] waiters. The remaining waiters are in other queues.
fn measure_wait_queue(words: RecipeOperations, count: usize, meter: &mut Meter) -> Fixture {
    let mut fixture = Fixture::new();
    let length = count.min(WAITERS_PER_QUEUE);
    // Who holds is the first of each.
    fixture.repeat(count + count.div_ceil(length), |fixture, number| {
        fixture.open(session(number));
        fixture.run(&(words.claim)(&named(number / (length + 1)), session(number), true));
    });

    let few = meter.times(FEW);
    for number in 0..few {
        fixture.open(extra(number));
        fixture.open(extra(FEW + number));
    }

    let busy = named(0);
    meter.measure("join the line", few, |number| {
        fixture.run(&(words.claim)(&busy, extra(number), true));
    });
    meter.measure("ask, and not wait", few, |_| {
        let claim = (words.claim)(&busy, extra(FEW), false);
        assert!(fixture.try_act(coracle_store::Action::One(claim.encode())).is_err());
    });

    meter.measure("leave from the middle", few, |number| {
        fixture.run(&(words.give_up)(&busy, session(length / 2 - number)));
    });
    meter.measure("expire in the middle", few, |number| {
        fixture.expire([session(length / 2 + 1 + number)].into_iter());
    });

    meter.measure("give back, the next is granted", few, |number| {
        fixture.run(&(words.give_up)(&busy, session(number)));
    });
    meter.measure("expire, the next is granted", few, |number| {
        fixture.expire([session(few + number)].into_iter());
    });
    assert_eq!(
        (words.place)(fixture.view(), &busy, session(2 * few + 1)),
        Some(1),
        "{} were granted",
        2 * few
    );

    meter.measure("take and give back another", few, |number| {
        let other = format!("other-{number}");
        let who = extra(FEW + number);
        fixture.run(&(words.claim)(&other, who, true));
        fixture.run(&(words.give_up)(&other, who));
    });

    measure_reads(words, &fixture, length, meter);
    fixture
}

/// Measures reading the busy wait queue, which began with `length` waiters.
fn measure_reads(words: RecipeOperations, fixture: &Fixture, length: usize, meter: &mut Meter) {
    let few = meter.times(FEW);
    let busy = named(0);
    meter.measure("list the first 20", few, |_| {
        assert_eq!((words.first)(fixture.view(), &busy, 20), 20);
    });

    let place = |session| (words.place)(fixture.view(), &busy, session);
    meter.measure("place of the last", few, |_| assert!(place(extra(few - 1)) > Some(1)));
    let middle = session(length / 2 + few + 1);
    meter
        .measure("place in the middle", few.min(10), |_| assert!(place(middle) > Some(1)))
        .grows("counts to the nearer end, at most 5 000");
}

/// Measures with many held locks, a hundred per session.
pub fn held(count: usize, meter: &mut Meter) {
    let mut fixture = Fixture::new();
    let name = |number: usize| format!("lock-{number:07}");
    fixture.repeat(count, |fixture, number| {
        let session = (number / 100) as u64 + 1;
        if number % 100 == 0 {
            fixture.open(session);
        }
        fixture.run(&(LOCK.claim)(&name(number), session, false));
    });

    fixture.open(extra(0));
    let few = meter.times(900);

    meter.measure("take another", few, |number| {
        drop(fixture.run(&(LOCK.claim)(&name(count + number), extra(0), false)));
    });
    meter.measure("release one of many", few, |number| {
        drop(fixture.run(&(LOCK.give_up)(&name(count + number), extra(0))));
    });

    meter.measure("take three together", few.min(100), |number| {
        let locks =
            (0..3).map(|part| (format!("{}-{part}", name(count + number)).into(), lock::Mode::Shared));
        let locks = locks.collect();
        let attach = Attach::Session(SessionId(extra(0)));
        let wanted = lock::AcquireMany { locks, attach, owner: "".into(), wait: false, within: None };
        fixture.run(&Operation::Lock(lock::Operation::AcquireMany(wanted)));
    });

    meter.measure("list 50 names", few, |number| {
        let after = name(scattered_index(number, count / 2));
        assert_eq!(lock::names(fixture.view(), "lock-", Some(&after), 50).len(), 50);
    });
}
