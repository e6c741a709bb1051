//! The record of a service instance: what it reported about itself, and its current state.

use std::collections::BTreeMap;

use coracle_store::{Millis, Revision, SessionId, Timestamp};
use minicbor::{Decode, Encode};

use super::Maintenance;

/// The health of an instance, either as it reported or as derived from its state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(index_only)]
pub enum Status {
    /// Not ready yet.
    #[n(0)]
    Starting,
    #[n(1)]
    Passing,
    /// Working, but needs attention.
    #[n(2)]
    Warning,
    #[n(3)]
    Critical,
    /// Being taken out of service.
    #[n(4)]
    Draining,
    /// Taken out of service by its operator.
    #[n(5)]
    Maintenance,
}

impl Status {
    /// Returns whether an instance with this status can be called.
    #[must_use]
    pub fn is_up(self) -> bool {
        matches!(self, Self::Passing | Self::Warning)
    }
}

/// What keeps an instance alive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Liveness {
    /// The instance stays until it is deregistered.
    #[n(0)]
    Permanent,
    /// A session that its owner created.
    #[n(1)]
    Session(#[n(0)] SessionId),
    /// A private session with this TTL, created by the registration.
    #[n(2)]
    Ttl(#[n(0)] SessionId, #[n(1)] Millis),
}

/// The attributes that an instance provides when it registers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct InstanceDescription {
    /// Host name or IP address; 1..=255 bytes.
    #[n(0)]
    pub address: Box<str>,
    /// 1..=65535, or 0 if the instance has no port.
    #[n(1)]
    pub port: u16,
    /// Additional ports by name.
    #[n(2)]
    pub ports: BTreeMap<Box<str>, u16>,
    /// For example, `http` or `grpc`. May be empty, as may `version` and `zone`.
    #[n(3)]
    pub scheme: Box<str>,
    #[n(4)]
    pub version: Box<str>,
    #[n(5)]
    pub zone: Box<str>,
    /// The instance's relative share of the traffic: 0..=1000. With 0 it gets none.
    #[n(6)]
    pub weight: u16,
    /// Sorted and without duplicates.
    #[n(7)]
    pub tags: Vec<Box<str>>,
    #[n(8)]
    pub meta: BTreeMap<Box<str>, Box<str>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Instance {
    /// The revision of the registration.
    #[n(0)]
    pub generation: Revision,
    #[n(1)]
    pub description: InstanceDescription,
    /// The status that the instance last reported.
    #[n(2)]
    pub reported_status: Status,
    /// The load that the instance last reported, in thousandths.
    #[n(3)]
    pub load: Option<u16>,
    #[n(4)]
    pub liveness: Liveness,
    /// The log time of the first registration since the instance was last removed.
    #[n(5)]
    pub registered: Timestamp,
    /// Since when the instance has been up, whether or not it is ejected.
    #[n(6)]
    pub up_since: Option<Timestamp>,
    /// When the instance started to drain.
    #[n(7)]
    pub drain: Option<Timestamp>,
    /// When the instance's session ended.
    #[n(8)]
    pub lost: Option<Timestamp>,
    /// When the instance's ejection ends.
    #[n(9)]
    pub ejected: Option<Timestamp>,
    /// When the instance will be removed, because it is draining or lost.
    #[n(10)]
    pub remove_at: Option<Timestamp>,
    /// The reason for `reported_status`. It changes only together with that status.
    #[n(11)]
    pub note: Option<Box<str>>,
    /// `Some(true)` from a registration as unverified until the instance first reports that it is up, and otherwise
    /// `None`.
    #[n(12)]
    pub unverified: Option<bool>,
    /// Set while an operator keeps the instance out of rotation, whatever it reports.
    #[n(13)]
    pub maintenance: Option<Maintenance>,
    /// The weight that an operator has set in place of the instance's own.
    #[n(14)]
    pub weight_override: Option<u16>,
}

impl Instance {
    /// Estimates the memory of the instance's strings, in bytes. Many short ones take far more than their stored size.
    pub(super) fn heap_bytes(&self) -> usize {
        /// The allocator's overhead, and a slot in a half-full map.
        const STRING_OVERHEAD: usize = 56;

        let InstanceDescription { address, ports, scheme, version, zone, tags, meta, .. } = &self.description;
        let fields = [address, scheme, version, zone].into_iter().chain(&self.note);
        let fields = fields.chain(self.maintenance.iter().flat_map(|it| &it.note));
        let strings = fields.chain(ports.keys()).chain(tags).chain(meta.keys()).chain(meta.values());
        strings.map(|string| STRING_OVERHEAD + string.len()).sum()
    }

    /// Returns the effective weight.
    #[must_use]
    pub fn weight(&self) -> u16 {
        self.weight_override.unwrap_or(self.description.weight)
    }

    /// Whether an operator has disabled the instance or set its weight.
    #[must_use]
    pub fn has_override(&self) -> bool {
        self.maintenance.is_some() || self.weight_override.is_some()
    }

    /// Returns the effective status, which takes a lost session, draining and an operator's maintenance into account.
    #[must_use]
    pub fn status(&self) -> Status {
        if self.maintenance.is_some() && self.drain.is_none() {
            Status::Maintenance
        } else {
            self.own_status()
        }
    }

    /// Returns the status that the instance would have without an operator's maintenance.
    #[must_use]
    pub fn own_status(&self) -> Status {
        if self.lost.is_some() {
            Status::Critical
        } else if self.drain.is_some() {
            Status::Draining
        } else {
            self.reported_status
        }
    }

    /// Returns the reason for the effective status. A lost session and a drain have none.
    #[must_use]
    pub fn current_note(&self) -> Option<&str> {
        match &self.maintenance {
            _ if self.drain.is_some() => None,
            Some(maintenance) => maintenance.note.as_deref(),
            None => self.note.as_deref().filter(|_| self.lost.is_none()),
        }
    }

    /// Returns whether the instance can be called: it is passing or has a warning.
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.status().is_up()
    }

    /// Returns whether the instance should be called: it is up and not ejected.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.is_up() && self.ejected.is_none()
    }

    /// Returns whether the instance is expected to be up: it is not draining, in maintenance or unverified.
    #[must_use]
    pub fn is_expected_up(&self) -> bool {
        !matches!(self.status(), Status::Draining | Status::Maintenance) && self.unverified.is_none()
    }

    /// Returns the session that keeps the instance alive, or that did until it ended.
    #[must_use]
    pub fn session(&self) -> Option<SessionId> {
        match self.liveness {
            Liveness::Permanent => None,
            Liveness::Session(id) | Liveness::Ttl(id, _) => Some(id),
        }
    }
}
