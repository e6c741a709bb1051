//! Rate limits: token buckets from which callers take, at once or after a wait.

use std::future::pending;
use std::time::Duration;

use coracle_api::ErrorCode;
use coracle_recipes::rate::{self, Operation, Outcome, Rate, Take, Taken};
use coracle_store::{Timestamp, View};
use tokio::time::Instant;

use crate::request::objects::ObjectReader;
use crate::request::write::AppReply;
use crate::wait::deferred::Deferred;
use crate::wait::wakeup::WakeReason;
use crate::{ApiError, App, Caller};

/// Reads and lists the rate limits that are in use.
pub static RATES: ObjectReader<RateSnapshot> =
    ObjectReader { recipe: rate::NAME, names: rate::names, read, scans_all_keys: false };

/// A bucket at the time of the last log entry.
pub struct RateSnapshot {
    pub rate: Rate,
    pub bucket: rate::Bucket,
    pub now: Timestamp,
}

fn read(view: View<'_>, name: &str, _: usize) -> Option<RateSnapshot> {
    rate::read(view, name).map(|it| RateSnapshot { rate: it.rate, bucket: it.bucket, now: view.now() })
}

/// Takes tokens. If they were reserved, the result is deferred until they have arrived.
///
/// Reserved tokens stay spent if the caller disconnects, because later callers have been given their times already.
/// A retry with the same idempotency key continues the wait on any node.
///
/// # Errors
/// The take could never be allowed, this node has too many waiters, or the write fails.
pub async fn take(app: &App, caller: Caller, take: Take) -> Result<Deferred<AppReply<Taken>>, ApiError> {
    // Admitting the waiter afterwards could waste the tokens.
    let slot = (take.wait.0 > 0).then(|| app.admit_waiter()).transpose()?;

    let done = app.run_recipe(caller, Operation::Take(take)).await?.and_then(|outcome| match outcome {
        Outcome::Taken(taken) => Ok(taken),
        Outcome::Reset { .. } => Err(ApiError::unexpected_outcome(&outcome)),
    })?;

    let Taken { allowed, available_at, delay, .. } = done.outcome;
    if !allowed || delay.0 == 0 {
        return Ok(Deferred::Ready(done));
    }

    // The log time of a node that is catching up can be far behind.
    let left = available_at.since(app.node.log_time()).min(delay);
    let app = app.clone();
    let end = Instant::now() + Duration::from_millis(left.0);
    Ok(Deferred::Pending(Box::pin(async move {
        let _slot = slot;
        match app.wait_for_wakeup(pending::<()>(), Some(end)).await {
            WakeReason::Evicted(why) => Err(ApiError::from(why).with_unknown_effect()),
            WakeReason::Changed(()) | WakeReason::Timeout => Ok(done),
        }
    })))
}

/// Refills a bucket. Returns 1, or 0 if it was not in use.
///
/// # Errors
/// The write fails (see [`App::write`]).
pub async fn reset(app: &App, caller: Caller, name: &str) -> Result<AppReply<u64>, ApiError> {
    let done = app.run_recipe(caller, Operation::Reset(name.into())).await?;
    Ok(done.map(|outcome| u64::from(outcome == Outcome::Reset { existed: true })))
}

/// The `rate_not_found` error.
#[must_use]
pub fn not_found(name: &str) -> ApiError {
    let detail = format!("the rate limit is not in use: its bucket is full name={name}");
    ApiError::new(ErrorCode::RateNotFound, detail).with("name", name)
}
