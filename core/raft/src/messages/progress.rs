//! What a member reports about its progress. `availability` builds these reports and acts on them.

use std::time::Duration;

use coracle_store::Millis;
use minicbor::{Decode, Encode};

use crate::types::NodeId;

/// A member's progress, from memory. It fits into one packet. Fields that later versions add must be optional.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent properties")]
pub struct ProgressReport {
    /// Whether the member is the leader.
    #[n(0)]
    pub leads: bool,
    /// Whether the member has no outage.
    #[n(1)]
    pub can_serve: bool,
    /// The time since a leader last gave it a read index.
    #[n(2)]
    pub unconfirmed: Millis,
    /// The last log index that it has applied.
    #[n(3)]
    pub applied: u64,
    /// The term and the index of its last log entry.
    #[n(4)]
    pub log_end: (u64, u64),
    /// The longest that it has recently waited for its disk or for a CPU.
    #[n(5)]
    pub delay: Millis,
    /// The bytes that it has received in the last second: from the leader's log, or as the leader from forwarded requests.
    #[n(6)]
    pub intake: u64,
    #[n(7)]
    pub is_installing_snapshot: bool,
    /// Whether its leader has sent anything in response to forwarded requests in the last second.
    #[n(8)]
    pub is_answered: bool,
}

impl ProgressReport {
    pub fn unconfirmed(&self) -> Duration {
        Duration::from_millis(self.unconfirmed.0)
    }

    /// `purged` is the log index up to which the leader has purged its log.
    pub fn needs_snapshot(&self, purged: u64) -> bool {
        self.is_installing_snapshot || self.log_end.1 < purged
    }

    pub fn delay(&self) -> Duration {
        Duration::from_millis(self.delay.0)
    }
}

/// Asks a follower to show whether it could replicate in the leader's place.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct RehearsalRequest {
    /// The term of the leader that asks.
    #[n(0)]
    pub term: u64,
    /// The bytes to send to each other voter.
    #[n(1)]
    pub bytes: u32,
}

/// The result of a [`RehearsalRequest`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Rehearsal {
    /// The follower itself, and the voters apart from the leader that have received its bytes in time.
    #[n(0)]
    pub reached: Vec<(NodeId, ProgressReport)>,
    /// Whether data has also reached the leader in time.
    #[n(1)]
    pub reaches_leader: bool,
    /// Whether the follower is willing to take over.
    #[n(2)]
    pub may_lead: bool,
    /// Whether much of its history waits for the disk. `None` before 0.1.6.
    #[n(3)]
    pub has_backlog: Option<bool>,
}

/// Tells a follower that its leader has resigned.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Resignation {
    #[n(0)]
    pub term: u64,
    /// The followers that can take over, including the recipient. Empty if another follower passes the notice on.
    #[n(1)]
    pub successors: Vec<NodeId>,
}
