//! The operations, outcomes and rejections of services.

use coracle_store::command::Attach;
use coracle_store::{Millis, Revision, SessionId};
use minicbor::{Decode, Encode};

use super::pool::Strategy;
use super::{Instance, InstanceDescription, OverrideChange, Status};

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[allow(clippy::large_enum_variant, reason = "one at a time, decoded and moved once")]
pub enum Operation {
    /// Creates or replaces an instance, with a new generation.
    #[n(0)]
    Register(#[n(0)] Box<Register>),
    /// Updates an instance's status, weight or load. Keep-alives are not logged, because they are session renewals.
    #[n(1)]
    Renew(#[n(0)] InstanceRef, #[n(1)] InstanceUpdate),
    #[n(2)]
    Deregister(#[n(0)] InstanceRef),
    /// Stops picking the instance, and removes it after this time.
    #[n(3)]
    Drain(#[n(0)] InstanceRef, #[n(1)] Millis),
    /// Reports the result of a call to the instance.
    #[n(4)]
    Report {
        #[n(0)]
        instance: InstanceRef,
        #[n(1)]
        is_success: bool,
    },
    #[n(5)]
    Configure(#[n(0)] Box<str>, #[n(1)] Settings),
    /// Restores the default settings.
    #[n(6)]
    Reset(#[n(0)] Box<str>),
    /// Changes what an operator has imposed on the instance. Requires feature level 11.
    #[n(7)]
    Override(#[n(0)] InstanceRef, #[n(1)] OverrideChange),
    /// Deregisters an instance whose process has failed. If it was the last, that is a loss. Requires feature level 11.
    #[n(8)]
    DeregisterFailed(#[n(0)] InstanceRef),
}

/// Identifies one instance of one service.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct InstanceRef {
    #[n(0)]
    pub service: Box<str>,
    /// 1..=512 bytes of UTF-8.
    #[n(1)]
    pub id: Box<str>,
    /// If set, the instance must still be of this generation.
    #[n(2)]
    pub generation: Option<Revision>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Register {
    /// The instance. If a generation is set, only that generation is replaced.
    #[n(0)]
    pub named: InstanceRef,
    #[n(1)]
    pub description: InstanceDescription,
    #[n(2)]
    pub status: Status,
    /// `None` makes the instance permanent. `Keep` leaves its liveness unchanged, or makes a new instance permanent.
    #[n(3)]
    pub attach: Attach,
    /// The reason for `status`; 1..=256 bytes.
    #[n(4)]
    pub note: Option<Box<str>>,
    /// `Some(true)` keeps the instance out of every pick, even below the protection threshold, until it is first up.
    #[n(5)]
    pub unverified: Option<bool>,
}

/// The fields that a renewal can change. `None` leaves a field unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct InstanceUpdate {
    #[n(0)]
    pub status: Option<Status>,
    /// 0..=1000.
    #[n(1)]
    pub weight: Option<u16>,
    /// In thousandths, 0..=1000.
    #[n(2)]
    pub load: Option<u16>,
    /// The reason for `status`; 1..=256 bytes. If `status` changes the instance's status, this replaces or removes its
    /// note. Otherwise it is ignored, so that a check whose output varies does not wake the watchers.
    #[n(3)]
    pub note: Option<Box<str>>,
}

/// The settings of a service.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Settings {
    /// The protection threshold, in thousandths. If a smaller fraction of the instances is healthy, all are returned. 0
    /// disables it.
    #[n(0)]
    pub protect: u16,
    /// How long an instance whose session expired is shown as critical before it is removed.
    #[n(1)]
    pub deregister_after: Millis,
    /// How long it takes until a new instance gets its full share of the traffic. 0 disables slow start.
    #[n(2)]
    pub slow_start: Millis,
    /// The number of consecutive errors that eject an instance. 0 disables ejection.
    #[n(3)]
    pub eject_errors: u16,
    /// How long an ejection lasts, and how long an error is remembered.
    #[n(4)]
    pub eject_for: Millis,
    /// The strategy of picks that name none. A `Configure` without one keeps the stored one. Requires feature level 8.
    #[n(5)]
    pub strategy: Option<Strategy>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Outcome {
    /// The registered instance, and whether it is new.
    #[n(0)]
    Registered {
        #[n(0)]
        instance: Box<Instance>,
        #[n(1)]
        is_new: bool,
    },
    /// The instance after a renewal, override, drain or report.
    #[n(1)]
    Changed(#[n(0)] Box<Instance>),
    /// The instance as it was before it was removed.
    #[n(2)]
    Deregistered(#[n(0)] Box<Instance>),
    /// Whether the service had no settings before.
    #[n(3)]
    Configured {
        #[n(0)]
        is_new: bool,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Rejection {
    /// No such instance.
    #[n(0)]
    NotFound,
    /// The instance has been registered again since. Contains its current generation.
    #[n(1)]
    Replaced(#[n(0)] Revision),
    /// The instance's session has ended. Only a registration with a new liveness restores it.
    #[n(2)]
    Lost(#[n(0)] SessionId),
    #[n(3)]
    TooManyInstances(#[n(0)] u64),
    /// The service has no settings of its own.
    #[n(4)]
    NoSettings,
}
