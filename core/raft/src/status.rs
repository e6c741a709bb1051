//! What a node reports about itself and about the members of its cluster.

use std::sync::Arc;

use coracle_store::{Revision, Settings, Timestamp};

use crate::types::{Member, NodeId};

/// A node's view of itself and its cluster. It is cheap to obtain.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "each flag is an independent alarm")]
pub struct NodeStatus {
    pub id: NodeId,
    pub cluster: u128,
    pub term: u64,
    pub leader: Option<NodeId>,
    pub outage: Option<Outage>,
    /// This leader rejects writes, because its log entries are not committed.
    pub cannot_commit: bool,
    pub last_log: u64,
    pub committed: u64,
    pub applied: u64,
    /// Log index up to which the checkpoint is durable.
    pub checkpointed: u64,
    /// Log index up to which the log has been purged.
    pub purged: u64,
    pub revision: Revision,
    pub compact_revision: Revision,
    pub epoch: u64,
    pub incarnation: Option<coracle_store::Incarnation>,
    /// State hash at `revision`.
    pub hash: u128,
    pub live_bytes: u64,
    pub settings: Settings,
    /// A replica has reported a different state hash for the same revision.
    pub diverged: bool,
    /// Replicas have diverged, and no majority of the voters is known to have this node's state.
    pub lacks_hash_majority: bool,
    /// The disk has no space for the log.
    pub full: bool,
    /// The disk has no space for checkpoints, or for a snapshot that is being installed.
    pub state_full: bool,
    /// The reason, if the node has stopped itself.
    pub stopped: Option<Arc<str>>,
}

/// Why a node cannot serve. It then rejects requests at once, and ends its waits and streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outage {
    /// It cannot call a majority of the voters.
    NoMajority,
    /// No member has had a working leader for longer than an election takes.
    NoLeader,
    /// The others have a leader, from which this node does not hear.
    LeaderUnheard,
    /// It hears from the leader, but cannot call it, although others can.
    CannotCallLeader,
    /// It has a leader, but does not apply what the others apply.
    Behind,
    /// It is a new leader, and cannot commit its first entry. Until then, it does not know the current state.
    CannotCommit,
}

impl Outage {
    /// Whether the node is without a working leader, as opposed to behind one.
    #[must_use]
    pub fn is_cut_off(self) -> bool {
        self != Self::Behind
    }
}

/// The retained history on one node.
#[derive(Debug, Clone, Copy, Default)]
pub struct HistoryStatus {
    /// The time of the oldest change that the node has.
    pub oldest: Option<Timestamp>,
    /// The changes that the node has, in memory and on disk.
    pub changes: u64,
    /// The size of those changes, as [`Settings::history_bytes`] counts it.
    pub bytes: u64,
    /// The part of `bytes` that is in memory.
    pub memory_bytes: u64,
    /// The size of the archive's files.
    pub disk_bytes: u64,
    /// The retained changes that the node lacks.
    pub missing_changes: u64,
    /// Reads of the archive's files that found damage, since the node started.
    pub damaged_blocks: u64,
    /// Writes to the archive's files that failed, since the node started.
    pub write_errors: u64,
}

/// One member, as seen by this node. Replication progress is known only on the leader.
#[derive(Debug, Clone)]
pub struct MemberStatus {
    pub id: NodeId,
    pub member: Member,
    pub voter: bool,
    pub leader: bool,
    /// The last log index that the member is known to have stored.
    pub matched: Option<u64>,
    /// Whether a connection to the member works. `None` if none has been tried.
    pub reachable: Option<bool>,
    /// The membership change that is in progress for this member, if any.
    pub change: Option<PendingMemberChange>,
}

/// A membership change that is in progress. The leader completes it even if the requester disconnects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PendingMemberChange {
    /// The member is becoming a voter.
    Promotion,
    /// The member is being removed.
    Removal,
}
