//! The lifecycle of a service instance: it is registered, renewed, drained, reported, lost and removed.

use coracle_store::command::Attach;
use coracle_store::limits::{META_BYTES, NAME_BYTES};
use coracle_store::{Cause, Millis, Purpose, Rejection as StoreRejection, Timestamp, Txn};

use crate::check_bounds;

use super::keys::{self, ErrorReports, InstanceTimer, ServiceKeys};
use super::{
    Instance, InstanceDescription, InstanceRef, InstanceUpdate, Liveness, MAX_DURATION_MS, MAX_INSTANCES,
    MAX_NOTE_BYTES, Outcome, Register, Rejection, SCALE, Settings, Status, overrides,
};

/// Maximum length of an address, in bytes.
const MAX_ADDRESS_BYTES: usize = 255;

pub fn register(txn: &mut Txn<'_>, register: Register) -> Result<Outcome, StoreRejection> {
    let Register { named, mut description, status, attach, note, unverified } = register;
    check_health_details(txn, note.as_deref(), unverified)?;
    check(&named)?;
    check_description(&mut description)?;

    let keys = ServiceKeys::new(&named.service);
    let was = match named.generation {
        Some(_) => Some(find(txn, &keys, &named)?),
        None => keys.instance(txn.view(), &named.id),
    };
    if let Some(was) = &was {
        reject_duplicate_in_entry(txn, &keys, &named, was)?;
    }

    let instances = keys.counts(txn.view()).instances;
    if was.is_none() && instances >= MAX_INSTANCES {
        return Err(Rejection::TooManyInstances(MAX_INSTANCES).into());
    }

    let liveness = attach_instance(txn, &attach, was.as_ref())?;
    let kept = keys.kept(txn.view(), &named.id);
    let overridden = was.as_ref().or(kept.as_ref());
    let now = txn.now();
    let mut instance = Instance {
        generation: txn.revision(),
        description,
        reported_status: status,
        load: None,
        liveness,
        registered: was.as_ref().map_or(now, |was| was.registered),
        up_since: was.as_ref().and_then(|was| was.up_since),
        drain: None,
        lost: None,
        ejected: None,
        remove_at: None,
        note,
        unverified: unverified.filter(|unverified| *unverified && !status.is_up()),
        maintenance: overridden.and_then(|it| it.maintenance.clone()),
        weight_override: overridden.and_then(|it| it.weight_override),
    };
    update_up_since(&mut instance, now);

    check_instance_quota(txn, &keys, &named.id, &instance, was.is_none())?;
    keys.set_kept(txn, &named.id, None);
    keys.set_error_reports(txn, &named.id, None);
    keys.write(txn, &named.id, was.as_ref(), Some(&instance), Cause::Command);
    keys.set_liveness(txn, &named.id, instance.session());
    Ok(Outcome::Registered { instance: instance.into(), is_new: was.is_none() })
}

/// Attaches a registration to its session, if it has one, and returns what keeps the instance alive.
fn attach_instance(
    txn: &mut Txn<'_>,
    attach: &Attach,
    was: Option<&Instance>,
) -> Result<Liveness, StoreRejection> {
    let liveness = match (attach, was) {
        (Attach::None, _) | (Attach::Keep, None) => Liveness::Permanent,
        (Attach::Keep, Some(was)) => match (was.lost, was.session()) {
            (Some(_), Some(session)) => return Err(Rejection::Lost(session).into()),
            _ => was.liveness,
        },
        (Attach::Session(id), _) => Liveness::Session(*id),
        (Attach::Private(open), _) => Liveness::Ttl(open.id, open.ttl),
    };

    if !matches!(attach, Attach::Keep) {
        let current = was.filter(|was| was.lost.is_none()).and_then(Instance::session);
        txn.attach(attach, current)?;
    }
    Ok(liveness)
}

fn check_instance_quota(
    txn: &mut Txn<'_>,
    keys: &ServiceKeys,
    id: &str,
    instance: &Instance,
    is_new: bool,
) -> Result<(), StoreRejection> {
    let purpose =
        if matches!(instance.liveness, Liveness::Permanent) { Purpose::Coordination } else { Purpose::Claim };
    if is_new {
        txn.check_quota(purpose, keys.overhead(id) + crate::encoded(instance).len())
    } else {
        let note_bytes = instance.note.as_deref().map_or(0, str::len);
        txn.check_quota(purpose, crate::encoded(&instance.description).len() + note_bytes)
    }
}

pub fn renew(
    txn: &mut Txn<'_>,
    named: &InstanceRef,
    update: &InstanceUpdate,
) -> Result<Outcome, StoreRejection> {
    check_health_details(txn, update.note.as_deref(), None)?;
    check(named)?;
    check_bounds("weight", update.weight.unwrap_or(0).into(), 0, SCALE.into())?;
    check_bounds("load", update.load.unwrap_or(0).into(), 0, SCALE.into())?;

    let keys = ServiceKeys::new(&named.service);
    let was = find(txn, &keys, named)?;
    if was.lost.is_some()
        && let Some(session) = was.session()
    {
        return Err(Rejection::Lost(session).into());
    }

    let mut instance = was.clone();
    if let Some(status) = update.status.filter(|status| *status != was.reported_status) {
        instance.reported_status = status;
        instance.note.clone_from(&update.note);
        instance.unverified = was.unverified.filter(|_| !status.is_up());
    }
    instance.description.weight = update.weight.unwrap_or(was.description.weight);
    instance.load = update.load.or(was.load);
    update_up_since(&mut instance, txn.now());

    keys.write(txn, &named.id, Some(&was), Some(&instance), Cause::Command);
    Ok(Outcome::Changed(instance.into()))
}

pub fn deregister(txn: &mut Txn<'_>, named: &InstanceRef) -> Result<Outcome, StoreRejection> {
    check(named)?;
    let keys = ServiceKeys::new(&named.service);
    if let Some(kept) = overrides::end_kept(txn, &keys, named) {
        return Ok(Outcome::Deregistered(kept.into()));
    }
    let was = find(txn, &keys, named)?;
    remove(txn, &keys, named, was)
}

pub fn deregister_failed(txn: &mut Txn<'_>, named: &InstanceRef) -> Result<Outcome, StoreRejection> {
    if !txn.level().lists_losses() {
        return Err(StoreRejection::Malformed);
    }
    check(named)?;

    let keys = ServiceKeys::new(&named.service);
    let was = find(txn, &keys, named)?;
    keys.list_if_last(txn, &was);
    overrides::keep(txn, &keys, &named.id, &was);
    remove(txn, &keys, named, was)
}

fn remove(
    txn: &mut Txn<'_>,
    keys: &ServiceKeys,
    named: &InstanceRef,
    was: Instance,
) -> Result<Outcome, StoreRejection> {
    reject_duplicate_in_entry(txn, keys, named, &was)?;
    keys.write(txn, &named.id, Some(&was), None, Cause::Command);
    Ok(Outcome::Deregistered(was.into()))
}

/// Starts to drain an instance. Draining it again can only move the deadline earlier.
pub fn drain(txn: &mut Txn<'_>, named: &InstanceRef, deadline: Millis) -> Result<Outcome, StoreRejection> {
    check(named)?;
    check_duration("deadline", deadline)?;
    let keys = ServiceKeys::new(&named.service);
    if let Some(kept) = overrides::end_kept(txn, &keys, named) {
        return Ok(Outcome::Deregistered(kept.into()));
    }
    let was = find(txn, &keys, named)?;
    let now = txn.now();
    if deadline.0 == 0 {
        return remove(txn, &keys, named, was);
    }
    let mut instance = was.clone();
    instance.drain = was.drain.or(Some(now));
    let end = now.after(deadline);
    instance.remove_at = Some(was.remove_at.map_or(end, |leaves| leaves.min(end)));
    update_up_since(&mut instance, now);
    keys.write(txn, &named.id, Some(&was), Some(&instance), Cause::Command);
    Ok(Outcome::Changed(instance.into()))
}

/// Records a caller's report, and ejects the instance after too many errors. Errors are forgotten after a success, or
/// once the last one is older than `eject_for`. At most half of the instances that are up are ejected at a time, so
/// false reports cannot take a service down.
pub fn report(txn: &mut Txn<'_>, named: &InstanceRef, succeeded: bool) -> Result<Outcome, StoreRejection> {
    check(named)?;
    let keys = ServiceKeys::new(&named.service);
    let was = find(txn, &keys, named)?;
    let settings = keys.settings(txn.view()).unwrap_or_default();

    if succeeded || settings.eject_errors == 0 {
        keys.set_error_reports(txn, &named.id, None);
        return Ok(Outcome::Changed(was.into()));
    }

    let now = txn.now();
    let recent = |strikes: &ErrorReports| now.since(strikes.last) <= settings.eject_for;
    let before = keys.error_reports(txn.view(), &named.id).filter(recent).map_or(0, |strikes| strikes.count);
    let count = before.saturating_add(1);
    let counts = keys.counts(txn.view());
    let may_go = was.is_healthy() && (counts.ejected + 1) * 2 <= counts.up;

    if count < settings.eject_errors || !may_go {
        if before == 0 {
            txn.check_quota(
                Purpose::Claim,
                coracle_store::limits::KEY_OVERHEAD + named.service.len() + named.id.len(),
            )?;
        }
        // An instance that cannot be ejected now is ejected by the next error, once that is allowed.
        let strikes = ErrorReports { count: count.min(settings.eject_errors), last: now };
        keys.set_error_reports(txn, &named.id, Some(strikes));
        return Ok(Outcome::Changed(was.into()));
    }

    let mut instance = was.clone();
    instance.ejected = Some(now.after(settings.eject_for));
    keys.set_error_reports(txn, &named.id, None);
    keys.write(txn, &named.id, Some(&was), Some(&instance), Cause::Command);
    Ok(Outcome::Changed(instance.into()))
}

pub fn configure(txn: &mut Txn<'_>, service: &str, settings: &Settings) -> Result<Outcome, StoreRejection> {
    check_bounds("service", service.len(), 1, NAME_BYTES)?;
    check_bounds("protect", settings.protect.into(), 0, SCALE.into())?;
    check_bounds("eject_errors", settings.eject_errors.into(), 0, SCALE.into())?;
    for (what, length) in [
        ("deregister_after", settings.deregister_after),
        ("slow_start", settings.slow_start),
        ("eject_for", settings.eject_for),
    ] {
        check_duration(what, length)?;
    }
    let keys = ServiceKeys::new(service);
    if settings.strategy.is_some() && !txn.level().service_strategies() {
        return Err(StoreRejection::Malformed);
    }

    let before = keys.settings(txn.view());
    let is_new = before.is_none();
    if is_new {
        txn.check_quota(Purpose::Coordination, coracle_store::limits::KEY_OVERHEAD + service.len() + 32)?;
    }

    let kept = before.and_then(|before| before.strategy).filter(|_| !txn.level().changes_single_settings());
    let strategy = settings.strategy.or(kept);
    keys.set_settings(txn, Some(&Settings { strategy, ..settings.clone() }));
    Ok(Outcome::Configured { is_new })
}

pub fn reset(txn: &mut Txn<'_>, service: &str) -> Result<Outcome, StoreRejection> {
    let keys = ServiceKeys::new(service);
    if keys.settings(txn.view()).is_none() {
        return Err(Rejection::NoSettings.into());
    }
    keys.set_settings(txn, None);
    Ok(Outcome::Configured { is_new: false })
}

/// Handles the end of an instance's session. If the session was closed, the instance is removed. If it expired, the
/// instance becomes critical and is removed after `deregister_after`.
pub fn on_session_ended(txn: &mut Txn<'_>, service: &str, id: &str, cause: Cause) {
    let keys = ServiceKeys::new(service);
    let Some(was) = keys.instance(txn.view(), id) else { return };
    let now = txn.now();
    let settings = keys.settings(txn.view()).unwrap_or_default();
    if cause == Cause::SessionClosed || settings.deregister_after.0 == 0 {
        overrides::keep(txn, &keys, id, &was);
        keys.write(txn, id, Some(&was), None, cause);
        return;
    }
    let mut instance = was.clone();
    instance.lost = Some(now);
    let end = now.after(settings.deregister_after);
    instance.remove_at = Some(was.remove_at.map_or(end, |leaves| leaves.min(end)));
    update_up_since(&mut instance, now);
    keys.write(txn, id, Some(&was), Some(&instance), cause);
}

/// Handles an instance's timer. The instance's record shows whether the timer is still relevant.
pub fn on_timer(txn: &mut Txn<'_>, timer: &[u8]) {
    let Some((service, id, due)) = keys::parse_timer(timer) else { return };
    let keys = ServiceKeys::new(&service);
    let Some(was) = keys.instance(txn.view(), &id) else { return };
    let now = txn.now();
    let rings = |at: Option<Timestamp>| at.is_some_and(|at| at <= now);
    match due {
        InstanceTimer::Remove if rings(was.remove_at) => {
            let cause = if was.lost.is_some() { Cause::SessionExpired } else { Cause::Command };
            overrides::keep(txn, &keys, &id, &was);
            keys.write(txn, &id, Some(&was), None, cause);
        }
        InstanceTimer::Restored if rings(was.ejected) => {
            let instance = Instance { ejected: None, ..was.clone() };
            keys.write(txn, &id, Some(&was), Some(&instance), Cause::Command);
        }
        InstanceTimer::Remove | InstanceTimer::Restored => {}
    }
}

/// Returns the instance. Rejects the operation if it does not exist or is not of the requested generation.
pub fn find(txn: &Txn<'_>, keys: &ServiceKeys, named: &InstanceRef) -> Result<Instance, StoreRejection> {
    let instance = keys.instance(txn.view(), &named.id).ok_or(Rejection::NotFound)?;
    match named.generation {
        Some(generation) if generation != instance.generation => {
            Err(Rejection::Replaced(instance.generation).into())
        }
        _ => Ok(instance),
    }
}

/// Rejects a change to an instance that this same entry registered: two registrations would share a generation.
fn reject_duplicate_in_entry(
    txn: &Txn<'_>,
    keys: &ServiceKeys,
    named: &InstanceRef,
    was: &Instance,
) -> Result<(), StoreRejection> {
    if was.generation == txn.revision() {
        return Err(StoreRejection::DuplicateKey(keys.instance_key(&named.id)));
    }
    Ok(())
}

/// Updates `up_since` after a change that may affect whether the instance is up.
pub fn update_up_since(instance: &mut Instance, now: Timestamp) {
    instance.up_since = if instance.is_up() { instance.up_since.or(Some(now)) } else { None };
}

fn check_duration(what: &str, length: Millis) -> Result<(), StoreRejection> {
    let length = usize::try_from(length.0);
    let most = usize::try_from(MAX_DURATION_MS);
    check_bounds(what, length.unwrap_or(usize::MAX), 0, most.unwrap_or(usize::MAX))
}

pub fn check(named: &InstanceRef) -> Result<(), StoreRejection> {
    check_bounds("service", named.service.len(), 1, NAME_BYTES)?;
    check_bounds("id", named.id.len(), 1, NAME_BYTES)
}

pub fn check_health_details(
    txn: &Txn<'_>,
    note: Option<&str>,
    unverified: Option<bool>,
) -> Result<(), StoreRejection> {
    if (note.is_some() || unverified.is_some()) && !txn.level().instance_health_details() {
        return Err(StoreRejection::Malformed);
    }
    note.map_or(Ok(()), |note| check_bounds("note", note.len(), 1, MAX_NOTE_BYTES))
}

fn check_description(description: &mut InstanceDescription) -> Result<(), StoreRejection> {
    let InstanceDescription { address, scheme, version, zone, weight, tags, meta, ports, .. } =
        &mut *description;
    check_bounds("address", address.len(), 1, MAX_ADDRESS_BYTES)?;
    check_bounds("weight", (*weight).into(), 0, SCALE.into())?;
    for (what, text) in [("scheme", scheme), ("version", version), ("zone", zone)] {
        check_bounds(what, text.len(), 0, NAME_BYTES)?;
    }
    tags.sort_unstable();
    tags.dedup();
    // A single limit covers all fields of variable size.
    let size = tags.iter().map(|tag| tag.len() + 1).sum::<usize>()
        + ports.keys().map(|name| name.len() + 3).sum::<usize>()
        + meta.iter().map(|(name, value)| name.len() + value.len() + 2).sum::<usize>();
    check_bounds("metadata", size, 0, META_BYTES)
}

impl Status {
    /// All statuses with their names in the API.
    pub const WORDS: [(&str, Self); 6] = [
        ("starting", Self::Starting),
        ("passing", Self::Passing),
        ("warning", Self::Warning),
        ("critical", Self::Critical),
        ("draining", Self::Draining),
        ("maintenance", Self::Maintenance),
    ];
}
