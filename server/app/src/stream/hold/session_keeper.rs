//! Registers a stream as one of those that keep a session alive. After a reconnect there are two for a while, possibly
//! on different nodes, and only the end of the last one may close the session.

use coracle_store::{ClaimStep, ClaimedResource, Requester, SessionId};

use crate::request::undo::{Undo, UndoGuard};
use crate::{ApiError, App, Caller};

/// One stream's registration with a session. Dropping it removes the registration.
pub(super) struct SessionKeeper {
    requester: Requester,
    session: SessionId,
    on_drop: UndoGuard,
}

impl SessionKeeper {
    /// Records the stream in the log. With `closes`, the end of the last stream closes the session.
    pub async fn register(
        app: &App,
        caller: &Caller,
        session: SessionId,
        closes: bool,
    ) -> Result<Self, ApiError> {
        let requester = caller.new_requester();
        let mut keeping = Self { requester, session, on_drop: UndoGuard::new(app, caller.clone(), None) };
        keeping.set_on_drop(ClaimStep::Abandon, closes);
        // If the session has ended, the stream reports that.
        app.join_claim(caller, requester, vec![ClaimedResource::session(session)]).await?;
        Ok(keeping)
    }

    /// Sets what happens when the stream is dropped.
    pub fn set_on_drop(&mut self, step: ClaimStep, closes: bool) {
        let Self { requester, session, .. } = *self;
        self.on_drop.arm(Some(Undo::ReleaseSession { step, requester, session, closes }));
    }
}
