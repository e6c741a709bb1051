//! Keeps a session alive on a hold stream, and reports to the client what the session loses.

use coracle_raft::node::Watch;
use coracle_recipes::lock::Mode;
use coracle_store::{Revision, Selection, SessionId};

use super::attached::{SessionLoss, lost};
use crate::stream::hold::{HoldState, HoldStreamFrame, HoldTarget, session_end_reason};
use crate::{ApiError, App};

/// The [`HoldTarget`] for a session, or for something attached to it.
pub struct HeldSession {
    watch: Watch,
    /// The stream holds something that was written with the session: a key, a service instance or a group member.
    is_written: bool,
    /// The client knows all changes up to this revision.
    seen: Revision,
}

impl HeldSession {
    /// Holds a session on its own. The client knows all changes up to `seen`.
    #[must_use]
    pub fn session(app: &App, session: SessionId, seen: Revision) -> Self {
        Self { watch: app.node.watch(Selection::Session(session)), is_written: false, seen }
    }

    /// Holds something that was written at the revision `at` and is attached to the session.
    #[must_use]
    pub fn written(app: &App, session: SessionId, at: Revision) -> Self {
        Self { is_written: true, ..Self::session(app, session, at) }
    }
}

impl HoldTarget for HeldSession {
    type Update = SessionLoss;

    async fn update(&mut self, holding: &mut HoldState<SessionLoss>) -> Result<(), ApiError> {
        if !holding.is_granted() {
            if holding.valid_for().is_zero() {
                // This is a retry whose session could not be renewed, so do not report a hold.
                holding.app.read_barrier(holding.app.deadline()).await?;
            } else if self.is_written {
                holding.acquired(self.seen, Some(Mode::Exclusive));
            } else {
                holding.set_granted(true);
                holding.send(HoldStreamFrame::Opened { ttl: holding.ttl(), valid_for: holding.valid_for() });
            }
            holding.app.catch_up(self.seen).await?;
        }

        let session = holding.session;
        let seen = self.seen;
        let lost = holding.app.node.read(|store| lost(store, &holding.caller.principal, session, seen));
        self.seen = lost.revision;
        for taken in lost.items {
            holding.send(HoldStreamFrame::Resource(taken));
        }

        if let Some(reason) = session_end_reason(&holding.app, session).await {
            holding.lost(reason, None);
        }
        Ok(())
    }

    async fn changed(&mut self) {
        self.watch.changed().await;
    }
}
