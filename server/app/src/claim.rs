//! The shared logic for claims with a wait queue: locks, semaphores, elections, barriers and queue receivers. A request
//! can try once, wait, or keep its position beyond the wait.
//!
//! Each resource type implements [`Claim`] to define how its claim is proposed, found in the state and withdrawn.
//! Everything else is in this module. A claim that has to wait becomes a `ClaimWaiter`, which no longer depends on the
//! protocol request that it came from.

mod following;
mod identity;
mod line;
mod make;
mod request;
mod waiting;

use std::time::Duration;

use coracle_api::Span;
use coracle_recipes::{self as recipes, Turn};
use coracle_store::{Key, Selection, SessionId, Store, Timestamp};

use crate::hand_out::GiveBack;
use crate::{App, Fault};

pub use following::{Following, change_at, reason};
pub use identity::{Stakes, ended};
pub use line::{
    Blocker, Missed, NO_SESSION, Patience, Renewed, Standing, claimant, held_by, in_line, stale, too_many,
};
pub(crate) use make::Made;

/// One request's claim on a resource, implemented once per resource type.
///
/// A claim is stored as one or more keys attached to its session. A change to these keys wakes the waiter. The keys can
/// disappear while the claim lives on, so only [`Claim::current_status`] is authoritative.
pub trait Claim: Send + Sync + 'static {
    /// What the client receives when the claim is granted.
    type Grant: Send + Sync + 'static;
    /// A position in the wait queue.
    type Place: Send + Sync + 'static;

    /// The operation that makes the claim. If the same session repeats it, it refers to the same claim in its current
    /// state.
    fn operation(&self) -> recipes::Operation;

    /// The operation that removes the claim from the wait queue. It does nothing if the claim is not waiting.
    fn withdrawal(&self, session: SessionId) -> recipes::Operation;

    /// The resources that the session holds or waits for through this claim, each with the operation that releases it.
    /// Empty if other requests cannot share the claim.
    fn stakes(&self, session: SessionId) -> Stakes;

    /// Whether the session still holds what an earlier request was granted. Removes the parts that have ended from
    /// `grant`.
    fn still_has(&mut self, store: &Store, grant: &mut Self::Grant) -> bool;

    /// The claim's status according to a log entry's outcome. `None` if the outcome belongs to another operation.
    fn answered(&mut self, outcome: recipes::Outcome) -> Option<TurnOf<Self>>;

    /// The conflict, if an attempt without waiting was rejected because of other holders or waiters. `None` for any
    /// other rejection.
    fn in_the_way(&self, refusal: recipes::Refusal) -> Option<Missed>;

    /// What to watch while the claim waits. See [`wait_queue_selection`].
    fn watched(&self, store: &Store, session: SessionId) -> Vec<Selection>;

    /// Reads the status of the session's claim. `last` is the claim's first key at the previous read, and may no longer
    /// exist.
    fn poll(&mut self, store: &Store, session: SessionId, last: Option<&Key>) -> TurnOf<Self>;

    /// Whether a status has the terms of this request, such as its mode. The session may have lost this claim and made
    /// another with different terms.
    fn fits(&self, _: &TurnOf<Self>) -> bool {
        true
    }

    /// The session that holds the grant.
    fn holder(&self, grant: &Self::Grant) -> SessionId;

    /// Converts a position into the form that all resource types report.
    fn standing(&self, place: &Self::Place) -> Standing;

    /// The resource-specific error for a claim that was not granted.
    fn missed(&self, app: &App, missed: Missed) -> Fault;

    /// Whether a grant that arrived while the claim was being withdrawn counts as a success. Some grants carry a
    /// failure: a broken barrier, or a request for more permits than the limit.
    fn holds_good(&self, _: &Self::Grant) -> bool {
        true
    }

    /// When the hold began, if it has lasted longer than it should.
    fn overdue(&self, _: &Self::Grant) -> Option<Timestamp> {
        None
    }

    /// Whether the claim ends with its grant, as at a cyclic barrier, so that there is no hold to keep alive.
    fn ends(&self, _: &App, _: &Self::Grant) -> bool {
        false
    }

    /// Whether the request only queries a past outcome, which is allowed for a claim that has ended.
    fn asks_of_the_past(&self, _: &Store) -> bool {
        false
    }

    // The remaining items are for deliveries: claims that receive something, as a queue receiver gets messages. Only
    // the log's reply says what was delivered or which position the claim has, so [`Claim::withdraw_operation`] is
    // called after that reply. A waiter collects what was assigned to it by proposing [`Claim::operation`] again before
    // it responds.

    /// Whether this claim is a delivery.
    const IS_HANDED: bool = false;

    /// Builds the undo that returns what the next operation delivers, in case the client has disconnected.
    fn give_back(&self) -> Option<GiveBack> {
        None
    }

    /// Whether the response needs state beyond the log's reply. If so, this node catches up while the delivery can
    /// still be undone.
    fn is_told_from_state(&self, _: &Self::Grant) -> bool {
        false
    }

    /// Whether the error means that the claim lost its position, because it did not collect its assignment in time.
    fn has_lost_its_place(&self, _: &Fault) -> bool {
        false
    }

    /// Resets the claim so that it can join the wait queue again.
    fn begin_anew(&mut self, _: &App) {}

    /// The result of a wait that timed out. `None` makes the timeout an error.
    fn nothing(&self) -> Option<Self::Grant> {
        None
    }

    /// Whether a part of the request's effect remains after the claim is withdrawn.
    fn has_effect(&self) -> bool {
        false
    }
}

/// The status of a claim of type `C`: granted, waiting or gone.
pub type TurnOf<C> = Turn<<C as Claim>::Grant, <C as Claim>::Place>;

/// The successful result of a claim request.
pub enum Claimed<C: Claim> {
    Granted(C::Grant, Valid),
    /// The claim is not granted yet, and keeps its position in the wait queue as long as its session lives.
    Kept(C::Place, Standing, Valid),
}

/// How long a client can rely on a response: for `waited` plus `valid_for`, counted from when it sent the request.
#[derive(Debug, Clone, Copy, Default)]
pub struct Valid {
    /// A lower bound on the time between the request's arrival and the grant.
    pub waited: Duration,
    /// The session's remaining TTL.
    pub valid_for: Span,
}
