//! The shared logic for claims with a wait queue: locks, semaphores, elections and barriers. A request can try once,
//! wait, or keep its position beyond the wait.
//!
//! Each resource type implements [`Claim`] to define how its claim is proposed, found in the state and withdrawn.
//! Everything else is in this module. A claim that has to wait becomes a `ClaimWaiter`, which no longer depends on the
//! protocol request that it came from. Queue receivers are not claims, but wait in the same `WaitLoop`.

mod claim_watch;
mod identity;
mod request;
mod submit;
mod wait_loop;
mod wait_queue;
mod waiter;

use std::time::Duration;

use coracle_api::Span;
use coracle_recipes::{self as recipes, ClaimState};
use coracle_store::{Event, Selection, SessionId, Store, Timestamp};

use crate::error::claim::ClaimConflict;
use crate::{ApiError, App};

pub use claim_watch::{ClaimWatch, claim_end_reason};
pub use identity::ClaimedResources;
pub(crate) use submit::SubmittedClaim;
pub(crate) use wait_loop::{WaitLoop, leave_before_reporting};
pub use wait_queue::{NO_SESSION, WaitOptions, WaitPosition, claiming_session, wait_queue_selection};

/// One request's claim on a resource, implemented once per resource type.
///
/// A claim is stored as one or more keys attached to its session. A change to these keys wakes the waiter. The keys can
/// disappear while the claim lives on, so only [`Claim::current_status`] is authoritative.
pub trait Claim: Send + Sync + 'static {
    /// What the client receives when the claim is granted.
    type Grant: Send + Sync + 'static;
    /// A position in the wait queue.
    type Position: Send + Sync + 'static;
    /// Whether [`Claim::current_status`] needs to know how the key of a claim that is gone was removed.
    const READS_REMOVAL: bool = false;

    /// The operation that makes the claim. If the same session repeats it, it refers to the same claim in its current
    /// state.
    fn operation(&self) -> recipes::Operation;

    /// The operation that removes the claim from the wait queue. It does nothing if the claim is not waiting.
    fn withdraw_operation(&self, session: SessionId) -> recipes::Operation;

    /// The resources that the session holds or waits for through this claim, each with the operation that releases it.
    /// Empty if other requests cannot share the claim.
    fn claimed_resources(&self, session: SessionId) -> ClaimedResources;

    /// Whether the session still holds what an earlier request was granted.
    fn is_still_held(&mut self, store: &Store, grant: &Self::Grant) -> bool;

    /// The claim's status according to a log entry's outcome. `None` if the outcome belongs to another operation.
    fn status_from_outcome(&mut self, outcome: recipes::Outcome) -> Option<ClaimStatusOf<Self>>;

    /// The conflict, if an attempt without waiting was rejected because of other holders or waiters. `None` for any
    /// other rejection.
    fn conflict_from_rejection(&self, rejection: recipes::Rejection) -> Option<ClaimConflict>;

    /// What to watch while the claim waits. See [`wait_queue_selection`].
    fn watch_selections(&self, store: &Store, session: SessionId) -> Vec<Selection>;

    /// Reads the status of the session's claim. `removal` is the event that removed the claim's first key: see
    /// [`Claim::READS_REMOVAL`].
    fn current_status(
        &mut self,
        store: &Store,
        session: SessionId,
        removal: Option<&Event>,
    ) -> ClaimStatusOf<Self>;

    /// Whether a status has the terms of this request, such as its mode. The session may have lost this claim and made
    /// another with different terms.
    fn matches_request(&self, _: &ClaimStatusOf<Self>) -> bool {
        true
    }

    /// The session's position, if repeating the operation would change nothing and would report that position. If the
    /// claim is granted later, repeating the operation must report that grant without changing it.
    fn unchanged_position(&mut self, store: &Store, session: SessionId) -> Option<Self::Position> {
        let status = self.current_status(store, session, None);
        let has_same_terms = self.matches_request(&status);
        match status {
            ClaimState::Waiting(position) if has_same_terms => Some(position),
            _ => None,
        }
    }

    /// The session that holds the grant.
    fn holder(&self, grant: &Self::Grant) -> SessionId;

    /// Converts a position into the form that all resource types report.
    fn wait_position(&self, place: &Self::Position) -> WaitPosition;

    /// The resource-specific error for a claim that was not granted.
    fn not_granted_error(&self, app: &App, conflict: ClaimConflict) -> ApiError;

    /// Whether a grant that arrived while the claim was being withdrawn counts as a success. Some grants carry a
    /// failure: a broken barrier, or a request for more permits than the limit.
    fn is_success(&self, _: &Self::Grant) -> bool {
        true
    }

    /// When the hold began, if it has lasted longer than it should.
    fn overdue_since(&self, _: &Self::Grant) -> Option<Timestamp> {
        None
    }

    /// Whether the claim ends with its grant, as at a cyclic barrier, so that there is no hold to keep alive.
    fn ends_on_grant(&self, _: &App, _: &Self::Grant) -> bool {
        false
    }

    /// Whether the request only queries a past outcome, which is allowed for a claim that has ended.
    fn queries_past_outcome(&self, _: &Store) -> bool {
        false
    }
}

/// The status of a claim of type `C`: granted, waiting or gone.
pub type ClaimStatusOf<C> = ClaimState<<C as Claim>::Grant, <C as Claim>::Position>;

/// The successful result of a claim request.
pub enum ClaimResult<C: Claim> {
    Granted(C::Grant, GrantValidity),
    /// The claim is not granted yet, and keeps its position in the wait queue as long as its session lives.
    Queued(C::Position, WaitPosition, GrantValidity),
}

/// How long a client can rely on a response: for `waited` plus `valid_for`, counted from when it sent the request.
#[derive(Debug, Clone, Copy, Default)]
pub struct GrantValidity {
    /// A lower bound on the time between the request's arrival and the grant.
    pub waited: Duration,
    /// The session's remaining TTL.
    pub valid_for: Span,
}
