//! Proposes the log entries of one claim request, and undoes them if the client disconnects before the response.

use std::time::Duration;

use coracle_recipes::{self as recipes, Turn};
use coracle_store::{Asker, Flaw, Operation, Outcome, Refusal, Revision, SessionId, Stake, Step};

use super::{Claim, Patience, TurnOf};
use crate::hand_out::{GiveBack, HandedOut};
use crate::withdrawal::{Undo, Withdrawal};
use crate::{App, Caller, Done, Fault};

/// The state of one request for a claim.
pub struct Request {
    pub caller: Caller,
    /// The request's identity in the log. `None` if no other request can refer to the same claim.
    asker: Option<Asker>,
    /// The session that the request names or opens.
    session: SessionId,
    is_private: bool,
    /// The number of entries proposed so far.
    entries: u64,
    /// The time between the request's arrival and its latest proposal.
    pub waited: Duration,
    /// Armed until the client gets a response, or as long as the claim may still be queued after an error.
    pub withdrawal: Withdrawal,
}

type Asked<C> = Result<Done<TurnOf<C>>, Fault>;

impl Request {
    /// Creates a request that has not proposed anything yet.
    pub async fn new<C: Claim>(
        app: &App,
        caller: Caller,
        patience: &Patience,
        claim: &C,
    ) -> Result<Self, Fault> {
        let (session, is_private) = (patience.session(), patience.private.is_some());
        // No other request can learn the ID of this private session.
        let is_alone = is_private && caller.idempotency.is_none();
        let stakes = if is_alone { Vec::new() } else { claim.stakes(session) };
        let asker = if stakes.is_empty() { None } else { app.asker(&caller).await? };
        let asker = asker.map(|asker| Asker { request: asker.request.filter(|_| !patience.keep), ..asker });
        let by = |undo| Withdrawal::new(app, caller.unconditional(), undo);
        let withdrawal = match asker {
            _ if C::IS_HANDED || patience.keep || Flaw::GhostInLine.is_on() => by(None),
            // With an idempotency key, the session stays for a retry to find, or else expires.
            _ if is_private => by(is_alone.then_some(Undo::Close(session))),
            Some(asker) => app.abandonment(&caller, asker, stakes),
            None => by(Some(Undo::Program(claim.withdrawal(session).into()))),
        };
        Ok(Self { caller, asker, session, is_private, entries: 0, waited: Duration::ZERO, withdrawal })
    }

    /// Proposes the claim, or queries its status if it exists. The result is current even if the reply is a replay of
    /// an earlier request's.
    pub async fn ask<C: Claim>(&mut self, app: &App, claim: &mut C) -> Asked<C> {
        loop {
            let caller = self.next_entry::<C>(app);
            let done = match claim.give_back() {
                Some(give_back) => self.be_handed(app, claim, caller, give_back).await?,
                None => self.stand(app, claim, caller).await?,
            };
            if let Some(done) = done {
                return Ok(done);
            }
        }
    }

    fn next_entry<C: Claim>(&mut self, app: &App) -> Caller {
        self.entries += 1;
        if self.entries == 1 {
            return self.caller.clone();
        }
        self.waited = self.caller.received.elapsed();
        // A retry goes through the same derived keys, and so finds what this request got.
        let mut caller = self.caller.part(self.entries - 1);
        if C::IS_HANDED {
            caller.guards.clear();
        }
        caller.until(app.deadline())
    }

    /// Proposes one entry of a delivery. `None` means that the caller must propose again.
    async fn be_handed<C: Claim>(
        &mut self,
        app: &App,
        claim: &mut C,
        caller: Caller,
        give_back: GiveBack,
    ) -> Result<Option<Done<TurnOf<C>>>, Fault> {
        let HandedOut { done, withdrawal, was_given_back } =
            match app.hand_out(caller, &claim.operation(), give_back).await {
                Err(fault) if claim.has_lost_its_place(&fault) => {
                    claim.begin_anew(app);
                    return Ok(None);
                }
                handed => handed?,
            };
        std::mem::replace(&mut self.withdrawal, withdrawal).settle();
        let mut done = done.and_then(|outcome| turn_of(claim, outcome))?;
        match &mut done.outcome {
            Turn::Granted(_) if was_given_back => {
                claim.begin_anew(app);
                return Ok(None);
            }
            Turn::Granted(grant) if done.replayed => {
                app.node.read(|store| claim.still_has(store, grant));
            }
            Turn::Waiting(_) if done.replayed => {
                self.withdrawal.arm(Some(Undo::Program(claim.withdrawal(self.session).into())));
            }
            _ => {}
        }
        if matches!(&done.outcome, Turn::Granted(grant) if claim.is_told_from_state(grant)) {
            app.catch_up(done.revision).await.map_err(Fault::after_entry)?;
        }
        Ok(Some(done))
    }

    /// Proposes one entry of a claim that is granted or queued. `None` means that the caller must propose again.
    async fn stand<C: Claim>(
        &mut self,
        app: &App,
        claim: &mut C,
        caller: Caller,
    ) -> Result<Option<Done<TurnOf<C>>>, Fault> {
        let stakes = self.stakes(claim, self.session);
        let reply = app.step(caller, (Step::Ask, self.asker), stakes, claim.operation().encode()).await?;
        if let Err(refusal) = &reply.result {
            if let Refusal::Program(bytes) = refusal
                && let Some(missed) = recipes::Refusal::decode(bytes).ok().and_then(|it| claim.in_the_way(it))
            {
                self.withdrawal.settle();
                return Err(app.in_words(claim, missed, reply.revision).await);
            }
            if *refusal == Refusal::ClaimEnded {
                self.withdrawal.settle();
                app.catch_up(reply.revision).await?;
                if app.node.read(|store| claim.asks_of_the_past(store)) {
                    self.asker = None;
                    return Ok(None);
                }
            }
        }
        let done = Done::of(reply)?.any_recipe()?.and_then(|outcome| turn_of(claim, outcome))?;
        if done.replayed { Box::pin(self.take_up(app, claim, done)).await } else { Ok(Some(done)) }
    }

    /// Handles the replayed reply of an earlier request with the same idempotency key: this request joins that claim,
    /// if it still exists.
    async fn take_up<C: Claim>(
        &self,
        app: &App,
        claim: &mut C,
        mut done: Done<TurnOf<C>>,
    ) -> Result<Option<Done<TurnOf<C>>>, Fault> {
        app.barrier(app.deadline()).await.map_err(Fault::after_entry)?;
        match &mut done.outcome {
            Turn::Granted(grant) if !claim.ends(app, grant) => {
                let holder = claim.holder(grant);
                if !app.node.read(|store| claim.still_has(store, grant))
                    || !self.join(app, claim, holder).await?
                {
                    return if app.was_abandoned(&self.caller).await? {
                        Ok(None)
                    } else {
                        Err(app.over(holder))
                    };
                }
            }
            // The wait loop finds out what has happened to the position since.
            Turn::Waiting(place) => {
                let session = claim.standing(place).session;
                let now = app.node.read(|store| claim.poll(store, session, None));
                if !matches!(now, Turn::Gone) && claim.fits(&now) {
                    self.join(app, claim, session).await?;
                }
            }
            Turn::Granted(_) | Turn::Gone => {}
        }
        Ok(Some(done))
    }

    async fn join<C: Claim>(&self, app: &App, claim: &C, session: SessionId) -> Result<bool, Fault> {
        let Some(asker) = self.asker else { return Ok(true) };
        app.join(&self.caller, asker, self.stakes(claim, session)).await.map_err(Fault::after_entry)
    }

    /// Whether this request is a requester of what the session has. If only other requests are, they may release it.
    pub fn has_a_share<C: Claim>(&self, app: &App, claim: &C) -> bool {
        let Some(asker) = self.asker.filter(|_| !self.is_private) else { return true };
        let counts = |other: &Asker| *other == asker || *other == Asker { request: None, ..asker };
        let is_among = |askers: &[Asker]| askers.is_empty() || askers.iter().any(counts);
        let stakes = self.stakes(claim, self.session);
        app.node.read(|store| stakes.iter().all(|stake| is_among(store.askers(stake))))
    }

    /// Leaves the wait queue. The flag is true if the position stays for other requesters, in which case a later grant
    /// does not belong to this request.
    pub async fn withdraw<C: Claim>(
        &self,
        app: &App,
        claim: &C,
        session: SessionId,
    ) -> Result<(Revision, bool), Fault> {
        // A delivery that a retry has taken over must not be undone. See `App::deliver`.
        let caller = if C::IS_HANDED { self.withdrawal.caller.clone() } else { self.caller.unconditional() };
        let operation = if C::IS_HANDED && self.withdrawal.closes() {
            Operation::CloseSession(session)
        } else {
            claim.withdrawal(session).encode()
        };
        let (caller, stakes) = (caller.until(app.deadline()), self.stakes(claim, session));
        let reply = app.step(caller, (Step::Withdraw, self.asker), stakes, operation).await?;
        app.catch_up(reply.revision).await?;
        Ok((reply.revision, reply.result == Ok(Outcome::None)))
    }

    fn stakes<C: Claim>(&self, claim: &C, session: SessionId) -> Vec<Stake> {
        let stakes = self.asker.map(|_| claim.stakes(session)).unwrap_or_default();
        stakes.into_iter().map(|(stake, _)| stake).collect()
    }
}

fn turn_of<C: Claim>(claim: &mut C, outcome: recipes::Outcome) -> Result<TurnOf<C>, Fault> {
    claim.answered(outcome).ok_or_else(|| Fault::odd(&"the outcome of another operation"))
}
