//! Proposes the log entries of one claim request, and undoes them if the client disconnects before the response.

use std::time::Duration;

use coracle_recipes::{self as recipes, ClaimState};
use coracle_store::{
    ClaimId, ClaimStep, ClaimedResource, InjectedBug, Outcome, Rejection, Requester, Revision, SessionId,
};

use super::{Claim, ClaimStatusOf, WaitOptions};
use crate::request::undo::{Undo, UndoGuard};
use crate::{ApiError, App, AppReply, Caller};

/// The state of one request for a claim.
pub struct ClaimRequest {
    pub caller: Caller,
    /// The request's identity in the log. `None` if no other request can refer to the same claim.
    requester: Option<Requester>,
    /// The session that the request names or opens.
    session: SessionId,
    is_private: bool,
    /// The number of entries proposed so far.
    entries: u64,
    /// The time between the request's arrival and its latest proposal.
    pub waited: Duration,
    /// Armed until the client gets a response, or as long as the claim may still be queued after an error.
    pub undo_guard: UndoGuard,
}

type ProposalResult<C> = Result<AppReply<ClaimStatusOf<C>>, ApiError>;

impl ClaimRequest {
    /// Creates a request that has not proposed anything yet.
    pub fn new<C: Claim>(app: &App, caller: Caller, options: &WaitOptions, claim: &C) -> Self {
        let caller = caller.renewing(&options.attach);
        let session = options.session();
        let is_private = options.private.is_some();
        // No other request can learn the ID of this private session.
        let is_alone = is_private && caller.idempotency.is_none();
        let resources = if is_alone { Vec::new() } else { claim.claimed_resources(session) };
        let requester = (!resources.is_empty()).then(|| caller.new_requester());
        let requester = requester
            .map(|requester| Requester { request: requester.request.filter(|_| !options.keep), ..requester });

        let by = |undo| UndoGuard::new(app, caller.unconditional(), undo);
        let undo_guard = match requester {
            _ if options.keep || InjectedBug::GhostInLine.is_on() => by(None),
            // With an idempotency key, the session stays for a retry to find, or else expires.
            _ if is_private => by(is_alone.then_some(Undo::Close(session))),
            Some(requester) => app.abandon_guard(&caller, requester, resources),
            None => by(Some(Undo::Program(claim.withdraw_operation(session).into()))),
        };

        Self { caller, requester, session, is_private, entries: 0, waited: Duration::ZERO, undo_guard }
    }

    /// Continues from the position that an earlier request for this named claim has kept, if a log entry would change
    /// nothing. The claim's name makes a retry safe without a stored reply.
    pub async fn continue_kept_position<C: Claim>(
        &mut self,
        app: &App,
        claim: &mut C,
    ) -> Result<Option<AppReply<ClaimStatusOf<C>>>, ApiError> {
        let caller = &self.caller;
        let is_plain = caller.claim != ClaimId::UNNAMED && caller.guards.is_empty() && !self.is_private;
        let Some(requester) = self.requester.filter(|it| is_plain && it.request.is_none()) else {
            return Ok(None);
        };

        let resources = self.claimed_resources(claim, self.session);
        let mut find = || {
            app.node.read(|store| {
                let is_recorded = |resource| {
                    store.requesters(resource).last() == Some(&requester)
                        && store.has_recorded_waiter(resource, &caller.principal, caller.basis)
                };
                if !resources.iter().all(is_recorded) {
                    return None;
                }
                let outcome = ClaimState::Waiting(claim.unchanged_position(store, self.session)?);
                Some(AppReply { revision: store.revision(), replayed: false, outcome })
            })
        };

        // A first request has no position, and does not pay for the read barrier.
        if find().is_none() {
            return Ok(None);
        }

        app.read_barrier(caller.deadline).await?;
        let continued = find()
            .filter(|_| !app.has_idempotency_key(caller) && app.is_authorized(caller, &claim.operation()));
        // An entry that follows the wait needs a new deadline.
        self.entries = continued.is_some().into();
        Ok(continued)
    }

    /// Proposes the claim, or queries its status if it exists. The result is current even if the reply is a replay of
    /// an earlier request's.
    pub async fn propose<C: Claim>(&mut self, app: &App, claim: &mut C) -> ProposalResult<C> {
        loop {
            let caller = self.next_entry(app);
            if let Some(done) = self.propose_entry(app, claim, caller).await? {
                return Ok(done);
            }
        }
    }

    fn next_entry(&mut self, app: &App) -> Caller {
        self.entries += 1;
        if self.entries == 1 {
            return self.caller.clone();
        }
        self.waited = self.caller.received.elapsed();
        // A retry goes through the same derived keys, and so finds what this request got.
        self.caller.part(self.entries - 1).with_deadline(app.deadline())
    }

    /// Proposes one entry. `None` means that the caller must propose again.
    async fn propose_entry<C: Claim>(
        &mut self,
        app: &App,
        claim: &mut C,
        caller: Caller,
    ) -> Result<Option<AppReply<ClaimStatusOf<C>>>, ApiError> {
        let resources = self.claimed_resources(claim, self.session);
        let reply = app
            .propose_claim_step(
                caller,
                (ClaimStep::Request, self.requester),
                resources,
                claim.operation().encode(),
            )
            .await?;

        if let Err(rejection) = &reply.result {
            if let Rejection::Program(bytes) = rejection
                && let Some(conflict) =
                    recipes::Rejection::decode(bytes).ok().and_then(|it| claim.conflict_from_rejection(it))
            {
                self.undo_guard.disarm();
                return Err(app.conflict_error(claim, conflict, reply.revision).await);
            }
            if *rejection == Rejection::ClaimEnded {
                self.undo_guard.disarm();
                app.catch_up(reply.revision).await?;
                if app.node.read(|store| claim.queries_past_outcome(store)) {
                    self.requester = None;
                    return Ok(None);
                }
            }
        }

        let done = AppReply::of(reply)?.any_recipe()?.and_then(|outcome| status_of(claim, outcome))?;
        if done.replayed { Box::pin(self.resume_replayed(app, claim, done)).await } else { Ok(Some(done)) }
    }

    /// Handles the replayed reply of an earlier request with the same idempotency key: this request joins that claim,
    /// if it still exists.
    async fn resume_replayed<C: Claim>(
        &self,
        app: &App,
        claim: &mut C,
        done: AppReply<ClaimStatusOf<C>>,
    ) -> Result<Option<AppReply<ClaimStatusOf<C>>>, ApiError> {
        app.read_barrier(app.deadline()).await.map_err(ApiError::with_unknown_effect)?;

        match &done.outcome {
            ClaimState::Granted(grant) if !claim.ends_on_grant(app, grant) => {
                let holder = claim.holder(grant);
                if !app.node.read(|store| claim.is_still_held(store, grant))
                    || !self.join(app, claim, holder).await?
                {
                    return if app.was_abandoned(&self.caller).await?
                        || (self.is_private && app.has_expired(holder).await?)
                    {
                        Ok(None)
                    } else {
                        Err(app.grant_ended_error(holder))
                    };
                }
            }
            // The wait loop finds out what has happened to the position since.
            ClaimState::Waiting(place) => {
                let session = claim.wait_position(place).session;
                let now = app.node.read(|store| claim.current_status(store, session, None));
                if !matches!(now, ClaimState::Gone) && claim.matches_request(&now) {
                    self.join(app, claim, session).await?;
                }
            }
            ClaimState::Granted(_) | ClaimState::Gone => {}
        }

        Ok(Some(done))
    }

    async fn join<C: Claim>(&self, app: &App, claim: &C, session: SessionId) -> Result<bool, ApiError> {
        let Some(requester) = self.requester else { return Ok(true) };
        app.join_claim(&self.caller, requester, self.claimed_resources(claim, session))
            .await
            .map_err(ApiError::with_unknown_effect)
    }

    /// Whether this request is a requester of what the session has. If only other requests are, they may release it.
    pub fn is_requester<C: Claim>(&self, app: &App, claim: &C) -> bool {
        let Some(requester) = self.requester.filter(|_| !self.is_private) else { return true };
        let counts =
            |other: &Requester| *other == requester || *other == Requester { request: None, ..requester };
        let is_among = |requesters: &[Requester]| requesters.is_empty() || requesters.iter().any(counts);
        let resources = self.claimed_resources(claim, self.session);
        app.node.read(|store| resources.iter().all(|resource| is_among(store.requesters(resource))))
    }

    /// Leaves the wait queue. The flag is true if the position stays for other requesters, in which case a later grant
    /// does not belong to this request.
    pub async fn withdraw<C: Claim>(
        &self,
        app: &App,
        claim: &C,
        session: SessionId,
    ) -> Result<(Revision, bool), ApiError> {
        let operation = claim.withdraw_operation(session).encode();
        let caller = self.caller.unconditional().with_deadline(app.deadline());
        let resources = self.claimed_resources(claim, session);
        let reply = app
            .propose_claim_step(caller, (ClaimStep::Withdraw, self.requester), resources, operation)
            .await?;
        app.catch_up(reply.revision).await?;
        Ok((reply.revision, reply.result == Ok(Outcome::None)))
    }

    /// Releases what a failed request still has. If several locks were granted and one was broken before the request
    /// noticed, its client never learns that it holds the others.
    ///
    /// Nothing is released for `keep`, because an earlier response may have reported the grant.
    pub async fn release_remains<C: Claim>(
        &mut self,
        app: &App,
        claim: &C,
        session: SessionId,
    ) -> Result<(), ApiError> {
        let mut remains = claim.claimed_resources(session);
        if remains.len() < 2 {
            return Ok(());
        }

        let is_alone = self.is_private && self.caller.idempotency.is_none();
        let requester = self.requester.filter(|it| it.request.is_some());
        remains.retain(|(resource, _)| {
            app.node.read(|store| match requester {
                Some(requester) => store.requesters(resource).contains(&requester),
                None => is_alone && store.has_resource(resource),
            })
        });
        if remains.is_empty() {
            return Ok(());
        }

        // The guard finishes this if a proposal fails or the client disconnects.
        self.undo_guard = match requester {
            Some(requester) => app.abandon_guard(&self.caller, requester, remains.clone()),
            None => UndoGuard::new(app, self.caller.unconditional(), Some(Undo::Close(session))),
        };
        for (resource, release) in remains {
            let caller = self.caller.unconditional().with_deadline(app.deadline());
            app.propose_claim_step(caller, (ClaimStep::Abandon, requester), vec![resource], release.encode())
                .await?;
        }
        self.undo_guard.disarm();
        Ok(())
    }

    fn claimed_resources<C: Claim>(&self, claim: &C, session: SessionId) -> Vec<ClaimedResource> {
        let resources = self.requester.map_or_default(|_| claim.claimed_resources(session));
        resources.into_iter().map(|(resource, _)| resource).collect()
    }
}

fn status_of<C: Claim>(claim: &mut C, outcome: recipes::Outcome) -> Result<ClaimStatusOf<C>, ApiError> {
    claim
        .status_from_outcome(outcome)
        .ok_or_else(|| ApiError::unexpected_outcome(&"the outcome of another operation"))
}
