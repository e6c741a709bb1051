//! Lets the writes of independent calls that arrive in one request share a log entry
//! (`docs/internals/design/clients.md`).
//!
//! If the state machine rejects that entry, nothing has changed, and each call proposes its own. So each has the result
//! that it would have had alone.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use coracle_raft::node::Unavailable;
use coracle_raft::telemetry::request_trace;
use coracle_store::command::KeyedOperation;
use coracle_store::{Action, Command, Operation, Outcome, Principal, Reply};
use futures::channel::oneshot;

use crate::{App, Caller};

/// An entry that calls with the same credentials can join until it is proposed. Clones refer to the same one.
#[derive(Debug, Clone)]
pub struct SharedEntry(Arc<Mutex<Option<Vec<JoinedCall>>>>);

#[derive(Debug)]
struct JoinedCall {
    /// `None` if the call needs its own entry.
    operation: Option<KeyedOperation>,
    /// Dropping it tells the call to propose its own entry.
    done: oneshot::Sender<Result<Reply, Unavailable>>,
}

impl SharedEntry {
    /// Returns `None` if the principal's calls cannot share an entry. A write rate would admit all of them as one write.
    #[must_use]
    pub fn new(app: &App, principal: &Principal) -> Option<Self> {
        let may_share = app.node.read(|store| {
            let mut roles = store.policy().roles_of(principal);
            roles.all(|(_, role)| role.limits.write_rate.is_none())
        });
        may_share.then(|| Self(Arc::new(Mutex::new(Some(Vec::new())))))
    }

    /// Returns the result of a command, or `None` if it has had no effect and needs its own entry.
    pub(crate) async fn join(
        &self,
        command: &Command,
        has_renewal: bool,
    ) -> Option<Result<Reply, Unavailable>> {
        let operation = shareable(command).filter(|_| !has_renewal);
        let (done, result) = oneshot::channel();
        self.calls().as_mut()?.push(JoinedCall { operation, done });
        result.await.ok()
    }

    /// Proposes the operations of the calls that have joined, with their credentials in `caller`.
    pub async fn propose(&self, app: &App, caller: Caller) {
        let Some(calls) = self.calls().take().filter(|calls| calls.len() > 1) else { return };
        let (operations, waiting): (Vec<_>, Vec<_>) =
            calls.into_iter().map(|call| (call.operation, call.done)).unzip();
        // All calls share the entry or none, so that they keep their order.
        let Some(operations) = operations.into_iter().collect() else { return };

        let deadline = caller.deadline;
        let command = caller.command(Action::Combined(operations));

        match app.node.propose(&command, deadline).await {
            Ok(Reply { revision, result: Ok(Outcome::Transaction(applied)), .. }) => {
                for (done, outcome) in waiting.into_iter().zip(applied.results) {
                    let _ = done.send(Ok(Reply { revision, replayed: false, result: Ok(outcome) }));
                }
            }
            Ok(_) => {}
            Err(cause) => {
                for done in waiting {
                    let _ = done.send(Err(cause.clone()));
                }
            }
        }
    }

    fn calls(&self) -> MutexGuard<'_, Option<Vec<JoinedCall>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns `None` if the command has something that applies to a whole entry.
fn shareable(command: &Command) -> Option<KeyedOperation> {
    let action =
        if let Action::WithCredential(_, action) = &command.action { action } else { &command.action };
    let Action::One(Operation::Program(operation)) = action else { return None };
    if !command.guards.is_empty() || request_trace::current().is_some() {
        return None;
    }
    Some(KeyedOperation { idempotency: command.idempotency.clone()?, operation: operation.clone() })
}
