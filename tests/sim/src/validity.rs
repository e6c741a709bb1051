//! Records every validity that a response or a frame carries, and requires that no session expires sooner (S1).
//!
//! Requests record it inside their node, so it counts even if the response is lost. Like the trace, the record is
//! thread-local.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use coracle_app::stream::hold::HoldStreamFrame;
use coracle_store::{Action, SessionId, Store};
use tokio::time::Instant;

use crate::trace::{self, Time};
use crate::verdict::Violation;

/// What is known about the latest session with one ID. etcd's clients can use an ID again.
struct Lifetime {
    opened: Time,
    /// The end of the longest validity, and what promised it.
    promise: Option<(Time, &'static str)>,
    end: Option<End>,
}

enum End {
    Expired(Time),
    /// It was closed or released, which its holder can do at any time.
    Closed,
}

thread_local! {
    static SESSIONS: RefCell<BTreeMap<SessionId, Lifetime>> = RefCell::default();
}

pub fn begin() {
    SESSIONS.take();
}

/// Compares the sessions with the state after an entry that is applied for the first time.
pub fn observe(store: &Store, action: Option<&Action>) {
    // An expiry can also release the last claim of another private session.
    let expires = |id| matches!(action, Some(Action::Expire(due)) if due.iter().any(|it| it.session == id));
    let now = trace::now();
    SESSIONS.with_borrow_mut(|sessions| {
        for (id, lifetime) in sessions.iter_mut().filter(|(_, it)| it.end.is_none()) {
            if store.session(*id).is_none() {
                lifetime.end = Some(if expires(*id) { End::Expired(now) } else { End::Closed });
                lifetime.check(*id);
            }
        }

        for session in store.sessions() {
            if sessions.get(&session.id).is_none_or(|known| known.end.is_some()) {
                sessions.insert(session.id, Lifetime { opened: now, promise: None, end: None });
            }
        }
    });
}

/// Records that `source` reports a session as valid for `valid_for` from `since`. Zero promises nothing.
pub fn record(source: &'static str, session: SessionId, since: Instant, valid_for: Duration) {
    if valid_for.is_zero() {
        return;
    }

    let until = (trace::now() + valid_for).saturating_sub(since.elapsed());
    trace::count("validities", 1);
    SESSIONS.with_borrow_mut(|sessions| {
        let Some(lifetime) = sessions.get_mut(&session) else { return };
        lifetime.promise = lifetime.promise.max(Some((until, source)));
        lifetime.check(session);
    });
}

/// Records the validity in a frame that leaves its node now.
pub fn record_frame<T>(session: SessionId, frame: &HoldStreamFrame<T>) {
    if let HoldStreamFrame::Opened { valid_for, .. }
    | HoldStreamFrame::Acquired { valid_for, .. }
    | HoldStreamFrame::Held { valid_for } = frame
    {
        record("a frame", session, Instant::now(), valid_for.as_duration());
    }
}

impl Lifetime {
    fn check(&self, id: SessionId) {
        if let Some(End::Expired(at)) = &self.end
            && let Some((until, source)) = self.promise
            && *at < until
        {
            let opened = self.opened;
            let detail = format!(
                "{source} reported that session {id}, opened at {opened:?}, is valid until {until:?}, but it expired at {at:?}"
            );
            trace::report_violation(Violation::new("S1", "", detail));
        }
    }
}
