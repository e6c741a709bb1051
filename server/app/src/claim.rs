//! ② A claim with a line behind it: try, wait, keep. The same for locks, semaphores, elections, barriers and receivers.
//!
//! A kind of claim says how it is made, found in the state and taken back ([`Claim`]); all else is here. What has to wait
//! is a [`Waiting`]: it knows nothing of the request it came from.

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

/// A kind of claim, with what this one asks for.
///
/// The claim is one or several keys attached to its session. What happens to them wakes who waits; that they are gone
/// does not have to mean that the claim is: [`Claim::poll`] says what is so.
pub trait Claim: Send + Sync + 'static {
    /// What is granted.
    type Grant: Send + Sync + 'static;
    /// A place in the line.
    type Place: Send + Sync + 'static;

    /// What makes the claim. Made again by the same session it is the same claim, however it stands by then.
    fn operation(&self) -> recipes::Operation;

    /// What takes the claim back if it is still in the line, and does nothing otherwise.
    fn withdrawal(&self, session: SessionId) -> recipes::Operation;

    /// What a session has by it, granted or not, and what gives that back. Nothing, if other requests cannot share it.
    fn stakes(&self, session: SessionId) -> Stakes;

    /// Whether the session still has what an earlier request was granted. What is over of it is taken out.
    fn still_has(&mut self, store: &Store, grant: &mut Self::Grant) -> bool;

    /// How the claim stands by the answer of the log; `None` for an answer to something else.
    fn answered(&mut self, outcome: recipes::Outcome) -> Option<TurnOf<Self>>;

    /// The refusal of a try that has somebody in its way; `None` for any other refusal.
    fn in_the_way(&self, refusal: recipes::Refusal) -> Option<Missed>;

    /// What to watch while it waits: see [`in_line`].
    fn watched(&self, store: &Store, session: SessionId) -> Vec<Selection>;

    /// How the session's claim stands. `last` is the first of its keys when it was last looked at; that may be gone.
    fn poll(&mut self, store: &Store, session: SessionId, last: Option<&Key>) -> TurnOf<Self>;

    /// Whether a turn is on the terms of this claim. The session may have lost it since, and made one on others.
    fn fits(&self, _: &TurnOf<Self>) -> bool {
        true
    }

    /// Whose the grant is.
    fn holder(&self, grant: &Self::Grant) -> SessionId;

    /// What is to say about a place.
    fn standing(&self, place: &Self::Place) -> Standing;

    /// Why it was not granted, in the words of what was claimed.
    fn missed(&self, app: &App, missed: Missed) -> Fault;

    /// Asked when the turn has come although the claim was just taken back: whether that is a yes. Some turns are a no: at a
    /// barrier that is broken, or for more permits than there are.
    fn holds_good(&self, _: &Self::Grant) -> bool {
        true
    }

    /// Since when it is held, if that is longer than it should be.
    fn overdue(&self, _: &Self::Grant) -> Option<Timestamp> {
        None
    }

    /// Whether the claim is over with its grant, as behind a cyclic barrier: nothing is held that has to be kept alive.
    fn ends(&self, _: &App, _: &Self::Grant) -> bool {
        false
    }

    /// Whether it only asks what became of it, which a claim that has ended may.
    fn asks_of_the_past(&self, _: &Store) -> bool {
        false
    }

    // The rest is for claims that are handed something, as a receiver is handed messages. Only the answer of the log says
    // what that is, or which place in the line it has: [`Claim::withdrawal`] is asked after that. What is assigned to it
    // while it waits it takes by [`Claim::operation`], made again, before its caller is answered.

    const IS_HANDED: bool = false;

    /// What gives back what its next operation hands to a caller that is gone.
    fn give_back(&self) -> Option<GiveBack> {
        None
    }

    /// Whether the answer needs more than the log has said: then this node catches up while all can still go back.
    fn is_told_from_state(&self, _: &Self::Grant) -> bool {
        false
    }

    /// Whether the fault says that its place is gone: what was assigned to it was not taken in time.
    fn has_lost_its_place(&self, _: &Fault) -> bool {
        false
    }

    /// Make ready to stand in line anew.
    fn begin_anew(&mut self, _: &App) {}

    /// What a wait is answered with that ran out. `None`: with a fault.
    fn nothing(&self) -> Option<Self::Grant> {
        None
    }

    /// Whether some of what it did stays when it is taken back.
    fn has_effect(&self) -> bool {
        false
    }
}

/// The turn of a kind of claim.
pub type TurnOf<C> = Turn<<C as Claim>::Grant, <C as Claim>::Place>;

/// How a claim was answered.
pub enum Claimed<C: Claim> {
    Granted(C::Grant, Valid),
    /// It keeps its place in the line, as long as its session lives.
    Kept(C::Place, Standing, Valid),
}

/// How long a caller can rely on an answer: from when it sent its request, for `waited` and then for `valid_for`.
#[derive(Debug, Clone, Copy, Default)]
pub struct Valid {
    /// How long the request had been here when it was granted, or less.
    pub waited: Duration,
    /// Of the session.
    pub valid_for: Span,
}
