//! Keeps a session alive on a hold stream, and reports to the client what the session loses.

use coracle_raft::node::Watch;
use coracle_recipes::lock::Mode;
use coracle_store::{Revision, Selection, SessionId};

use super::attached::{Taken, lost};
use crate::hold::{Frame, Held, Holding, end_of};
use crate::{App, Fault};

/// The [`HoldTarget`] for a session, or for something attached to it.
pub struct Kept {
    watch: Watch,
    /// The stream holds something that was written with the session: a key, a service instance or a group member.
    is_written: bool,
    /// The client knows all changes up to this revision.
    seen: Revision,
}

impl Kept {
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

impl Held for Kept {
    type News = Taken;

    async fn look(&mut self, holding: &mut Holding<Taken>) -> Result<(), Fault> {
        if !holding.is_granted() {
            if holding.valid_for().is_zero() {
                // This is a retry whose session could not be renewed, so do not report a hold.
                holding.app.barrier(holding.app.deadline()).await?;
            } else if self.is_written {
                holding.acquired(self.seen, Some(Mode::Exclusive));
            } else {
                holding.set_granted(true);
                holding.send(Frame::Opened { ttl: holding.ttl(), valid_for: holding.valid_for() });
            }
            holding.app.catch_up(self.seen).await?;
        }
        let (session, seen) = (holding.session, self.seen);
        let lost = holding.app.node.read(|store| lost(store, &holding.caller.principal, session, seen));
        self.seen = lost.revision;
        for taken in lost.items {
            holding.send(Frame::Own(taken));
        }
        if let Some(reason) = end_of(&holding.app, session) {
            holding.lost(reason, None);
        }
        Ok(())
    }

    async fn changed(&mut self) {
        self.watch.changed().await;
    }
}
