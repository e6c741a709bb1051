//! One stream among those that keep a session alive. After a reconnect there are two for a while, perhaps at two nodes: only
//! the end of the last may close the session.

use coracle_store::{Asker, SessionId, Stake, Step};

use crate::withdrawal::{Undo, Withdrawal};
use crate::{App, Caller, Fault};

/// Dropped, it lets go of the session.
pub(super) struct Keeping {
    /// `None` while the log does not tell streams apart.
    asker: Option<Asker>,
    session: SessionId,
    on_drop: Withdrawal,
}

impl Keeping {
    /// Be written down as one that keeps the session; `closes` says what its end does.
    pub async fn begin(app: &App, caller: &Caller, session: SessionId, closes: bool) -> Result<Self, Fault> {
        let asker = app.asker(caller).await?;
        let mut keeping = Self { asker, session, on_drop: Withdrawal::new(app, caller.clone(), None) };
        keeping.end_by(Step::Abandon, closes);
        if let Some(asker) = asker {
            // If the session has ended the stream will say so.
            app.join(caller, asker, vec![Stake::session(session)]).await?;
        }
        Ok(keeping)
    }

    /// Say what happens when the stream is dropped.
    pub fn end_by(&mut self, step: Step, closes: bool) {
        let session = self.session;
        self.on_drop.arm(match self.asker {
            Some(asker) => Some(Undo::LetGo { step, asker, session, closes }),
            None => closes.then_some(Undo::Close(session)),
        });
    }
}
