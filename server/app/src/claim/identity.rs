//! ② The identity of a claim and of each of its requests, as [`coracle_store::claim`] writes them down: what is taken and
//! given back in one entry. What may have to wait is a [`super::Claim`].

use std::time::Duration;

use coracle_api::Code;
use coracle_raft::world;
use coracle_recipes::{self as recipes, Verb};
use coracle_store::{
    Action, Asker, ClaimId, Claiming, Level, Operation, Outcome, Refusal, Reply, SessionId, Stake, Step,
    Store,
};

use crate::withdrawal::{Undo, Withdrawal};
use crate::{App, Caller, Done, Fault};

/// Who sends a key or a name means to ask again when its connection breaks: so long its claim waits for that.
const RETRY_GRACE: Duration = Duration::from_secs(2);

/// What a session has by a claim, each with the operation that gives it back.
pub type Stakes = Vec<(Stake, recipes::Operation)>;

/// A call speaks of a claim that is over.
#[must_use]
pub fn ended() -> Fault {
    Fault::new(
        Code::ClaimEnded,
        "it was released, taken away or given up; a new claim needs a new name and key",
    )
}

impl App {
    /// Whether the log tells the claims of one session apart, as far as this node knows. It does once all members can.
    #[must_use]
    pub fn knows_claims(&self) -> bool {
        self.node.read(Store::level) >= Level::THREE
    }

    /// A new request of the caller's claim; `None` while the log knows only sessions.
    pub(crate) async fn asker(&self, caller: &Caller) -> Result<Option<Asker>, Fault> {
        let knows_claims = self.has_level(Level::THREE, caller.deadline).await?;
        Ok(knows_claims.then(|| Asker { claim: caller.claim, request: Some(world::random()) }))
    }

    /// Put an operation into the log: as a step of a claim, if there is an asker.
    pub(crate) async fn step(
        &self,
        caller: Caller,
        (step, asker): (Step, Option<Asker>),
        stakes: Vec<Stake>,
        operation: Operation,
    ) -> Result<Reply, Fault> {
        let action = match asker {
            Some(asker) => {
                Action::Claim(Box::new(Claiming { step, asker, stakes, operation: Some(operation) }))
            }
            None => Action::One(operation),
        };
        Ok(self.propose(caller, action).await?)
    }

    /// Be among the askers of what an earlier entry has made; false if that, or the claim, is over.
    pub(crate) async fn join(
        &self,
        caller: &Caller,
        asker: Asker,
        stakes: Vec<Stake>,
    ) -> Result<bool, Fault> {
        let claiming = Claiming { step: Step::Ask, asker, stakes, operation: None };
        let reply = self
            .propose(caller.unconditional().until(self.deadline()), Action::Claim(Box::new(claiming)))
            .await?;
        if reply.result == Err(Refusal::ClaimEnded) { Ok(false) } else { Done::of(reply).map(|_| true) }
    }

    /// What takes one request back if its caller goes away unanswered.
    pub(crate) fn abandonment(&self, caller: &Caller, asker: Asker, stakes: Stakes) -> Withdrawal {
        let may_retry = caller.idempotency.is_some() || caller.claim != ClaimId::UNNAMED;
        let grace = if may_retry { RETRY_GRACE } else { Duration::ZERO };
        Withdrawal::new(self, caller.taking_back(), Some(Undo::Abandon(asker, stakes))).after(grace)
    }

    /// Take what has no line, such as a membership: `stake` if it is for a session that the caller has named. It is
    /// given back unless the withdrawal is settled, once the answer waits for nothing more.
    pub(crate) async fn take<V: Verb>(
        &self,
        caller: Caller,
        stake: Option<(Stake, V)>,
        operation: V,
    ) -> Result<(Done<V::Outcome>, Withdrawal), Fault> {
        let asker = if stake.is_some() { self.asker(&caller).await? } else { None };
        let Some(((stake, release), asker)) = stake.zip(asker) else {
            let nothing = Withdrawal::new(self, caller.clone(), None);
            return Ok((self.run(caller, operation).await?, nothing));
        };
        let mut withdrawal = self.abandonment(&caller, asker, vec![(stake.clone(), release.into())]);
        let operation = operation.into().encode();
        let mut part = 0;
        let answer = loop {
            let reply = self
                .step(caller.part(part), (Step::Ask, Some(asker)), vec![stake.clone()], operation.clone())
                .await?;
            if !reply.replayed
                || reply.result.is_err()
                || self.join(&caller, asker, vec![stake.clone()]).await.map_err(Fault::after_entry)?
            {
                break Done::of(reply);
            }
            if !self.was_abandoned(&caller).await? {
                break Err(ended());
            }
            part += 1;
        };
        let done = answer.inspect_err(|_| withdrawal.settle())?;
        Ok((done.recipe::<V>()?, withdrawal))
    }

    /// Whether an earlier request with the caller's key was taken back unanswered: then its retry claims anew.
    pub(crate) async fn was_abandoned(&self, caller: &Caller) -> Result<bool, Fault> {
        self.barrier(self.deadline()).await.map_err(Fault::after_entry)?;
        Ok(self.remembers(&caller.taking_back()))
    }

    /// Before a repeated answer says that a session has something: see that it still does.
    pub(crate) async fn still_has(&self, session: SessionId, stake: &Stake) -> Result<(), Fault> {
        self.barrier(self.deadline()).await.map_err(Fault::after_entry)?;
        if self.node.read(|store| store.has_stake(stake)) { Ok(()) } else { Err(self.over(session)) }
    }

    /// What was granted to a session is over: with it, or alone.
    pub(crate) fn over(&self, session: SessionId) -> Fault {
        let has_ended =
            session != super::NO_SESSION && self.node.read(|store| store.session(session).is_none());
        if has_ended { self.session_gone(session) } else { ended() }.at_revision(self.revision())
    }

    /// Give a stake back. Who names its claim ends only that one: `None` if the session keeps the stake by another.
    pub(crate) async fn release<V: Verb>(
        &self,
        caller: Caller,
        stake: Stake,
        operation: V,
    ) -> Result<Done<Option<V::Outcome>>, Fault> {
        let asker = if caller.claim == ClaimId::UNNAMED { None } else { self.asker(&caller).await? };
        let done = Done::of(
            self.step(caller, (Step::Release, asker), vec![stake], operation.into().encode()).await?,
        )?;
        if matches!(done.outcome, Outcome::None) {
            Ok(done.map(|_| None))
        } else {
            Ok(done.recipe::<V>()?.map(Some))
        }
    }
}
