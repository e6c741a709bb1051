//! The stored records of granted and waiting claims, and the counts kept for each object.

use coracle_store::{Millis, Revision, SessionId, Timestamp};
use minicbor::{Decode, Encode};

/// A granted claim.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Hold<T> {
    #[n(0)]
    pub session: SessionId,
    #[n(1)]
    pub owner: Box<str>,
    #[n(2)]
    pub terms: T,
    /// The fencing token, greater than that of every earlier grant. A claim on several objects has one token for all.
    #[n(3)]
    pub token: Revision,
    /// Log time of the grant.
    #[n(4)]
    pub since: Timestamp,
    #[n(5)]
    pub meta: Box<str>,
    /// The number of earlier grants since the object was last idle.
    #[n(6)]
    pub ordinal: u64,
    /// The number of releases needed to end the hold. It is more than 1 after a reentrant acquire.
    #[n(7)]
    pub count: u64,
    /// Whether the hold has exceeded the maximum hold time.
    #[n(8)]
    pub overdue: bool,
    /// The session's lock delay: how long nothing is granted after the session expires.
    #[n(9)]
    pub lock_delay: Option<Millis>,
    /// When the hold becomes overdue.
    #[n(10)]
    pub overdue_at: Option<Timestamp>,
}

/// A waiter's position in a wait queue, as reported to clients.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct WaitQueuePosition<T> {
    #[n(0)]
    pub session: SessionId,
    #[n(1)]
    pub owner: Box<str>,
    #[n(2)]
    pub terms: T,
    /// The waiter at position 1 is granted next.
    #[n(3)]
    pub position: u64,
    /// Log time of the arrival.
    #[n(4)]
    pub since: Timestamp,
    /// Up to 16 claims that block this one: holders, or waiters ahead of it, whose token is 0. Empty when a whole queue
    /// is listed, because the listing already contains them.
    #[n(5)]
    pub blockers: Vec<Hold<T>>,
    /// Nothing is granted before this time.
    #[n(6)]
    pub closed_until: Option<Timestamp>,
    /// The claim's note. It is set when the queue is read, and is never part of a replicated reply.
    #[cbor(skip)]
    pub note: Box<str>,
}

/// A waiting claim as it is stored in the wait queue.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct WaitingClaim<T> {
    #[n(0)]
    pub session: SessionId,
    #[n(1)]
    pub owner: Box<str>,
    #[n(2)]
    pub terms: T,
    /// Log time of the arrival.
    #[n(3)]
    pub since: Timestamp,
    #[n(4)]
    pub meta: Box<str>,
    /// The names of all objects that are claimed together, including this one. Empty for a claim on one object.
    #[n(5)]
    pub together: Vec<Box<str>>,
    /// For a lock, the other sessions that cannot release their locks before this claim is granted.
    #[n(6)]
    pub within: Option<Vec<SessionId>>,
}

/// Running totals for one object, which avoid scanning its claims.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct ClaimCounts {
    #[n(0)]
    pub waiting: u64,
    /// The number of grants since the object was last idle.
    #[n(1)]
    pub granted: u64,
    /// The sum of the units that all holders use.
    #[n(2)]
    pub used: u64,
}

impl<T> Hold<T> {
    /// Returns the token and ordinal as they appear in the key. At feature level 1, all grants of one entry had the
    /// same token, and only the ordinal distinguished them.
    pub(crate) fn key_suffix(&self) -> [u8; 16] {
        let both = u128::from(self.token.0) << 64 | u128::from(self.ordinal);
        both.to_be_bytes()
    }
}

impl<T> WaitingClaim<T> {
    /// Converts the waiter into a blocker of those behind it. It has no fencing token yet, so the token is 0.
    pub fn into_blocker(self) -> Hold<T> {
        let Self { session, owner, terms, since, meta, .. } = self;
        let token = Revision(0);
        let ordinal = 0;
        let count = 0;
        let overdue = false;

        Hold {
            session,
            owner,
            terms,
            token,
            since,
            meta,
            ordinal,
            count,
            overdue,
            lock_delay: None,
            overdue_at: None,
        }
    }

    pub fn into_position(self, position: u64, blockers: Vec<Hold<T>>) -> WaitQueuePosition<T> {
        let Self { session, owner, terms, since, meta: note, .. } = self;
        WaitQueuePosition { session, owner, terms, position, since, blockers, closed_until: None, note }
    }
}
