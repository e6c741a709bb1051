//! The operations, outcomes and rejections of semaphores.

use coracle_store::command::Attach;
use coracle_store::{Revision, SessionId};
use minicbor::{Decode, Encode};

use crate::wait_queue;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Operation {
    #[n(0)]
    Acquire(#[n(0)] Acquire),
    /// Releases the permits or leaves the wait queue. Rejected if the session has no claim.
    #[n(1)]
    Release(#[n(0)] PermitClaimRef),
    /// Leaves the wait queue if the session is still waiting, and does nothing otherwise.
    #[n(2)]
    Withdraw(#[n(0)] PermitClaimRef),
    /// Transfers the permits to another live session, ahead of all waiters and with a new token.
    #[n(3)]
    Transfer(#[n(0)] PermitClaimRef, #[n(1)] SessionId),
    /// Ends every hold and grants the next waiters. The limit is deleted once no claims remain. For operators.
    #[n(4)]
    Break {
        #[n(0)]
        name: Box<str>,
        #[n(1)]
        reason: Box<str>,
    },
    /// Sets the limit permanently.
    #[n(5)]
    Configure(#[n(0)] Box<str>, #[n(1)] u64),
}

/// Identifies one session's claim on permits.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct PermitClaimRef {
    #[n(0)]
    pub semaphore: Box<str>,
    #[n(1)]
    pub session: SessionId,
    /// If set, this must be the fencing token of the session's current hold.
    #[n(2)]
    pub token: Option<Revision>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Acquire {
    /// 1..=512 bytes of UTF-8.
    #[n(0)]
    pub semaphore: Box<str>,
    /// The number of permits to acquire, from 1 to the limit.
    #[n(1)]
    pub permits: u64,
    /// Creates the semaphore with this limit if it does not exist. Otherwise this must equal its limit.
    #[n(2)]
    pub limit: Option<u64>,
    /// `Session` or `Private`.
    #[n(3)]
    pub attach: Attach,
    #[n(4)]
    pub owner: Box<str>,
    #[n(5)]
    pub meta: Box<str>,
    /// Whether to join the wait queue if the permits are not available.
    #[n(6)]
    pub wait: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Outcome {
    #[n(0)]
    Held(#[n(0)] Hold),
    #[n(1)]
    Waiting(#[n(0)] SemaphorePosition),
    /// The holds that ended, and those granted as a result.
    #[n(2)]
    Freed {
        #[n(0)]
        ended: Vec<Hold>,
        #[n(1)]
        granted: Vec<Hold>,
    },
    /// The limit, whether the semaphore had none before, and the holds granted as a result.
    #[n(3)]
    Configured {
        #[n(0)]
        limit: u64,
        #[n(1)]
        is_new: bool,
        #[n(2)]
        granted: Vec<Hold>,
    },
    /// A break ended more holds than a reply lists. Contains the first of them, and the holds granted as a result.
    #[n(4)]
    BrokenMany {
        #[n(0)]
        ended: Vec<Hold>,
        #[n(1)]
        granted: Vec<Hold>,
    },
}

/// The permits that one session holds.
pub type Hold = wait_queue::Hold<Permits>;
pub type SemaphorePosition = wait_queue::WaitQueuePosition<Permits>;
pub type SemaphoreClaimState = crate::ClaimState<Hold, SemaphorePosition>;

/// A number of permits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct Permits(#[n(0)] pub u64);

/// The total number of permits of a semaphore.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Limit {
    #[n(0)]
    pub limit: u64,
    /// Whether the limit was configured explicitly, and is therefore kept when there are no claims.
    #[n(1)]
    pub is_configured: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Rejection {
    /// Too few permits are free and the caller did not ask to wait. Lists up to 16 blockers.
    #[n(0)]
    Exhausted {
        #[n(0)]
        blockers: Vec<Hold>,
        #[n(1)]
        free: u64,
        #[n(2)]
        waiting: u64,
    },
    /// The session holds no permits, or not with that token.
    #[n(1)]
    NotHolder,
    /// `If-Held` failed because the token is not current. Contains the newest current token, if there is a holder.
    #[n(2)]
    FenceStale(#[n(0)] Option<Revision>),
    /// The semaphore's limit, which differs from the one given or is less than the requested permits.
    #[n(3)]
    LimitMismatch(#[n(0)] u64),
    /// The session already has a claim on a different number of permits.
    #[n(4)]
    OtherClaim(#[n(0)] u64),
    #[n(5)]
    TooManyWaiters(#[n(0)] u64),
    /// The semaphore does not exist, and the request has no limit with which to create it.
    #[n(6)]
    NotFound,
}
