//! Moves dead letters back to their queues, either all of them or those with given IDs, in as many entries as needed.

use std::collections::BTreeSet;
use std::time::Duration;

use coracle_recipes::queue::{MAX_MESSAGES_PER_ENTRY, MessageId, Operation, Outcome, SkippedMessage};
use coracle_store::Revision;
use tokio::time::Instant;

use crate::request::write::AppReply;
use crate::{ApiError, App, Caller};

/// Which dead letters to requeue, and how fast.
pub struct RedriveRequest {
    pub queue: Box<str>,
    /// Send them to this queue instead of the queues that they came from.
    pub to: Option<Box<str>>,
    /// Messages per second.
    pub rate: Option<u64>,
    pub max: u64,
}

/// The result of [`redrive_ids`].
#[derive(Default)]
pub struct Redriven {
    /// The number of messages that were moved.
    pub count: u64,
    pub skipped: Vec<SkippedMessage>,
}

/// Requeues dead letters. Returns their number.
///
/// # Errors
/// There is no such queue.
pub async fn redrive(app: &App, caller: Caller, request: RedriveRequest) -> Result<AppReply<u64>, ApiError> {
    let RedriveRequest { queue, to, rate, max: most } = request;
    let mut all = AppReply { revision: Revision(0), replayed: false, outcome: 0 };
    let begun = Instant::now();
    let mut after = None;

    for part in 0.. {
        // With a rate, use ten batches per second. Otherwise use the largest batches.
        let slice = rate.map_or(MAX_MESSAGES_PER_ENTRY as u64, |rate| rate.div_ceil(10));
        let slice = slice.min(MAX_MESSAGES_PER_ENTRY as u64).min(most - all.outcome);
        let slice = u32::try_from(slice).unwrap_or(1);
        let redrive = Operation::Redrive { queue: queue.clone(), to: to.clone(), limit: slice, after };
        let done = app.run_part(&caller, part, redrive).await?;

        let Outcome::Redriven(count, next) = done.outcome else {
            return Err(ApiError::unexpected_outcome(&done.outcome));
        };
        after = next;

        all.outcome += count;
        all.revision = done.revision;
        all.replayed = all.replayed || done.replayed;
        if next.is_none() || all.outcome >= most {
            break;
        }
        if let Some(rate) = rate {
            let due = begun + Duration::from_millis(all.outcome.saturating_mul(1_000) / rate);
            tokio::time::sleep_until(due).await;
        }
    }
    Ok(all)
}

/// Requeues only the dead letters with these IDs, to `to` or else to the queues that they came from.
///
/// # Errors
/// There are no IDs or too many.
pub async fn redrive_ids(
    app: &App,
    caller: Caller,
    queue: &str,
    to: Option<&str>,
    ids: BTreeSet<MessageId>,
) -> Result<AppReply<Redriven>, ApiError> {
    let ids = Vec::from_iter(ids);
    let mut all = AppReply { revision: Revision(0), replayed: false, outcome: Redriven::default() };
    let mut remaining = &ids[..];
    for part in 0.. {
        let redrive =
            Operation::RedriveIds { queue: queue.into(), to: to.map(Into::into), ids: remaining.to_vec() };
        let done = app.run_part(&caller, part, redrive).await?;
        let Outcome::RedrivenIds(count, skipped) = done.outcome else {
            return Err(ApiError::unexpected_outcome(&done.outcome));
        };

        let handled = usize::try_from(count).unwrap_or(usize::MAX).saturating_add(skipped.len());
        remaining = remaining.get(handled..).unwrap_or_default();
        all.outcome.count += count;
        all.outcome.skipped.extend(skipped);
        all.revision = done.revision;
        all.replayed = all.replayed || done.replayed;
        if remaining.is_empty() {
            break;
        }
    }
    Ok(all)
}
