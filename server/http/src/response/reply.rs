//! Defines [`Reply`], the typed response of a handler.

use std::marker::PhantomData;
use std::time::Duration;

use axum::response::{IntoResponse, Response};
use coracle_api::Deleted;
use coracle_app::AppReply;
use coracle_app::wait::deferred::Deferred;
use coracle_store::Revision;
use http::{HeaderName, HeaderValue, StatusCode};
use serde::Serialize;

use crate::response::problem::HandlerResult;
use crate::response::{AuditNote, respond};

/// A response whose JSON body is a `T`, which is also its schema in the OpenAPI document.
///
/// What a handler sends instead converts with `into`: a stream, a raw value, a 304, or JSON that is written by hand.
pub struct Reply<T>(pub Response, PhantomData<fn() -> T>);

/// The result of a handler.
pub type ApiResult<T> = HandlerResult<Reply<T>>;

impl<T: Serialize> Reply<T> {
    /// Builds the response to a read.
    pub fn read(revision: Revision, body: &T) -> Self {
        respond::json(StatusCode::OK, revision, body).into()
    }

    /// Builds the response to a write.
    pub fn written<O>(done: &AppReply<O>, body: &T) -> Self {
        respond::write_result(done, StatusCode::OK, body).into()
    }
}

impl Reply<Deleted> {
    /// Builds the response to a delete, whose outcome is the number of deleted objects.
    pub fn deleted(done: &AppReply<u64>) -> Self {
        Self::written(done, &Deleted { deleted: done.outcome, revision: done.revision.0, previous: None })
    }
}

impl<T> Reply<T> {
    /// Renders a result at once, or as a [deferred response](respond::defer).
    pub fn deferred<O: Send + 'static>(
        deferred: Deferred<O>,
        render: impl FnOnce(O) -> Self + Send + 'static,
    ) -> Self {
        match deferred {
            Deferred::Ready(outcome) => render(outcome),
            Deferred::Pending(outcome) => respond::defer(async move { Ok(render(outcome.await?).0) }).into(),
        }
    }

    pub fn status(mut self, status: StatusCode) -> Self {
        *self.0.status_mut() = status;
        self
    }

    pub fn created_if(self, is_new: bool) -> Self {
        self.status(if is_new { StatusCode::CREATED } else { StatusCode::OK })
    }

    /// Sets a header, if there is a value and it is valid.
    pub fn header(mut self, name: HeaderName, value: Option<impl TryInto<HeaderValue>>) -> Self {
        if let Some(Ok(value)) = value.map(TryInto::try_into) {
            self.0.headers_mut().insert(name, value);
        }
        self
    }

    /// Sets `Coracle-Waited` if the request has waited, so that the client knows when the response's durations started.
    pub fn waited(self, waited: Duration) -> Self {
        self.header(respond::WAITED, (!waited.is_zero()).then(|| coracle_api::Span::from(waited).to_string()))
    }

    /// Attaches `detail`, to be written to the audit log as JSON.
    pub fn audit_note(mut self, detail: &impl Serialize) -> Self {
        self.0.extensions_mut().insert(AuditNote(serde_json::to_string(detail).unwrap_or_default(), None));
        self
    }
}

impl<T> From<Response> for Reply<T> {
    fn from(response: Response) -> Self {
        Self(response, PhantomData)
    }
}

impl<T> IntoResponse for Reply<T> {
    fn into_response(self) -> Response {
        self.0
    }
}
