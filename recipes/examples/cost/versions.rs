//! Measures key versions, and that a key outside the versioned prefixes does not pay for them.

use coracle_store::command::{Precondition, Put};
use coracle_store::testing::work_counter::taken;
use coracle_store::versions::{Scope, VersionCommand};
use coracle_store::{Action, Attach, ContentType, Key, Millis, Operation, ResourceType, Revision, limits};

use crate::fixture::{Fixture, VALUE};
use crate::meter::Meter;
use crate::stored_data::{key, scattered_index};

const FEW: usize = 5_000;
/// The number of versioned keys that are written repeatedly.
const BUSY: usize = 10;

fn plain(name: &str) -> Key {
    Key::new(ResourceType::KV, name.as_bytes())
}

fn set_policy(fixture: &mut Fixture, prefix: &str) {
    let policy = VersionCommand::SetPolicy { prefix: plain(prefix), keep: 20, keep_deleted: Millis(60_000) };
    fixture.act(Action::Versions(Box::new(policy)));
}

/// Writes a value that the key has not had before.
fn change(fixture: &mut Fixture, key: Key) {
    let value = [VALUE, &fixture.store.revision().0.to_be_bytes()].concat().into();
    let attach = Attach::None;
    let precondition = Precondition::None;
    let put = Put {
        key,
        value,
        content_type: ContentType::Text,
        attach,
        precondition,
        return_previous: false,
        deadline: None,
        keeps_value: None,
    };
    fixture.one(Operation::Put(put));
}

/// Measures puts over unversioned keys, and returns the number of rows that they read or wrote.
fn unversioned(fixture: &mut Fixture, meter: &mut Meter, what: &'static str, count: usize) -> u64 {
    fixture.repeat(FEW, |fixture, number| change(fixture, key(scattered_index(number, count))));
    let before = taken().rows;
    meter.measure(what, FEW, |number| change(fixture, key(scattered_index(number, count))));
    taken().rows - before
}

pub fn versions(count: usize, meter: &mut Meter) {
    let mut fixture = Fixture::new();
    let versioned = |number| plain(&format!("config/{number:09}"));
    fixture.repeat(count, |fixture, number| change(fixture, key(number)));
    let alone = unversioned(&mut fixture, meter, "put, no versioned prefix", count);
    set_policy(&mut fixture, "config/");
    let beside_one = unversioned(&mut fixture, meter, "put outside 1 versioned prefix", count);
    (1..limits::VERSIONED_PREFIXES).for_each(|number| set_policy(&mut fixture, &format!("app-{number}/")));
    let beside_all = unversioned(&mut fixture, meter, "put outside 1 000 versioned prefixes", count);
    assert_eq!([beside_one, beside_all], [alone; 2], "an unversioned put touches the same rows");

    fixture.repeat(count, |fixture, number| change(fixture, versioned(number)));
    fixture.repeat(20 * BUSY, |fixture, number| change(fixture, versioned(number % BUSY)));
    meter.measure("put a versioned key", FEW, |number| change(&mut fixture, versioned(number % BUSY)));
    change(&mut fixture, versioned(0));
    meter.measure("roll back a key", FEW, |_| {
        let revision = Revision(fixture.store.revision().0 - 1);
        let rollback =
            VersionCommand::Rollback { scope: Scope::Key(versioned(0)), revision, if_unchanged_since: None };
        fixture.act(Action::Versions(Box::new(rollback)));
    });
}
