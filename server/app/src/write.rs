//! The write path: proposes one operation to the Raft log and decodes its outcome.

use coracle_api::Code;
use coracle_raft::node::Circumstance;
use coracle_recipes::{self as recipes, Verb};
use coracle_store::{Action, Operation, Outcome, Refusal, Reply, Revision};

use crate::access::Blind;
use crate::backoff::Backoff;
use crate::refusal::refused;
use crate::{App, Caller, Fault};

/// The outcome of an operation, with its revision.
#[derive(Debug, Clone)]
pub struct Done<T> {
    pub revision: Revision,
    /// An earlier request with the same idempotency key had already applied the operation.
    pub replayed: bool,
    pub outcome: T,
}

impl<T> Done<T> {
    pub fn map<U>(self, f: impl FnOnce(T) -> U) -> Done<U> {
        let Self { revision, replayed, outcome } = self;
        Done { revision, replayed, outcome: f(outcome) }
    }

    /// Transforms the outcome with a function that can fail.
    ///
    /// # Errors
    /// Those of `f`.
    pub fn and_then<U>(self, f: impl FnOnce(T) -> Result<U, Fault>) -> Result<Done<U>, Fault> {
        let Self { revision, replayed, outcome } = self;
        Ok(Done { revision, replayed, outcome: f(outcome)? })
    }
}

impl Done<Outcome> {
    /// Converts the state machine's reply.
    ///
    /// # Errors
    /// The state machine rejected the command.
    pub fn of(reply: Reply) -> Result<Self, Fault> {
        let Reply { revision, replayed, result, .. } = reply;
        match result {
            Ok(outcome) => Ok(Self { revision, replayed, outcome }),
            Err(refusal) => Err(refused(&refusal, revision)),
        }
    }

    /// Decodes the outcome of any recipe.
    pub(crate) fn any_recipe(self) -> Result<Done<recipes::Outcome>, Fault> {
        self.and_then(|outcome| {
            let Outcome::Program(bytes) = &outcome else { return Err(Fault::odd(&outcome)) };
            recipes::Outcome::decode(bytes).map_err(|_| Fault::odd(&outcome))
        })
    }

    /// Decodes the outcome of the recipe operation `V`.
    ///
    /// # Errors
    /// The outcome belongs to another operation.
    pub fn recipe<V: Verb>(self) -> Result<Done<V::Outcome>, Fault> {
        self.and_then(|outcome| {
            let Outcome::Program(bytes) = &outcome else { return Err(Fault::odd(&outcome)) };
            let decoded = recipes::Outcome::decode(bytes).ok().and_then(V::outcome);
            decoded.ok_or_else(|| Fault::odd(&outcome))
        })
    }
}

impl App {
    /// Proposes an action. Every write of this crate goes through here or through [`App::propose_with`].
    ///
    /// # Errors
    /// The entry is not known to be committed by the deadline.
    pub(crate) fn propose(
        &self,
        caller: Caller,
        action: Action,
    ) -> impl Future<Output = Result<Reply, Circumstance>> {
        self.propose_with(caller, action, Backoff::NONE)
    }

    /// As [`App::propose`]. While the leader has too many proposals, it retries as `backoff` allows.
    pub(crate) async fn propose_with(
        &self,
        mut caller: Caller,
        action: Action,
        mut backoff: Backoff,
    ) -> Result<Reply, Circumstance> {
        let (deadline, mut former, blind) = (caller.deadline, caller.former_fingerprint, caller.blind.take());
        let trial = caller.trial.take();
        let mut command = caller.command(action);
        if let Some(trial) = trial {
            trial.check_command(self, &command);
        }
        let mut is_former = former.is_some() && !self.knows_claims();
        loop {
            if is_former && let Some((key, former)) = command.idempotency.as_mut().zip(former.take()) {
                key.fingerprint = former;
            }
            let mut reply = match self.node.propose(&command, deadline).await {
                Err(Circumstance::Overloaded) if Box::pin(backoff.pause(deadline)).await => continue,
                decided => {
                    self.rejections.count_proposal(&decided);
                    decided?
                }
            };
            // The first request with this key may have been applied before the feature level increased.
            is_former = former.is_some() && matches!(reply.result, Err(Refusal::IdempotencyKeyReused));
            if !is_former {
                if let Some(rights) = &blind {
                    Blind(rights).veil(&command.action, &mut reply);
                }
                return Ok(reply);
            }
        }
    }

    /// Proposes one store operation and returns its outcome.
    ///
    /// # Errors
    /// The state machine rejects the operation, or the cluster is unavailable: no leader, a timeout, overload or a full
    /// disk.
    pub async fn write(&self, caller: Caller, operation: Operation) -> Result<Done<Outcome>, Fault> {
        Done::of(self.propose(caller, Action::One(operation)).await?)
    }

    /// Proposes one recipe operation and returns its decoded outcome.
    ///
    /// # Errors
    /// As [`App::write`].
    pub async fn run<V: Verb>(&self, caller: Caller, operation: V) -> Result<Done<V::Outcome>, Fault> {
        self.write(caller, operation.into().encode()).await?.recipe::<V>()
    }

    /// Whether the caller's idempotency key has been used, as far as this node knows.
    pub(crate) fn remembers(&self, caller: &Caller) -> bool {
        let key = caller.idempotency.as_ref();
        key.is_some_and(|key| self.node.read(|store| store.remembers(&caller.principal, key)))
    }

    /// Waits until this node has applied a revision that is known to be committed.
    ///
    /// # Errors
    /// The request timeout passes first. The write has been applied by the cluster nonetheless.
    pub async fn catch_up(&self, revision: Revision) -> Result<(), Fault> {
        Ok(self.node.wait_revision(revision, self.deadline()).await?)
    }
}

impl From<Circumstance> for Fault {
    fn from(circumstance: Circumstance) -> Self {
        let fault = match &circumstance {
            Circumstance::NoLeader => Self::new(
                Code::NoLeader,
                "this node has no reachable leader, or has not caught up with it; the request was not applied, so retry it on another node",
            ),
            Circumstance::Overloaded => Self::new(
                Code::Overloaded,
                "too many requests are queued; this one was not applied, so retry it later",
            ),
            Circumstance::CommitTimeout => Self::new(
                Code::CommitTimeout,
                "the request was proposed, but its commit was not confirmed in time; retry with the same Idempotency-Key to get the result",
            ),
            Circumstance::Lost => Self::new(
                Code::CommitTimeout,
                "the connection to the leader was lost after the request was forwarded; retry with the same Idempotency-Key to get the result",
            ),
            Circumstance::Behind => Self::new(
                Code::CommitTimeout,
                "the request was committed, but this node did not catch up in time to respond; retry with the same Idempotency-Key to get the result",
            ),
            Circumstance::Full => Self::new(
                Code::DiskFull,
                "the leader's disk is full; only requests that free resources are accepted until it has space again",
            ),
            Circumstance::ShuttingDown => Self::new(Code::ShuttingDown, "the node is shutting down"),
            Circumstance::Stopped(reason) => {
                Self::new(Code::NotReady, format!("the node has stopped reason={reason}"))
                    .with("reason", &**reason)
            }
        };
        if circumstance.effect_unknown() { fault.after_entry() } else { fault }
    }
}
