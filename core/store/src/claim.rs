//! Claims: who wants what a session holds or waits for, so that nobody's giving up takes it from another.
//!
//! A recipe knows one hold or place for each session and object: the session's [`Stake`]. Two tasks may want that with one
//! session, and a request may be repeated at another node while the first one still waits. So each request that asks is
//! written down beside the stake, as an [`Asker`], and what gives the stake back is done only for the last of them:
//!
//! | step | by | askers then | the lock |
//! |---|---|---|---|
//! | ask | claim a, request 1 | a1 | acquired |
//! | ask | claim a, request 2 | a1 a2 | |
//! | abandon | claim a, request 1 | a2 | |
//! | ask | claim b, request 3 | a2 b3 | |
//! | release | claim a | b3 | |
//! | ask | claim a, request 4 | refused | |
//! | release | claim b | | released |
//!
//! A request that was answered is never abandoned, so what somebody was told stays true. The askers go with their stake,
//! however that ends, and the names of their claims are then remembered as over, for as long as idempotency keys are.
//! Like remembered replies, all this is replicated and makes no revision: asking again changes nothing that can be read.

mod steps;
mod table;

use minicbor::{Decode, Encode};

use crate::command::Operation;
use crate::ids::{Key, SessionId};
use crate::session;

pub(crate) use steps::{end_stakes, forget_stake, take_step};
pub(crate) use table::{Claims, is_ours};

/// The caller's name for one claim, hashed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct ClaimId(#[n(0)] pub u64);

impl ClaimId {
    /// The one claim of all calls that name only their session. It can be made again after its end.
    pub const UNNAMED: Self = Self(0);

    #[must_use]
    pub fn of(name: &str) -> Self {
        Self(xxhash_rust::xxh3::xxh3_64(name.as_bytes()).max(1))
    }
}

/// One request of one claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Asker {
    #[n(0)]
    pub claim: ClaimId,
    /// Drawn by the node that serves it. `None` stands for any number of requests that will never be abandoned.
    #[n(1)]
    pub request: Option<u64>,
}

/// What one session has of one object: a hold, a place in a line, a membership. It lasts as long as one of its keys does.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Stake {
    /// What its keys are attached to.
    #[n(0)]
    session: Option<SessionId>,
    #[n(1)]
    is_prefix: bool,
    #[n(2)]
    key: Key,
}

impl Stake {
    /// One key, while it is attached to this session, or to none.
    #[must_use]
    pub fn key(session: Option<SessionId>, key: Key) -> Self {
        Self { session, is_prefix: false, key }
    }

    /// The keys of a session that begin so. No such prefix may begin with another.
    #[must_use]
    pub fn under(session: SessionId, prefix: Key) -> Self {
        Self { session: Some(session), is_prefix: true, key: prefix }
    }

    /// A session itself: its askers are the streams that keep it alive.
    #[must_use]
    pub fn session(id: SessionId) -> Self {
        Self::key(None, session::key(id))
    }

    /// The session that has it, or that it is.
    pub(crate) fn of_session(&self) -> Option<SessionId> {
        self.session.or_else(|| session::id_of(&self.key))
    }
}

/// What a request does to its claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Step {
    /// Do the operation and be among the askers; without an operation, of stakes that are there.
    #[n(0)]
    Ask,
    /// The wait has run out. The operation leaves the line, unless another claim or a later request wants the place.
    #[n(1)]
    Withdraw,
    /// The caller went away unanswered. The operation gives the stake back, unless any other request has asked for it.
    #[n(2)]
    Abandon,
    /// The claim ends for good, also if it has not been made yet. The operation gives the stake back, unless another claim
    /// wants it.
    #[n(3)]
    Release,
}

/// One step of a claim. Its outcome is that of the operation, or [`crate::Outcome::None`] if that was not done.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Claiming {
    #[n(0)]
    pub step: Step,
    #[n(1)]
    pub asker: Asker,
    /// Several, of a claim on several objects at once.
    #[n(2)]
    pub stakes: Vec<Stake>,
    #[n(3)]
    pub operation: Option<Operation>,
}
