//! Counters: signed integers that clients add to, set and read atomically.

use coracle_recipes::counter::{self, Add, Counter, Operation, Outcome, Set};
use coracle_store::Revision;
use coracle_store::command::Precondition;

use crate::request::objects::ObjectReader;
use crate::request::write::AppReply;
use crate::{ApiError, App, Caller};

/// Reads and lists counters.
pub static COUNTERS: ObjectReader<Counter> = ObjectReader {
    recipe: counter::NAME,
    names: counter::names,
    read: |view, name, _| Some(counter::read(view, name)),
    scans_all_keys: false,
};

/// A counter's value after and before a write.
#[derive(Debug, Clone, Copy)]
pub struct CounterUpdate {
    pub value: i64,
    pub previous: i64,
}

/// Reads a counter from this node's state. A counter that was never written is 0.
#[must_use]
pub fn read(app: &App, name: &str) -> (Counter, Revision) {
    app.node.read(|store| (counter::read(store.view(), name), store.revision()))
}

/// Adds to a counter.
///
/// # Errors
/// The sum is out of bounds.
pub async fn add(app: &App, caller: Caller, add: Add) -> Result<AppReply<CounterUpdate>, ApiError> {
    change(app, caller, Operation::Add(add)).await
}

/// Sets a counter.
///
/// # Errors
/// The precondition does not hold.
pub async fn set(app: &App, caller: Caller, set: Set) -> Result<AppReply<CounterUpdate>, ApiError> {
    change(app, caller, Operation::Set(set)).await
}

/// Deletes a counter, which then reads as 0.
///
/// # Errors
/// The precondition does not hold.
pub async fn delete(
    app: &App,
    caller: Caller,
    name: &str,
    precondition: Precondition,
) -> Result<AppReply<CounterUpdate>, ApiError> {
    change(app, caller, Operation::Delete(name.into(), precondition)).await
}

/// Deletes all counters whose names start with `prefix`, and returns their number.
///
/// # Errors
/// The write fails (see [`App::write`]).
pub async fn delete_prefix(app: &App, caller: &Caller, prefix: &str) -> Result<AppReply<u64>, ApiError> {
    app.delete_prefix(caller, prefix, Operation::DeleteByPrefix, |outcome| match outcome {
        Outcome::DeletedByPrefix(forgotten) => Some(forgotten),
        Outcome::Value { .. } => None,
    })
    .await
}

async fn change(
    app: &App,
    caller: Caller,
    operation: Operation,
) -> Result<AppReply<CounterUpdate>, ApiError> {
    app.run_recipe(caller, operation).await?.and_then(|outcome| match outcome {
        Outcome::Value { value, previous } => Ok(CounterUpdate { value, previous }),
        Outcome::DeletedByPrefix(_) => Err(ApiError::unexpected_outcome(&outcome)),
    })
}
