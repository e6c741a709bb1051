//! Takes a queued claim to its result: waits for the grant, and withdraws the claim on timeout or error.

use coracle_api::{Effect, Span};
use coracle_recipes::ClaimState;
use coracle_store::{Cause, InjectedBug, Revision, SessionId, Store, session};

use super::request::ClaimRequest;
use super::{
    Claim, ClaimResult, ClaimStatusOf, ClaimWatch, GrantValidity, NO_SESSION, WaitLoop,
    leave_before_reporting,
};
use crate::error::claim::{ClaimConflict, claim_ended};
use crate::request::write::AppReply;
use crate::wait::deferred::Deferred;
use crate::{ApiError, App};

/// A queued claim whose client is waiting. Thousands exist at once, so rarely used futures are boxed at their call
/// sites.
pub struct ClaimWaiter<C: Claim> {
    pub app: App,
    pub claim_watch: ClaimWatch<C>,
    pub request: ClaimRequest,
    pub wait_loop: WaitLoop,
    pub keep: bool,
    pub replayed: bool,
}

type WaitResult<C> = Result<AppReply<ClaimResult<C>>, ApiError>;

impl<C: Claim> ClaimWaiter<C> {
    /// Starts waiting, if this node can admit another waiter.
    ///
    /// # Errors
    /// The node has too many waiters, in which case the claim is withdrawn, or it does not apply the claim in time.
    pub async fn start(mut self, revision: Revision) -> Result<Deferred<AppReply<ClaimResult<C>>>, ApiError> {
        self.app.catch_up(revision).await?;
        if !InjectedBug::GrantWithoutWaking.is_on() {
            self.claim_watch.refresh(&self.app);
        }
        // Admit the waiter only now, because an immediate grant needs no slot.
        match self.app.admit_waiter() {
            Ok(slot) => self.wait_loop.slot = Some(slot),
            // Only this node is full. The position is replicated and may predate this request, so it stays.
            Err(_) if self.keep => return self.on_timeout().await.map(Deferred::Ready),
            Err(full) => return self.give_up(full).await.map(Deferred::Ready),
        }
        Ok(Deferred::Pending(Box::pin(self.run())))
    }

    /// Waits for the grant or the timeout, and builds the result.
    async fn run(mut self) -> WaitResult<C> {
        let status = self.wait().await;
        match Box::pin(self.resolve(status)).await {
            Ok(reply) => Ok(reply),
            Err(error) => Box::pin(self.on_error(error)).await,
        }
    }

    /// The claim's status from this request's point of view.
    async fn status(&mut self) -> ClaimStatusOf<C> {
        match self.claim_watch.status(&self.app).await {
            ClaimState::Granted(_) if !self.request.is_requester(&self.app, &self.claim_watch.claim) => {
                ClaimState::Gone
            }
            status if !self.claim_watch.claim.matches_request(&status) => ClaimState::Gone,
            // The grant may have been undone before this retry arrived: a double barrier remembers the parties that
            // left.
            ClaimState::Granted(grant)
                if self.replayed && !self.claim_watch.claim.ends_on_grant(&self.app, &grant) =>
            {
                let has_it = self.app.node.read(|store| self.claim_watch.claim.is_still_held(store, &grant));
                if has_it { ClaimState::Granted(grant) } else { ClaimState::Gone }
            }
            status => status,
        }
    }

    /// Waits until the claim is granted or gone. Returns `Ok(None)` on timeout.
    async fn wait(&mut self) -> Result<Option<ClaimStatusOf<C>>, ApiError> {
        loop {
            // Read before the first sleep too, because the status may have changed since the log replied.
            match self.status().await {
                // A barrier finds a party by its ID, so this position may be that of a later attempt.
                ClaimState::Waiting(_) if self.wait_loop.has_session_ended(&self.app) => {
                    return Ok(Some(ClaimState::Gone));
                }
                ClaimState::Waiting(_) => {}
                status => return Ok(Some(status)),
            }
            if !self.wait_loop.next_change(&self.app, &self.claim_watch.watches).await? {
                return Ok(None);
            }
            self.claim_watch.refresh(&self.app);
        }
    }

    async fn resolve(&mut self, mut status: Result<Option<ClaimStatusOf<C>>, ApiError>) -> WaitResult<C> {
        loop {
            match status? {
                None => {
                    self.wait_loop.slot = None;
                    return self.on_timeout().await;
                }
                Some(ClaimState::Granted(grant)) => return self.granted(grant).await,
                Some(ClaimState::Waiting(_)) => {}
                Some(ClaimState::Gone) => {
                    if let Some(reply) = self.requeue().await? {
                        return Ok(reply);
                    }
                }
            }
            status = self.wait().await;
        }
    }

    /// Completes a claim that was granted during the wait.
    async fn granted(&mut self, grant: C::Grant) -> WaitResult<C> {
        let revision = self.app.revision();
        self.request.waited = self.request.caller.received.elapsed();
        self.granted_at(revision, grant).await
    }

    async fn granted_at(&mut self, revision: Revision, grant: C::Grant) -> WaitResult<C> {
        let holder = self.claim_watch.claim.holder(&grant);
        let valid_for = if self.claim_watch.claim.ends_on_grant(&self.app, &grant) {
            Span::ZERO
        } else {
            self.wait_loop.ttl_at_grant(&self.app, &self.request.caller, holder).await?
        };
        Ok(self.succeed(
            revision,
            ClaimResult::Granted(grant, GrantValidity { waited: self.request.waited, valid_for }),
        ))
    }

    /// Builds every successful result, and disarms the undo guard so that the result is never undone.
    fn succeed(&mut self, revision: Revision, outcome: ClaimResult<C>) -> AppReply<ClaimResult<C>> {
        self.request.undo_guard.disarm();
        AppReply { revision, replayed: self.replayed, outcome }
    }

    /// Queues the claim again after it was withdrawn by a later request that timed out, or by the session itself. This
    /// needs a live session. Returns the result if the claim is granted immediately.
    async fn requeue(&mut self) -> Result<Option<AppReply<ClaimResult<C>>>, ApiError> {
        let session = self.claim_watch.session;
        let is_alive = self.app.node.read(|store| store.session(session).is_some());
        let opens_new_session = self.replayed && self.wait_loop.renewal.is_some();
        if !is_alive && !opens_new_session {
            return Err(self.ended_error());
        }

        let claim = &mut self.claim_watch.claim;
        let AppReply { revision, replayed, outcome } = self.request.propose(&self.app, claim).await?;
        self.replayed |= replayed;
        let session = match &outcome {
            ClaimState::Granted(grant) => claim.holder(grant),
            ClaimState::Waiting(place) => claim.wait_position(place).session,
            ClaimState::Gone => {
                self.request.undo_guard.disarm();
                return Err(claim
                    .not_granted_error(&self.app, ClaimConflict::default())
                    .at_revision(revision));
            }
        };

        self.wait_loop.set_session(session, replayed);
        if let ClaimState::Granted(grant) = outcome {
            return self.granted_at(revision, grant).await.map(Some);
        }

        self.app.catch_up(revision).await?;
        self.claim_watch.session = session;
        self.claim_watch.refresh(&self.app);
        Ok(None)
    }

    /// The error for a claim that ended with its session, or was withdrawn without being granted.
    fn ended_error(&mut self) -> ApiError {
        let ClaimWatch { claim, session, .. } = &self.claim_watch;
        if *session != NO_SESSION && self.app.node.read(|store| store.session(*session).is_none()) {
            return self.wait_loop.session_ended_error(*session);
        }
        self.request.undo_guard.disarm();
        claim.not_granted_error(&self.app, ClaimConflict::default()).at_revision(self.app.revision())
    }

    /// Handles the timeout of a claim that is still queued.
    async fn on_timeout(&mut self) -> WaitResult<C> {
        // Another claim of the session may have recreated the position, or this node has not applied the request yet.
        let is_foreign = |it: &Self| it.keep && !it.request.is_requester(&it.app, &it.claim_watch.claim);
        if is_foreign(self) {
            self.app.read_barrier(self.app.deadline()).await.map_err(ApiError::with_unknown_effect)?;
        }

        let revision = self.app.revision();
        let place = match self.status().await {
            ClaimState::Waiting(_) if is_foreign(self) => {
                self.request.undo_guard.disarm();
                return Err(claim_ended().at_revision(revision));
            }
            ClaimState::Waiting(place) => place,
            // The grant arrived at the last moment.
            ClaimState::Granted(grant) => return self.granted(grant).await,
            ClaimState::Gone => return Err(self.ended_error()),
        };

        let mut wait_position = self.claim_watch.claim.wait_position(&place);
        if self.keep {
            let waited = self.request.caller.received.elapsed();
            let valid_for = self.kept_position_ttl(wait_position.session).await;
            self.app.fill_in_blocker_ttls(&mut wait_position.blockers).await;
            return Ok(self.succeed(
                revision,
                ClaimResult::Queued(place, wait_position, GrantValidity { waited, valid_for }),
            ));
        }

        let (revision, grant) = self.leave().await?;
        if let Some(grant) = grant {
            return self.granted(grant).await;
        }
        if self.is_session_lost(revision).await? {
            // The claim may have been granted before the session ended, and a barrier has then counted the party.
            return Err(self.wait_loop.session_ended_error(self.claim_watch.session));
        }

        let conflict = ClaimConflict {
            position: Some(wait_position.position),
            waiting: wait_position.position - 1,
            blockers: wait_position.blockers,
            closed_until: wait_position.closed_until,
        };
        Err(self.app.conflict_error(&self.claim_watch.claim, conflict, revision).await)
    }

    /// How long a kept position lasts without a renewal. Its session is renewed first, if that is due.
    async fn kept_position_ttl(&mut self, session: SessionId) -> Span {
        match &mut self.wait_loop.renewal {
            Some(renewal) => {
                if renewal.is_due() {
                    renewal.renew(&self.app).await;
                }
                renewal.valid_for().into()
            }
            None if session == NO_SESSION => Span::ZERO,
            None => self.app.grant_validity(&self.request.caller, None, session).await,
        }
    }

    /// Whether the session expired or was closed. A private session also ends by leaving the wait queue, which does not
    /// count.
    async fn is_session_lost(&self, left_at: Revision) -> Result<bool, ApiError> {
        let id = self.claim_watch.session;
        let (is_alive, revision) =
            self.app.node.read(|store| (store.session(id).is_some(), store.revision()));
        if id == NO_SESSION || is_alive {
            return Ok(false);
        }
        let end = self.app.last_event(&session::key(id), revision).await;
        Ok(match end.map_err(|error| ApiError::from(error).with_unknown_effect())? {
            Some(end) => matches!(end.event().cause, Cause::SessionExpired | Cause::SessionClosed),
            // The session's end is compacted. If the withdrawal is still in the history, the session ended first.
            None => self.app.node.read(Store::compact_revision) < left_at && left_at <= revision,
        })
    }

    /// Makes the error match the claim's state: either the claim is withdrawn, or the error's effect is `unknown`.
    async fn on_error(&mut self, error: ApiError) -> WaitResult<C> {
        let result = match leave_before_reporting(&self.app, &self.request.undo_guard, error) {
            Ok(error) => self.give_up(error).await,
            Err(error) => Err(error),
        };
        match result {
            Err(error) if error.effect != Effect::Unknown => {
                let ClaimWatch { claim, session, .. } = &self.claim_watch;
                let released = self.request.release_remains(&self.app, claim, *session).await;
                Err(if released.is_ok() { error } else { error.with_unknown_effect() })
            }
            result => result,
        }
    }

    async fn give_up(&mut self, error: ApiError) -> WaitResult<C> {
        match self.leave().await {
            Ok((_, None)) => Err(error),
            Ok((_, Some(grant))) => self.granted(grant).await,
            // The undo guard keeps trying in the background.
            Err(_) => Err(error.with_unknown_effect()),
        }
    }

    /// Leaves the wait queue permanently. Returns the grant if that came first.
    async fn leave(&mut self) -> Result<(Revision, Option<C::Grant>), ApiError> {
        let ClaimWatch { claim, session, .. } = &self.claim_watch;
        let (revision, is_left_to_others) = self.request.withdraw(&self.app, claim, *session).await?;
        let status = self.claim_watch.status(&self.app).await;
        // Another claim of the session may have been granted since this one left.
        let is_ours = !is_left_to_others && self.request.is_requester(&self.app, &self.claim_watch.claim);
        if self.claim_watch.claim.matches_request(&status)
            && let ClaimState::Granted(grant) = status
            && self.claim_watch.claim.is_success(&grant)
            && (is_ours || self.claim_watch.claim.ends_on_grant(&self.app, &grant))
        {
            return Ok((revision, Some(grant)));
        }
        self.request.undo_guard.disarm();
        Ok((revision, None))
    }
}
