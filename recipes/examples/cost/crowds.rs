//! Measures entries that affect thousands of clients. The entry does one batch, and later entries continue.

use coracle_recipes::{Operation, barrier, lock};
use coracle_store::{Action, Attach, SessionId};

use crate::claims::IN_LINE;
use crate::meter::Meter;
use crate::stage::Stage;

const GROWS: &str = "up to a step of 500";

pub fn crowds(count: usize, meter: &mut Meter) {
    let mut stage = Stage::new();
    let readers = count.min(IN_LINE);
    let acquire = |id: usize, mode| {
        let (attach, owner, meta) = (Attach::Session(SessionId(id as u64 + 1)), "".into(), "".into());
        let (wait, reentrant, convert) = (true, false, false);
        let wanted = lock::Acquire { lock: "db".into(), mode, attach, owner, meta, wait, reentrant, convert };
        Operation::Lock(lock::Operation::Acquire(wanted))
    };
    stage.open(1);
    stage.run(&acquire(0, lock::Mode::Exclusive));
    stage.often(readers, |stage, id| {
        stage.open(id as u64 + 2);
        stage.run(&acquire(id + 1, lock::Mode::Shared));
    });
    meter
        .of("let readers in", 1, |_| {
            let claim = lock::Claim { lock: "db".into(), session: SessionId(1), token: None };
            stage.run(&Operation::Lock(lock::Operation::Release(claim)));
        })
        .grows(GROWS);
    go_on(&mut stage, meter, "go on letting them in");
    meter
        .of("break their holds", 1, |_| {
            stage.run(&Operation::Lock(lock::Operation::Break("db".into(), "stuck".into())));
        })
        .grows(GROWS);
    go_on(&mut stage, meter, "clear them away");
    let config =
        barrier::Config { kind: barrier::Kind::Cyclic, parties: readers as u64, exact: false, timeout: None };
    let create = barrier::Create { barrier: "b".into(), config, members: Vec::new(), ttl: None };
    stage.run(&Operation::Barrier(barrier::Operation::Create(create)));
    let enter = |id: usize| {
        let (barrier, id, attach) = ("b".into(), id.to_string().into(), Attach::None);
        let enter = barrier::Enter { barrier, id, attach, wait: true, generation: None };
        Operation::Barrier(barrier::Operation::Enter(enter))
    };
    stage.often(readers - 1, |stage, id| drop(stage.run(&enter(id))));
    meter.of("be the last at a barrier", 1, |_| drop(stage.run(&enter(readers)))).grows(GROWS);
    go_on(&mut stage, meter, "clear away who passed");
}

/// Measures one continuation entry, and then applies the remaining ones.
fn go_on(stage: &mut Stage, meter: &mut Meter, what: &'static str) {
    meter.of(what, 1, |_| drop(stage.act(Action::Advance))).grows(GROWS);
    stage.go_on();
    stage.forget();
}
