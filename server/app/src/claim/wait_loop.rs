//! The wait loop that queued claims and queue receivers share. It sleeps until the waiter's keys change or the wait
//! times out, and keeps a private session alive meanwhile.

use coracle_api::{Effect, Span};
use coracle_store::SessionId;
use tokio::time::Instant;

use super::WaitOptions;
use crate::error::rejection::{private_session_lost, session_expired};
use crate::wait::renewals::{RenewalAttempt, SESSION_EXPIRED, SessionRenewer};
use crate::wait::wakeup::{WaiterWatches, WakeReason};
use crate::{AdmissionSlot, ApiError, App, Caller, UndoGuard};

/// The timeout, private session and admission slot of one request in a replicated wait queue.
pub struct WaitLoop {
    /// When the wait times out.
    end: Instant,
    /// Renews the private session, if there is one.
    pub renewal: Option<SessionRenewer>,
    /// This waiter's slot under the node's limit of waiters.
    pub slot: Option<AdmissionSlot>,
}

impl WaitLoop {
    /// Prepares the wait of a request that arrived at `received`. If its reply was `replayed`, an earlier request opened
    /// the session.
    pub fn new(options: &WaitOptions, session: SessionId, received: Instant, replayed: bool) -> Self {
        let renewal =
            options.private.map(|(_, ttl)| SessionRenewer::new(session, ttl.as_duration(), received));
        Self {
            end: received + options.wait.unwrap_or_default().as_duration(),
            renewal: renewal.map(|renewal| renewal.resumed_if(replayed)),
            slot: None,
        }
    }

    /// Sleeps until one of the watches reports a change. Returns false if the wait times out first.
    ///
    /// # Errors
    /// The node is draining or cut off, or the private session is lost.
    pub async fn next_change(&mut self, app: &App, watches: &WaiterWatches) -> Result<bool, ApiError> {
        while Instant::now() < self.end {
            let wake_at = self.renewal.as_ref().map_or(self.end, |renewal| self.end.min(renewal.next));
            match app.wait_for_wakeup(watches.changed(), Some(wake_at)).await {
                WakeReason::Changed(()) => return Ok(true),
                WakeReason::Evicted(why) => return Err(why.into()),
                WakeReason::Timeout => {}
            }

            if let Some(renewal) = self.renewal.as_mut().filter(|renewal| renewal.is_due())
                && let RenewalAttempt::Lost(reason) = Box::pin(renewal.renew(app)).await
            {
                // The leader is ahead of this node. After catching up, the waiter sees what became of its position.
                let has_ended = reason == SESSION_EXPIRED
                    && Box::pin(app.read_barrier(app.deadline())).await.is_ok()
                    && app.node.read(|store| store.session(renewal.session).is_none());
                return if has_ended { Ok(true) } else { Err(private_session_lost(renewal.session)) };
            }
        }

        Ok(false)
    }

    /// Whether the wait has a private session, and this node has applied its end.
    pub fn has_session_ended(&self, app: &App) -> bool {
        self.renewal.as_ref().is_some_and(|it| app.node.read(|store| store.session(it.session).is_none()))
    }

    /// The error for a wait that has ended with its session. It is permanent only if the client named that session.
    pub fn session_ended_error(&self, session: SessionId) -> ApiError {
        if self.renewal.is_some() { private_session_lost(session) } else { session_expired(session) }
    }

    /// Continues with the session that a repeated proposal returned.
    pub fn set_session(&mut self, session: SessionId, replayed: bool) {
        if let Some(mut renewal) = self.renewal.take() {
            renewal.session = session;
            self.renewal = Some(renewal.resumed_if(replayed));
        }
    }

    /// The remaining TTL to report with a grant to `holder`. A private session always gets its full TTL.
    ///
    /// # Errors
    /// The private session is lost.
    pub async fn ttl_at_grant(
        &mut self,
        app: &App,
        caller: &Caller,
        holder: SessionId,
    ) -> Result<Span, ApiError> {
        let Some(renewal) = &mut self.renewal else {
            return Ok(app.grant_validity(caller, None, holder).await);
        };
        match renewal.renew(app).await {
            RenewalAttempt::Lost(_) => Err(private_session_lost(holder)),
            RenewalAttempt::Renewed | RenewalAttempt::RetryLater => Ok(renewal.valid_for().into()),
        }
    }
}

/// Decides what follows an error during a wait. `Ok` returns the error to a waiter that must leave the wait queue
/// before it reports it.
///
/// # Errors
/// The error to report at once. Its effect is `unknown` if the waiter may still be queued.
pub fn leave_before_reporting(
    app: &App,
    undo_guard: &UndoGuard,
    error: ApiError,
) -> Result<ApiError, ApiError> {
    if undo_guard.is_disarmed() || error.effect == Effect::Unknown {
        return Err(error);
    }
    if undo_guard.stays_for_retry() || !app.can_serve() {
        return Err(error.with_unknown_effect());
    }
    Ok(error)
}
