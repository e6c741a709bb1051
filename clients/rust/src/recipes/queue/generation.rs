//! Completes batches and broadcasts, of which servers before 0.1.6 send only the first 1,000 items or 1 MiB.
//!
//! The application gets all items of a generation or an error, and never a part.

use coracle_api::queue::{Message, MessageInfo, MessageRole, ReceivedBatch};
use coracle_api::{ErrorCode, Problem};
use serde::de::DeserializeOwned;

use super::search::MAX_PAGE;
use crate::call::ApiCall;
use crate::recipes::receive::DeliverySource;
use crate::session::all_pages;
use crate::{Error, Nack};

/// Reads the items that a batch message lacks. The caller must keep the delivery alive meanwhile.
///
/// If items are gone, this fails the delivery, so that the batch ends up in the dead-letter queue.
pub(crate) async fn complete_batch(queue: &DeliverySource, message: &mut Message) -> Result<(), Error> {
    let Some((generation, size)) = message.generation.zip(message.size) else { return Ok(()) };
    if message.role != Some(MessageRole::Batch) || message.items.as_ref().map_or(0, Vec::len) as u64 >= size {
        return Ok(());
    }

    let items = Box::pin(list_items(queue, generation)).await?;
    if let Err(error) = check_whole(items.len(), generation, size) {
        let nack = Nack { reason: Some(error.to_string()), ..Nack::default() };
        if let Some(task) = queue.nack_later(message.receipt.iter().cloned().collect(), &nack) {
            // The missing items are the error to report, whatever becomes of the delivery.
            let _ = Box::pin(task.run()).await;
        }
        return Err(error);
    }

    message.items = Some(items);
    Ok(())
}

/// Reads the items that a broadcast lacks. Other responses stay as they are.
pub(super) async fn complete_broadcast(
    queue: &DeliverySource,
    received: &mut ReceivedBatch,
) -> Result<(), Error> {
    let Some(generation) = received.generation else { return Ok(()) };
    let size = received.items.first().and_then(|item| item.message.size).unwrap_or_default();
    if std::mem::take(&mut received.more) {
        // The next release can remove the generation at any time.
        let at_least = size.max(received.items.len() as u64 + 1);
        received.items = list_items::<MessageInfo>(queue, generation).await?;
        return check_whole(received.items.len(), generation, at_least);
    }
    check_whole(received.items.len(), generation, size)
}

async fn list_items<T: DeserializeOwned>(queue: &DeliverySource, generation: u64) -> Result<Vec<T>, Error> {
    let call = ApiCall::get(format!("{}/messages", queue.path))
        .query("generation", generation.to_string())
        .query("limit", MAX_PAGE.to_string());
    all_pages(&queue.client, &call).await
}

/// Fails with the error that newer servers return in this case.
fn check_whole(left: usize, generation: u64, size: u64) -> Result<(), Error> {
    if left as u64 >= size {
        return Ok(());
    }
    let detail = format!(
        "items of the generation have expired or were deleted since its release generation={generation} size={size} \
         left={left}"
    );
    Err(Problem::from_code(ErrorCode::MessageNotFound, detail).into())
}
