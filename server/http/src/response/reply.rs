//! Defines [`Reply`], the typed response of a handler, and [`UntypedReply`] for what is not JSON.
//!
//! Only `response` can turn an arbitrary `Response` into either, so a handler cannot send JSON of a type other than the
//! one that it declares.

use std::convert::Infallible;
use std::marker::PhantomData;
use std::time::Duration;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use coracle_api::Deleted;
use coracle_app::AppReply;
use coracle_app::request::body_budget::Packed;
use coracle_app::wait::deferred::Deferred;
use coracle_store::Revision;
use futures::TryFutureExt;
use http::{Extensions, HeaderMap, HeaderName, HeaderValue, StatusCode};
use serde::Serialize;

use crate::response::problem::{HandlerResult, HttpError};
use crate::response::{AuditNote, respond};

/// A response whose JSON body is a `T`, which is also its schema in the OpenAPI document.
///
/// A handler with bodies of several types declares an enum of them, and uses [`Reply::widen`].
pub struct Reply<T>(Response, PhantomData<fn() -> T>);

/// A response that no JSON type describes: a stream, a stored value, text, or one without a body.
///
/// It converts into any [`Reply`] with `into`. The route documents it with `responds` or `streams`.
pub struct UntypedReply(pub(super) Response);

/// The result of a handler.
pub type ApiResult<T> = HandlerResult<Reply<T>>;

impl<T: Serialize> Reply<T> {
    /// Builds the response to a read.
    pub fn read(revision: Revision, body: &T) -> Self {
        Self::new(respond::json(revision, body))
    }

    /// Builds the response to a write.
    pub fn written<O>(done: &AppReply<O>, body: &T) -> Self {
        Self::read(done.revision, body).replayed(done.replayed)
    }
}

impl Reply<Deleted> {
    /// Builds the response to a delete, whose outcome is the number of deleted objects.
    pub fn deleted(done: &AppReply<u64>) -> Self {
        Self::written(done, &Deleted { deleted: done.outcome, revision: done.revision.0, previous: None })
    }
}

impl<T> Reply<T> {
    fn new(response: Response) -> Self {
        Self(response, PhantomData)
    }

    /// Builds a response from a `T` that was serialized by hand.
    ///
    /// Call it only in the function that writes the bytes, and name `T` in that function's result. The HTTP tests
    /// validate the bytes against the schema of `T`.
    pub fn hand_written(revision: Revision, json: Vec<u8>) -> Self {
        Self::new(respond::json_body(revision, json.into()))
    }

    /// Like [`Self::hand_written`], for JSON whose escapes may be large.
    pub fn hand_packed(revision: Revision, json: Packed) -> Self {
        Self::new(respond::json_packed(revision, json))
    }

    /// Like [`Self::hand_written`], for JSON that is produced in chunks while the client reads it.
    pub fn hand_chunked(revision: Revision, chunks: impl Iterator<Item = Bytes> + Send + 'static) -> Self {
        let chunks = futures::stream::iter(chunks.map(Ok::<_, Infallible>));
        Self::new(respond::json_body(revision, Body::from_stream(chunks)))
    }

    /// Like [`Self::hand_written`], for a stand-in that serializes as a `T` without holding all its items in memory.
    pub fn from_stand_in(revision: Revision, stand_in: &impl Serialize) -> Self {
        Self::new(respond::json(revision, stand_in))
    }

    /// Builds the response to an error, where a `Result` cannot be returned.
    pub fn failed(error: HttpError) -> Self {
        Self::new(error.into_response())
    }

    /// Builds a [deferred response](respond::defer).
    pub fn later(reply: impl Future<Output = ApiResult<T>> + Send + 'static) -> Self
    where
        T: 'static,
    {
        Self::new(respond::defer(reply.map_ok(IntoResponse::into_response)))
    }

    /// Renders a result at once, or as a [deferred response](respond::defer).
    pub fn deferred<O: Send + 'static>(
        deferred: Deferred<O>,
        render: impl FnOnce(O) -> Self + Send + 'static,
    ) -> Self {
        match deferred {
            Deferred::Ready(outcome) => render(outcome),
            Deferred::Pending(outcome) => {
                Self::new(respond::defer(async move { Ok(render(outcome.await?).0) }))
            }
        }
    }

    /// Makes this the reply of an untagged enum. The variant is not called: it proves that the enum includes `T`.
    pub fn widen<E>(self, _variant: fn(T) -> E) -> Reply<E> {
        Reply::new(self.0)
    }

    pub fn status(mut self, status: StatusCode) -> Self {
        *self.0.status_mut() = status;
        self
    }

    pub fn accepted_if(self, is_pending: bool) -> Self {
        self.status(if is_pending { StatusCode::ACCEPTED } else { StatusCode::OK })
    }

    pub fn created_if(self, is_new: bool) -> Self {
        self.status(if is_new { StatusCode::CREATED } else { StatusCode::OK })
    }

    /// Sets a header, if there is a value and it is valid.
    pub fn header(mut self, name: HeaderName, value: Option<impl ToString>) -> Self {
        if let Some(Ok(value)) = value.map(|text| HeaderValue::try_from(text.to_string().into_bytes())) {
            self.0.headers_mut().insert(name, value);
        }
        self
    }

    pub fn headers_mut(&mut self) -> &mut HeaderMap {
        self.0.headers_mut()
    }

    pub fn extensions_mut(&mut self) -> &mut Extensions {
        self.0.extensions_mut()
    }

    /// Sets `Idempotency-Replayed` if the response is that of an earlier request.
    pub fn replayed(self, replayed: bool) -> Self {
        Self::new(respond::replayed(self.0, replayed))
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

impl<T> From<UntypedReply> for Reply<T> {
    fn from(reply: UntypedReply) -> Self {
        Self::new(reply.0)
    }
}

impl<T> IntoResponse for Reply<T> {
    fn into_response(self) -> Response {
        self.0
    }
}

impl UntypedReply {
    pub fn headers_mut(&mut self) -> &mut HeaderMap {
        self.0.headers_mut()
    }
}

impl IntoResponse for UntypedReply {
    fn into_response(self) -> Response {
        self.0
    }
}
