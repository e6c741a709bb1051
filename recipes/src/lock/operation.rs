//! The operations, outcomes and rejections of locks.

use coracle_store::command::Attach;
use coracle_store::{Millis, Revision, SessionId, Timestamp};
use minicbor::{Decode, Encode};

use crate::wait_queue;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Mode {
    #[n(0)]
    Exclusive,
    #[n(1)]
    Shared,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Operation {
    #[n(0)]
    Acquire(#[n(0)] Acquire),
    /// Releases the hold or leaves the wait queue. Rejected if the session has no claim, so a retry is only idempotent
    /// with an idempotency key.
    #[n(1)]
    Release(#[n(0)] LockClaimRef),
    /// Leaves the wait queue if the session is still waiting, and does nothing otherwise. The server sends this when a
    /// caller that did not ask to keep its position disconnects or times out.
    #[n(2)]
    Withdraw(#[n(0)] LockClaimRef),
    /// Transfers the hold to another live session, ahead of all waiters. The mode is kept and the token is new.
    #[n(3)]
    Transfer(#[n(0)] LockClaimRef, #[n(1)] SessionId),
    /// Ends every hold of the lock and grants the next waiters. The broken tokens are invalid at once. For operators.
    #[n(4)]
    Break {
        #[n(0)]
        name: Box<str>,
        #[n(1)]
        reason: Box<str>,
    },
    /// Acquires several locks atomically.
    #[n(5)]
    AcquireMany(#[n(0)] AcquireMany),
    /// Sets the configuration for holds that start from now on. Setting the default deletes the configuration.
    #[n(6)]
    Configure(#[n(0)] Box<str>, #[n(1)] Config),
}

/// Identifies one session's claim on one lock.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct LockClaimRef {
    #[n(0)]
    pub lock: Box<str>,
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
    pub lock: Box<str>,
    #[n(1)]
    pub mode: Mode,
    /// `Session` or `Private`.
    #[n(2)]
    pub attach: Attach,
    /// Identifies the client in listings and lists of blockers. May be empty.
    #[n(3)]
    pub owner: Box<str>,
    /// The `note` of the API: a free-form description of the claim. At most 4 KiB, and may be empty.
    #[n(4)]
    pub meta: Box<str>,
    /// Whether to join the wait queue if the lock is not free. If false, the request is rejected and changes nothing. A
    /// session that is already waiting gets its position in either case.
    #[n(5)]
    pub wait: bool,
    /// If this session and owner already hold the lock, increments the number of releases needed to end the hold.
    #[n(6)]
    pub reentrant: bool,
    /// Converts the session's hold from the other mode. A downgrade to shared is immediate and keeps the token. An
    /// upgrade to exclusive waits, ahead of all other waiters, until there are no other holders.
    #[n(7)]
    pub convert: bool,
    /// The sessions of the locks that the caller holds while it waits, for deadlock detection. Requires feature level 8.
    #[n(8)]
    pub within: Option<Vec<SessionId>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct AcquireMany {
    /// 1..=[`super::MAX_LOCKS_PER_CLAIM`] distinct locks.
    #[n(0)]
    pub locks: Vec<(Box<str>, Mode)>,
    #[n(1)]
    pub attach: Attach,
    #[n(2)]
    pub owner: Box<str>,
    #[n(3)]
    pub wait: bool,
    /// See [`Acquire::within`].
    #[n(4)]
    pub within: Option<Vec<SessionId>>,
}

/// The timing rules of a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Config {
    /// After a holder's session expires, nothing is granted for this long. At most [`super::MAX_LOCK_DELAY_MS`].
    #[n(0)]
    pub lock_delay: Millis,
    /// After an exclusive hold ends, nothing is granted until this long after the hold started.
    #[n(1)]
    pub min_hold: Millis,
    /// A hold that lasts longer than this is reported as overdue, but is not ended.
    #[n(2)]
    pub max_hold: Millis,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Outcome {
    /// The session holds the lock. Repeating the acquire returns the same token.
    #[n(0)]
    Held(#[n(0)] Hold),
    /// The claim is waiting. Its position belongs to the session: repeat the request on any node, or watch for a
    /// change.
    #[n(1)]
    Waiting(#[n(0)] LockPosition),
    /// The result of a release, withdrawal, transfer or break: the holds that ended, and those granted as a result.
    #[n(2)]
    Freed {
        #[n(0)]
        ended: Vec<Hold>,
        #[n(1)]
        granted: Vec<Hold>,
    },
    /// A reentrant hold was released once and continues.
    #[n(3)]
    StillHeld(#[n(0)] Hold),
    /// The holds on all requested locks, in name order.
    #[n(4)]
    HeldMany(#[n(0)] Vec<(Box<str>, Hold)>),
    /// The configuration, and whether the lock had none before.
    #[n(5)]
    Configured {
        #[n(0)]
        config: Config,
        #[n(1)]
        is_new: bool,
    },
    /// A break ended more holds than a reply lists. Contains the first of them, and the holds granted as a result.
    #[n(6)]
    BrokenMany {
        #[n(0)]
        ended: Vec<Hold>,
        #[n(1)]
        granted: Vec<Hold>,
    },
}

/// A granted claim on a lock.
pub type Hold = wait_queue::Hold<Mode>;
/// A position in a lock's wait queue. For a claim on several locks, this is the position that is farthest back.
pub type LockPosition = wait_queue::WaitQueuePosition<Mode>;
/// Whether a claim on one lock is granted, waiting or gone.
pub type LockClaimState = crate::ClaimState<Hold, LockPosition>;
/// Whether a claim on several locks is granted, waiting or gone.
pub type MultiLockClaimState = crate::ClaimState<Vec<(Box<str>, Hold)>, LockPosition>;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Rejection {
    /// The lock is not free and the caller did not ask to wait. Contains up to 16 blockers and the number of waiters.
    #[n(0)]
    Held(#[n(0)] Vec<Hold>, #[n(1)] u64),
    /// The session does not hold the lock, or not with that token.
    #[n(1)]
    NotHolder,
    /// `If-Held` failed because the token is not current. Contains the newest current token, if the lock is held.
    #[n(2)]
    FenceStale(#[n(0)] Option<Revision>),
    /// The session already holds or waits for the lock in the other mode.
    #[n(3)]
    ModeMismatch(#[n(0)] Mode),
    #[n(4)]
    TooManyWaiters(#[n(0)] u64),
    /// A break found nothing to break.
    #[n(5)]
    NotFound,
    /// The lock is free but closed. Contains the time at which it reopens and the number of waiters.
    #[n(6)]
    Closed(#[n(0)] Timestamp, #[n(1)] u64),
    /// Waiting, or accepting a transferred hold, would complete this cycle. Each session waits for a lock that the next
    /// one holds or will get first.
    #[n(7)]
    WouldDeadlock(#[n(0)] Vec<DeadlockLink>),
    /// The session already has a different claim on this lock.
    #[n(8)]
    OtherClaim(#[n(0)] Box<str>),
    /// [`crate::Condition::Exists`] failed because the object does not exist.
    #[n(9)]
    Gone,
}

/// One step of a deadlock cycle: a session and the lock that it waits for.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct DeadlockLink {
    #[n(0)]
    pub session: SessionId,
    #[n(1)]
    pub owner: Box<str>,
    /// The lock that the session waits for. Another session in the cycle holds it or will get it first.
    #[n(2)]
    pub lock: Box<str>,
}
