//! The write path: proposes one operation to the Raft log and decodes its outcome.

use coracle_api::ErrorCode;
use coracle_raft::node::Unavailable;
use coracle_recipes::{self as recipes, RecipeOperation};
use coracle_store::{Action, Command, Operation, Outcome, Reply, Revision};
use tokio::time::Instant;

use crate::auth::Redactor;
use crate::error::rejection::rejection_to_error;
use crate::request::backoff::Backoff;
use crate::request::grant_validity::PiggybackedRenewal;
use crate::{ApiError, App, Caller};

/// The outcome of an operation, with its revision.
#[derive(Debug, Clone)]
pub struct AppReply<T> {
    pub revision: Revision,
    /// An earlier request with the same idempotency key had already applied the operation.
    pub replayed: bool,
    pub outcome: T,
}

impl<T> AppReply<T> {
    pub fn map<U>(self, f: impl FnOnce(T) -> U) -> AppReply<U> {
        let Self { revision, replayed, outcome } = self;
        AppReply { revision, replayed, outcome: f(outcome) }
    }

    /// Transforms the outcome with a function that can fail.
    ///
    /// # Errors
    /// Those of `f`.
    pub fn and_then<U>(self, f: impl FnOnce(T) -> Result<U, ApiError>) -> Result<AppReply<U>, ApiError> {
        let Self { revision, replayed, outcome } = self;
        Ok(AppReply { revision, replayed, outcome: f(outcome)? })
    }
}

impl AppReply<Outcome> {
    /// Converts the state machine's reply.
    ///
    /// # Errors
    /// The state machine rejected the command.
    pub fn of(reply: Reply) -> Result<Self, ApiError> {
        let Reply { revision, replayed, result, .. } = reply;
        match result {
            Ok(outcome) => Ok(Self { revision, replayed, outcome }),
            Err(rejection) => Err(rejection_to_error(&rejection, revision)),
        }
    }

    /// Decodes the outcome of any recipe.
    pub(crate) fn any_recipe(self) -> Result<AppReply<recipes::Outcome>, ApiError> {
        self.and_then(|outcome| {
            let Outcome::Program(bytes) = &outcome else {
                return Err(ApiError::unexpected_outcome(&outcome));
            };
            recipes::Outcome::decode(bytes).map_err(|_| ApiError::unexpected_outcome(&outcome))
        })
    }

    /// Decodes the outcome of the recipe operation `V`.
    ///
    /// # Errors
    /// The outcome belongs to another operation.
    pub fn recipe<V: RecipeOperation>(self) -> Result<AppReply<V::Outcome>, ApiError> {
        self.and_then(|outcome| {
            let Outcome::Program(bytes) = &outcome else {
                return Err(ApiError::unexpected_outcome(&outcome));
            };
            let decoded = recipes::Outcome::decode(bytes).ok().and_then(V::outcome);
            decoded.ok_or_else(|| ApiError::unexpected_outcome(&outcome))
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
    ) -> impl Future<Output = Result<Reply, Unavailable>> {
        self.propose_with(caller, action, Backoff::NONE)
    }

    /// As [`App::propose`]. While the leader has too many proposals, it retries as `backoff` allows.
    pub(crate) async fn propose_with(
        &self,
        mut caller: Caller,
        action: Action,
        mut backoff: Backoff,
    ) -> Result<Reply, Unavailable> {
        let deadline = caller.deadline;
        let write_only_rights = caller.write_only_rights.take();
        let dry_run = caller.dry_run.take();
        let renewal = self.take_renewal(&mut caller);
        let mut shared_entry = caller.shared_entry.take();
        let command = caller.command(action);
        if let Some(dry_run) = dry_run {
            dry_run.check_command(self, &command);
        }

        loop {
            let decided = if let Some(entry) = shared_entry.take()
                && let Some(decided) = entry.join(&command, renewal.is_some()).await
            {
                decided
            } else {
                self.propose_alone(&command, renewal.as_ref(), deadline).await
            };

            let mut reply = match decided {
                Err(Unavailable::Overloaded) if Box::pin(backoff.pause(deadline)).await => continue,
                decided => {
                    self.count_proposal(&decided);
                    decided.inspect(|reply| self.summary.deadlocks.observe(reply))?
                }
            };
            self.auth.count_reply(&reply);

            if let Some(rights) = &write_only_rights {
                Redactor(rights).redact(&command.action, &mut reply);
            }
            return Ok(reply);
        }
    }

    async fn propose_alone(
        &self,
        command: &Command,
        renewal: Option<&PiggybackedRenewal>,
        deadline: Instant,
    ) -> Result<Reply, Unavailable> {
        let sent = renewal.map(|renewal| (renewal, Instant::now()));
        let renews = renewal.map(|renewal| renewal.session);
        let (reply, ttl) = self.node.propose_and_renew(command, renews, deadline).await?;

        if let Some(((renewal, sent), ttl)) = sent.zip(ttl) {
            renewal.confirm(sent, ttl);
        }
        Ok(reply)
    }

    /// Proposes one store operation and returns its outcome.
    ///
    /// # Errors
    /// The state machine rejects the operation, or the cluster is unavailable: no leader, a timeout, overload or a full
    /// disk.
    pub async fn write(&self, caller: Caller, operation: Operation) -> Result<AppReply<Outcome>, ApiError> {
        AppReply::of(self.propose(caller, Action::One(operation)).await?)
    }

    /// Proposes one recipe operation and returns its decoded outcome.
    ///
    /// # Errors
    /// As [`App::write`].
    pub async fn run_recipe<V: RecipeOperation>(
        &self,
        caller: Caller,
        operation: V,
    ) -> Result<AppReply<V::Outcome>, ApiError> {
        self.write(caller, operation.into().encode()).await?.recipe::<V>()
    }

    /// Whether the caller's idempotency key has been used, as far as this node knows.
    pub(crate) fn has_idempotency_key(&self, caller: &Caller) -> bool {
        let key = caller.idempotency.as_ref();
        key.is_some_and(|key| self.node.read(|store| store.has_idempotency_key(&caller.principal, key)))
    }

    /// Whether the log would authorize an operation, as far as this node knows. A request that omits its entry checks
    /// this instead.
    pub(crate) fn is_authorized(&self, caller: &Caller, operation: &recipes::Operation) -> bool {
        let principal = &caller.principal;
        let now = self.node.log_time();
        self.node.read(|store| {
            !store.policy().is_auth_enabled()
                || store.policy().rights(principal, now).is_some_and(|rights| {
                    let mut action = Action::One(operation.encode());
                    store.authorizer(principal, rights).check_command(&mut [], &mut action).is_ok()
                })
        })
    }

    /// Waits until this node has applied a revision that is known to be committed.
    ///
    /// # Errors
    /// The request timeout passes first. The write has been applied by the cluster nonetheless.
    pub async fn catch_up(&self, revision: Revision) -> Result<(), ApiError> {
        Ok(self.node.wait_revision(revision, self.deadline()).await?)
    }
}

/// No message says that the request was not applied. A request can fail this way after an earlier entry of it was
/// applied, so only the error's effect reports that.
impl From<Unavailable> for ApiError {
    fn from(unavailable: Unavailable) -> Self {
        let error = match &unavailable {
            Unavailable::NoLeader => Self::new(
                ErrorCode::NoLeader,
                "this node has no reachable leader, or has not caught up with it; retry on another node, with the same Idempotency-Key if the request has one",
            ),
            Unavailable::Overloaded => Self::new(
                ErrorCode::Overloaded,
                "too many requests are queued, or the disks do not keep up with them; retry later, with the same Idempotency-Key if the request has one",
            ),
            Unavailable::CommitTimeout => Self::new(
                ErrorCode::CommitTimeout,
                "the request was proposed, but its commit was not confirmed in time; retry with the same Idempotency-Key to get the result",
            ),
            Unavailable::Lost => Self::new(
                ErrorCode::CommitTimeout,
                "the connection to the leader was lost after the request was forwarded; retry with the same Idempotency-Key to get the result",
            ),
            Unavailable::Behind => Self::new(
                ErrorCode::CommitTimeout,
                "the request was committed, but this node did not catch up in time to respond; retry with the same Idempotency-Key to get the result",
            ),
            Unavailable::Full => Self::new(
                ErrorCode::DiskFull,
                "the leader's disk is full; only requests that free resources are accepted until it has space again",
            ),
            Unavailable::ShuttingDown => Self::new(ErrorCode::ShuttingDown, "the node is shutting down"),
            Unavailable::Stopped(reason) => {
                Self::new(ErrorCode::NotReady, format!("the node has stopped reason={reason}"))
                    .with("reason", &**reason)
            }
        };
        if unavailable.effect_unknown() { error.with_unknown_effect() } else { error }
    }
}

#[cfg(test)]
mod tests {
    use coracle_api::Effect;

    use super::*;

    #[test]
    fn no_leader_and_overloaded_details_are_true_for_either_effect() {
        for unavailable in [Unavailable::NoLeader, Unavailable::Overloaded] {
            let before_proposal = ApiError::from(unavailable);
            let after_proposal = before_proposal.clone().with_unknown_effect();
            assert_eq!((before_proposal.effect, after_proposal.effect), (Effect::None, Effect::Unknown));
            for error in [before_proposal, after_proposal] {
                assert!(!error.detail.contains("applied"), "{}", error.detail);
                assert!(error.detail.contains("the same Idempotency-Key"), "{}", error.detail);
            }
        }
    }
}
