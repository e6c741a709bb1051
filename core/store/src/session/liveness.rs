//! Marks live sessions as suspect (they missed renewals) or stalled (their progress has stopped changing).
//!
//! Renewals are not logged, so only the leader can tell which sessions are suspect. Progress is logged, so log time
//! determines which have stalled, identically on all nodes and across leader changes.

use crate::command::Expiry;
use crate::entry_context::EntryContext;
use crate::ids::SessionId;
use crate::limits::STALL_BATCH;
use crate::mvcc::record::ContentType;
use crate::session::{self, Session};

impl EntryContext<'_> {
    /// Marks the sessions that the leader saw go unrenewed for two thirds of their TTL, and unmarks the `renewed` ones.
    pub(crate) fn mark_suspect(&mut self, missing: &[Expiry], renewed: &[SessionId]) {
        for suspect in missing {
            let now = self.txn.now();
            self.modify_session(suspect.session, |session| {
                let mark = session.generation == suspect.generation && !session.private;
                (mark && session.suspect.is_none()).then(|| session.suspect = Some(now))
            });
        }
        for id in renewed {
            self.modify_session(*id, |session| session.suspect.take().map(drop));
        }
    }

    /// Marks one batch of the sessions whose progress has not changed within their `stall_after`.
    pub(crate) fn mark_stalled(&mut self) {
        for _ in 0..STALL_BATCH {
            let now = self.txn.now();
            let Some((at, id)) = self.txn.state.sessions.next_stall() else { return };
            if at > now {
                return;
            }
            self.modify_session(id, |session| {
                session.stalled = Some(now);
                Some(())
            });
        }
    }

    /// Calls `change` on a live session, and stores the result if it returns `Some`.
    fn modify_session(&mut self, id: SessionId, change: impl FnOnce(&mut Session) -> Option<()>) {
        let Some(session) = self.txn.state.sessions.get(id) else { return };
        let mut session = Session::clone(session);
        if change(&mut session).is_some() {
            self.txn.put(session::key(id), session.encode(), ContentType::Binary, None);
        }
    }
}
