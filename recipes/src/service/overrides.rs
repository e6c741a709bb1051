//! Lets an operator take an instance out of rotation and set its weight. Requires feature level 11.
//!
//! The instance's own status and weight are stored beside the overrides. Its renewals and registrations change only
//! those, and they apply again when the overrides end.
//!
//! A deregistration or a drain ends the overrides. If the instance is removed in any other way, its record is *kept*
//! under another key, until its ID registers again or its last override ends. This requires feature level 12.

use coracle_store::{Cause, Rejection as StoreRejection, Txn};
use minicbor::{Decode, Encode};

use super::keys::{ServiceKeys, StoredInstance};
use super::lifecycle::{check, check_health_details, find, update_up_since};
use super::{Instance, InstanceDescription, InstanceRef, Outcome, SCALE, Status};
use crate::check_bounds;

/// The number of kept records of one service. A further one displaces the oldest, the disabled ones last.
pub const MAX_KEPT_OVERRIDES: usize = 1_000;
/// The most records that are displaced at once, because choosing them decodes all of them.
const DISPLACED_OVERRIDES: usize = 100;

/// An operator's decision to keep an instance out of rotation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Maintenance {
    /// The reason; 1..=256 bytes.
    #[n(0)]
    pub note: Option<Box<str>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum OverrideChange {
    /// `None` puts the instance back into rotation.
    #[n(0)]
    Maintenance(#[n(0)] Option<Maintenance>),
    /// 0..=1000. `None` restores the instance's own weight.
    #[n(1)]
    Weight(#[n(0)] Option<u16>),
}

pub(super) fn change(
    txn: &mut Txn<'_>,
    named: &InstanceRef,
    change: OverrideChange,
) -> Result<Outcome, StoreRejection> {
    if !txn.level().overrides_instances() {
        return Err(StoreRejection::Malformed);
    }
    check(named)?;

    let keys = ServiceKeys::new(&named.service);
    let kept = keys.kept(txn.view(), &named.id);
    let is_kept = kept.is_some();
    let was = kept.map_or_else(|| find(txn, &keys, named), Ok)?;
    let mut instance = was.clone();
    match change {
        OverrideChange::Maintenance(Some(maintenance)) => {
            check_health_details(txn, maintenance.note.as_deref(), None)?;
            instance.maintenance = Some(maintenance);
        }
        OverrideChange::Maintenance(None) => end_maintenance(&mut instance),
        OverrideChange::Weight(weight) => {
            check_bounds("weight", weight.unwrap_or(0).into(), 0, SCALE.into())?;
            instance.weight_override = weight;
        }
    }
    update_up_since(&mut instance, txn.now());

    if is_kept {
        keys.set_kept(txn, &named.id, Some(&instance).filter(|it| it.has_override()));
    } else {
        keys.write(txn, &named.id, Some(&was), Some(&instance), Cause::Command);
    }
    Ok(Outcome::Changed(instance.into()))
}

/// Keeps the overrides of an instance that is being removed although no client has deregistered it.
pub(super) fn keep(txn: &mut Txn<'_>, keys: &ServiceKeys, id: &str, was: &Instance) {
    if !txn.level().keeps_overrides() || !was.has_override() || was.drain.is_some() {
        return;
    }

    if keys.count_kept(txn.view()) >= MAX_KEPT_OVERRIDES {
        let (disabled, weighted): (Vec<_>, Vec<_>) =
            keys.all_kept(txn.view()).partition(|it| it.read().1.maintenance.is_some());
        let mut candidates = if weighted.is_empty() { disabled } else { weighted };
        candidates.sort_by_key(StoredInstance::revision);
        for oldest in candidates.iter().take(DISPLACED_OVERRIDES) {
            keys.set_kept(txn, &oldest.id(), None);
        }
    }

    let InstanceDescription { address, port, weight, .. } = was.description.clone();
    let kept = Instance {
        description: InstanceDescription { address, port, weight, ..InstanceDescription::default() },
        lost: was.lost.or(Some(txn.now())),
        up_since: None,
        ejected: None,
        remove_at: None,
        ..was.clone()
    };
    keys.set_kept(txn, id, Some(&kept));
}

/// Removes and returns the kept record of an instance. A request for one registration leaves it, because a process that
/// stops after its registration has expired must not enable its successor.
pub(super) fn end_kept(txn: &mut Txn<'_>, keys: &ServiceKeys, named: &InstanceRef) -> Option<Instance> {
    if !txn.level().deregisters_kept_instances() || named.generation.is_some() {
        return None;
    }
    let kept = keys.kept(txn.view(), &named.id)?;
    keys.set_kept(txn, &named.id, None);
    Some(kept)
}

/// A maintenance that a renewal has set ends too, because an operator cannot tell the two apart.
fn end_maintenance(instance: &mut Instance) {
    instance.maintenance = None;
    if instance.reported_status == Status::Maintenance {
        instance.reported_status =
            if instance.unverified.is_some() { Status::Starting } else { Status::Passing };
        instance.note = None;
    }
}
