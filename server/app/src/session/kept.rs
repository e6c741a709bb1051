//! A session that is kept alive for as long as somebody listens, who is told what is taken from it.

use coracle_raft::node::Watch;
use coracle_recipes::lock::Mode;
use coracle_store::{Revision, Selection, SessionId};

use super::attached::{Taken, lost};
use crate::hold::{Frame, Held, Holding, end_of};
use crate::{App, Fault};

/// See the module.
pub struct Kept {
    watch: Watch,
    /// Something was written that lives with the session: a key, an instance, a member. That is what is held.
    is_written: bool,
    /// All up to here is known to whoever listens.
    seen: Revision,
}

impl Kept {
    /// A session for itself, of which all up to a revision is known.
    #[must_use]
    pub fn session(app: &App, session: SessionId, seen: Revision) -> Self {
        Self { watch: app.node.watch(Selection::Session(session)), is_written: false, seen }
    }

    /// What was written at a revision and lives with the session.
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
                // A repeated request whose session could not be renewed: nothing is said to be held.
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
