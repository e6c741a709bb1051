//! ② Into the log: one operation, and its outcome.

use coracle_api::Code;
use coracle_raft::node::Circumstance;
use coracle_recipes::{self as recipes, Verb};
use coracle_store::{Action, Operation, Outcome, Refusal, Reply, Revision};

use crate::access::Blind;
use crate::backoff::Backoff;
use crate::refusal::refused;
use crate::{App, Caller, Fault};

/// What the log answered.
#[derive(Debug, Clone)]
pub struct Done<T> {
    pub revision: Revision,
    /// It had been done before, by a call with the same key.
    pub replayed: bool,
    pub outcome: T,
}

impl<T> Done<T> {
    pub fn map<U>(self, f: impl FnOnce(T) -> U) -> Done<U> {
        let Self { revision, replayed, outcome } = self;
        Done { revision, replayed, outcome: f(outcome) }
    }

    /// # Errors
    /// Those of `f`.
    pub fn and_then<U>(self, f: impl FnOnce(T) -> Result<U, Fault>) -> Result<Done<U>, Fault> {
        let Self { revision, replayed, outcome } = self;
        Ok(Done { revision, replayed, outcome: f(outcome)? })
    }
}

impl Done<Outcome> {
    /// # Errors
    /// What the log refused.
    pub fn of(reply: Reply) -> Result<Self, Fault> {
        let Reply { revision, replayed, result, .. } = reply;
        match result {
            Ok(outcome) => Ok(Self { revision, replayed, outcome }),
            Err(refusal) => Err(refused(&refusal, revision)),
        }
    }

    /// As the outcome of whatever recipe.
    pub(crate) fn any_recipe(self) -> Result<Done<recipes::Outcome>, Fault> {
        self.and_then(|outcome| {
            let Outcome::Program(bytes) = &outcome else { return Err(Fault::odd(&outcome)) };
            recipes::Outcome::decode(bytes).map_err(|_| Fault::odd(&outcome))
        })
    }

    /// As the outcome of a recipe's operation.
    ///
    /// # Errors
    /// It is none.
    pub fn recipe<V: Verb>(self) -> Result<Done<V::Outcome>, Fault> {
        self.and_then(|outcome| {
            let Outcome::Program(bytes) = &outcome else { return Err(Fault::odd(&outcome)) };
            let decoded = recipes::Outcome::decode(bytes).ok().and_then(V::outcome);
            decoded.ok_or_else(|| Fault::odd(&outcome))
        })
    }
}

impl App {
    /// The one way into the log.
    ///
    /// # Errors
    /// It is not known to be there in time.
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
            // The first request with this key may have come before the level rose.
            is_former = former.is_some() && matches!(reply.result, Err(Refusal::IdempotencyKeyReused));
            if !is_former {
                if let Some(rights) = &blind {
                    Blind(rights).veil(&command.action, &mut reply);
                }
                return Ok(reply);
            }
        }
    }

    /// Put one operation of the store into the log.
    ///
    /// # Errors
    /// What the log refused, or a circumstance.
    pub async fn write(&self, caller: Caller, operation: Operation) -> Result<Done<Outcome>, Fault> {
        Done::of(self.propose(caller, Action::One(operation)).await?)
    }

    /// Put one operation of a recipe into the log.
    ///
    /// # Errors
    /// As [`App::write`].
    pub async fn run<V: Verb>(&self, caller: Caller, operation: V) -> Result<Done<V::Outcome>, Fault> {
        self.write(caller, operation.into().encode()).await?.recipe::<V>()
    }

    /// Whether the caller's key has been used, as far as this node knows.
    pub(crate) fn remembers(&self, caller: &Caller) -> bool {
        let key = caller.idempotency.as_ref();
        key.is_some_and(|key| self.node.read(|store| store.remembers(&caller.principal, key)))
    }

    /// Wait until this node has a revision that it was told of.
    ///
    /// # Errors
    /// It does not get there in time: what was asked for is so all the same.
    pub async fn catch_up(&self, revision: Revision) -> Result<(), Fault> {
        Ok(self.node.wait_revision(revision, self.deadline()).await?)
    }
}

impl From<Circumstance> for Fault {
    fn from(circumstance: Circumstance) -> Self {
        let fault = match &circumstance {
            Circumstance::NoLeader => Self::new(
                Code::NoLeader,
                "no leader is known or reachable from this node, or it has not caught up with the leader; nothing was proposed",
            ),
            Circumstance::Overloaded => {
                Self::new(Code::Overloaded, "too much is queued; nothing was proposed")
            }
            Circumstance::CommitTimeout => Self::new(
                Code::CommitTimeout,
                "proposed, but not known to be committed in time; a retry with the same Idempotency-Key finds out",
            ),
            Circumstance::Lost => Self::new(
                Code::CommitTimeout,
                "the connection to the leader was lost after the request was sent to it; a retry with the same Idempotency-Key finds out",
            ),
            Circumstance::Behind => Self::new(
                Code::CommitTimeout,
                "decided, but this node has not caught up in time to answer; a retry with the same Idempotency-Key finds out",
            ),
            Circumstance::Full => Self::new(
                Code::DiskFull,
                "the disk of the leader is full; only what frees something is taken until there is room",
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
