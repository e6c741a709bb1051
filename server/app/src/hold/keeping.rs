//! Registers a stream as one of those that keep a session alive. After a reconnect there are two for a while, possibly
//! on different nodes, and only the end of the last one may close the session.

use coracle_store::{Asker, SessionId, Stake, Step};

use crate::withdrawal::{Undo, Withdrawal};
use crate::{App, Caller, Fault};

/// One stream's registration with a session. Dropping it removes the registration.
pub(super) struct Keeping {
    /// `None` while the feature level does not distinguish streams.
    asker: Option<Asker>,
    session: SessionId,
    on_drop: Withdrawal,
}

impl Keeping {
    /// Records the stream in the log. With `closes`, the end of the last stream closes the session.
    pub async fn begin(app: &App, caller: &Caller, session: SessionId, closes: bool) -> Result<Self, Fault> {
        let asker = app.asker(caller).await?;
        let mut keeping = Self { asker, session, on_drop: Withdrawal::new(app, caller.clone(), None) };
        keeping.end_by(Step::Abandon, closes);
        if let Some(asker) = asker {
            // If the session has ended, the stream reports that.
            app.join(caller, asker, vec![Stake::session(session)]).await?;
        }
        Ok(keeping)
    }

    /// Sets what happens when the stream is dropped.
    pub fn end_by(&mut self, step: Step, closes: bool) {
        let session = self.session;
        self.on_drop.arm(match self.asker {
            Some(asker) => Some(Undo::LetGo { step, asker, session, closes }),
            None => closes.then_some(Undo::Close(session)),
        });
    }
}
