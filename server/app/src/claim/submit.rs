//! Submits claims, and determines how long a grant is valid.

use coracle_api::{Effect, Span};
use coracle_recipes::ClaimState;
use coracle_store::{Revision, SessionId};

use super::request::ClaimRequest;
use super::waiter::ClaimWaiter;
use super::{Claim, ClaimResult, ClaimStatusOf, ClaimWatch, GrantValidity, WaitLoop, WaitOptions};
use crate::error::claim::{Blocker, ClaimConflict};
use crate::wait::deferred::Deferred;
use crate::{ApiError, App, AppReply, Caller};

/// A claim that is in the log, and the request that submitted it.
pub struct SubmittedClaim<C: Claim> {
    pub claim: C,
    pub done: AppReply<ClaimStatusOf<C>>,
    pub session: SessionId,
    pub request: ClaimRequest,
}

impl App {
    /// Submits a claim. The result is immediate unless the claim has to wait.
    ///
    /// # Errors
    /// The claim is not granted, or the write fails.
    pub async fn claim<C: Claim>(
        &self,
        caller: Caller,
        options: WaitOptions,
        claim: C,
    ) -> Result<Deferred<AppReply<ClaimResult<C>>>, ApiError> {
        let received = caller.received;
        let SubmittedClaim { claim, done, session, mut request } =
            self.submit_claim(caller, &options, claim).await?;

        let AppReply { revision, replayed, outcome } = done;
        let grant = match outcome {
            ClaimState::Granted(grant) => grant,
            ClaimState::Gone => {
                request.undo_guard.disarm();
                return Err(claim.not_granted_error(self, ClaimConflict::default()).at_revision(revision));
            }
            ClaimState::Waiting(_) => {
                let waiter = ClaimWaiter {
                    app: self.clone(),
                    claim_watch: ClaimWatch::new(claim, session),
                    request,
                    wait_loop: WaitLoop::new(&options, session, received, replayed),
                    keep: options.keep,
                    replayed,
                };
                return waiter.start(revision).await;
            }
        };

        let valid_for = if claim.ends_on_grant(self, &grant) {
            Span::ZERO
        } else {
            self.grant_validity(&request.caller, options.private, session).await
        };
        request.undo_guard.disarm();
        let valid = GrantValidity { waited: request.waited, valid_for };
        Ok(Deferred::Ready(AppReply { revision, replayed, outcome: ClaimResult::Granted(grant, valid) }))
    }

    /// Proposes a claim. If the client disconnects before the response, no orphaned waiter stays in the wait queue.
    ///
    /// # Errors
    /// The claim is blocked and was not allowed to wait, or the write fails.
    pub(crate) async fn submit_claim<C: Claim>(
        &self,
        caller: Caller,
        options: &WaitOptions,
        mut claim: C,
    ) -> Result<SubmittedClaim<C>, ApiError> {
        let mut request = ClaimRequest::new(self, caller, options, &claim);
        let continued = if options.keep {
            Box::pin(request.continue_kept_position(self, &mut claim)).await?
        } else {
            None
        };

        let done = match continued {
            Some(done) => done,
            None => request.propose(self, &mut claim).await.inspect_err(|error| {
                if error.effect == Effect::None {
                    request.undo_guard.disarm();
                }
            })?,
        };

        let session = match &done.outcome {
            ClaimState::Granted(grant) => claim.holder(grant),
            ClaimState::Waiting(place) => claim.wait_position(place).session,
            ClaimState::Gone => options.session(),
        };
        Ok(SubmittedClaim { claim, done, session, request })
    }

    /// Builds the error for a claim that was not granted, including the remaining TTL of each blocker.
    pub(super) async fn conflict_error<C: Claim>(
        &self,
        claim: &C,
        mut conflict: ClaimConflict,
        revision: Revision,
    ) -> ApiError {
        self.fill_in_blocker_ttls(&mut conflict.blockers).await;
        if conflict.closed_until.is_some() {
            // The error explains from this node's state why nothing is granted, but can be built without that.
            let _ = Box::pin(self.catch_up(revision)).await;
        }
        claim.not_granted_error(self, conflict).at_revision(revision)
    }

    /// Fills in the remaining TTL of each blocker's session.
    pub async fn fill_in_blocker_ttls(&self, blockers: &mut [Blocker]) {
        let sessions: Vec<_> = blockers.iter().map(|blocker| blocker.session).collect();
        for (blocker, left) in blockers.iter_mut().zip(self.remaining_ttls(&sessions).await) {
            blocker.valid_for = left;
        }
    }
}
