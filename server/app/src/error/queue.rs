//! Converts the rejections of queue operations into an [`ApiError`].

use std::cmp::Ordering;

use coracle_api::{ErrorCode, Span};
use coracle_recipes::queue::{Kind, Rejection};
use coracle_store::Millis;

use super::claim::wait_queue_full;
use crate::ApiError;

/// What only a barrier queue supports, as [`Rejection::WrongKind`] names it.
const BARRIER_ONLY: [&str; 4] = ["id", "generation", "receiving a broadcast", "signal, open now and break"];

/// Converts a queue rejection into an API error. Receipts in a rejection do not name their queue, so they are reported
/// as message IDs.
pub fn rejection_error(rejection: &Rejection) -> ApiError {
    match rejection {
        // The counts were redacted for a principal without read permission.
        Rejection::Full { length: 0, max_length: 0 } => {
            ApiError::new(ErrorCode::QueueFull, "the queue is full")
        }
        Rejection::Full { length, max_length: max } => {
            let detail = format!("the queue is full length={length} max={max}");
            ApiError::new(ErrorCode::QueueFull, detail).with("length", length).with("max", max)
        }
        Rejection::BytesExceeded { bytes, max_bytes } => {
            let detail =
                format!("the queue has no room for a value of this size bytes={bytes} max_bytes={max_bytes}");
            ApiError::new(ErrorCode::QueueFull, detail)
        }
        Rejection::ReceiptStale(receipt) => {
            let detail = format!(
                "the receipt is stale: its delivery was already settled, timed out or never existed id={}",
                receipt.id
            );
            ApiError::new(ErrorCode::ReceiptStale, detail)
                .with("id", receipt.id.to_string())
                .with("delivery", receipt.delivery.0)
        }
        Rejection::MessageNotFound(id) => {
            ApiError::new(ErrorCode::MessageNotFound, format!("the queue has no such message id={id}"))
                .with("id", id.to_string())
        }
        Rejection::WrongKind(kind, what) => {
            // A queue that does not exist counts as a FIFO queue.
            let cause = if *kind == Kind::Fifo && BARRIER_ONLY.contains(&&**what) {
                "needs a barrier queue, and there is none with this name: it has expired, was deleted or was never \
                 configured"
            } else {
                "is not supported by this kind of queue"
            };
            let kind = kind_name(*kind);
            let detail = format!("{what} {cause} kind={kind}");
            ApiError::new(ErrorCode::QueueKindMismatch, detail).with("kind", kind).with("what", what)
        }
        Rejection::SessionRequired => ApiError::new(
            ErrorCode::SessionRequired,
            "the queue is single_active and identifies its consumer by session; give session, ttl or hold=true",
        ),
        Rejection::TooManyWaiters(max) => wait_queue_full(*max),
        Rejection::NotEmpty(length) => {
            let detail = format!("the kind of a queue can be changed only while it is empty length={length}");
            ApiError::new(ErrorCode::QueueNotEmpty, detail).with("length", length)
        }
        Rejection::TicketGone => ApiError::new(
            ErrorCode::SessionExpired,
            "the receiver is no longer in the wait queue: it left, or its session ended",
        ),
        Rejection::NotActive(active) => {
            let active = active.map(|session| session.to_string());
            let active_text = active.as_deref().unwrap_or("none");
            ApiError::new(
                ErrorCode::NotConsumer,
                format!("the session is not the queue's active consumer consumer={active_text}"),
            )
            .with("consumer", active)
        }
        Rejection::SignalUnknown(name) => ApiError::invalid_argument(
            "signal",
            format!("the queue does not wait for this signal signal={name}"),
        ),
        Rejection::NotInCharge(claim) => {
            let detail =
                format!("only the holder of the configured claim can control the queue claim={claim}");
            ApiError::new(ErrorCode::FenceStale, detail).with("claim", claim)
        }
        Rejection::DelayPastRetention { delay, retention: most } => {
            delay_too_long(*delay, "retention", *most)
        }
        Rejection::DelayPastTtl { delay, ttl: most } => delay_too_long(*delay, "ttl", *most),
        Rejection::GenerationMismatch { requested, filling } => {
            let state = match requested.cmp(filling) {
                Ordering::Less => "has ended",
                Ordering::Equal => "would be released before the end of the batch",
                Ordering::Greater => "is not filling yet",
            };
            let detail = format!(
                "nothing was added, because the generation {state} generation={requested} filling={filling}"
            );
            ApiError::new(ErrorCode::GenerationMismatch, detail)
                .with("generation", requested)
                .with("filling", filling)
        }
        Rejection::NotFound => ApiError::new(ErrorCode::QueueNotFound, "no such queue"),
    }
}

fn delay_too_long(delay: Millis, bound: &str, most: Millis) -> ApiError {
    let [delay, most] = [delay, most].map(|span| Span::from_millis_saturating(span.0));
    let advice = format!("shorten the delay, or raise the {bound}, which starts when the message is sent");
    ApiError::invalid_argument(
        "delay",
        format!("the message would be dropped before it is due: {advice} delay={delay} {bound}={most}"),
    )
}

/// The API name of a kind of queue.
fn kind_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Fifo => "fifo",
        Kind::Priority => "priority",
        Kind::Barrier => "barrier",
    }
}
