//! The log position that a checkpoint or a snapshot represents.

use bytes::BufMut;

use crate::codec::{self, Input, Malformed};
use crate::types::{LogId, SnapshotMeta, StoredMembership};

/// The log position of a set of rows. It is saved in the same transaction as the rows, and in a snapshot's header.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CheckpointPosition {
    /// The cluster ID, or zero before the first write.
    pub cluster: u128,
    /// The last log entry whose effects the rows contain.
    pub applied: Option<LogId>,
    /// The last membership at or before `applied`.
    pub membership: StoredMembership,
}

impl CheckpointPosition {
    /// Converts the position to openraft's snapshot metadata.
    #[must_use]
    pub fn snapshot_meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_u128_le(self.cluster);
        codec::put_option(&mut out, self.applied.as_ref(), codec::put_log_id);
        codec::put_stored_membership(&mut out, &self.membership);
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut input = Input(bytes);
        let cluster = input.u128()?;
        let applied = input.option(codec::log_id)?;
        let membership = codec::stored_membership(&mut input)?;
        input.end()?;
        Ok(Self { cluster, applied, membership })
    }
}
