//! The operations, outcomes and rejections of barriers.

use coracle_store::command::Attach;
use coracle_store::{Millis, SessionId, Timestamp};
use minicbor::{Decode, Encode};

use crate::{DeletedBatch, NamePrefix};

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Operation {
    #[n(0)]
    Create(#[n(0)] Create),
    #[n(1)]
    Enter(#[n(0)] Enter),
    /// Leaves a double barrier. A party that is still waiting leaves the wait queue, which breaks a cyclic barrier.
    #[n(2)]
    Leave(#[n(0)] PartyRef),
    /// Leaves the wait queue if the party is still waiting, and does nothing otherwise. The server sends this when a
    /// caller that did not ask to keep its position disconnects or times out.
    #[n(3)]
    Withdraw(#[n(0)] PartyRef),
    /// Opens or closes a gate, and creates it if it does not exist.
    #[n(4)]
    SetGate {
        #[n(0)]
        name: Box<str>,
        #[n(1)]
        is_open: bool,
    },
    /// Deletes the barrier, which breaks it for the waiting parties.
    #[n(5)]
    Delete(#[n(0)] Box<str>),
    /// Deletes one batch of the barriers whose names have a prefix.
    #[n(6)]
    DeleteByPrefix(#[n(0)] NamePrefix),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Kind {
    #[n(0)]
    Gate,
    #[n(1)]
    Cyclic,
    #[n(2)]
    Double,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Config {
    #[n(0)]
    pub kind: Kind,
    /// The number of parties that must arrive: 1..=[`super::MAX_PARTIES`], or 0 for a gate.
    #[n(1)]
    pub parties: u64,
    /// For a double barrier: whether a party that arrives during a running generation waits for the next one.
    #[n(2)]
    pub exact: bool,
    /// For a cyclic barrier: the barrier breaks this long after the first party arrives.
    #[n(3)]
    pub timeout: Option<Millis>,
}

/// Creates a barrier, or reconfigures one that has no parties.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Create {
    /// 1..=512 bytes of UTF-8.
    #[n(0)]
    pub barrier: Box<str>,
    #[n(1)]
    pub config: Config,
    /// If not empty, only these IDs may arrive. There must be one per party, sorted and without duplicates.
    #[n(2)]
    pub members: Vec<Box<str>>,
    /// The barrier is deleted this long after it last had a party. The TTL can be changed while it is in use.
    #[n(3)]
    pub ttl: Option<Millis>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Enter {
    #[n(0)]
    pub barrier: Box<str>,
    /// The party's ID, which counts once per generation: 1..=512 bytes.
    #[n(1)]
    pub id: Box<str>,
    /// `Session` or `Private`, or `None` for an arrival that does not depend on a session.
    #[n(2)]
    pub attach: Attach,
    /// Whether to wait if this is not the last party. If false, such an arrival is rejected and changes nothing.
    #[n(3)]
    pub wait: bool,
    /// On a retry, the generation that the party was told to wait for.
    #[n(4)]
    pub generation: Option<u64>,
}

/// Identifies a party that has arrived.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct PartyRef {
    #[n(0)]
    pub barrier: Box<str>,
    #[n(1)]
    pub id: Box<str>,
    /// If set, this must be the session with which the party arrived.
    #[n(2)]
    pub session: Option<SessionId>,
    /// On a retry, the generation that the party was inside.
    #[n(3)]
    pub generation: Option<u64>,
    /// Whether a party that leaves from the inside has not finished its work. Feature levels before 10 ignore it.
    #[n(4)]
    pub failed: Option<bool>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Outcome {
    /// `is_changed` is true if the barrier was created or reconfigured.
    #[n(0)]
    Barrier {
        #[n(0)]
        is_changed: bool,
    },
    #[n(1)]
    Passed(#[n(0)] BarrierPassage),
    #[n(2)]
    Waiting(#[n(0)] PartyPosition),
    /// The party has left. `inside` is the number of parties that have not left yet.
    #[n(3)]
    Left {
        #[n(0)]
        generation: u64,
        #[n(1)]
        inside: u64,
    },
    /// The party has left the wait queue, or was not in it.
    #[n(4)]
    Withdrawn,
    /// Whether the gate is open, and whether this operation changed that.
    #[n(5)]
    GateSet {
        #[n(0)]
        open: bool,
        #[n(1)]
        changed: bool,
    },
    #[n(6)]
    Deleted,
    #[n(7)]
    DeletedByPrefix(#[n(0)] DeletedBatch),
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct BarrierPassage {
    #[n(0)]
    pub id: Box<str>,
    #[n(1)]
    pub session: Option<SessionId>,
    #[n(2)]
    pub generation: u64,
    /// The party's arrival index, starting at 0, or `None` if it is no longer known.
    #[n(3)]
    pub index: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct PartyPosition {
    #[n(0)]
    pub id: Box<str>,
    #[n(1)]
    pub session: Option<SessionId>,
    /// The generation that the party waits for. For a double barrier, this is `None` while others are inside.
    #[n(2)]
    pub generation: Option<u64>,
    /// The position in arrival order, starting at 1.
    #[n(3)]
    pub position: u64,
    /// The number of waiting parties, including this one.
    #[n(4)]
    pub waiting: u64,
    #[n(5)]
    pub parties: u64,
    #[n(6)]
    pub since: Timestamp,
}

/// Why a generation broke.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum BreakReason {
    /// The session of a waiting party ended.
    #[n(0)]
    Lost,
    /// A waiting party gave up.
    #[n(1)]
    GaveUp,
    /// Not all parties arrived in time.
    #[n(2)]
    Timeout,
    /// The barrier was deleted.
    #[n(3)]
    Deleted,
    /// The generation ended so long ago that its result is no longer recorded. It may have succeeded.
    #[n(4)]
    Forgotten,
}

impl BreakReason {
    /// Returns the `reason` that the API reports.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Lost => "lost",
            Self::GaveUp => "gave_up",
            Self::Timeout => "timeout",
            Self::Deleted => "deleted",
            Self::Forgotten => "forgotten",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Rejection {
    #[n(0)]
    NotFound,
    /// The barrier is of a different kind, which this contains.
    #[n(1)]
    OtherKind(#[n(0)] Kind),
    /// The barrier has a different configuration and is in use.
    #[n(2)]
    InUse(#[n(0)] Config),
    /// This is not the last of the required `parties`, and it did not ask to wait.
    #[n(3)]
    Waiting {
        #[n(0)]
        waiting: u64,
        #[n(1)]
        parties: u64,
    },
    /// The generation broke.
    #[n(4)]
    Broken(#[n(0)] u64, #[n(1)] BreakReason),
    /// The barrier declares members, and this ID is not one of them.
    #[n(5)]
    NotMember(#[n(0)] Box<str>),
    /// The party is not at the barrier, or arrived with a different session.
    #[n(6)]
    NotInside,
    #[n(7)]
    TooManyWaiters(#[n(0)] u64),
    /// The requested generation has not started yet. Contains the current one.
    #[n(8)]
    NoSuchGeneration(#[n(0)] u64),
}
