//! ② One request of a claim: the entries that it makes, and what takes them back if nobody is there to be answered.

use std::time::Duration;

use coracle_recipes::{self as recipes, Turn};
use coracle_store::{Asker, Flaw, Operation, Outcome, Refusal, Revision, SessionId, Stake, Step};

use super::{Claim, Patience, TurnOf};
use crate::hand_out::{GiveBack, HandedOut};
use crate::withdrawal::{Undo, Withdrawal};
use crate::{App, Caller, Done, Fault};

/// See the module.
pub struct Request {
    pub caller: Caller,
    /// As the log knows it; `None` where no other request can mean the same.
    asker: Option<Asker>,
    /// The one that it names, or opens.
    session: SessionId,
    is_private: bool,
    /// How many entries it has asked by.
    entries: u64,
    /// How long it had been here when it asked last.
    pub waited: Duration,
    /// Armed until the caller is answered, or as long as the claim may be in the line after an error.
    pub withdrawal: Withdrawal,
}

type Asked<C> = Result<Done<TurnOf<C>>, Fault>;

impl Request {
    /// A request that has not asked yet.
    pub async fn new<C: Claim>(
        app: &App,
        caller: Caller,
        patience: &Patience,
        claim: &C,
    ) -> Result<Self, Fault> {
        let (session, is_private) = (patience.session(), patience.private.is_some());
        // Nobody else can learn the id of its session.
        let is_alone = is_private && caller.idempotency.is_none();
        let stakes = if is_alone { Vec::new() } else { claim.stakes(session) };
        let asker = if stakes.is_empty() { None } else { app.asker(&caller).await? };
        let asker = asker.map(|asker| Asker { request: asker.request.filter(|_| !patience.keep), ..asker });
        let by = |undo| Withdrawal::new(app, caller.unconditional(), undo);
        let withdrawal = match asker {
            _ if C::IS_HANDED || patience.keep || Flaw::GhostInLine.is_on() => by(None),
            // With a key the retry finds the session again, or it runs out.
            _ if is_private => by(is_alone.then_some(Undo::Close(session))),
            Some(asker) => app.abandonment(&caller, asker, stakes),
            None => by(Some(Undo::Program(claim.withdrawal(session).into()))),
        };
        Ok(Self { caller, asker, session, is_private, entries: 0, waited: Duration::ZERO, withdrawal })
    }

    /// Make the claim, or ask how it stands. The answer is true now, also if it is the one to an earlier request.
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
        // A retry goes through the same entries, and finds what this request got.
        let mut caller = self.caller.part(self.entries - 1);
        if C::IS_HANDED {
            caller.guards.clear();
        }
        caller.until(app.deadline())
    }

    /// One entry of a claim that is handed something; `None`: ask again.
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

    /// One entry of a claim that is granted or stands in line; `None`: ask again.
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

    /// An earlier request with this key was answered so: from now on this one wants it too, if it is still there.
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
            // What has become of the place the wait finds out.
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

    /// Whether what the session has is this request's as well. If it is only that of others, they may give it back.
    pub fn has_a_share<C: Claim>(&self, app: &App, claim: &C) -> bool {
        let Some(asker) = self.asker.filter(|_| !self.is_private) else { return true };
        let counts = |other: &Asker| *other == asker || *other == Asker { request: None, ..asker };
        let is_among = |askers: &[Asker]| askers.is_empty() || askers.iter().any(counts);
        let stakes = self.stakes(claim, self.session);
        app.node.read(|store| stakes.iter().all(|stake| is_among(store.askers(stake))))
    }

    /// Leave the line. True if the place was left to others that want it: then no grant of it is this request's.
    pub async fn withdraw<C: Claim>(
        &self,
        app: &App,
        claim: &C,
        session: SessionId,
    ) -> Result<(Revision, bool), Fault> {
        // What a retry has taken over of a claim that is handed something stays: see `hand_out`.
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
