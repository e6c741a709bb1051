//! Work queues, whose messages are processed once and in order, and barrier queues, whose items are released together.

mod admin;
mod bulk;
mod consume;
mod generation;
mod item;
mod messages;
pub mod receive;
mod search;
mod sources;

use coracle_api::{ErrorCode, Span};
use coracle_recipes::queue::{
    self, BarrierProgress, Config, MessageId, Nack, Operation, Outcome, Receipt, Receipts, Send, Sent,
    Statistics, WaitingReceiver,
};
use coracle_store::{Millis, Revision, Selection, SessionId, View};

use super::backlog::{Destination, name_largest};
use crate::request::objects::ObjectReader;
use crate::request::visibility::Visibility;
use crate::request::write::AppReply;
use crate::wait::wakeup::WaiterWatches;
use crate::{ApiError, App, Caller};

pub use admin::{
    GenerationControlled, QueueConfigured, change_flow, configure, control, delete, own_burst, pause, purge,
    transfer,
};
pub use bulk::{
    Redriven, Selected, dead_letter_source, expedite, expedite_one, purge_selected, redrive, redrive_ids,
};
pub use consume::{ConsumeRequest, QueueConsumer, consume};
pub use generation::{Batches, ReleasedGeneration, is_broadcast, not_broadcast_error, read_generation};
pub use item::{
    AwaitedItem, HeldItem, HoldItemResult, ReleasedItem, SentMessage, hold_item, is_barrier, send_and_wait,
    send_one,
};
pub use messages::{MessageRead, MessageSelector, dead_letters, read_message};
pub(crate) use receive::KeptPositions;
pub use receive::{QueueReceived, ReceiveRequest, receive};
pub use search::{MessageFilter, SearchEnd, waiting_for};
pub use sources::sources;

/// A queue as clients see it.
pub struct QueueSnapshot {
    pub statistics: Statistics,
    /// Set for a barrier queue.
    pub progress: Option<BarrierProgress>,
    /// The first receivers in the wait queue. Set only when a single queue is read.
    pub consumers: Option<Vec<WaitingReceiver>>,
}

/// Lists queues, without their waiting receivers.
pub static QUEUES: ObjectReader<QueueSnapshot> = ObjectReader {
    recipe: queue::NAME,
    names: queue::list,
    read: read_without_waiters,
    scans_all_keys: false,
};

/// Reads one queue, with its waiting receivers.
pub static QUEUE: ObjectReader<QueueSnapshot> =
    ObjectReader { recipe: queue::NAME, names: queue::list, read: read_with_waiters, scans_all_keys: false };

/// The maximum number of waiting receivers in a response.
const MAX_CONSUMERS: usize = 100;

fn read_without_waiters(view: View<'_>, name: &str, _: usize) -> Option<QueueSnapshot> {
    let statistics = queue::read(view, name)?;
    Some(QueueSnapshot { statistics, progress: queue::progress(view, name), consumers: None })
}

fn read_with_waiters(view: View<'_>, name: &str, most: usize) -> Option<QueueSnapshot> {
    let consumers = Some(queue::waiting_receivers(view, name, MAX_CONSUMERS));
    Some(QueueSnapshot { consumers, ..read_without_waiters(view, name, most)? })
}

/// Which receipts were current, in request order, and the new visibility timeout if the request set one.
pub struct QueueSettled {
    pub current: Vec<bool>,
    pub visibility: Option<Millis>,
    /// For each receipt of a renewal, the time until its visibility timeout ends, if it has one. Otherwise empty.
    pub visibility_left: Vec<Option<Span>>,
}

/// Sends messages atomically and in order.
///
/// # Errors
/// The queue rejects the messages, for example because it is full.
pub async fn send(app: &App, caller: Caller, request: Send) -> Result<AppReply<Vec<Sent>>, ApiError> {
    let principal = caller.principal.clone();
    let destination = [Destination::Queue(request.queue.clone())];
    let sent = app.run_recipe(caller, Operation::Send(request)).await;
    name_largest(app, &principal, &destination, sent).await?.and_then(|outcome| match outcome {
        Outcome::Sent(sent) => Ok(sent),
        other => Err(ApiError::unexpected_outcome(&other)),
    })
}

/// Acknowledges deliveries, which removes their messages.
///
/// # Errors
/// A receipt is stale, and the request required all to be current.
pub async fn ack(app: &App, caller: Caller, receipts: Receipts) -> Result<AppReply<QueueSettled>, ApiError> {
    settle(app, caller, Operation::Ack(receipts)).await
}

/// Returns delivered messages to the queue.
///
/// # Errors
/// As [`ack`].
pub async fn nack(
    app: &App,
    caller: Caller,
    receipts: Receipts,
    nack: Nack,
) -> Result<AppReply<QueueSettled>, ApiError> {
    settle(app, caller, Operation::Nack(receipts, nack)).await
}

/// Restarts the visibility timeout of deliveries.
///
/// # Errors
/// As [`ack`].
pub async fn renew(
    app: &App,
    caller: Caller,
    receipts: Receipts,
    visibility: Option<Millis>,
) -> Result<AppReply<QueueSettled>, ApiError> {
    let received = caller.received;
    let mut done = settle(app, caller, Operation::Renew(receipts.clone(), visibility)).await?;

    let read = |view: View<'_>, index: usize| {
        let name = &receipts.queue;
        let receipt = receipts.receipts[index];
        if queue::is_current(view, name, receipt) {
            Visibility::Until(queue::visibility_end(view, name, receipt))
        } else {
            Visibility::Ended
        }
    };

    // Without `visibility`, the queue's default applies only to deliveries that already have a timeout.
    let current =
        AppReply { revision: done.revision, replayed: done.replayed, outcome: &*done.outcome.current };
    done.outcome.visibility_left = app.renewed_visibility(current, visibility, received, read).await?;
    Ok(done)
}

async fn settle(app: &App, caller: Caller, operation: Operation) -> Result<AppReply<QueueSettled>, ApiError> {
    app.run_recipe(caller, operation).await?.and_then(|outcome| match outcome {
        Outcome::Settled { were_current: current, visibility } => {
            Ok(QueueSettled { current, visibility, visibility_left: Vec::new() })
        }
        other => Err(ApiError::unexpected_outcome(&other)),
    })
}

/// Returns the receipts of the deliveries that are attached to a session, from this node's state.
///
/// # Errors
/// The session has ended.
pub fn receipts(app: &App, name: &str, session: SessionId) -> Result<(Vec<Receipt>, Revision), ApiError> {
    app.read_in_session(session, |view| queue::receipts(view, name, session))
}

/// Removes one message in any state. Returns the number removed.
///
/// # Errors
/// There is no such message.
pub async fn remove(
    app: &App,
    caller: Caller,
    queue: &str,
    id: MessageId,
) -> Result<AppReply<u64>, ApiError> {
    let done = app.run_recipe(caller, Operation::Remove(queue.into(), id)).await?;
    Ok(moved(done)?.map(|(removed, _)| removed))
}

/// Removes the waiting messages with a dedup ID.
///
/// # Errors
/// The queue is a barrier queue, or the write fails.
pub async fn cancel(
    app: &App,
    caller: Caller,
    queue: &str,
    dedup_id: &str,
) -> Result<AppReply<queue::Canceled>, ApiError> {
    let done = app.run_recipe(caller, Operation::Cancel(queue.into(), dedup_id.into())).await?;
    done.and_then(|outcome| match outcome {
        Outcome::Canceled(canceled) => Ok(canceled),
        other => Err(ApiError::unexpected_outcome(&other)),
    })
}

/// How many messages were moved or removed, and whether there may be more.
fn moved(done: AppReply<Outcome>) -> Result<AppReply<(u64, bool)>, ApiError> {
    done.and_then(|outcome| match outcome {
        Outcome::Moved { count, has_more } => Ok((count, has_more)),
        other => Err(ApiError::unexpected_outcome(&other)),
    })
}

/// The configuration in force, as this node knows it.
fn config(app: &App, name: &str) -> Config {
    app.node.read(|store| queue::config(store.view(), name))
}

/// Watches the selections that `what` returns. They can change during registration, so this repeats until they are
/// stable.
fn watch_stable(app: &App, what: impl Fn(View<'_>) -> Vec<Selection>) -> WaiterWatches {
    let mut watches = WaiterWatches::default();
    while watches.set(&app.node, app.node.read(|store| what(store.view()))) {}
    watches
}

/// The `queue_not_found` error.
#[must_use]
pub fn not_found(name: &str) -> ApiError {
    ApiError::new(
        ErrorCode::QueueNotFound,
        format!("no such queue: it has no messages and no configuration queue={name}"),
    )
    .with("queue", name)
}
