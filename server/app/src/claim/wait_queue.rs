//! Types that all wait queues share: positions and wait options.

use coracle_api::Span;
use coracle_recipes::{self as recipes, ClaimTerms};
use coracle_store::{Attach, Selection, SessionId, Store, Timestamp};

use crate::error::claim::Blocker;

/// A waiter's position in a wait queue, and what blocks it.
#[derive(Debug, Clone)]
pub struct WaitPosition {
    pub session: SessionId,
    /// Position 1 is next.
    pub position: u64,
    pub blockers: Vec<Blocker>,
    /// Nothing is granted before this time.
    pub closed_until: Option<Timestamp>,
}

/// The options that all claim requests share: the session, and how long to wait.
#[derive(Debug, Clone)]
pub struct WaitOptions {
    pub attach: Attach,
    /// The private session and its TTL, if the request opens one.
    pub private: Option<(SessionId, Span)>,
    pub wait: Option<Span>,
    /// Keep the position in the wait queue after the wait times out.
    pub keep: bool,
}

/// What to watch for a session's claim: its key, or the whole wait queue while it has no key.
#[must_use]
pub fn wait_queue_selection(store: &Store, prefix: Vec<u8>, session: SessionId) -> Selection {
    let own = store.view().attached_under(session, &prefix).next().cloned();
    own.map_or(Selection::Prefix(prefix), Selection::Key)
}

impl WaitPosition {
    /// Converts a recipe's position. `blocker` converts each holder that blocks it.
    pub fn of<T: ClaimTerms>(
        place: &recipes::WaitQueuePosition<T>,
        blocker: impl Fn(&recipes::Hold<T>) -> Blocker,
    ) -> Self {
        let blockers = place.blockers.iter().map(blocker).collect();
        let session = place.session;
        let position = place.position;
        let closed_until = place.closed_until;
        Self { session, position, blockers, closed_until }
    }
}

impl WaitOptions {
    /// The claiming session. The ID of a private session is final only once it has been opened.
    #[must_use]
    pub fn session(&self) -> SessionId {
        claiming_session(&self.attach)
    }
}

/// The placeholder ID for a claim that has no session.
pub const NO_SESSION: SessionId = SessionId(0);

/// The session that a claim is to be attached to, or [`NO_SESSION`].
#[must_use]
pub fn claiming_session(attach: &Attach) -> SessionId {
    match attach {
        Attach::Session(id) => *id,
        Attach::Private(open) => open.id,
        Attach::None | Attach::Keep => NO_SESSION,
    }
}
