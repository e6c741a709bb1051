//! Reads the released generations of a barrier queue, for batch and broadcast delivery.
//!
//! A consumer gets all items of a generation or an error, and never a part. Only handles are collected here, so the
//! values are not copied until the response is written.

use std::collections::BTreeMap;

use coracle_api::{ErrorCode, Span};
use coracle_raft::node::PinnedReader;
use coracle_recipes::queue::barrier::DeliveryMode;
use coracle_recipes::queue::{
    self, BarrierMessageRole, Delivered, Delivery, Generation, GenerationInfo, MessageHandle, MessageId,
    Rejection,
};
use coracle_store::{HistoryError, InjectedBug, Revision, View};
use tokio::time::Instant;

use super::item::has_delivery_mode;
use super::{config, watch_stable};
use crate::error::queue::rejection_error;
use crate::wait::deferred::Deferred;
use crate::wait::wakeup::WakeReason;
use crate::{ApiError, App, Caller};

/// The number of items that are read per acquisition of the state lock.
const ITEMS_PER_READ: usize = 500;

/// A released generation.
pub struct ReleasedGeneration {
    pub number: u64,
    pub items: Vec<MessageHandle>,
}

/// The items of the batch messages in a delivery, by the ID of the batch message.
pub type Batches = BTreeMap<MessageId, Vec<MessageHandle>>;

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
    let what = "receiving a broadcast";
    rejection_error(&Rejection::WrongKind(config(app, queue).kind, what.into()))
}

/// Reads the newest broadcast generation after `after`, or waits for the next one. Also returns the revision that was
/// read.
///
/// # Errors
/// The generation has lost items, the leader cannot be reached in time, or this node has too many waiters.
pub async fn read_generation(
    app: &App,
    caller: &Caller,
    queue: Box<str>,
    after: u64,
    wait: Span,
) -> Result<Deferred<(Option<ReleasedGeneration>, Revision)>, ApiError> {
    app.read_barrier(caller.deadline).await?;
    let found = find(app, &queue, after).await?;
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
            let found = Box::pin(find(&app, &queue, after)).await?;
            if found.0.is_some() {
                return Ok(found);
            }
            if Instant::now() >= end {
                // If the queue has expired, an empty response would look as if the release were still to come.
                let is_pending = has_delivery_mode(&app, &queue, DeliveryMode::Broadcast);
                return if is_pending { Ok(found) } else { Err(not_broadcast_error(&app, &queue)) };
            }
            if let WakeReason::Evicted(why) = app.wait_for_wakeup(watches.changed(), Some(end)).await {
                return Err(why.into());
            }
        }
    })))
}

async fn find(
    app: &App,
    queue: &str,
    after: u64,
) -> Result<(Option<ReleasedGeneration>, Revision), ApiError> {
    let mut reader = app.node.pinned_reader(None);
    let (found, revision) =
        reader.read(|view| (queue::broadcast(view, queue, after), view.revision())).await?;
    let Some((Generation { number, released: Some(release), .. }, slot)) = found else {
        return Ok((None, revision));
    };

    let items = read_items(&mut reader, queue, slot).await?;
    check_whole(&items, number, release.size)?;
    Ok((Some(ReleasedGeneration { number, items: with_injected_bug(items) }), revision))
}

/// Reads the items of the batch messages that the entry at `revision` has delivered. This node must have applied it.
///
/// # Errors
/// A batch has lost items since the delivery, and this node no longer has the state at that revision.
pub(super) async fn read_batches(
    app: &App,
    queue: &str,
    delivered: &Delivered,
    revision: Revision,
) -> Result<Batches, ApiError> {
    let mut batches = Batches::new();
    for message in &delivered.messages {
        let Some(info) = batch_of(message) else { continue };

        // If the batch was acknowledged on delivery, the current state may already lack its items.
        let items = match read_batch(app.node.pinned_reader(Some(revision)), queue, info).await {
            Err(_) => read_batch(app.node.pinned_reader(None), queue, info).await?,
            Ok(items) => items,
        };
        check_whole(&items, info.generation, info.size)?;
        batches.insert(message.id, with_injected_bug(items));
    }
    Ok(batches)
}

/// Returns the generation that a message represents, if it represents one.
pub(super) fn batch_of(message: &Delivery) -> Option<&GenerationInfo> {
    message.generation_info.as_ref().filter(|info| info.role == BarrierMessageRole::Batch)
}

async fn read_batch(
    mut reader: PinnedReader,
    queue: &str,
    info: &GenerationInfo,
) -> Result<Vec<MessageHandle>, HistoryError> {
    let find_slot = |view: View<'_>| info.rerun_slot.or_else(|| queue::slot_of(view, queue, info.generation));
    match reader.read(find_slot).await? {
        Some(slot) => read_items(&mut reader, queue, slot).await,
        None => Ok(Vec::new()),
    }
}

async fn read_items(
    reader: &mut PinnedReader,
    queue: &str,
    slot: u64,
) -> Result<Vec<MessageHandle>, HistoryError> {
    let mut items = Vec::<MessageHandle>::new();
    loop {
        let after = items.last().and_then(|last| MessageId::from_end(&last.position));
        let page = reader.read(|view| queue::items(view, queue, slot, after, ITEMS_PER_READ)).await?;
        let is_last = page.len() < ITEMS_PER_READ;
        items.extend(page);
        if is_last {
            return Ok(items);
        }
        tokio::task::yield_now().await;
    }
}

/// Returns all items, unless the simulator has injected [`InjectedBug::GenerationTruncated`].
fn with_injected_bug(mut items: Vec<MessageHandle>) -> Vec<MessageHandle> {
    if InjectedBug::GenerationTruncated.is_on() {
        let mut bytes = 0;
        items.truncate(1_000);
        items.retain(|item| {
            let fits = bytes < queue::MAX_RECEIVE_BYTES;
            bytes += item.stored_size();
            fits
        });
    }
    items
}

fn check_whole(items: &[MessageHandle], generation: u64, size: u64) -> Result<(), ApiError> {
    let left = items.len() as u64;
    if left >= size {
        return Ok(());
    }

    let detail = format!(
        "items of the generation are gone, because they have expired or were deleted or acknowledged; \
         messages?generation={generation} lists any that are left size={size} left={left}"
    );
    Err(ApiError::new(ErrorCode::MessageNotFound, detail).with("generation", generation).with("size", size))
}
