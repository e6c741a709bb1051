//! Measures the recipes with many participants: groups, barriers and latches.

use coracle_recipes::{Operation, barrier, group, latch};
use coracle_store::{Attach, ContentType, SessionId, Value};

use crate::claims::WAITERS_PER_QUEUE;
use crate::fixture::{Fixture, VALUE};
use crate::meter::Meter;

const FEW: usize = 100;

/// Returns the name of the shared object that participant `number` uses.
fn object(number: usize) -> Box<str> {
    format!("object-{:04}", number / WAITERS_PER_QUEUE).into()
}

fn named(number: usize) -> Box<str> {
    format!("id-{number:07}").into()
}

pub fn groups(count: usize, meter: &mut Meter) {
    let mut fixture = Fixture::new();
    let session = |number: usize| number as u64 + 1;
    let join = |object: Box<str>, number: usize, attach| {
        let payload = Value::from(VALUE);
        let content_type = ContentType::Text;
        let join =
            group::Join { group: object, id: named(number), attach, payload, content_type, progress: None };
        Operation::Group(group::Operation::Join(join))
    };
    let attach = |number| Attach::Session(SessionId(session(number)));

    fixture.repeat(count, |fixture, number| {
        fixture.open(session(number));
        fixture.run(&join(object(number), number, attach(number)));
    });

    let few = meter.times(FEW);
    (0..few).for_each(|number| fixture.open(session(count + number)));
    meter.measure("join", few, |number| {
        drop(fixture.run(&join(object(0), count + number, attach(count + number))));
    });
    meter.measure("say something new", few, |number| {
        drop(fixture.run(&join(object(0), number, Attach::Keep)));
    });

    meter.measure("leave", few, |number| {
        let leave = group::Leave { group: object(0), id: named(count + number), session: None };
        fixture.run(&Operation::Group(group::Operation::Leave(leave)));
    });
    meter.measure("expire", few, |number| {
        fixture.expire([session(count.min(WAITERS_PER_QUEUE) / 2 + number)].into_iter());
    });

    meter.measure("how many are there", few, |_| assert!(group::read(fixture.view(), &object(0)).size > 0));
}

pub fn barriers(count: usize, meter: &mut Meter) {
    let mut fixture = Fixture::new();
    let parties = count.min(WAITERS_PER_QUEUE);
    let enter = |number: usize| {
        let barrier = object(number);
        let id = named(number);
        let attach = Attach::None;
        let enter = barrier::Enter { barrier, id, attach, wait: true, generation: None };
        Operation::Barrier(barrier::Operation::Enter(enter))
    };
    let claim = |number: usize| {
        let session = None;
        let generation = None;
        barrier::PartyRef { barrier: object(0), id: named(number), session, generation, failed: None }
    };

    // Who has entered together is inside; who comes then waits for the next time.
    for first in (0..count).step_by(WAITERS_PER_QUEUE) {
        let parties = parties.min(count - first) as u64;
        let config = barrier::Config { kind: barrier::Kind::Double, parties, exact: true, timeout: None };
        let create = barrier::Create { barrier: object(first), config, members: Vec::new(), ttl: None };
        fixture.run(&Operation::Barrier(barrier::Operation::Create(create)));
    }

    fixture.repeat(count, |fixture, number| drop(fixture.run(&enter(number))));
    fixture.apply_continuations();
    let inside =
        |fixture: &Fixture| barrier::read(fixture.view(), &object(0)).map_or(0, |barrier| barrier.inside);
    assert_eq!(inside(&fixture), parties as u64);

    let few = meter.times(FEW);
    let late = |number: usize| {
        let id = format!("late-{number}").into();
        let enter =
            barrier::Enter { barrier: object(0), id, attach: Attach::None, wait: true, generation: None };
        Operation::Barrier(barrier::Operation::Enter(enter))
    };

    meter.measure("come, and wait", few, |number| drop(fixture.run(&late(number))));
    meter.measure("step out of the line", few, |number| {
        let claim = barrier::PartyRef { id: format!("late-{number}").into(), ..claim(0) };
        fixture.run(&Operation::Barrier(barrier::Operation::Withdraw(claim)));
    });
    meter.measure("leave, others are inside", few / 2, |number| {
        fixture.run(&Operation::Barrier(barrier::Operation::Leave(claim(number))));
    });

    measure_cyclic_barrier(&mut fixture, parties, meter);
}

/// Measures arrivals at a cyclic barrier at which `parties` parties are waiting.
fn measure_cyclic_barrier(fixture: &mut Fixture, parties: usize, meter: &mut Meter) {
    let few = meter.times(FEW);
    let config = barrier::Config {
        kind: barrier::Kind::Cyclic,
        parties: barrier::MAX_PARTIES,
        exact: false,
        timeout: None,
    };
    let create = barrier::Create { barrier: "cyclic".into(), config, members: Vec::new(), ttl: None };
    fixture.run(&Operation::Barrier(barrier::Operation::Create(create)));

    let come = |number: usize| {
        let barrier = "cyclic".into();
        let id = named(number);
        let attach = Attach::None;
        let enter = barrier::Enter { barrier, id, attach, wait: true, generation: None };
        Operation::Barrier(barrier::Operation::Enter(enter))
    };

    fixture.repeat(parties, |fixture, number| drop(fixture.run(&come(number))));
    meter.measure("come to a cyclic one", few, |number| drop(fixture.run(&come(parties + number))));
}

pub fn latches(count: usize, meter: &mut Meter) {
    let mut fixture = Fixture::new();
    let create = |first: usize| {
        let create =
            latch::Create { latch: object(first), count: latch::MAX_COUNT, members: Vec::new(), ttl: None };
        Operation::Latch(latch::Operation::Create(create))
    };
    let down = |object: Box<str>, number: usize| {
        let down = latch::CountDown { latch: object, id: named(number) };
        Operation::Latch(latch::Operation::CountDown(down))
    };
    for first in (0..count).step_by(WAITERS_PER_QUEUE) {
        fixture.run(&create(first));
    }
    fixture.repeat(count, |fixture, number| drop(fixture.run(&down(object(number), number))));
    meter.measure("count down", FEW, |number| drop(fixture.run(&down(object(0), count + number))));
    meter.measure("count again", FEW, |number| drop(fixture.run(&down(object(0), number))));
}
