//! Records which clusters a restored state replaces, and whether its epoch has begun
//! (`docs/internals/design/membership.md`).

use minicbor::bytes::ByteArray;
use minicbor::{Decode, Encode};

use crate::command::Operation;
use crate::ids::Incarnation;
use crate::restore::epoch::Epoch;
use crate::store::Store;

/// The restore history of a state. It is empty if the state was never restored, or only below feature level 7.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Lineage {
    #[n(0)]
    pub predecessors: Vec<Predecessor>,
    #[n(1)]
    pub pending: Option<PendingRestore>,
    /// The epochs of this state that have short numbers.
    #[n(2)]
    pub short_epochs: Option<Vec<Epoch>>,
}

/// A cluster that this state was restored or recovered from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Predecessor {
    #[n(0)]
    cluster: ByteArray<16>,
    /// The time of the restore, if the operator declared the replacement. Its members then stop even if they still
    /// serve.
    #[n(1)]
    pub declared_at: Option<Epoch>,
    /// Its incarnation, if it had committed one. A cluster that is bootstrapped again has the same ID, but is not
    /// replaced by this state.
    #[n(2)]
    pub incarnation: Option<Incarnation>,
}

impl Predecessor {
    #[must_use]
    pub fn new(cluster: u128, incarnation: Option<Incarnation>, declared_at: Option<Epoch>) -> Self {
        Self { cluster: cluster.to_be_bytes().into(), declared_at, incarnation }
    }

    #[must_use]
    pub fn cluster(&self) -> u128 {
        u128::from_be_bytes(*self.cluster)
    }
}

/// A restore that waits for [`crate::Action::BeginEpoch`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct PendingRestore {
    /// The earliest epoch that may begin. A clock that shows an earlier second is wrong.
    #[n(0)]
    pub earliest: Epoch,
    /// Applied as soon as the epoch has begun.
    #[n(1)]
    pub operations: Vec<Operation>,
    /// Whether the epoch may have short numbers. It may not if an older version can restore the same source, because
    /// that cluster may have issued long ones.
    #[n(2)]
    pub may_be_short: Option<bool>,
    /// The feature level of the source, if it was restored at level 13 or later.
    #[n(3)]
    pub source_level: Option<crate::FeatureLevel>,
}

impl Store {
    /// The clusters that this state replaces, oldest first.
    #[must_use]
    pub fn predecessors(&self) -> &[Predecessor] {
        &self.state.lineage.predecessors
    }

    /// If this state was restored and its epoch has not begun yet: the earliest epoch that it may begin.
    #[must_use]
    pub fn pending_epoch(&self) -> Option<Epoch> {
        self.state.lineage.pending.as_ref().map(|pending| pending.earliest.max(self.next_epoch()))
    }

    /// The epoch that this cluster began after its restore. `None` if it was never restored, has not begun its epoch,
    /// or is below level 7, where a member may be too old to read an epoch in the peer handshake.
    #[must_use]
    pub fn restored_epoch(&self) -> Option<Epoch> {
        let state = &self.state;
        let has_begun = state.epoch != Epoch::FIRST && state.lineage.pending.is_none();
        (has_begun && state.level.logged_epochs()).then_some(state.epoch)
    }
}
