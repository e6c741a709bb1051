//! The errors that all claims share, and the blockers that they report.

use std::time::Duration;

use coracle_api::ErrorCode;
use coracle_recipes::{self as recipes, ClaimTerms, lock::Mode};
use coracle_store::{Revision, SessionId, Timestamp};

use crate::ApiError;
use crate::calendar::instant;

/// A holder or an earlier waiter that blocks a claim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blocker {
    pub session: SessionId,
    /// Free-form text for display. It may be empty.
    pub owner: Box<str>,
    /// The fencing token, or `None` if the blocker is also waiting.
    pub token: Option<Revision>,
    pub since: Timestamp,
    /// The session's remaining TTL. It is filled in only for responses that report it.
    pub valid_for: Option<Duration>,
    pub mode: Option<Mode>,
    pub permits: Option<u64>,
}

/// Why a claim was not granted.
#[derive(Debug, Clone, Default)]
pub struct ClaimConflict {
    /// The claim's position when the wait timed out. `None` if the request did not wait.
    pub position: Option<u64>,
    /// The number of waiters, excluding this claim.
    pub waiting: u64,
    pub blockers: Vec<Blocker>,
    /// Nothing is granted before this time.
    pub closed_until: Option<Timestamp>,
}

impl Blocker {
    /// A blocker with only a session, a fencing token and a start time. Token 0 means that it is waiting.
    #[must_use]
    pub fn new(session: SessionId, token: Revision, since: Timestamp) -> Self {
        let token = (token.0 > 0).then_some(token);
        Self { session, owner: "".into(), token, since, valid_for: None, mode: None, permits: None }
    }

    /// A blocker with the fields that all resource types have.
    pub fn of<T: ClaimTerms>(hold: &recipes::Hold<T>) -> Self {
        Self { owner: hold.owner.clone(), ..Self::new(hold.session, hold.token, hold.since) }
    }
}

impl ClaimConflict {
    /// The conflict of an attempt that did not wait.
    #[must_use]
    pub fn immediate(waiting: u64, blockers: Vec<Blocker>) -> Self {
        Self { position: None, waiting, blockers, closed_until: None }
    }

    /// Builds the error that all wait queues use. Its message starts with `what`, such as `lock=deploy`.
    #[must_use]
    pub fn into_error(self, code: ErrorCode, what: &str) -> ApiError {
        let is_behind = self.blockers.first().is_some_and(|by| by.token.is_none());
        let how = if is_behind { "behind" } else { "held by" };
        let detail = format!("{what} {how}={} waiting={}", blocker_name(&self.blockers), self.waiting);
        self.into_error_with(code, detail)
    }

    /// Builds an error with the same fields and a custom message.
    pub(crate) fn into_error_with(self, code: ErrorCode, detail: String) -> ApiError {
        let Self { position, waiting, blockers, closed_until } = self;
        let mut error = ApiError::new(code, detail).with("blockers", blockers).with("waiting", waiting);
        if let Some(position) = position {
            error = error.with("position", position);
        }
        if let Some(at) = closed_until {
            error = error.with("closed_until", instant(at));
        }
        error
    }
}

/// The first blocker's owner, or else its session ID, for error messages.
#[must_use]
pub fn blocker_name(blockers: &[Blocker]) -> String {
    let name = |by: &Blocker| match &*by.owner {
        "" => by.session.to_string(),
        owner => owner.to_owned(),
    };
    blockers.first().map_or_default(name)
}

/// The `fence_stale` error, for a guard whose fencing token belongs to no current hold.
#[must_use]
pub fn stale_token(current: Option<Revision>) -> ApiError {
    let current_text = current.map_or("none".to_owned(), |current| current.to_string());
    let detail = format!("the fencing token does not belong to a current hold current_token={current_text}");
    ApiError::new(ErrorCode::FenceStale, detail).with("current_token", current)
}

/// The `too_many_waiters` error for a full wait queue.
#[must_use]
pub fn wait_queue_full(limit: u64) -> ApiError {
    let detail = format!("the wait queue is full; retry later max={limit}");
    ApiError::new(ErrorCode::TooManyWaiters, detail).with("max", limit)
}

/// The `claim_ended` error, for a request that refers to a claim that is over.
#[must_use]
pub fn claim_ended() -> ApiError {
    ApiError::new(
        ErrorCode::ClaimEnded,
        "the claim was released, broken or abandoned; to claim again, use a new claim name and a new Idempotency-Key",
    )
}
