//! Purges, expedites and redrives selected messages. A read finds them, and log entries list their IDs.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Duration;

use coracle_api::queue::WaitingFor;
use coracle_recipes::queue::{
    self, MAX_MESSAGES_PER_ENTRY, MessageDetails, MessageId, MessageStateKind, MessageStatus, Operation,
    Outcome, SkippedMessage,
};
use coracle_store::{FeatureLevel, Revision, Store};
use tokio::time::Instant;

use super::{MessageFilter, MessageSelector, admin};
use crate::request::write::AppReply;
use crate::{ApiError, App, Caller};

/// No message has this ID. An entry lists it if nothing is selected, so that the log still checks the request's permissions
/// and guards, and stores its idempotency key.
const NO_MESSAGE: MessageId = MessageId { revision: Revision(0), number: 0 };

/// The messages of one request, and how fast to act on them.
pub struct Selected {
    pub selector: MessageSelector,
    pub filter: MessageFilter,
    /// Messages per second.
    pub rate: Option<u64>,
    /// The request ends once it has affected this many messages.
    pub max: u64,
}

/// The result of [`redrive_ids`].
#[derive(Default)]
pub struct Redriven {
    /// The number of messages that were moved.
    pub count: u64,
    pub skipped: Vec<SkippedMessage>,
}

impl Selected {
    #[must_use]
    pub fn new(queue: &str, state: Option<MessageStateKind>, filter: MessageFilter) -> Self {
        let selector = MessageSelector { queue: queue.to_owned(), state, generation: None };
        Self { selector, filter, rate: None, max: u64::MAX }
    }
}

/// Removes messages. Those in flight are included only with `in_flight`. Returns their number.
///
/// # Errors
/// A write fails. Some messages may already be removed.
pub async fn purge_selected(
    app: &App,
    caller: Caller,
    selected: Selected,
    in_flight: bool,
) -> Result<AppReply<u64>, ApiError> {
    let queue = selected.selector.queue.clone();
    if selected.selector.state.is_none() && !selected.filter.has_attributes() {
        return admin::purge(app, caller, &queue, selected.filter.until, in_flight).await;
    }

    app.require_rule(FeatureLevel::takes_message_ids, caller.deadline).await?;
    let operation = |ids| Operation::PurgeIds { queue: queue.as_str().into(), ids, in_flight };
    apply(app, &caller, selected, |_| true, operation).await
}

/// Ends the delays and backoffs of messages. Returns their number.
///
/// # Errors
/// A write fails. Some messages may already be ready.
pub async fn expedite(app: &App, caller: Caller, mut selected: Selected) -> Result<AppReply<u64>, ApiError> {
    let queue = selected.selector.queue.clone();
    let state = *selected.selector.state.get_or_insert(MessageStateKind::Delayed);
    if state == MessageStateKind::Delayed && !selected.filter.has_attributes() && !takes_ids(app) {
        let revision = selected.filter.until.unwrap_or_else(|| app.revision());
        return expedite_range(app, caller, &queue, MessageId { revision, number: u32::MAX }, false).await;
    }

    app.require_rule(FeatureLevel::takes_message_ids, caller.deadline).await?;
    apply(app, &caller, selected, |_| true, |ids| Operation::ExpediteIds(queue.as_str().into(), ids)).await
}

/// Like [`expedite`], for one message, and the messages of its group that it would otherwise overtake.
///
/// # Errors
/// A write fails. Some messages may already be ready.
pub async fn expedite_one(
    app: &App,
    caller: Caller,
    queue: &str,
    id: MessageId,
) -> Result<AppReply<u64>, ApiError> {
    if !takes_ids(app) {
        return expedite_range(app, caller, queue, id, true).await;
    }

    let operation = |ids| Operation::ExpediteIds(queue.into(), ids);
    let message = app.node.read(|store| queue::find(store.view(), queue, id)).map(|it| it.preview(0));
    // A message that waits for a retry is still in its group, so it overtakes nothing.
    let Some(MessageDetails {
        group: Some(group),
        status: MessageStatus::Delayed { until: due, retry: false },
        ..
    }) = message
    else {
        return Ok(run(app, &caller, 0, operation(vec![id])).await?.map(|batch| batch.count));
    };

    let filter = MessageFilter {
        group: Some(group.into()),
        waiting_for: Some(WaitingFor::Delay),
        ..MessageFilter::default()
    };
    let is_ahead = |it: &MessageDetails| {
        it.id <= id && matches!(it.status, MessageStatus::Delayed { until, .. } if until <= due)
    };
    apply(app, &caller, Selected::new(queue, Some(MessageStateKind::Delayed), filter), is_ahead, operation)
        .await
}

/// Returns the queue from which a redrive of `queue` takes its messages.
///
/// # Errors
/// The leader cannot be reached in time.
pub async fn dead_letter_source(app: &App, caller: &Caller, queue: &str) -> Result<String, ApiError> {
    app.read_barrier(caller.deadline).await?;
    Ok(app.node.read(|store| queue::dead_letter_source(store.view(), queue)))
}

/// Requeues dead letters, to `to` or else to the queues that they came from. Returns their number.
///
/// # Errors
/// A write fails. Some messages may already be moved.
pub async fn redrive(
    app: &App,
    caller: Caller,
    queue: &str,
    to: Option<&str>,
    selected: Selected,
) -> Result<AppReply<u64>, ApiError> {
    let operation = |ids| Operation::RedriveIds { queue: queue.into(), to: to.map(Into::into), ids };
    apply(app, &caller, selected, |_| true, operation).await
}

/// Like [`redrive`], for the dead letters with these IDs.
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
    let mut ids = Vec::from_iter(ids);
    let mut all = AppReply { revision: Revision(0), replayed: false, outcome: Redriven::default() };
    for part in 0.. {
        let redrive = Operation::RedriveIds { queue: queue.into(), to: to.map(Into::into), ids: ids.clone() };
        let done = run(app, &caller, part, redrive).await?;

        ids.drain(..done.outcome.examined.min(ids.len()));
        all.outcome.count += done.outcome.count;
        all.outcome.skipped.extend(done.outcome.skipped);
        all.revision = done.revision;
        all.replayed |= done.replayed;
        if ids.is_empty() {
            break;
        }
    }
    Ok(all)
}

/// Proposes the IDs of the selected messages that `is_wanted` accepts, in as many entries as needed. The node must have
/// caught up with the cluster.
async fn apply(
    app: &App,
    caller: &Caller,
    Selected { selector, mut filter, rate, max }: Selected,
    is_wanted: impl Fn(&MessageDetails) -> bool,
    operation: impl Fn(Vec<MessageId>) -> Operation,
) -> Result<AppReply<u64>, ApiError> {
    let until = *filter.until.insert(filter.until.unwrap_or(Revision(u64::MAX)).min(app.revision()));
    let mut all = AppReply { revision: until, replayed: false, outcome: 0 };
    let mut scan = Scan::default();
    let begun = Instant::now();

    for part in 0.. {
        let read = scan.fill(app, &selector, &filter, &is_wanted).await;
        read.map_err(|error| if part > 0 { error.with_unknown_effect() } else { error })?;
        if scan.ids.is_empty() && part > 0 && !app.has_idempotency_key(&caller.part(part)) {
            break;
        }

        // With a rate, there are ten entries per second.
        let most = rate.map_or(u64::MAX, |rate| rate.div_ceil(10)).min(max - all.outcome);
        let most =
            usize::try_from(most).unwrap_or(usize::MAX).min(queue::max_ids(app.node.read(Store::level)));
        let ids = if scan.ids.is_empty() { &[NO_MESSAGE] } else { &scan.ids[..most.min(scan.ids.len())] };
        let done = run(app, caller, part, operation(ids.to_vec())).await?;

        if !done.replayed {
            scan.ids.drain(..done.outcome.examined.min(scan.ids.len()));
        } else if part == 0 {
            // An earlier attempt has applied other IDs. This one completes it, and leaves later messages alone.
            filter.until = Some(until.min(done.revision));
            scan = Scan::default();
        }

        all = AppReply { replayed: all.replayed || done.replayed, ..done.map(|it| all.outcome + it.count) };
        if all.outcome >= max {
            break;
        }
        if let Some(rate) = rate.filter(|_| !scan.ids.is_empty() || !scan.is_complete) {
            tokio::time::sleep_until(begun + Duration::from_millis(all.outcome.saturating_mul(1_000) / rate))
                .await;
        }
    }
    Ok(all)
}

/// A search whose matches are used up in batches.
#[derive(Default)]
struct Scan {
    ids: Vec<MessageId>,
    after: Option<String>,
    is_complete: bool,
}

impl Scan {
    /// Continues until there are enough IDs for an entry, or no further messages.
    async fn fill(
        &mut self,
        app: &App,
        selector: &MessageSelector,
        filter: &MessageFilter,
        is_wanted: impl Fn(&MessageDetails) -> bool,
    ) -> Result<(), ApiError> {
        while self.ids.len() < MAX_MESSAGES_PER_ENTRY && !self.is_complete {
            let add = |_, message: MessageDetails| {
                self.ids.extend(is_wanted(&message).then_some(message.id));
                ControlFlow::Continue(())
            };
            self.after = selector.search(app, filter, None, self.after.take(), add).await?.next;
            self.is_complete = self.after.is_none();
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}

/// What one entry did with its IDs.
struct Batch {
    /// The number of IDs that need no further entry.
    examined: usize,
    count: u64,
    skipped: Vec<SkippedMessage>,
}

async fn run(
    app: &App,
    caller: &Caller,
    part: u64,
    operation: Operation,
) -> Result<AppReply<Batch>, ApiError> {
    app.run_part(caller, part, operation).await?.and_then(|outcome| {
        let (examined, count, skipped) = match outcome {
            Outcome::Examined { ids, count } => (ids, count, Vec::new()),
            Outcome::RedrivenIds(count, skipped) => (count + skipped.len() as u64, count, skipped),
            other => return Err(ApiError::unexpected_outcome(&other)),
        };
        Ok(Batch { examined: usize::try_from(examined).unwrap_or(usize::MAX), count, skipped })
    })
}

fn takes_ids(app: &App) -> bool {
    app.node.read(Store::level).takes_message_ids()
}

/// Expedites the messages up to `last` while the cluster has the previous release's level.
async fn expedite_range(
    app: &App,
    caller: Caller,
    queue: &str,
    last: MessageId,
    is_single: bool,
) -> Result<AppReply<u64>, ApiError> {
    let mut all = AppReply { revision: Revision(0), replayed: false, outcome: 0 };
    let mut next = Some(NO_MESSAGE);
    for part in 0.. {
        let Some(first) = next else { break };
        let done = app
            .run_part(&caller, part, Operation::Expedite { queue: queue.into(), first, last, is_single })
            .await?;
        let Outcome::Expedited { count, next: following } = done.outcome else {
            return Err(ApiError::unexpected_outcome(&done.outcome));
        };
        all = AppReply { replayed: all.replayed || done.replayed, ..done.map(|_| all.outcome + count) };
        next = following;
    }
    Ok(all)
}
