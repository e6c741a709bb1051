//! Identifies claims and their individual requests, which [`coracle_store::session::claim`] records, and acquires and releases
//! claims that need only one log entry. Claims that may have to wait implement [`super::Claim`].

use std::time::Duration;

use coracle_api::ErrorCode;
use coracle_raft::runtime;
use coracle_recipes::{self as recipes, RecipeOperation};
use coracle_store::{
    Action, ClaimCommand, ClaimId, ClaimStep, ClaimedResource, Operation, Outcome, Rejection, Reply,
    Requester, SessionId,
};

use crate::error::claim::claim_ended;
use crate::request::undo::{RETRY_GRACE, Undo, UndoGuard};
use crate::stream::hold::session_end_reason;
use crate::wait::renewals::SESSION_EXPIRED;
use crate::{ApiError, App, AppReply, Caller};

/// The resources of a claim, each with the operation that releases it.
pub type ClaimedResources = Vec<(ClaimedResource, recipes::Operation)>;

impl Caller {
    /// Generates an identity for a new request of this caller's claim.
    pub(crate) fn new_requester(&self) -> Requester {
        Requester { claim: self.claim, request: Some(runtime::random()) }
    }
}

impl App {
    /// Proposes an operation, as a step of a claim if there is a requester.
    pub(crate) async fn propose_claim_step(
        &self,
        caller: Caller,
        (step, requester): (ClaimStep, Option<Requester>),
        resources: Vec<ClaimedResource>,
        operation: Operation,
    ) -> Result<Reply, ApiError> {
        let action = match requester {
            Some(requester) => Action::Claim(Box::new(ClaimCommand {
                step,
                requester,
                resources,
                operation: Some(operation),
            })),
            None => Action::One(operation),
        };
        Ok(self.propose(caller, action).await?)
    }

    /// Adds a requester to resources that an earlier entry claimed. Returns false if they or the claim have ended.
    pub(crate) async fn join_claim(
        &self,
        caller: &Caller,
        requester: Requester,
        resources: Vec<ClaimedResource>,
    ) -> Result<bool, ApiError> {
        let claiming = ClaimCommand { step: ClaimStep::Request, requester, resources, operation: None };
        let reply = self
            .propose(caller.unconditional().with_deadline(self.deadline()), Action::Claim(Box::new(claiming)))
            .await?;
        if reply.result == Err(Rejection::ClaimEnded) { Ok(false) } else { AppReply::of(reply).map(|_| true) }
    }

    /// Builds the guard that abandons one request if its client disconnects before the response.
    pub(crate) fn abandon_guard(
        &self,
        caller: &Caller,
        requester: Requester,
        resources: ClaimedResources,
    ) -> UndoGuard {
        let may_retry = caller.idempotency.is_some() || caller.claim != ClaimId::UNNAMED;
        let grace = if may_retry { RETRY_GRACE } else { Duration::ZERO };
        UndoGuard::new(self, caller.for_undo(), Some(Undo::Abandon(requester, resources))).with_grace(grace)
    }

    /// Claims something that has no wait queue, such as a group membership. `stake` is set if the caller named an
    /// existing session. The claim is released unless the returned guard is disarmed, which must happen once the
    /// response waits for nothing else.
    pub(crate) async fn claim_immediately<V: RecipeOperation>(
        &self,
        caller: Caller,
        resource: Option<(ClaimedResource, V)>,
        operation: V,
    ) -> Result<(AppReply<V::Outcome>, UndoGuard), ApiError> {
        let Some((resource, release)) = resource else {
            let nothing = UndoGuard::new(self, caller.clone(), None);
            return Ok((self.run_recipe(caller, operation).await?, nothing));
        };

        let requester = caller.new_requester();
        let mut undo_guard = self.abandon_guard(&caller, requester, vec![(resource.clone(), release.into())]);
        let operation = operation.into().encode();
        let mut part = 0;
        let answer = loop {
            let reply = self
                .propose_claim_step(
                    caller.part(part),
                    (ClaimStep::Request, Some(requester)),
                    vec![resource.clone()],
                    operation.clone(),
                )
                .await?;
            if !reply.replayed
                || reply.result.is_err()
                || self
                    .join_claim(&caller, requester, vec![resource.clone()])
                    .await
                    .map_err(ApiError::with_unknown_effect)?
            {
                break AppReply::of(reply);
            }
            if !self.was_abandoned(&caller).await? {
                break Err(claim_ended());
            }
            part += 1;
        };

        let done = answer.inspect_err(|_| undo_guard.disarm())?;
        Ok((done.recipe::<V>()?, undo_guard))
    }

    /// Whether an earlier request with the caller's idempotency key was undone without a response. If so, its retry
    /// makes a new claim.
    pub(crate) async fn was_abandoned(&self, caller: &Caller) -> Result<bool, ApiError> {
        self.read_barrier(self.deadline()).await.map_err(ApiError::with_unknown_effect)?;
        Ok(self.has_idempotency_key(&caller.for_undo()))
    }

    /// Whether the session in a replayed reply has expired. If the request opened it, the client never learned its ID
    /// and could not renew it, so the retry starts over. A session that was closed or released is different: its client
    /// did get the response, and this request is a stray duplicate.
    pub(crate) async fn has_expired(&self, session: SessionId) -> Result<bool, ApiError> {
        self.read_barrier(self.deadline()).await.map_err(ApiError::with_unknown_effect)?;
        Ok(session_end_reason(self, session).await == Some(SESSION_EXPIRED))
    }

    /// Whether a replayed request must start over, because it [opened a session that has expired](Self::has_expired).
    ///
    /// # Errors
    /// The session has lost the resource in another way.
    pub(crate) async fn must_start_over(
        &self,
        session: SessionId,
        resource: &ClaimedResource,
        opened_session: bool,
    ) -> Result<bool, ApiError> {
        // In this order, because the session can expire between the two checks.
        let Err(error) = self.ensure_still_held(session, resource).await else { return Ok(false) };
        let has_ended = error.code == ErrorCode::SessionExpired;
        if opened_session && has_ended && self.has_expired(session).await? { Ok(true) } else { Err(error) }
    }

    /// Verifies that a session still holds a resource, before a replayed response says that it does.
    pub(crate) async fn ensure_still_held(
        &self,
        session: SessionId,
        resource: &ClaimedResource,
    ) -> Result<(), ApiError> {
        self.read_barrier(self.deadline()).await.map_err(ApiError::with_unknown_effect)?;
        if self.node.read(|store| store.has_resource(resource)) {
            Ok(())
        } else {
            Err(self.grant_ended_error(session))
        }
    }

    /// The error for a grant that has ended, either with its session or on its own.
    pub(crate) fn grant_ended_error(&self, session: SessionId) -> ApiError {
        let has_ended =
            session != super::NO_SESSION && self.node.read(|store| store.session(session).is_none());
        if has_ended { self.session_gone_error(session) } else { claim_ended() }.at_revision(self.revision())
    }

    /// Releases a resource. A caller that names its claim ends only that claim. The outcome is `None` if the session
    /// keeps the resource through another claim.
    pub(crate) async fn release_claim<V: RecipeOperation>(
        &self,
        caller: Caller,
        resource: ClaimedResource,
        operation: V,
    ) -> Result<AppReply<Option<V::Outcome>>, ApiError> {
        let requester = (caller.claim != ClaimId::UNNAMED).then(|| caller.new_requester());
        let done = AppReply::of(
            self.propose_claim_step(
                caller,
                (ClaimStep::Release, requester),
                vec![resource],
                operation.into().encode(),
            )
            .await?,
        )?;

        if matches!(done.outcome, Outcome::None) {
            Ok(done.map(|_| None))
        } else {
            Ok(done.recipe::<V>()?.map(Some))
        }
    }
}
