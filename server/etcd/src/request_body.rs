//! Reads and meters a request body. It counts against `--max-unsent` if it is large, or if its request is queued.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use coracle_api::ErrorCode;
use coracle_app::error::rejection::too_large;
use coracle_app::request::body_budget::{BudgetReservation, SMALL};
use coracle_app::{ApiError, App};
use http_body::{Body, Frame};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use tonic::Status;

use crate::{errors, http_message};

/// Maximum size of a non-gRPC body. It fits the largest request that etcd accepts by default, in base64 or
/// percent-encoding.
pub const BODY_BYTES: usize = 4 * 1024 * 1024;

/// How long to wait for the message of a rejected gRPC call, so that its stream need not be reset.
pub const REJECTED_BODY_TIMEOUT: Duration = Duration::from_secs(1);

/// The memory of a queued request apart from its body: its task, its headers and its HTTP/2 stream.
const QUEUED_BYTES: usize = 8 * 1024;

pub type Request = http::Request<MeteredBody>;

/// The bytes received of the current message. They count against `--max-unsent` until the last clone is dropped.
#[derive(Clone, Default)]
pub struct BodyReservation(Arc<Mutex<(usize, Option<BudgetReservation>)>>);

impl BodyReservation {
    /// Releases the reservation after a complete message of a stream, so that the next message is counted separately.
    pub fn clear(&self) {
        *self.lock() = (0, None);
    }

    /// Counts a compressed message at its decompressed size.
    pub fn count_decompressed(&self, app: &App, message: Bytes) -> Result<Bytes, Status> {
        let more = message.len().saturating_sub(self.lock().0);
        if more == 0 || self.add(app, more) { Ok(message) } else { Err(overloaded()) }
    }

    /// Reserves memory for a request that has to wait. From now on, every byte of its body counts.
    pub fn enqueue(&self, app: &App) -> Result<(), ApiError> {
        let taken_in = &mut self.lock().1;
        if taken_in.is_some()
            || (app.body_budget.has_room_to_queue()
                && taken_in.insert(BudgetReservation::empty(app.body_budget.clone())).reserve(QUEUED_BYTES))
        {
            return Ok(());
        }
        app.count_rejection(ErrorCode::Overloaded);
        Err(ApiError::new(ErrorCode::Overloaded, "queued requests exceed three quarters of --max-unsent"))
    }

    /// Counts `more` bytes. Returns false if they would exceed `--max-unsent`.
    fn add(&self, app: &App, more: usize) -> bool {
        let (bytes, taken_in) = &mut *self.lock();
        *bytes += more;
        let fits = (*bytes <= SMALL && taken_in.is_none())
            || taken_in
                .get_or_insert_with(|| BudgetReservation::empty(app.body_budget.clone()))
                .reserve(more);
        if !fits {
            app.count_rejection(ErrorCode::Overloaded);
        }
        fits
    }

    fn lock(&self) -> MutexGuard<'_, (usize, Option<BudgetReservation>)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn overloaded() -> Status {
    errors::status(&ApiError::new(ErrorCode::Overloaded, "requests in transit exceed --max-unsent"))
}

/// A request body that counts its bytes, and fails with an overload error if they exceed `--max-unsent`.
pub struct MeteredBody {
    body: http_message::Body,
    app: App,
    pub reservation: BodyReservation,
}

impl MeteredBody {
    pub fn new(app: &App, body: http_message::Body) -> Self {
        Self { body, app: app.clone(), reservation: BodyReservation::default() }
    }
}

impl Body for MeteredBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Poll::Ready(ready!(Pin::new(&mut self.body).poll_frame(context)).map(|frame| {
            let frame = frame.map_err(Status::from_error)?;
            let fits = self.reservation.add(&self.app, frame.data_ref().map_or(0, Bytes::len));
            if fits { Ok(frame) } else { Err(overloaded()) }
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

/// Reads a whole body of at most [`BODY_BYTES`] within `--body-timeout`.
pub async fn read_body(app: &App, body: MeteredBody) -> Result<Bytes, ApiError> {
    read_body_up_to(app, body, BODY_BYTES).await
}

/// Like [`read_body`], with a limit of `limit` bytes.
pub async fn read_body_up_to(app: &App, body: MeteredBody, limit: usize) -> Result<Bytes, ApiError> {
    let broken =
        |how: &str| ApiError::new(ErrorCode::InvalidArgument, format!("cannot read the request body: {how}"));
    let collected = Limited::new(body, limit).collect();
    match tokio::time::timeout(app.config.body_timeout.as_duration(), collected).await {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => Err(too_large("body_bytes", limit as u64, None)),
        Ok(Err(error)) => Err(match error.downcast_ref::<Status>() {
            Some(status) if status.code() == tonic::Code::ResourceExhausted => {
                ApiError::new(ErrorCode::Overloaded, "too many large requests are in progress; retry later")
            }
            Some(status) => broken(status.message()),
            None => broken(&error.to_string()),
        }),
        Err(_) => Err(ApiError::new(
            ErrorCode::InvalidArgument,
            "timed out waiting for the request body (--body-timeout)",
        )),
    }
}
