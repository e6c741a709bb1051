//! Reads a request body, and counts its memory in the node's [budget](coracle_app::request::body_budget).

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use coracle_api::ErrorCode;
use coracle_app::error::rejection::too_large;
use coracle_app::request::body_budget::{BodySize, BudgetReservation};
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

pub type Request = http::Request<MeteredBody>;

/// The memory of the current message. It is counted until the last clone is dropped.
#[derive(Clone, Default)]
pub struct BodyReservation(Arc<Mutex<(BodySize, BudgetReservation)>>);

impl BodyReservation {
    /// Releases the reservation after a complete message of a stream, so that the next message is counted separately.
    pub fn clear(&self) {
        let (size, reservation) = &mut *self.lock();
        *size = BodySize::default();
        reservation.release();
    }

    /// Makes the node accept a small body even if it is overloaded.
    pub fn mark_urgent(&self) {
        self.lock().1.mark_urgent();
    }

    /// Counts a compressed message at its decompressed size.
    pub fn count_decompressed(&self, app: &App, message: Bytes) -> Result<Bytes, Status> {
        self.resize(app, |size| size.length = size.length.max(message.len())).map(|()| message)
    }

    /// Counts the structures that the message is about to be decoded into.
    pub fn count_decoded(&self, app: &App, bytes: usize) -> Result<(), Status> {
        self.resize(app, |size| size.decoded = bytes)
    }

    /// Reserves memory for a request that has to wait.
    pub fn enqueue(&self, app: &App) -> Result<(), ApiError> {
        let (size, reservation) = &mut *self.lock();
        if reservation.enqueue(&app.body_budget, *size) {
            return Ok(());
        }
        app.count_rejection(ErrorCode::Overloaded);
        Err(ApiError::new(ErrorCode::Overloaded, "there is no memory to queue the request"))
    }

    fn resize(&self, app: &App, change: impl FnOnce(&mut BodySize)) -> Result<(), Status> {
        let (size, reservation) = &mut *self.lock();
        change(size);
        if reservation.resize(&app.body_budget, *size) {
            return Ok(());
        }
        app.count_rejection(ErrorCode::Overloaded);
        Err(errors::status(&ApiError::new(
            ErrorCode::Overloaded,
            "requests in transit exceed --max-unsent or the memory",
        )))
    }

    fn lock(&self) -> MutexGuard<'_, (BodySize, BudgetReservation)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A request body that counts its bytes, and fails with an overload error if they do not fit.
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
            let more = frame.data_ref().map_or(0, Bytes::len);
            self.reservation.resize(&self.app, |size| size.length += more).map(|()| frame)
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
