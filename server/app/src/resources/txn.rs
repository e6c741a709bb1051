//! Transactions: several operations that are applied atomically, depending on conditions.

use coracle_recipes as recipes;
use coracle_store::command::Transaction;
use coracle_store::command::reply::TransactionOutcome;
use coracle_store::{Action, FeatureLevel, Key, Operation, Outcome, Rejection, limits};

use super::backlog::{Destination, name_largest};
use crate::error::rejection::too_large;
use crate::request::write::AppReply;
use crate::{ApiError, App, Caller};

/// Runs a transaction. A condition that does not hold is not an error: the other branch is applied instead.
///
/// # Errors
/// An operation is rejected, in which case none is applied.
pub async fn run(
    app: &App,
    caller: Caller,
    transaction: Transaction,
) -> Result<AppReply<TransactionOutcome>, ApiError> {
    for operation in transaction.then.iter().chain(&transaction.otherwise) {
        if let Operation::Put(put) = operation {
            super::kv::require_rules_of(app, &caller, put).await?;
        }
    }

    let principal = caller.principal.clone();
    let operations = transaction.then.iter().chain(&transaction.otherwise);
    let destinations: Vec<_> = operations.filter_map(Destination::of).collect();

    let reply = app.propose(caller, Action::Transaction(transaction)).await?;
    if matches!(reply.result, Err(Rejection::ResponseTooLarge(_))) {
        return Err(response_too_large().at_revision(reply.revision));
    }

    let reply = name_largest(app, &principal, &destinations, AppReply::of(reply)).await?;
    reply.and_then(|outcome| match outcome {
        Outcome::Transaction(done) => Ok(done),
        other => Err(ApiError::unexpected_outcome(&other)),
    })
}

/// The keys that either branch reads.
pub fn gets(transaction: &Transaction) -> impl Iterator<Item = &Key> {
    transaction.then.iter().chain(&transaction.otherwise).filter_map(|operation| match operation {
        Operation::Get(key) => Some(key),
        _ => None,
    })
}

/// Whether the transaction must not be proposed: its response would be over the limit, and the cluster is below level
/// 7, where the state machine does not enforce that limit.
///
/// # Errors
/// This node cannot catch up with the leader in time.
pub async fn is_oversized(app: &App, caller: &Caller, transaction: &Transaction) -> Result<bool, ApiError> {
    /// No key and value together are larger. Only the etcd APIs can write one of more than 1 MiB.
    const ENTRY_BYTES: usize = 2 * 1024 * 1024;
    if gets(transaction).count() * ENTRY_BYTES <= limits::TRANSACTION_RESPONSE_BYTES
        || app.has_rule(FeatureLevel::limits_transaction_cost, caller.deadline).await?
    {
        return Ok(false);
    }
    // A retry of a transaction that was applied gets its first response.
    Ok(!app.has_idempotency_key(caller) && app.node.read(|store| store.check_response(transaction).is_err()))
}

/// The error for a transaction whose response is over the limit.
#[must_use]
pub fn response_too_large() -> ApiError {
    too_large("transaction_response_bytes", limits::TRANSACTION_RESPONSE_BYTES as u64, None)
}

/// Decodes the outcome of a recipe's operation within a transaction.
#[must_use]
pub fn recipe_outcome(outcome: &Outcome) -> Option<recipes::Outcome> {
    let Outcome::Program(bytes) = outcome else { return None };
    recipes::Outcome::decode(bytes).ok()
}
