//! The wait loop of a queued claim: read its status, sleep until its keys change, and undo it on timeout or error.

use coracle_api::{Effect, Span};
use coracle_recipes::Turn;
use coracle_store::{Cause, Flaw, Revision, session};
use tokio::time::Instant;

use super::request::Request;
use super::{Claim, Claimed, Following, Missed, NO_SESSION, TurnOf, Valid, change_at};
use crate::refusal::session_expired;
use crate::renewals::{Renewal, Renewed};
use crate::rest::Woken;
use crate::soon::Soon;
use crate::write::Done;
use crate::{Admitted, App, Fault};

/// A queued claim whose client is waiting. Thousands exist at once, so rarely used futures are boxed at their call
/// sites.
pub struct Waiting<C: Claim> {
    pub app: App,
    pub following: Following<C>,
    /// Renews the private session, if there is one.
    pub renewal: Option<Renewal>,
    pub request: Request,
    /// When the wait times out.
    pub end: Instant,
    pub keep: bool,
    pub replayed: bool,
    /// This waiter's slot under the node's limit of waiters.
    pub place: Option<Admitted>,
}

type Answer<C> = Result<Done<Claimed<C>>, Fault>;

impl<C: Claim> Waiting<C> {
    /// Starts waiting, if this node can admit another waiter.
    ///
    /// # Errors
    /// The node has too many waiters, in which case the claim is withdrawn, or it does not apply the claim in time.
    pub async fn begin(mut self, revision: Revision) -> Result<Soon<Done<Claimed<C>>>, Fault> {
        self.app.catch_up(revision).await?;
        if !Flaw::GrantWithoutWaking.is_on() {
            self.following.follow(&self.app);
        }
        // Admit the waiter only now, because an immediate grant needs no slot.
        match self.app.park() {
            Ok(place) => self.place = Some(place),
            // Only this node is full. The position is replicated and may predate this request, so it stays.
            Err(_) if self.keep => return self.time_is_up().await.map(Soon::Now),
            Err(full) => return self.give_up(full).await.map(Soon::Now),
        }
        Ok(Soon::Later(Box::pin(self.answer())))
    }

    /// Waits for the grant or the timeout, and builds the result.
    async fn answer(mut self) -> Answer<C> {
        let turn = self.wait().await;
        match Box::pin(self.answered(turn)).await {
            Ok(answer) => Ok(answer),
            Err(fault) => Box::pin(self.failed(fault)).await,
        }
    }

    /// The claim's status from this request's point of view.
    fn turn(&mut self) -> TurnOf<C> {
        match self.following.turn(&self.app) {
            Turn::Granted(_) if !self.request.has_a_share(&self.app, &self.following.claim) => Turn::Gone,
            turn if !self.following.claim.fits(&turn) => Turn::Gone,
            // The grant may have been undone before this retry arrived: a double barrier remembers the parties that
            // left.
            Turn::Granted(mut grant) if self.replayed && !self.following.claim.ends(&self.app, &grant) => {
                let has_it = self.app.node.read(|store| self.following.claim.still_has(store, &mut grant));
                if has_it { Turn::Granted(grant) } else { Turn::Gone }
            }
            turn => turn,
        }
    }

    /// Waits until the claim is granted or gone. Returns `Ok(None)` on timeout.
    async fn wait(&mut self) -> Result<Option<TurnOf<C>>, Fault> {
        // The status may have changed since the log replied.
        let mut turn = self.turn();
        loop {
            match turn {
                Turn::Waiting(_) if Instant::now() >= self.end => return Ok(None),
                Turn::Waiting(_) => {}
                Turn::Granted(_) | Turn::Gone => return Ok(Some(turn)),
            }
            turn = loop {
                let alarm = self.renewal.as_ref().map_or(self.end, |renewal| self.end.min(renewal.next));
                match self.app.rest(self.following.changed(), Some(alarm)).await {
                    Woken::Changed(()) => {
                        self.following.follow(&self.app);
                        break self.turn();
                    }
                    Woken::Leave(why) => return Err(why.into()),
                    Woken::Time => {}
                }
                if let Some(renewal) = self.renewal.as_mut().filter(|renewal| renewal.is_due())
                    && let Renewed::Lost(_) = Box::pin(renewal.renew(&self.app)).await
                {
                    return Err(session_expired(self.following.session));
                }
                if Instant::now() >= self.end {
                    return Ok(None);
                }
            };
        }
    }

    async fn answered(&mut self, mut turn: Result<Option<TurnOf<C>>, Fault>) -> Answer<C> {
        loop {
            match turn? {
                None => {
                    self.place = None;
                    return self.time_is_up().await;
                }
                Some(Turn::Granted(grant)) => return self.granted(grant).await,
                Some(Turn::Waiting(_)) => {}
                Some(Turn::Gone) => {
                    if let Some(answer) = self.stand_again().await? {
                        return Ok(answer);
                    }
                }
            }
            turn = self.wait().await;
        }
    }

    /// Completes a claim that was granted during the wait.
    async fn granted(&mut self, grant: C::Grant) -> Answer<C> {
        let revision = self.app.revision();
        self.request.waited = self.request.caller.received.elapsed();
        self.granted_at(revision, grant).await
    }

    async fn granted_at(&mut self, revision: Revision, grant: C::Grant) -> Answer<C> {
        let holder = self.following.claim.holder(&grant);
        let valid_for = match &mut self.renewal {
            _ if self.following.claim.ends(&self.app, &grant) => Span::ZERO,
            Some(renewal) => match renewal.renew(&self.app).await {
                // The delivered messages may stay in flight until the session has definitely ended.
                Renewed::Lost(_) if C::IS_HANDED => {
                    return Err(session_expired(holder).after_entry());
                }
                Renewed::Lost(_) => return Err(session_expired(holder)),
                Renewed::Good | Renewed::Later => renewal.valid_for().into(),
            },
            None => self.app.valid_for(holder).await,
        };
        Ok(self.said(revision, Claimed::Granted(grant, Valid { waited: self.request.waited, valid_for })))
    }

    /// Builds every successful result, and disarms the undo guard so that the result is never undone.
    fn said(&mut self, revision: Revision, outcome: Claimed<C>) -> Done<Claimed<C>> {
        self.request.withdrawal.settle();
        Done { revision, replayed: self.replayed, outcome }
    }

    /// Queues the claim again after it was withdrawn by a later request that timed out, or by the session itself. This
    /// needs a live session. Returns the result if the claim is granted immediately.
    ///
    /// A delivery leaves the wait queue when something is assigned to it, and collects that here.
    async fn stand_again(&mut self) -> Result<Option<Done<Claimed<C>>>, Fault> {
        let session = self.following.session;
        let is_alive = self.app.node.read(|store| store.session(session).is_some());
        let may_go_on = if C::IS_HANDED {
            // A private session ends with its last position. A retry receives what the earlier request was delivered.
            self.replayed || self.renewal.is_some()
        } else {
            self.replayed && self.renewal.is_some()
        };
        if !is_alive && !may_go_on {
            return Err(self.ended());
        }
        let claim = &mut self.following.claim;
        let Done { revision, replayed, outcome } = self.request.ask(&self.app, claim).await?;
        self.replayed |= replayed;
        let session = match &outcome {
            Turn::Granted(grant) => claim.holder(grant),
            Turn::Waiting(place) => claim.standing(place).session,
            Turn::Gone => {
                self.request.withdrawal.settle();
                return Err(claim.missed(&self.app, Missed::default()).at_revision(revision));
            }
        };
        if let Some(mut renewal) = self.renewal.take() {
            renewal.session = session;
            self.renewal = Some(renewal.found_again(replayed));
        }
        if let Turn::Granted(grant) = outcome {
            return self.granted_at(revision, grant).await.map(Some);
        }
        self.app.catch_up(revision).await?;
        self.following.session = session;
        self.following.follow(&self.app);
        Ok(None)
    }

    /// The error for a claim that ended with its session, or was withdrawn without being granted.
    fn ended(&mut self) -> Fault {
        let Following { claim, session, .. } = &self.following;
        if *session != NO_SESSION && self.app.node.read(|store| store.session(*session).is_none()) {
            return session_expired(*session);
        }
        self.request.withdrawal.settle();
        claim.missed(&self.app, Missed::default()).at_revision(self.app.revision())
    }

    /// Handles the timeout of a claim that is still queued.
    async fn time_is_up(&mut self) -> Answer<C> {
        if let Some(nothing) = self.following.claim.nothing() {
            let (revision, _) = self.leave().await?;
            return Ok(self.said(revision, Claimed::Granted(nothing, Valid::default())));
        }
        // Another claim of the session may have recreated the position, or this node has not applied the request yet.
        let is_foreign = |it: &Self| it.keep && !it.request.has_a_share(&it.app, &it.following.claim);
        if is_foreign(self) {
            self.app.barrier(self.app.deadline()).await.map_err(Fault::after_entry)?;
        }
        let revision = self.app.revision();
        let place = match self.turn() {
            Turn::Waiting(_) if is_foreign(self) => {
                self.request.withdrawal.settle();
                return Err(super::ended().at_revision(revision));
            }
            Turn::Waiting(place) => place,
            // The grant arrived at the last moment.
            Turn::Granted(grant) => return self.granted(grant).await,
            Turn::Gone => return Err(self.ended()),
        };
        let mut standing = self.following.claim.standing(&place);
        if self.keep {
            let waited = self.request.caller.received.elapsed();
            let valid_for = match &mut self.renewal {
                Some(renewal) => {
                    if renewal.is_due() {
                        renewal.renew(&self.app).await;
                    }
                    renewal.valid_for().into()
                }
                None if standing.session == NO_SESSION => Span::ZERO,
                None => self.app.valid_for(standing.session).await,
            };
            self.app.fill_in_validity(&mut standing.blockers).await;
            return Ok(self.said(revision, Claimed::Kept(place, standing, Valid { waited, valid_for })));
        }
        let (revision, grant) = self.leave().await?;
        if let Some(grant) = grant {
            return self.granted(grant).await;
        }
        if self.has_lost_its_session(revision) {
            // The claim may have been granted before the session ended, and a barrier has then counted the party.
            return Err(session_expired(self.following.session));
        }
        let missed = Missed {
            position: Some(standing.position),
            waiting: standing.position - 1,
            blockers: standing.blockers,
            closed_until: standing.closed_until,
        };
        Err(self.app.in_words(&self.following.claim, missed, revision).await)
    }

    /// Whether the session expired or was closed. A private session also ends by leaving the wait queue, which does not
    /// count.
    fn has_lost_its_session(&self, left_at: Revision) -> bool {
        let id = self.following.session;
        self.app.node.read(|store| match store.key_history(&session::key(id)).next() {
            _ if id == NO_SESSION || store.session(id).is_some() => false,
            Some((_, _, end)) => matches!(end.cause, Cause::SessionExpired | Cause::SessionClosed),
            // The session's end is compacted. If the withdrawal is still in the history, the session ended first.
            None => change_at(store, left_at).is_some(),
        })
    }

    /// Makes the error match the claim's state: either the claim is withdrawn, or the error's effect is `unknown`.
    async fn failed(&mut self, fault: Fault) -> Answer<C> {
        if self.request.withdrawal.is_settled() || fault.effect == Effect::Unknown {
            return Err(fault);
        }
        if self.request.withdrawal.stands() || self.app.is_cut_off() {
            return Err(fault.after_entry());
        }
        self.give_up(fault).await
    }

    async fn give_up(&mut self, fault: Fault) -> Answer<C> {
        match self.leave().await {
            Ok((_, None)) if self.following.claim.has_effect() => Err(fault.after_entry()),
            Ok((_, None)) => Err(fault),
            Ok((_, Some(grant))) => self.granted(grant).await,
            // The undo guard keeps trying in the background.
            Err(_) => Err(fault.after_entry()),
        }
    }

    /// Leaves the wait queue permanently. Returns the grant if that came first.
    async fn leave(&mut self) -> Result<(Revision, Option<C::Grant>), Fault> {
        let Following { claim, session, .. } = &self.following;
        let (revision, is_left_to_others) = self.request.withdraw(&self.app, claim, *session).await?;
        let turn = self.following.turn(&self.app);
        // Another claim of the session may have been granted since this one left.
        let is_ours = !is_left_to_others && self.request.has_a_share(&self.app, &self.following.claim);
        if self.following.claim.fits(&turn)
            && let Turn::Granted(grant) = turn
            && self.following.claim.holds_good(&grant)
            && (is_ours || self.following.claim.ends(&self.app, &grant))
        {
            return Ok((revision, Some(grant)));
        }
        self.request.withdrawal.settle();
        Ok((revision, None))
    }
}
