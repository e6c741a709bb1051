//! The key layout of a service, and the writes that keep its counts and timers consistent with its instances.

use std::sync::Arc;

use coracle_store::{
    Cause, ContentType, Event, Key, Record, Revision, SessionId, Timestamp, Txn, Value, View,
};
use minicbor::{Decode, Encode};

use super::{Instance, RESOURCE_TYPE, Settings};
use crate::losses::{self, Object};
use crate::shared::{names, timer};

const INSTANCE: u8 = b'i';
const LIVENESS: u8 = b'v';
const KEPT: u8 = b'o';
const ERRORS: u8 = b'e';
const SETTINGS: u8 = b'p';
const COUNTS: u8 = b'c';
/// The tags of an instance's timers. They follow the service's name and the instance's ID in the payload.
pub(super) const REMOVE: u8 = b'l';
pub(super) const RESTORED: u8 = b'r';

/// The numbers of instances of a service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct InstanceCounts {
    #[n(0)]
    pub instances: u64,
    /// Instances that are up.
    #[n(1)]
    pub up: u64,
    /// Instances that are up but ejected.
    #[n(2)]
    pub ejected: u64,
    /// Instances without a session. Counted from the first change at feature level 4.
    #[n(3)]
    pub permanent: Option<u64>,
}

/// The recent error reports for an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) struct ErrorReports {
    #[n(0)]
    pub count: u16,
    /// The log time of the last report.
    #[n(1)]
    pub last: Timestamp,
}

/// Reads and writes the keys of one service, identified by its prefix (resource type byte and name).
pub(super) struct ServiceKeys {
    prefix: Vec<u8>,
}

/// The kind of a service key.
pub(super) enum ServiceKeyKind {
    Instance(String),
    Liveness(String),
    Kept(String),
    Errors,
    Settings,
    Counts,
}

/// Parses a key into the service's name and the kind of key.
pub(super) fn parse_key(key: &Key) -> Option<(String, ServiceKeyKind)> {
    let (service, rest) = names::split(key.name())?;
    let (part, rest) = rest.split_first()?;
    let id = || names::split(rest).map(|(id, _)| id);
    let part = match *part {
        INSTANCE => ServiceKeyKind::Instance(id()?),
        LIVENESS => ServiceKeyKind::Liveness(id()?),
        KEPT => ServiceKeyKind::Kept(id()?),
        ERRORS => ServiceKeyKind::Errors,
        SETTINGS => ServiceKeyKind::Settings,
        COUNTS => ServiceKeyKind::Counts,
        _ => return None,
    };
    Some((service, part))
}

/// An instance's stored record, not yet decoded.
pub struct StoredInstance {
    key: Key,
    record: Arc<Record>,
}

impl StoredInstance {
    #[must_use]
    pub fn id(&self) -> String {
        match parse_key(&self.key) {
            Some((_, ServiceKeyKind::Instance(id) | ServiceKeyKind::Kept(id))) => id,
            _ => String::new(),
        }
    }

    /// Returns the revision at which the record was last written.
    pub(super) fn revision(&self) -> Revision {
        self.record.mod_revision
    }

    /// Decodes the instance, and returns it with its ID.
    #[must_use]
    pub fn read(&self) -> (String, Instance) {
        (self.id(), decoded(&self.record.value))
    }

    /// Returns an `updated` event that has the instance's current state both before and after it.
    #[must_use]
    pub fn to_event(&self) -> Event {
        let record = Some(Arc::clone(&self.record));
        Event { key: self.key.clone(), previous: record.clone(), record, cause: Cause::Command }
    }
}

/// The purpose of an instance's timer.
pub(super) enum InstanceTimer {
    Remove,
    Restored,
}

impl ServiceKeys {
    pub fn new(service: &str) -> Self {
        Self { prefix: [&[RESOURCE_TYPE.0][..], &names::encode(service)].concat() }
    }

    /// Returns the prefix of all of the service's keys, including the resource type byte.
    pub fn prefix(&self) -> &[u8] {
        &self.prefix
    }

    pub fn instance(&self, view: View<'_>, id: &str) -> Option<Instance> {
        view.get(&self.instance_key(id)).map(|record| decoded(&record.value))
    }

    pub fn instances<'a>(
        &self,
        view: View<'a>,
        after: Option<&str>,
    ) -> impl Iterator<Item = StoredInstance> + use<'a> {
        let prefix = self.key(INSTANCE, &[]);
        let start = after.and_then(|id| Key::after_prefix(self.instance_key(id).as_bytes()));
        view.seek(start.as_ref().unwrap_or(&prefix))
            .take_while(move |(key, _)| key.as_bytes().starts_with(prefix.as_bytes()))
            .map(|(key, record)| StoredInstance { key: key.clone(), record: record.clone() })
    }

    /// Returns the record of a removed instance whose [overrides](super::overrides) are kept.
    pub fn kept(&self, view: View<'_>, id: &str) -> Option<Instance> {
        view.get(&self.id_key(KEPT, id)).map(|record| decoded(&record.value))
    }

    pub fn all_kept<'a>(&self, view: View<'a>) -> impl Iterator<Item = StoredInstance> + use<'a> {
        view.with_prefix(self.key(KEPT, &[]))
            .map(|(key, record)| StoredInstance { key: key.clone(), record: record.clone() })
    }

    pub fn count_kept(&self, view: View<'_>) -> usize {
        view.with_prefix(self.key(KEPT, &[])).count()
    }

    pub fn set_kept(&self, txn: &mut Txn<'_>, id: &str, instance: Option<&Instance>) {
        let key = self.id_key(KEPT, id);
        match instance {
            Some(instance) => txn.put(key, encoded(instance), ContentType::Binary, None),
            None => {
                txn.delete(&key, Cause::Command);
            }
        }
    }

    pub fn counts(&self, view: View<'_>) -> InstanceCounts {
        view.get(&self.key(COUNTS, &[])).map_or_default(|record| decoded(&record.value))
    }

    /// Returns the number of instances without a session. Scans all instances if they have not been counted yet.
    pub fn permanent(&self, view: View<'_>) -> u64 {
        let is_permanent = |row: &StoredInstance| decoded::<Instance>(&row.record.value).session().is_none();
        self.counts(view)
            .permanent
            .unwrap_or_else(|| self.instances(view, None).filter(is_permanent).count() as u64)
    }

    pub fn settings_key(&self) -> Key {
        self.key(SETTINGS, &[])
    }

    pub fn settings(&self, view: View<'_>) -> Option<Settings> {
        view.get(&self.settings_key()).map(|record| decoded(&record.value))
    }

    pub fn error_reports(&self, view: View<'_>, id: &str) -> Option<ErrorReports> {
        view.get(&self.id_key(ERRORS, id)).map(|record| decoded(&record.value))
    }

    /// Returns how many bytes of the quota a new instance uses in addition to its value.
    pub fn overhead(&self, id: &str) -> usize {
        // Three keys: instance, liveness and counts. A private session is accounted for separately.
        3 * (coracle_store::limits::KEY_OVERHEAD + self.prefix.len()) + 2 * id.len()
    }

    /// Writes or deletes an instance, and updates the counts and timers to match.
    pub fn write(
        &self,
        txn: &mut Txn<'_>,
        id: &str,
        was: Option<&Instance>,
        is: Option<&Instance>,
        cause: Cause,
    ) {
        if was == is {
            return;
        }

        let permanent = txn.level().counts_permanent_instances().then(|| self.permanent(txn.view()));
        let key = self.instance_key(id);
        if let Some(instance) = is {
            txn.put(key, encoded(instance), ContentType::Binary, None);
        } else {
            txn.delete(&key, cause);
            txn.delete(&self.id_key(LIVENESS, id), Cause::Command);
            self.set_error_reports(txn, id, None);
        }

        let time = |of: fn(&Instance) -> Option<Timestamp>| (was.and_then(of), is.and_then(of));
        self.update_timer(txn, id, REMOVE, time(|instance| instance.remove_at));
        self.update_timer(txn, id, RESTORED, time(|instance| instance.ejected));

        let before = self.counts(txn.view());
        let moved = |count: u64, of: fn(&Instance) -> bool| {
            (count + u64::from(is.is_some_and(of))).saturating_sub(u64::from(was.is_some_and(of)))
        };
        let now = InstanceCounts {
            instances: moved(before.instances, |_| true),
            up: moved(before.up, Instance::is_up),
            ejected: moved(before.ejected, |instance| instance.is_up() && instance.ejected.is_some()),
            permanent: permanent.map(|count| moved(count, |instance| instance.session().is_none())),
        };

        let is_lost = is.is_none() && (cause == Cause::SessionExpired || txn.is_restore());
        if let Some(lost) = was.filter(|_| is_lost) {
            self.list_if_last(txn, lost);
        } else if before.instances == 0 || (before.up == 0 && now.up > 0) {
            losses::remove(txn, &self.as_object());
        }
        if now != before {
            self.set_counts(txn, now);
        }
    }

    /// Adds the service to the record of losses, if the instance that is being lost was not drained, and no other is up.
    /// The others may all leave deliberately, as the old ones do in a deployment.
    pub fn list_if_last(&self, txn: &mut Txn<'_>, instance: &Instance) {
        if self.counts(txn.view()).up == u64::from(instance.is_up()) && instance.drain.is_none() {
            losses::add(txn, &self.as_object(), 0);
        }
    }

    /// Writes the counts. Without an instance, they remain only while the record of losses lists the service.
    pub fn set_counts(&self, txn: &mut Txn<'_>, counts: InstanceCounts) {
        let key = self.key(COUNTS, &[]);
        if counts.instances > 0 || losses::read(txn.view(), &self.as_object()).is_some() {
            txn.put(key, encoded(counts), ContentType::Binary, None);
        } else {
            txn.delete(&key, Cause::Command);
        }
    }

    fn as_object(&self) -> Object {
        let (name, _) = names::split(&self.prefix[1..]).expect("the prefix ends with the encoded name");
        Object::Service(name.into())
    }

    /// Attaches the instance's liveness key to `session`, or deletes the key if that is `None`.
    pub fn set_liveness(&self, txn: &mut Txn<'_>, id: &str, session: Option<SessionId>) {
        let key = self.liveness_key(id);
        match session {
            None => {
                txn.delete(&key, Cause::Command);
            }
            Some(_) if txn.get(&key).is_some_and(|record| record.session() == session) => {}
            Some(_) => txn.put(key, Value::from(&[][..]), ContentType::Binary, session),
        }
    }

    pub fn set_error_reports(&self, txn: &mut Txn<'_>, id: &str, strikes: Option<ErrorReports>) {
        let key = self.id_key(ERRORS, id);
        match strikes {
            Some(strikes) => txn.put(key, encoded(strikes), ContentType::Binary, None),
            None => {
                txn.delete(&key, Cause::Command);
            }
        }
    }

    pub fn set_settings(&self, txn: &mut Txn<'_>, settings: Option<&Settings>) {
        let key = self.key(SETTINGS, &[]);
        match settings {
            Some(settings) => txn.put(key, encoded(settings), ContentType::Binary, None),
            None => {
                txn.delete(&key, Cause::Command);
            }
        }
    }

    fn update_timer(
        &self,
        txn: &mut Txn<'_>,
        id: &str,
        kind: u8,
        (was, is): (Option<Timestamp>, Option<Timestamp>),
    ) {
        if was == is {
            return;
        }
        let what = self.timer_payload(id, kind);
        if let Some(was) = was {
            timer::clear(txn, was, RESOURCE_TYPE, &what);
        }
        if let Some(is) = is {
            timer::set(txn, is, RESOURCE_TYPE, &what);
        }
    }

    pub fn timer_payload(&self, id: &str, kind: u8) -> Vec<u8> {
        [&self.prefix[1..], &names::encode(id), &[kind]].concat()
    }

    pub fn instance_key(&self, id: &str) -> Key {
        self.id_key(INSTANCE, id)
    }

    pub fn liveness_key(&self, id: &str) -> Key {
        self.id_key(LIVENESS, id)
    }

    fn id_key(&self, part: u8, id: &str) -> Key {
        self.key(part, &names::encode(id))
    }

    fn key(&self, part: u8, rest: &[u8]) -> Key {
        Key::new(RESOURCE_TYPE, &[&self.prefix[1..], &[part], rest].concat())
    }
}

/// Parses a timer payload into the service's name, the instance's ID and the timer's purpose.
pub(super) fn parse_timer(what: &[u8]) -> Option<(String, String, InstanceTimer)> {
    let (service, rest) = names::split(what)?;
    let (id, rest) = names::split(rest)?;
    match *rest {
        [REMOVE] => Some((service, id, InstanceTimer::Remove)),
        [RESTORED] => Some((service, id, InstanceTimer::Restored)),
        _ => None,
    }
}

fn encoded(value: impl Encode<()>) -> Value {
    crate::encode_value(&value)
}

pub(super) fn decoded<'b, T: Decode<'b, ()>>(value: &'b [u8]) -> T {
    minicbor::decode(value).expect("a stored service value must decode")
}
