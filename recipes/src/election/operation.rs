//! The operations, outcomes and rejections of elections.

use coracle_store::command::Attach;
use coracle_store::{ContentType, Revision, SessionId, Timestamp, Value};
use minicbor::{Decode, Encode};

use crate::wait_queue;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Operation {
    #[n(0)]
    Campaign(#[n(0)] Campaign),
    /// Publishes a new value as the leader. The claim must be of the current term, so a former leader is rejected.
    #[n(1)]
    Proclaim {
        #[n(0)]
        claim: CandidateRef,
        #[n(1)]
        value: Value,
        #[n(2)]
        content_type: ContentType,
    },
    /// Steps down or leaves the queue. A candidate that campaigns again goes behind all of the same priority.
    #[n(2)]
    Resign {
        #[n(0)]
        candidate: CandidateRef,
        #[n(1)]
        campaigns_again: bool,
    },
    /// Leaves the queue if the session is still a candidate. Does nothing if it leads or has no claim.
    #[n(3)]
    Withdraw(#[n(0)] CandidateRef),
    /// Makes another live session the leader.
    #[n(4)]
    Transfer(#[n(0)] CandidateRef, #[n(1)] SessionId),
}

/// Identifies one session's claim on leadership.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct CandidateRef {
    #[n(0)]
    pub election: Box<str>,
    #[n(1)]
    pub session: SessionId,
    /// If set, this must be the fencing token of the session's term.
    #[n(2)]
    pub token: Option<Revision>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Campaign {
    /// 1..=512 bytes of UTF-8.
    #[n(0)]
    pub election: Box<str>,
    #[n(1)]
    pub candidacy: Candidacy,
    /// `Session` or `Private`.
    #[n(2)]
    pub attach: Attach,
    #[n(3)]
    pub owner: Box<str>,
    /// Whether to join the wait queue if there is already a leader.
    #[n(4)]
    pub wait: bool,
}

/// A candidate's priority and value.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Candidacy {
    /// Higher priorities are elected first.
    #[n(0)]
    pub priority: u8,
    /// The value to publish as the leader: at most [`super::MAX_VALUE_BYTES`].
    #[n(1)]
    pub value: Value,
    #[n(2)]
    pub content_type: ContentType,
}

/// The current leader of an election.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Leader {
    #[n(0)]
    pub session: SessionId,
    #[n(1)]
    pub owner: Box<str>,
    /// The fencing token, greater than that of every earlier term.
    #[n(2)]
    pub token: Revision,
    /// The log time at which the leader was elected.
    #[n(3)]
    pub since: Timestamp,
    #[n(4)]
    pub candidacy: Candidacy,
    /// The number of earlier leaders since the election was last idle.
    #[n(5)]
    pub ordinal: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Outcome {
    /// The session is the leader.
    #[n(0)]
    Elected(#[n(0)] Leader),
    #[n(1)]
    Waiting(#[n(0)] CandidatePosition),
    /// The leader, if any, after a term or a candidacy has ended.
    #[n(2)]
    Resigned(#[n(0)] Option<Leader>),
}

/// A candidate's position. Its only blocker is the leader, and that is omitted when the whole queue is listed.
pub type CandidatePosition = wait_queue::WaitQueuePosition<Candidacy>;
pub type CandidacyState = crate::ClaimState<Leader, CandidatePosition>;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Rejection {
    /// There is a leader and the caller did not ask to wait. Contains the leader and the number of candidates.
    #[n(0)]
    NotElected(#[n(0)] Leader, #[n(1)] u64),
    /// The session is not the leader, or not with that token.
    #[n(1)]
    NotLeader,
    /// `If-Held` failed because the token is not of the current term. Contains the current token, if any.
    #[n(2)]
    FenceStale(#[n(0)] Option<Revision>),
    /// The session already campaigns or leads with a different priority, which this contains.
    #[n(3)]
    OtherClaim(#[n(0)] u8),
    #[n(4)]
    TooManyWaiters(#[n(0)] u64),
}
