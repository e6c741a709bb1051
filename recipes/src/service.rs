//! Service discovery: registers instances with their addresses and health, and picks instances to call.
//!
//! A service consists of its instances and optional settings. It has no keys if it has neither.
//!
//! | Key after the name | Value | Notes |
//! |---|---|---|
//! | `i` ID | [`Instance`] | Not attached to a session, so that the record outlives the instance's session |
//! | `v` ID | empty | The liveness key, attached to the instance's session. A permanent instance has none |
//! | `e` ID | error reports | Only while the instance has some |
//! | `p` | [`Settings`] | Only if they were set |
//! | `c` | [`InstanceCounts`] | Running totals, so that no change has to scan the other instances |
//!
//! When a session ends, the store deletes its liveness keys. `on_sessions_ended` then marks those instances as critical
//! and sets the timer that removes them. An instance's *generation* is the revision of its registration. A late
//! renewal, drain or deregistration that names an older generation is rejected.
//!
//! Picking instances ([`Pool`]) is also a pure function, but it is not logged: each node does it locally.

mod change;
mod fair;
mod filter;
mod group;
mod instance;
mod operation;
mod pool;
mod ring;
mod rows;

use std::sync::Arc;

use coracle_store::{
    Cause, Event, Family, Key, Millis, Principal, Record, Refusal as StoreRefusal, Selection, SessionId,
    Stake, Txn, View,
};

pub use filter::Filter;
pub use instance::{Description, Instance, Liveness, Status};
pub use operation::{Named, News, Operation, Outcome, Refusal, Register, Settings};
pub use pool::{Candidate, Draw, Picked, Pool, Strategy, Wish, protects};
pub use rows::{Census, Row};

use crate::{Described, names};
use rows::Rows;

/// The name of the resource type in API paths.
pub const NAME: &str = "services";
/// The first byte of every service key.
pub const FAMILY: Family = Family(b'd');
/// Maximum number of instances of one service.
pub const INSTANCES: u64 = 20_000;
/// The maximum weight, and the denominator of values that are given in thousandths.
pub const SCALE: u16 = 1_000;
/// The maximum of the durations in the settings and of a drain deadline, in milliseconds.
pub const SPAN_MS: u64 = 86_400_000;

impl Default for Settings {
    /// No protection threshold and no slow start. A lost instance is removed after 60 s. Two errors eject for 30 s.
    fn default() -> Self {
        Self {
            protect: 0,
            deregister_after: Millis(60_000),
            slow_start: Millis(0),
            eject_errors: 2,
            eject_for: Millis(30_000),
        }
    }
}

/// Returns one instance.
#[must_use]
pub fn instance(view: View<'_>, service: &str, id: &str) -> Option<Instance> {
    Rows::new(service).instance(view, id)
}

/// Returns the prefix of all of a service's keys, including the resource type byte.
#[must_use]
pub fn prefix(service: &str) -> Vec<u8> {
    Rows::new(service).prefix().to_vec()
}

/// Returns the key of one instance, for watching only that instance.
#[must_use]
pub fn key(service: &str, id: &str) -> Key {
    Rows::new(service).instance_key(id)
}

/// Identifies a registration that lasts as long as the instance is attached to `session`.
#[must_use]
pub fn stake(service: &str, id: &str, session: SessionId) -> Stake {
    Stake::key(Some(session), Rows::new(service).liveness_key(id))
}

/// Lists up to `limit` IDs of a service's instances that sort after `after`, in byte order.
#[must_use]
pub fn ids(view: View<'_>, service: &str, after: Option<&str>, limit: usize) -> Vec<String> {
    instances(view, service, after).take(limit).map(|row| row.id()).collect()
}

/// Returns whether error reports are recorded for an instance.
#[must_use]
pub fn is_reported(view: View<'_>, service: &str, id: &str) -> bool {
    Rows::new(service).strikes(view, id).is_some()
}

/// Returns a service's instances after `after`, sorted by ID. They are not decoded until [`StoredInstance::read`].
pub fn instances<'a>(
    view: View<'a>,
    service: &str,
    after: Option<&str>,
) -> impl Iterator<Item = Row> + use<'a> {
    Rows::new(service).instances(view, after)
}

/// If an event changes an instance, returns its ID and its records before and after the event.
#[must_use]
pub fn told(event: &Event) -> Option<(String, Option<Instance>, Option<Instance>)> {
    let Some((_, rows::Part::Instance(id))) = rows::of(&event.key) else { return None };
    let read = |record: &Arc<Record>| rows::decoded(&record.value);
    Some((id, event.previous.as_ref().map(read), event.record.as_ref().map(read)))
}

/// Returns whether an event changes the settings of a service.
#[must_use]
pub fn configures(event: &Event) -> bool {
    matches!(rows::of(&event.key), Some((_, rows::Part::Settings)))
}

/// Returns a service's instance counts. They are all zero if it has no instances.
#[must_use]
pub fn read(view: View<'_>, service: &str) -> Census {
    Rows::new(service).census(view)
}

/// Returns the number of permanent instances, which have no session and stay until they are deregistered.
#[must_use]
pub fn permanent(view: View<'_>, service: &str) -> u64 {
    Rows::new(service).permanent(view)
}

/// Returns the service's settings, if any were set.
#[must_use]
pub fn settings(view: View<'_>, service: &str) -> Option<Settings> {
    Rows::new(service).settings(view)
}

/// Lists up to `limit` names of services that start with `prefix` and sort after `after`, in byte order. Costs one
/// lookup per name, regardless of the number of instances.
#[must_use]
pub fn names(view: View<'_>, prefix: &str, after: Option<&str>, limit: usize) -> Vec<String> {
    names::list(view, FAMILY, prefix, after, limit)
}

pub(crate) fn apply(txn: &mut Txn<'_>, _: &Principal, operation: Operation) -> Result<Outcome, StoreRefusal> {
    match operation {
        Operation::Register(register) => change::register(txn, *register),
        Operation::Renew(named, news) => change::renew(txn, &named, &news),
        Operation::Deregister(named) => change::deregister(txn, &named),
        Operation::Drain(named, deadline) => change::drain(txn, &named, deadline),
        Operation::Report(named, well) => change::report(txn, &named, well),
        Operation::Configure(service, settings) => change::configure(txn, &service, &settings),
        Operation::Reset(service) => change::reset(txn, &service),
    }
}

/// Handles the instances whose liveness keys were deleted because their sessions ended.
pub(crate) fn released(txn: &mut Txn<'_>, gone: &[&(Key, Arc<Record>)], cause: Cause) {
    for (key, _) in gone {
        if let Some((service, rows::Part::Liveness(id))) = rows::of(key) {
            change::lost(txn, &service, &id, cause);
        }
    }
}

/// Handles an instance's timer, which either removes it or ends its ejection.
pub(crate) fn due(txn: &mut Txn<'_>, timer: &[u8]) {
    change::due(txn, timer);
}

/// An instance can renew, drain and deregister even when the store is full.
pub(crate) fn drains(operation: &Operation) -> bool {
    match operation {
        Operation::Register(_) | Operation::Report(..) | Operation::Configure(..) => false,
        Operation::Renew(..) | Operation::Deregister(_) | Operation::Drain(..) | Operation::Reset(_) => true,
    }
}

/// Describes an event as one of:
///
/// - instance: `registered`, `updated`, `draining`, `ejected`, `restored`, `lost`, `expired` (removed because it was
///   lost), `deregistered`
/// - liveness key: `attached`, `detached`
/// - service: `configured`, `reset`
pub(crate) fn describe(event: &Event) -> Option<Described> {
    let (name, part) = rows::of(&event.key)?;
    let described = |op, item, session, token| Described { family: NAME, op, name, item, session, token };
    match part {
        rows::Part::Instance(id) => {
            let (_, previous, current) = told(event)?;
            let op = happened(event.cause, previous.as_ref(), current.as_ref());
            let instance = current.or(previous)?;
            Some(described(op, Some(id), instance.session(), Some(instance.generation)))
        }
        rows::Part::Liveness(id) => {
            let op = if event.record.is_some() { "attached" } else { "detached" };
            let session = event.record.as_ref().or(event.previous.as_ref())?.session;
            Some(described(op, Some(id), session, None))
        }
        rows::Part::Settings => {
            let op = if event.record.is_some() { "configured" } else { "reset" };
            Some(described(op, None, None, None))
        }
        rows::Part::Strikes | rows::Part::Census => None,
    }
}

/// Returns the event name for a change to an instance.
fn happened(cause: Cause, previous: Option<&Instance>, current: Option<&Instance>) -> &'static str {
    match (previous, current) {
        (Some(previous), Some(current)) if previous.generation == current.generation => {
            let newly = |of: fn(&Instance) -> bool| of(current) && !of(previous);
            if newly(|instance| instance.lost.is_some()) {
                "lost"
            } else if newly(|instance| instance.drain.is_some()) {
                "draining"
            } else if newly(|instance| instance.ejected.is_some()) {
                "ejected"
            } else if newly(|instance| instance.ejected.is_none()) {
                "restored"
            } else {
                "updated"
            }
        }
        (_, Some(_)) => "registered",
        (_, None) if cause == Cause::SessionExpired => "expired",
        (_, None) => "deregistered",
    }
}

pub(crate) fn selection(name: &str) -> Selection {
    Selection::Prefix(prefix(name))
}
