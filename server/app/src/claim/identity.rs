//! Identifies claims and their individual requests, which [`coracle_store::claim`] records, and acquires and releases
//! claims that need only one log entry. Claims that may have to wait implement [`super::Claim`].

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

/// How long a claim is kept after its connection breaks, if the client sent an idempotency key or a claim name and is
/// therefore expected to retry.
const RETRY_GRACE: Duration = Duration::from_secs(2);

/// The resources of a claim, each with the operation that releases it.
pub type Stakes = Vec<(Stake, recipes::Operation)>;

/// The `claim_ended` error, for a request that refers to a claim that is over.
#[must_use]
pub fn ended() -> Fault {
    Fault::new(
        Code::ClaimEnded,
        "the claim was released, broken or abandoned; to claim again, use a new claim name and a new Idempotency-Key",
    )
}

impl App {
    /// Whether the state machine distinguishes the claims of one session, as far as this node knows. It does once all
    /// members support that.
    #[must_use]
    pub fn knows_claims(&self) -> bool {
        self.node.read(Store::level) >= Level::THREE
    }

    /// Generates an identity for a new request of the caller's claim. `None` while the feature level tracks only
    /// sessions.
    pub(crate) async fn asker(&self, caller: &Caller) -> Result<Option<Asker>, Fault> {
        let knows_claims = self.has_level(Level::THREE, caller.deadline).await?;
        Ok(knows_claims.then(|| Asker { claim: caller.claim, request: Some(world::random()) }))
    }

    /// Proposes an operation, as a step of a claim if there is a requester.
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

    /// Adds a requester to resources that an earlier entry claimed. Returns false if they or the claim have ended.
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

    /// Builds the guard that abandons one request if its client disconnects before the response.
    pub(crate) fn abandonment(&self, caller: &Caller, asker: Asker, stakes: Stakes) -> Withdrawal {
        let may_retry = caller.idempotency.is_some() || caller.claim != ClaimId::UNNAMED;
        let grace = if may_retry { RETRY_GRACE } else { Duration::ZERO };
        Withdrawal::new(self, caller.taking_back(), Some(Undo::Abandon(asker, stakes))).after(grace)
    }

    /// Claims something that has no wait queue, such as a group membership. `stake` is set if the caller named an
    /// existing session. The claim is released unless the returned guard is disarmed, which must happen once the
    /// response waits for nothing else.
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

    /// Whether an earlier request with the caller's idempotency key was undone without a response. If so, its retry
    /// makes a new claim.
    pub(crate) async fn was_abandoned(&self, caller: &Caller) -> Result<bool, Fault> {
        self.barrier(self.deadline()).await.map_err(Fault::after_entry)?;
        Ok(self.remembers(&caller.taking_back()))
    }

    /// Verifies that a session still holds a resource, before a replayed response says that it does.
    pub(crate) async fn still_has(&self, session: SessionId, stake: &Stake) -> Result<(), Fault> {
        self.barrier(self.deadline()).await.map_err(Fault::after_entry)?;
        if self.node.read(|store| store.has_stake(stake)) { Ok(()) } else { Err(self.over(session)) }
    }

    /// The error for a grant that has ended, either with its session or on its own.
    pub(crate) fn over(&self, session: SessionId) -> Fault {
        let has_ended =
            session != super::NO_SESSION && self.node.read(|store| store.session(session).is_none());
        if has_ended { self.session_gone(session) } else { ended() }.at_revision(self.revision())
    }

    /// Releases a resource. A caller that names its claim ends only that claim. The outcome is `None` if the session
    /// keeps the resource through another claim.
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
