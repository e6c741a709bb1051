//! Submits and renews claims, and determines how long a grant is valid.

use coracle_api::{Code, Effect, Span};
use coracle_recipes::Turn;
use coracle_store::{ClaimId, Revision, SessionId, Stake, Store};

use super::request::Request;
use super::waiting::Waiting;
use super::{Blocker, Claim, Claimed, Following, Missed, Patience, Renewed, TurnOf, Valid, ended};
use crate::renewals::Renewal;
use crate::soon::Soon;
use crate::{App, Caller, Done, Fault};

/// A claim that is in the log, and the request that submitted it.
pub struct Made<C: Claim> {
    pub claim: C,
    pub done: Done<TurnOf<C>>,
    pub session: SessionId,
    pub request: Request,
}

impl App {
    /// Submits a claim. The result is immediate unless the claim has to wait.
    ///
    /// # Errors
    /// The claim is not granted, or the write fails.
    pub async fn claim<C: Claim>(
        &self,
        caller: Caller,
        patience: Patience,
        claim: C,
    ) -> Result<Soon<Done<Claimed<C>>>, Fault> {
        let received = caller.received;
        let Made { claim, done, session, mut request } = self.make(caller, &patience, claim).await?;
        let Done { revision, replayed, outcome } = done;
        let grant = match outcome {
            Turn::Granted(grant) => grant,
            Turn::Gone => {
                request.withdrawal.settle();
                return Err(claim.missed(self, Missed::default()).at_revision(revision));
            }
            Turn::Waiting(_) => {
                let renewal =
                    patience.private.map(|(_, ttl)| Renewal::new(session, ttl.as_duration(), received));
                let waiting = Waiting {
                    app: self.clone(),
                    following: Following::new(claim, session),
                    renewal: renewal.map(|renewal| renewal.found_again(replayed)),
                    request,
                    end: received + patience.wait.unwrap_or_default().as_duration(),
                    keep: patience.keep,
                    replayed,
                    place: None,
                };
                return waiting.begin(revision).await;
            }
        };
        let valid_for = if claim.ends(self, &grant) {
            Span::ZERO
        } else {
            self.first_validity(patience.private, session, received).await
        };
        request.withdrawal.settle();
        let valid = Valid { waited: request.waited, valid_for };
        Ok(Soon::Now(Done { revision, replayed, outcome: Claimed::Granted(grant, valid) }))
    }

    /// Proposes a claim. If the client disconnects before the response, no orphaned waiter stays in the wait queue.
    ///
    /// # Errors
    /// The claim is blocked and was not allowed to wait, or the write fails.
    pub(crate) async fn make<C: Claim>(
        &self,
        caller: Caller,
        patience: &Patience,
        mut claim: C,
    ) -> Result<Made<C>, Fault> {
        let mut request = Request::new(self, caller, patience, &claim).await?;
        let done = request.ask(self, &mut claim).await.inspect_err(|fault| {
            if fault.effect == Effect::None {
                request.withdrawal.settle();
            }
        })?;
        let session = match &done.outcome {
            Turn::Granted(grant) => claim.holder(grant),
            Turn::Waiting(place) => claim.standing(place).session,
            Turn::Gone => patience.session(),
        };
        Ok(Made { claim, done, session, request })
    }

    /// Builds the error for a claim that was not granted, including the remaining TTL of each blocker.
    pub(super) async fn in_words<C: Claim>(
        &self,
        claim: &C,
        mut missed: Missed,
        revision: Revision,
    ) -> Fault {
        self.fill_in_validity(&mut missed.blockers).await;
        if missed.closed_until.is_some() {
            // The error explains from this node's state why nothing is granted, but can be built without that.
            let _ = Box::pin(self.catch_up(revision)).await;
        }
        claim.missed(self, missed).at_revision(revision)
    }

    /// Renews a session if it has a certain hold. `token` reads the hold's fencing token, and `otherwise` is the error
    /// message if there is no such hold.
    ///
    /// # Errors
    /// The session has no hold, its token differs from `expected`, or the session has ended.
    pub async fn renew_hold(
        &self,
        caller: &Caller,
        (session, stake): (SessionId, Stake),
        expected: Option<Revision>,
        token: impl Fn(&Store) -> Option<Revision>,
        (code, otherwise): (Code, &str),
    ) -> Result<Done<Renewed>, Fault> {
        self.node.unless_cut_off(self.barrier(caller.deadline)).await?;
        let (held, is_alive, revision) =
            self.node.read(|store| (token(store), store.session(session).is_some(), store.revision()));
        let is_asked = |store: &Store| store.askers(&stake).iter().any(|asker| asker.claim == caller.claim);
        if is_alive && caller.claim != ClaimId::UNNAMED && self.knows_claims() && !self.node.read(is_asked) {
            return Err(ended().at_revision(revision));
        }
        let token = match held {
            Some(token) if expected.is_none_or(|expected| expected == token) => token,
            _ if !is_alive => return Err(self.session_gone(session)),
            _ => return Err(Fault::new(code, format!("{otherwise} session={session}")).at_revision(revision)),
        };
        let valid_for = self.node.renew(session, caller.deadline).await?;
        self.renewals.note(session, caller.received, valid_for);
        let outcome = Renewed { token, valid_for: valid_for.into() };
        Ok(Done { revision, replayed: false, outcome })
    }

    /// The remaining TTL of the session of a claim that was granted immediately.
    pub async fn first_validity(
        &self,
        private: Option<(SessionId, Span)>,
        session: SessionId,
        received: tokio::time::Instant,
    ) -> Span {
        match private {
            Some((id, ttl)) if id == session => {
                self.renewals.note(session, received, ttl.as_duration());
                ttl
            }
            // An earlier request opened the session and it may have ended since, so the local record is unreliable.
            Some(_) => {
                self.renewals.forget(session);
                self.valid_for(session).await
            }
            None => self.valid_for(session).await,
        }
    }

    /// Fills in the remaining TTL of each blocker's session.
    pub async fn fill_in_validity(&self, blockers: &mut [Blocker]) {
        let sessions: Vec<_> = blockers.iter().map(|blocker| blocker.session).collect();
        for (blocker, left) in blockers.iter_mut().zip(self.validity(&sessions).await) {
            blocker.valid_for = left;
        }
    }
}
