//! Checks that a batch or broadcast is whole. The application gets all items of a generation or an error, and never a part.

use coracle_api::queue::{Message, MessageRole, ReceivedBatch};
use coracle_api::{ErrorCode, Problem};

use crate::recipes::receive::DeliverySource;
use crate::{Error, Nack};

/// Fails the delivery of a batch that lacks items, so that it ends up in the dead-letter queue.
pub(crate) async fn check_batch(queue: &DeliverySource, message: &Message) -> Result<(), Error> {
    let batch = message.generation.zip(message.size).filter(|_| message.role == Some(MessageRole::Batch));
    let Some((generation, size)) = batch else { return Ok(()) };
    let Err(error) = check_whole(message.items.as_ref().map_or(0, Vec::len), generation, size) else {
        return Ok(());
    };

    let nack = Nack { reason: Some(error.to_string()), ..Nack::default() };
    if let Some(task) = queue.nack_later(message.receipt.iter().cloned().collect(), &nack) {
        // The missing items are the error to report, whatever becomes of the delivery.
        let _ = Box::pin(task.run()).await;
    }
    Err(error)
}

/// Fails if a response is a broadcast that lacks items.
pub(super) fn check_broadcast(received: &ReceivedBatch) -> Result<(), Error> {
    let Some(generation) = received.generation else { return Ok(()) };
    let size = received.items.first().and_then(|item| item.message.size).unwrap_or_default();
    check_whole(received.items.len(), generation, size)
}

fn check_whole(items: usize, generation: u64, size: u64) -> Result<(), Error> {
    if items as u64 >= size {
        return Ok(());
    }
    let detail = format!(
        "the response lacks items of the generation; upgrade the server if it is older than this library \
         generation={generation} size={size} left={items}"
    );
    Err(Problem::from_code(ErrorCode::MessageNotFound, detail).into())
}
