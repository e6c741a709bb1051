//! Enforces the `grpc-timeout` header: a call that is still running at its deadline ends with `DEADLINE_EXCEEDED`.

use std::task::Poll;
use std::time::Duration;

use futures::{StreamExt, stream};
use http::HeaderMap;
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::Status;

use crate::call::{EncodedResponses, GrpcResult};

/// The deadline of a call that arrives now. A malformed header sets none.
pub fn from_headers(headers: &HeaderMap) -> Option<Instant> {
    let text = headers.get("grpc-timeout")?.to_str().ok()?;
    let (count, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit = match unit {
        "H" => Duration::from_hours(1),
        "M" => Duration::from_mins(1),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    Instant::now().checked_add(unit.checked_mul(count.parse().ok()?)?)
}

/// Runs `call` until the deadline. Dropping it then has the same effect as a cancellation by the client.
pub async fn call<T>(deadline: Option<Instant>, call: impl Future<Output = GrpcResult<T>>) -> GrpcResult<T> {
    match deadline {
        Some(deadline) => timeout_at(deadline, call).await.unwrap_or_else(|_| Err(exceeded())),
        None => call.await,
    }
}

pub fn stream(deadline: Option<Instant>, responses: EncodedResponses) -> EncodedResponses {
    let Some(deadline) = deadline else { return responses };
    let mut timer = Box::pin(sleep_until(deadline));
    let mut responses = Some(responses);
    stream::poll_fn(move |context| {
        let Some(rest) = &mut responses else { return Poll::Ready(None) };
        if timer.as_mut().poll(context).is_pending() {
            return rest.poll_next_unpin(context);
        }
        responses = None;
        Poll::Ready(Some(Err(exceeded())))
    })
    .boxed()
}

fn exceeded() -> Status {
    Status::deadline_exceeded("context deadline exceeded")
}
