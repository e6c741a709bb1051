//! Lets an operator take an instance out of rotation and set its weight. Requires feature level 11.
//!
//! The instance's own status and weight are stored beside the overrides. Its renewals and registrations change only
//! those, and they apply again when the overrides end. Removing the instance removes its overrides.

use coracle_store::{Cause, Rejection as StoreRejection, Txn};
use minicbor::{Decode, Encode};

use super::keys::ServiceKeys;
use super::lifecycle::{check, check_health_details, find, update_up_since};
use super::{Instance, InstanceRef, Outcome, SCALE, Status};
use crate::check_bounds;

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
    let was = find(txn, &keys, named)?;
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

    keys.write(txn, &named.id, Some(&was), Some(&instance), Cause::Command);
    Ok(Outcome::Changed(instance.into()))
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
