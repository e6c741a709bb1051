//! Transactions: several operations that are applied atomically, depending on conditions.

use coracle_recipes as recipes;
use coracle_store::command::Transaction;
use coracle_store::command::reply::TransactionOutcome;
use coracle_store::{Action, Outcome, Rejection, limits};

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
    let principal = caller.principal.clone();
    let operations = transaction.then.iter().chain(&transaction.otherwise);
    let destinations: Vec<_> = operations.filter_map(Destination::of).collect();

    let reply = app.propose(caller, Action::Transaction(transaction)).await?;
    if matches!(reply.result, Err(Rejection::ResponseTooLarge(_))) {
        let error = too_large("transaction_response_bytes", limits::TRANSACTION_RESPONSE_BYTES as u64, None);
        return Err(error.at_revision(reply.revision));
    }

    let reply = name_largest(app, &principal, &destinations, AppReply::of(reply)).await?;
    reply.and_then(|outcome| match outcome {
        Outcome::Transaction(done) => Ok(done),
        other => Err(ApiError::unexpected_outcome(&other)),
    })
}

/// Decodes the outcome of a recipe's operation within a transaction.
#[must_use]
pub fn recipe_outcome(outcome: &Outcome) -> Option<recipes::Outcome> {
    let Outcome::Program(bytes) = outcome else { return None };
    recipes::Outcome::decode(bytes).ok()
}
