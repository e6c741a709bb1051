//! Compares a session as its owner sees it with its end in the ledger.

use std::time::Duration;

use coracle_api::ErrorCode;
use coracle_store::{Action, Cause, Millis, SessionId, session};
use tokio::time::sleep;

use crate::client::{Call, CallResult};
use crate::load_context::LoadContext;
use crate::rng::SeededRng;
use crate::trace::{self, Time};
use crate::verdict::{Verdict, ensure};

/// How long a session may outlive its ttl in a healthy cluster.
const SLACK: Duration = Duration::from_secs(3);
/// The error codes that report an ended session.
const OVER: [ErrorCode; 5] = [
    ErrorCode::SessionExpired,
    ErrorCode::SessionNotFound,
    ErrorCode::FenceStale,
    ErrorCode::InstanceNotFound,
    ErrorCode::InstanceReplaced,
];

/// The rules violated if a session ends too early, ends too late, or is wrongly reported as alive or ended.
#[derive(Clone, Copy)]
pub struct ExpiryRules {
    pub early: &'static str,
    pub late: &'static str,
    pub over: &'static str,
}

/// A session as its owner sees it.
pub struct Lease<'a> {
    pub scene: &'a LoadContext,
    rules: ExpiryRules,
    subject: String,
    pub session: SessionId,
    ttl: Duration,
    /// The session is guaranteed not to expire before this time.
    pub until: Time,
    /// The time of the owner's last renewal attempt.
    pub tried: Time,
    /// Whether a client may have requested the end of the session.
    pub may_be_ended: bool,
    /// Whether the owner was told that the session has ended.
    pub is_over: bool,
}

impl<'a> Lease<'a> {
    pub fn new(
        scene: &'a LoadContext,
        rules: ExpiryRules,
        subject: &str,
        session: SessionId,
        ttl: Millis,
        until: Time,
    ) -> Self {
        let subject = subject.into();
        let ttl = Duration::from_millis(ttl.0);
        let tried = trace::now();
        Self { scene, rules, subject, session, ttl, until, tried, may_be_ended: false, is_over: false }
    }

    /// How long to wait so that a renewal races the expiry.
    pub fn last_moment(&self, rng: &SeededRng) -> Duration {
        (self.until + rng.millis(0..=120)).saturating_sub(trace::now() + Duration::from_millis(20))
    }

    /// Records a renewal, whose response says how long the session remains valid.
    pub fn renewed(&mut self, call: &Call<Duration>) -> Verdict {
        self.tried = call.answered_at;
        if let Some(valid_for) = call.success() {
            ensure!(
                *valid_for == self.ttl,
                self.rules.early,
                self.subject,
                "a ttl of {:?} was renewed for {valid_for:?}",
                self.ttl
            );
            self.until = self.until.max(call.sent_at + *valid_for);
        }
        self.answered(call)
    }

    /// Checks the result of any call that requires a live session.
    pub fn answered<T>(&mut self, call: &Call<T>) -> Verdict {
        match &call.result {
            CallResult::Success(_) => self.told_alive(call.sent_at),
            CallResult::Failure(fault) if OVER.contains(&fault.code) => self.told_over(),
            CallResult::Failure(_) | CallResult::Unknown => Ok(()),
        }
    }

    pub fn told_alive(&self, sent_at: Time) -> Verdict {
        let Self { rules, subject, session, .. } = self;
        let Some((end, _)) = self.end() else { return Ok(()) };
        ensure!(
            sent_at <= end,
            rules.over,
            subject,
            "session {session} ended at {end:?}, but a call sent at {sent_at:?} found it alive"
        );
        Ok(())
    }

    pub fn told_over(&mut self) -> Verdict {
        self.is_over = true;
        ensure!(
            self.end().is_some(),
            self.rules.over,
            self.subject,
            "live session {} was reported as ended",
            self.session
        );
        Ok(())
    }

    /// Waits for the session to expire after renewals have stopped.
    pub async fn ends_in_time(&self) -> Verdict {
        let Self { scene, rules, subject, session, ttl, until, tried, .. } = self;
        loop {
            let end = self.end();
            let alive = end.map_or_else(trace::now, |(at, _)| at);
            let since = alive.saturating_sub(*ttl + SLACK);
            let is_late = since > *tried && scene.was_quiet(since, alive);
            ensure!(
                !is_late,
                rules.late,
                subject,
                "session {session} was abandoned at {tried:?}, but was still alive at {alive:?}"
            );

            if let Some((at, cause)) = end {
                let is_due = if cause == Cause::SessionExpired { at >= *until } else { self.may_be_ended };
                ensure!(
                    is_due,
                    rules.early,
                    subject,
                    "session {session} was valid until {until:?}, but ended at {at:?}: {cause:?}"
                );
                return Ok(());
            }
            sleep(Duration::from_millis(200)).await;
        }
    }

    fn end(&self) -> Option<(Time, Cause)> {
        let ledger = self.scene.ledger();
        let key = session::key(self.session);
        if let Some(last) = ledger.entries.iter().rposition(|entry| entry.leases.contains(&self.session)) {
            let end = ledger.entries.get(last + 1)?;
            let has_expired = matches!(end.command.as_ref()?.action, Action::Expire(_));
            return Some((end.at, if has_expired { Cause::SessionExpired } else { Cause::SessionClosed }));
        }
        let (at, last) = ledger.entries.iter().rev().find_map(|entry| {
            Some((entry.at, entry.change.as_ref()?.events.iter().find(|event| event.key == key)?))
        })?;
        last.record.is_none().then_some((at, last.cause))
    }
}
