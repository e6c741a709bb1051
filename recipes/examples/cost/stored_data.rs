//! Measures plain stored data: keys, sessions with attached keys, counters and fences.

use coracle_recipes::{Operation, counter, fence};
use coracle_store::command::{Delete, OpenSession, Precondition, UpdateSession};
use coracle_store::{
    Action, Attach, Key, Millis, Operation as StoreOperation, Order, RangeRead, ResourceType, Revision,
    SessionId,
};

use crate::fixture::Fixture;
use crate::meter::Meter;

const FEW: usize = 5_000;

pub fn key(number: usize) -> Key {
    Key::new(ResourceType::KV, format!("dir/{number:09}").as_bytes())
}

/// Returns an index below `among` that differs from one `number` to the next.
pub fn scattered_index(number: usize, among: usize) -> usize {
    number * 7_919 % among
}

pub fn keys(count: usize, meter: &mut Meter) {
    let mut fixture = Fixture::new();
    fixture.repeat(count, |fixture, number| fixture.put(key(2 * number)));
    let then = fixture.store.revision();
    let old = |number| key(2 * scattered_index(number, count));

    meter.measure("put a new key", FEW.min(count / 2), |number| {
        fixture.put(key(2 * scattered_index(number, count) + 1));
    });
    meter.measure("put over a key", FEW, |number| fixture.put(old(number)));
    meter.measure("get", FEW, |number| assert!(fixture.view().get(&old(number)).is_some()));
    meter.measure("compare and set", FEW, |number| {
        let seen = fixture.view().get(&old(number)).map_or(Revision(0), |record| record.mod_revision);
        fixture.put_as(old(number), Attach::None, Precondition::Matches(seen));
    });

    meter.measure("get as it was", FEW, |number| {
        assert!(fixture.store.get_at(&old(number), then).expect("kept").is_some());
    });

    let page = |start, at| RangeRead { start, end: None, order: Order::Ascending, limit: 50, at };
    meter.measure("list 50", FEW / 10, |number| {
        let range = page(key(2 * scattered_index(number, count / 2)), None);
        assert_eq!(fixture.store.range(&range).expect("now").items.len(), 50);
    });

    meter.measure("delete", FEW.min(count / 2), |number| {
        let key = key(2 * scattered_index(number, count) + 1);
        let precondition = Precondition::Present;
        fixture.one(StoreOperation::Delete(Delete { key, precondition, return_previous: false }));
    });
}

pub fn sessions(count: usize, meter: &mut Meter) {
    const HOUR: u64 = 3_600_000;
    let mut fixture = Fixture::new();
    let few = meter.times(1_000).min(count / 8);
    let id = |number: usize| number as u64 + 1;
    let open = |id| OpenSession {
        stall_after: Some(Millis(HOUR + id)),
        ..OpenSession::new(SessionId(id), Millis(10_000))
    };

    fixture.repeat(count, |fixture, number| {
        fixture.one(StoreOperation::OpenSession(open(id(number))));
        fixture.put_as(key(number), Attach::Session(SessionId(id(number))), Precondition::None);
    });

    let new = |number| id(count + number);
    meter.measure("open", few, |number| {
        fixture.one(StoreOperation::OpenSession(open(new(number))));
    });
    meter.measure("attach a key", few, |number| {
        fixture.put_as(key(count + number), Attach::Session(SessionId(new(number))), Precondition::None);
    });

    meter.measure("say progress", few, |number| {
        let id = SessionId(id(count / 4 + number));
        let progress = Some(50);
        fixture.one(StoreOperation::UpdateSession(UpdateSession { id, progress, note: None, meta: None }));
    });
    meter.measure("close, with its key", few, |number| {
        fixture.one(StoreOperation::CloseSession(SessionId(new(number))));
    });

    meter.measure("expire, with its key", few, |number| fixture.expire([id(count / 2 + number)].into_iter()));
    let slice = meter.times(256).min(count / 8);
    meter.measure("expire, 256 in an entry", 1, |_| {
        fixture.expire((0..slice).map(|number| id(count * 3 / 4 + number)));
    });
    meter.figures.last_mut().expect("just measured").per(slice);

    meter.measure("stall", few, |number| {
        fixture.now = 1 + HOUR + id(number);
        fixture.act(Action::Advance);
    });
}

pub fn counters(count: usize, meter: &mut Meter) {
    let mut fixture = Fixture::new();
    let add = |number: usize| {
        let counter = format!("counter-{number:07}").into();
        let add = counter::Add { counter, delta: 1, min: None, max: None };
        Operation::Counter(counter::Operation::Add(add))
    };
    fixture.repeat(count, |fixture, number| drop(fixture.run(&add(number))));
    meter.measure("add", FEW, |number| drop(fixture.run(&add(scattered_index(number, count)))));
    meter.measure("add to a new one", FEW, |number| drop(fixture.run(&add(count + number))));
    meter.measure("list 50 names", FEW / 10, |number| {
        let after = format!("counter-{:07}", scattered_index(number, count / 2));
        assert_eq!(counter::names(fixture.view(), "", Some(&after), 50).len(), 50);
    });
}

pub fn fences(count: usize, meter: &mut Meter) {
    let mut fixture = Fixture::new();
    let check = |number: usize, token| {
        let name = format!("fence-{number:07}").into();
        Operation::Fence(fence::Operation::Check(name, Revision(token)))
    };
    fixture.repeat(count, |fixture, number| drop(fixture.run(&check(number, 1))));
    meter.measure("check", FEW, |number| {
        drop(fixture.run(&check(scattered_index(number, count), 2 + number as u64)));
    });
}
