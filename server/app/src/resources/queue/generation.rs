//! Reads the generations of a barrier queue with broadcast delivery, where every reader gets all items.

use coracle_api::Span;
use coracle_recipes::queue::barrier::DeliveryMode;
use coracle_recipes::queue::{self, MAX_RECEIVE_BYTES, MessageDetails, MessageHandle, Rejection};
use coracle_store::{Revision, View};
use tokio::time::Instant;

use super::item::has_delivery_mode;
use super::{config, watch_stable};
use crate::error::queue::rejection_error;
use crate::wait::deferred::Deferred;
use crate::wait::wakeup::WakeReason;
use crate::{ApiError, App, Caller};

/// The maximum number of a generation's items in one response.
const MAX_ITEMS: usize = 1_000;

/// A released generation.
pub struct ReleasedGeneration {
    pub number: u64,
    /// The first of its items.
    pub items: Vec<MessageDetails>,
    /// The generation has more items.
    pub more: bool,
}

/// Whether the queue has broadcast delivery. This node's state may be stale, so it catches up before it returns true,
/// and before it returns false if `decisive` is set. Otherwise the state machine makes the final check.
///
/// # Errors
/// The leader cannot be reached in time.
pub async fn is_broadcast(app: &App, caller: &Caller, queue: &str, decisive: bool) -> Result<bool, ApiError> {
    if !has_delivery_mode(app, queue, DeliveryMode::Broadcast) && !decisive {
        return Ok(false);
    }
    app.read_barrier(caller.deadline).await?;
    Ok(has_delivery_mode(app, queue, DeliveryMode::Broadcast))
}

/// The error for using `after` on a queue without broadcast delivery.
#[must_use]
pub fn not_broadcast_error(app: &App, queue: &str) -> ApiError {
    let what = "after (only with barrier.delivery=broadcast)";
    rejection_error(&Rejection::WrongKind(config(app, queue).kind, what.into()))
}

/// Reads the newest broadcast generation after `after`, or waits for the next one. Also returns the revision that was
/// read.
///
/// # Errors
/// The leader cannot be reached in time, or this node has too many waiters.
pub async fn read_generation(
    app: &App,
    caller: &Caller,
    queue: Box<str>,
    after: u64,
    wait: Span,
) -> Result<Deferred<(Option<ReleasedGeneration>, Revision)>, ApiError> {
    app.read_barrier(caller.deadline).await?;
    let found = find(app, &queue, after);
    if found.0.is_some() || wait.is_zero() {
        return Ok(Deferred::Ready(found));
    }

    let slot = app.admit_waiter()?;
    let app = app.clone();
    let end = Instant::now() + wait.as_duration();
    Ok(Deferred::Pending(Box::pin(async move {
        let _place = slot;
        loop {
            let watches = watch_stable(&app, |view| queue::release_selections(view, &queue).into());
            let found = find(&app, &queue, after);
            if found.0.is_some() || Instant::now() >= end {
                return Ok(found);
            }
            if let WakeReason::Evicted(why) = app.wait_for_wakeup(watches.changed(), Some(end)).await {
                return Err(why.into());
            }
        }
    })))
}

fn find(app: &App, queue: &str, after: u64) -> (Option<ReleasedGeneration>, Revision) {
    let (found, revision) = app.node.read(|store| {
        let found = queue::broadcast(store.view(), queue, after);
        let found =
            found.map(|(generation, slot)| (generation.number, first_items(store.view(), queue, slot)));
        (found, store.revision())
    });
    let generation = found.map(|(number, found)| {
        let (items, more) = decode_items(&found);
        ReleasedGeneration { number, items, more }
    });
    (generation, revision)
}

/// The first items of a generation, not yet decoded. It returns one more than fits in a response.
pub(super) fn first_items(view: View<'_>, queue: &str, slot: u64) -> Vec<MessageHandle> {
    queue::items(view, queue, slot, None, MAX_ITEMS + 1)
}

/// Decodes as many items as fit in one response, and returns whether there are more.
pub(super) fn decode_items(found: &[MessageHandle]) -> (Vec<MessageDetails>, bool) {
    let mut items = Vec::new();
    let mut bytes = 0;
    for item in found.iter().take(MAX_ITEMS) {
        if bytes >= MAX_RECEIVE_BYTES {
            break;
        }
        let item = item.read();
        bytes += item.value.len();
        items.push(item);
    }
    let more = items.len() < found.len();
    (items, more)
}
