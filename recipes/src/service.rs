//! Service discovery: registers instances with their addresses and health, and picks instances to call.
//!
//! A service consists of its instances and optional settings. Without either it has no keys, unless its last instance
//! expired. The [record of losses](crate::losses) then lists it, and its counts remain.
//!
//! | Key after the name | Value | Notes |
//! |---|---|---|
//! | `i` ID | [`Instance`] | Not attached to a session, so that the record outlives the instance's session |
//! | `v` ID | empty | The liveness key, attached to the instance's session. A permanent instance has none |
//! | `o` ID | [`Instance`] | What is kept of a removed instance, for its overrides |
//! | `e` ID | error reports | Only while the instance has some |
//! | `p` | [`Settings`] | Only if they were set |
//! | `c` | [`InstanceCounts`] | Running totals, so that no change has to scan the other instances |
//!
//! When a session ends, the store deletes its liveness keys. `on_sessions_ended` then marks those instances as critical
//! and sets the timer that removes them. An instance's *generation* is the revision of its registration. A late
//! renewal, drain or deregistration that names an older generation is rejected.
//!
//! Picking instances ([`Pool`]) is also a pure function, but it is not logged: each node does it locally.

mod candidate_set;
mod filter;
mod hash_ring;
mod instance;
pub(crate) mod invariants;
mod keys;
mod lifecycle;
mod operation;
mod overrides;
mod pool;
mod rotation;
mod weights;

use std::sync::Arc;

use coracle_store::{
    Cause, ClaimedResource, Event, Key, Millis, Principal, Record, Rejection as StoreRejection, ResourceType,
    Selection, SessionId, Txn, View,
};

pub use filter::Filter;
pub use instance::{Instance, InstanceDescription, Liveness, Status};
pub use keys::{InstanceCounts, StoredInstance};
pub use operation::{InstanceRef, InstanceUpdate, Operation, Outcome, Register, Rejection, Settings};
pub use overrides::{MAX_KEPT_OVERRIDES, Maintenance, OverrideChange};
pub use pool::{Candidate, PickContext, PickRequest, PickResult, Pool, Strategy};
pub use rotation::{Rotation, RotationCounts};

use crate::EventDescription;
use crate::shared::names;
use keys::ServiceKeys;

/// The name of the resource type in API paths.
pub const NAME: &str = "services";
/// The first byte of every service key.
pub const RESOURCE_TYPE: ResourceType = ResourceType(b'd');
/// Maximum number of instances of one service.
pub const MAX_INSTANCES: u64 = 20_000;
/// Maximum length of an instance's note, in bytes.
pub const MAX_NOTE_BYTES: usize = 256;
/// The maximum weight, and the denominator of values that are given in thousandths.
pub const SCALE: u16 = 1_000;
/// The maximum of the durations in the settings and of a drain deadline, in milliseconds.
pub const MAX_DURATION_MS: u64 = 86_400_000;

impl Default for Settings {
    /// No protection threshold and no slow start. A lost instance is removed after 60 s. Two errors eject for 30 s.
    fn default() -> Self {
        Self {
            protect: 0,
            deregister_after: Millis(60_000),
            slow_start: Millis(0),
            eject_errors: 2,
            eject_for: Millis(30_000),
            strategy: None,
        }
    }
}

/// Returns one instance.
#[must_use]
pub fn instance(view: View<'_>, service: &str, id: &str) -> Option<Instance> {
    ServiceKeys::new(service).instance(view, id)
}

/// Returns the prefix of all of a service's keys, including the resource type byte.
#[must_use]
pub fn prefix(service: &str) -> Vec<u8> {
    ServiceKeys::new(service).prefix().to_vec()
}

/// Returns the key of one instance, for watching only that instance.
#[must_use]
pub fn key(service: &str, id: &str) -> Key {
    ServiceKeys::new(service).instance_key(id)
}

/// Identifies a registration that lasts as long as the instance is attached to `session`.
#[must_use]
pub fn claimed_resource(service: &str, id: &str, session: SessionId) -> ClaimedResource {
    ClaimedResource::key(Some(session), ServiceKeys::new(service).liveness_key(id))
}

/// Lists up to `limit` IDs of a service's instances that sort after `after`, in byte order.
#[must_use]
pub fn ids(view: View<'_>, service: &str, after: Option<&str>, limit: usize) -> Vec<String> {
    instances(view, service, after).take(limit).map(|row| row.id()).collect()
}

/// Returns whether error reports are recorded for an instance.
#[must_use]
pub fn is_reported(view: View<'_>, service: &str, id: &str) -> bool {
    ServiceKeys::new(service).error_reports(view, id).is_some()
}

/// Returns a service's instances after `after`, sorted by ID. They are not decoded until [`StoredInstance::read`].
pub fn instances<'a>(
    view: View<'a>,
    service: &str,
    after: Option<&str>,
) -> impl Iterator<Item = StoredInstance> + use<'a> {
    ServiceKeys::new(service).instances(view, after)
}

/// Returns the removed instances whose overrides apply again when their IDs register, sorted by ID.
pub fn kept_overrides<'a>(view: View<'a>, service: &str) -> impl Iterator<Item = StoredInstance> + use<'a> {
    ServiceKeys::new(service).all_kept(view)
}

/// If an event changes an instance, returns its ID and its records before and after the event.
#[must_use]
pub fn instance_change(event: &Event) -> Option<(String, Option<Instance>, Option<Instance>)> {
    let Some((_, keys::ServiceKeyKind::Instance(id))) = keys::parse_key(&event.key) else { return None };
    let read = |record: &Arc<Record>| keys::decoded(&record.value);
    Some((id, event.previous.as_ref().map(read), event.record.as_ref().map(read)))
}

/// Returns whether an event changes the settings of a service.
#[must_use]
pub fn changes_settings(event: &Event) -> bool {
    matches!(keys::parse_key(&event.key), Some((_, keys::ServiceKeyKind::Settings)))
}

/// Returns a service's instance counts. They are all zero if it has no instances.
#[must_use]
pub fn read(view: View<'_>, service: &str) -> InstanceCounts {
    ServiceKeys::new(service).counts(view)
}

/// Returns the number of permanent instances, which have no session and stay until they are deregistered.
#[must_use]
pub fn permanent(view: View<'_>, service: &str) -> u64 {
    ServiceKeys::new(service).permanent(view)
}

/// Returns the service's settings, if any were set.
#[must_use]
pub fn settings(view: View<'_>, service: &str) -> Option<Settings> {
    ServiceKeys::new(service).settings(view)
}

/// Returns the key of a service's settings, for [`crate::Condition::Unchanged`].
#[must_use]
pub fn settings_key(service: &str) -> Key {
    ServiceKeys::new(service).settings_key()
}

/// Lists up to `limit` names of services that start with `prefix` and sort after `after`, in byte order. Costs one
/// lookup per name, regardless of the number of instances.
#[must_use]
pub fn names(view: View<'_>, prefix: &str, after: Option<&str>, limit: usize) -> Vec<String> {
    names::list(view, RESOURCE_TYPE, prefix, after, limit)
}

pub(crate) fn apply(
    txn: &mut Txn<'_>,
    _: &Principal,
    operation: Operation,
) -> Result<Outcome, StoreRejection> {
    match operation {
        Operation::Register(register) => lifecycle::register(txn, *register),
        Operation::Renew(named, update) => lifecycle::renew(txn, &named, &update),
        Operation::Deregister(named) => lifecycle::deregister(txn, &named),
        Operation::DeregisterFailed(named) => lifecycle::deregister_failed(txn, &named),
        Operation::Drain(named, deadline) => lifecycle::drain(txn, &named, deadline),
        Operation::Override(named, change) => overrides::change(txn, &named, change),
        Operation::Report { instance: named, is_success } => lifecycle::report(txn, &named, is_success),
        Operation::Configure(service, settings) => lifecycle::configure(txn, &service, &settings),
        Operation::Reset(service) => lifecycle::reset(txn, &service),
    }
}

/// Handles the instances whose liveness keys were deleted because their sessions ended.
pub(crate) fn on_sessions_ended(txn: &mut Txn<'_>, gone: &[&(Key, Arc<Record>)], cause: Cause) {
    for (key, _) in gone {
        if let Some((service, keys::ServiceKeyKind::Liveness(id))) = keys::parse_key(key) {
            lifecycle::on_session_ended(txn, &service, &id, cause);
        }
    }
}

/// Handles an instance's timer, which either removes it or ends its ejection.
pub(crate) fn on_timer(txn: &mut Txn<'_>, timer: &[u8]) {
    lifecycle::on_timer(txn, timer);
}

/// Deletes a service that only its entry in the record of losses has kept.
pub(crate) fn delete_if_unused(txn: &mut Txn<'_>, name: &str) {
    let keys = ServiceKeys::new(name);
    keys.set_counts(txn, keys.counts(txn.view()));
}

/// An instance can be renewed, overridden, drained and deregistered at a full quota. That adds at most a short note.
pub(crate) fn drains(operation: &Operation) -> bool {
    match operation {
        Operation::Register(_) | Operation::Report { .. } | Operation::Configure(..) => false,
        Operation::Renew(..)
        | Operation::Deregister(_)
        | Operation::DeregisterFailed(_)
        | Operation::Drain(..)
        | Operation::Override(..)
        | Operation::Reset(_) => true,
    }
}

/// Describes an event as one of:
///
/// - instance: `registered`, `updated`, `draining`, `ejected`, `restored`, `lost`, `expired` (removed because it was
///   lost), `deregistered`
/// - liveness key: `attached`, `detached`
/// - service: `configured`, `reset`
pub(crate) fn describe(event: &Event) -> Option<EventDescription> {
    let (name, part) = keys::parse_key(&event.key)?;
    let described =
        |op, item, session, token| EventDescription { family: NAME, op, name, item, session, token };

    match part {
        keys::ServiceKeyKind::Instance(id) => {
            let (_, previous, current) = instance_change(event)?;
            let op = event_name(event.cause, previous.as_ref(), current.as_ref());
            let instance = current.or(previous)?;
            Some(described(op, Some(id), instance.session(), Some(instance.generation)))
        }
        keys::ServiceKeyKind::Liveness(id) => {
            let op = if event.record.is_some() { "attached" } else { "detached" };
            let session = event.record.as_ref().or(event.previous.as_ref())?.session();
            Some(described(op, Some(id), session, None))
        }
        keys::ServiceKeyKind::Settings => {
            let op = if event.record.is_some() { "configured" } else { "reset" };
            Some(described(op, None, None, None))
        }
        keys::ServiceKeyKind::Kept(_) | keys::ServiceKeyKind::Errors | keys::ServiceKeyKind::Counts => None,
    }
}

/// Returns the event name for a change to an instance.
fn event_name(cause: Cause, previous: Option<&Instance>, current: Option<&Instance>) -> &'static str {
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
