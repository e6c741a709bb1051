//! Measures how the watches that a write must notify are found.

use coracle_store::command::Precondition;
use coracle_store::{Attach, Key, Revision, Selection, SessionId, Watchers};

use crate::fixture::Fixture;
use crate::meter::Meter;
use crate::stored_data::{key, scattered_index};

/// Measures with equal numbers of watches on distinct keys, prefixes, ranges and sessions.
pub fn streams(count: usize, meter: &mut Meter) {
    let few = meter.times(5_000);
    let mut fixture = Fixture::new();
    fixture.repeat(few, |fixture, number| fixture.open(number as u64 + 1));
    let mut watchers = watchers_of_each_kind(count);

    let mut measure = |what, key: &dyn Fn(usize) -> Key, session: &dyn Fn(usize) -> Attach, how_many| {
        let before = fixture.store.revision();
        (0..few).for_each(|number| fixture.put_as(key(number), session(number), Precondition::None));
        let changes: Vec<_> = fixture.store.changes_after(before).expect("kept").cloned().collect();
        meter.measure(what, few, |number| {
            let mut found = 0;
            watchers.matching(&changes[number], &mut |_| found += 1);
            assert_eq!(found, how_many, "{what}");
        });
        fixture.discard_history();
    };

    let none = |_| Attach::None;
    measure(
        "a write that nobody watches",
        &|number| Key::new(coracle_store::ResourceType::KV, &number.to_be_bytes()),
        &none,
        0,
    );
    measure("a write in the range of one", &|number| key(10 * scattered_index(number, count) + 5), &none, 1);
    measure(
        "a write to a key, a prefix and a range of one each",
        &|number| key(10 * scattered_index(number, count)),
        &none,
        3,
    );

    let own = |number| Attach::Session(SessionId((scattered_index(number, few.min(count)) + 1) as u64));
    measure(
        "a key that comes to a session",
        &|number| Key::new(coracle_store::ResourceType::KV, format!("own/{number}").as_bytes()),
        &own,
        1,
    );

    measure_begin_and_end(&mut watchers, meter);
    assert!(fixture.store.revision() > Revision(0));
}

fn watchers_of_each_kind(count: usize) -> Watchers {
    let mut watchers = Watchers::default();
    for number in 0..count {
        watchers.insert(Selection::Key(key(10 * number)));
        watchers.insert(Selection::Prefix(key(10 * number).as_bytes().to_vec()));
        watchers.insert(Selection::Range { start: key(10 * number), end: key(10 * number + 10) });
        watchers.insert(Selection::Session(SessionId(number as u64 + 1)));
    }
    watchers
}

fn measure_begin_and_end(watchers: &mut Watchers, meter: &mut Meter) {
    for (what, selection) in [
        ("begin and end a stream of a key", Selection::Key(key(5))),
        ("begin and end a stream of a range", Selection::Range { start: key(5), end: key(6) }),
    ] {
        meter.measure(what, 5_000, |_| {
            let id = watchers.insert(selection.clone());
            watchers.remove(id);
        });
    }
}
