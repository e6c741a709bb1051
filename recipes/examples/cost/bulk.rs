//! Measures entries that affect thousands of clients. The entry does one batch, and later entries continue.

use coracle_recipes::{Operation, barrier, lock};
use coracle_store::{Action, Attach, SessionId};

use crate::claims::WAITERS_PER_QUEUE;
use crate::fixture::Fixture;
use crate::meter::Meter;

const GROWS: &str = "up to a step of 500";

pub fn crowds(count: usize, meter: &mut Meter) {
    let mut fixture = Fixture::new();
    let clients = count.min(WAITERS_PER_QUEUE);
    measure_readers(&mut fixture, clients, meter);
    measure_parties(&mut fixture, clients, meter);
}

/// Measures granting a lock to many readers at once, and breaking their holds.
fn measure_readers(fixture: &mut Fixture, readers: usize, meter: &mut Meter) {
    let acquire = |id: usize, mode| {
        let attach = Attach::Session(SessionId(id as u64 + 1));
        let owner = "".into();
        let meta = "".into();
        let wait = true;
        let reentrant = false;
        let convert = false;
        let wanted = lock::Acquire {
            lock: "db".into(),
            mode,
            attach,
            owner,
            meta,
            wait,
            reentrant,
            convert,
            within: None,
        };
        Operation::Lock(lock::Operation::Acquire(wanted))
    };

    fixture.open(1);
    fixture.run(&acquire(0, lock::Mode::Exclusive));
    fixture.repeat(readers, |fixture, id| {
        fixture.open(id as u64 + 2);
        fixture.run(&acquire(id + 1, lock::Mode::Shared));
    });

    meter
        .measure("let readers in", 1, |_| {
            let claim = lock::LockClaimRef { lock: "db".into(), session: SessionId(1), token: None };
            fixture.run(&Operation::Lock(lock::Operation::Release(claim)));
        })
        .grows(GROWS);
    measure_continuation(fixture, meter, "go on letting them in");

    meter
        .measure("break their holds", 1, |_| {
            fixture
                .run(&Operation::Lock(lock::Operation::Break { name: "db".into(), reason: "stuck".into() }));
        })
        .grows(GROWS);
    measure_continuation(fixture, meter, "clear them away");
}

/// Measures the arrival that lets many parties pass a barrier.
fn measure_parties(fixture: &mut Fixture, parties: usize, meter: &mut Meter) {
    let config =
        barrier::Config { kind: barrier::Kind::Cyclic, parties: parties as u64, exact: false, timeout: None };
    let create = barrier::Create { barrier: "b".into(), config, members: Vec::new(), ttl: None };
    fixture.run(&Operation::Barrier(barrier::Operation::Create(create)));
    let enter = |id: usize| {
        let barrier = "b".into();
        let id = id.to_string().into();
        let attach = Attach::None;
        let enter = barrier::Enter { barrier, id, attach, wait: true, generation: None };
        Operation::Barrier(barrier::Operation::Enter(enter))
    };

    fixture.repeat(parties - 1, |fixture, id| drop(fixture.run(&enter(id))));
    meter.measure("be the last at a barrier", 1, |_| drop(fixture.run(&enter(parties)))).grows(GROWS);
    measure_continuation(fixture, meter, "clear away who passed");
}

/// Measures one continuation entry, and then applies the remaining ones.
fn measure_continuation(fixture: &mut Fixture, meter: &mut Meter, what: &'static str) {
    meter.measure(what, 1, |_| drop(fixture.act(Action::Advance))).grows(GROWS);
    fixture.apply_continuations();
    fixture.discard_history();
}
