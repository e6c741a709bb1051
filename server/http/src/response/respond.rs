//! Builds responses and their headers: JSON, raw values, HTML pages and deferred responses.

use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use coracle_api::{OCTET_STREAM, TEXT};
use coracle_app::AppReply;
use coracle_app::request::body_budget::{Packed, Packer};
use coracle_store::{ContentType, Key, Record, Revision};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use serde::Serialize;

use crate::message::IsPacked;
use crate::response::json;
use crate::response::problem::HandlerResult;

pub const REVISION: HeaderName = HeaderName::from_static("coracle-revision");
pub const MEMBER: HeaderName = HeaderName::from_static("coracle-member");
pub const LEADER: HeaderName = HeaderName::from_static("coracle-leader");
pub const REQUEST_ID: HeaderName = HeaderName::from_static("coracle-request-id");
pub const REPLAYED: HeaderName = HeaderName::from_static("idempotency-replayed");
pub const CLAIM: HeaderName = HeaderName::from_static("coracle-claim");
/// The `valid_for` of a delivery whose body is the raw message.
pub const VALID_FOR: HeaderName = HeaderName::from_static("coracle-valid-for");
pub const WARNING: HeaderName = HeaderName::from_static("coracle-warning");
pub const WAITED: HeaderName = HeaderName::from_static("coracle-waited");
const CREATE_REVISION: HeaderName = HeaderName::from_static("coracle-create-revision");
const VERSION: HeaderName = HeaderName::from_static("coracle-version");
const SESSION: HeaderName = HeaderName::from_static("coracle-session");
/// Tells nginx to pass on a stream's frames at once.
pub const ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

pub const HTML: &str = "text/html; charset=utf-8";
/// The content security policy of HTML pages, which allows inline styles and nothing else.
const PAGE_POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; base-uri 'none'; form-action 'self'; \
     frame-ancestors 'none'";

/// Values above this are handed to the connection without a copy.
const COPY_BYTES: usize = 4096;

/// Builds a deferred response. Handlers use it for long waits, so that their own future is dropped and only the wait
/// stays in memory.
pub fn defer(answer: impl Future<Output = HandlerResult> + Send + 'static) -> Response {
    axum::Extension(DeferredResponse(Arc::new(Mutex::new(Some(Box::pin(answer)))))).into_response()
}

pub type DeferredFuture = Pin<Box<dyn Future<Output = HandlerResult> + Send>>;

/// A response extension with a deferred response, which the middleware moves out. Extensions must be `Clone` and
/// `Sync`.
#[derive(Clone)]
struct DeferredResponse(Arc<Mutex<Option<DeferredFuture>>>);

/// Takes the future out of a deferred response. Returns `None` for any other response.
pub fn take_deferred(response: &mut Response) -> Option<DeferredFuture> {
    let DeferredResponse(answer) = response.extensions_mut().remove()?;
    answer.lock().unwrap_or_else(PoisonError::into_inner).take()
}

/// Builds a JSON response from serialized bytes.
pub fn json_bytes(status: StatusCode, revision: Revision, body: Vec<u8>) -> Response {
    json_body(status, revision, Body::from(body))
}

/// A JSON response whose escapes may be large.
pub fn json_packed(status: StatusCode, revision: Revision, json: Packer) -> Response {
    let mut response = json_body(status, revision, Body::empty());
    set_packed(&mut response, json.finish());
    response
}

/// Replaces the body. If it is packed, the connection unpacks it while the client reads.
pub fn set_packed(response: &mut Response, json: Packed) {
    if !json.is_plain() {
        response.extensions_mut().insert(IsPacked);
        response.headers_mut().insert(header::CONTENT_LENGTH, json.length.into());
    }
    *response.body_mut() = json.bytes.into();
}

fn json_body(status: StatusCode, revision: Revision, body: Body) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    // Reserve space for the headers that every response gets, so that the map does not have to grow.
    headers.reserve(8);
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(REVISION, number(revision.0));
    response
}

/// Builds a JSON response.
pub fn json(status: StatusCode, revision: Revision, body: &impl Serialize) -> Response {
    let mut out = Packer::with_capacity(256);
    json::to_json(&mut out, body);
    json_packed(status, revision, out)
}

/// Builds a plain-text response with a revision.
pub fn text(revision: Revision, text: String) -> Response {
    let mut response = json_bytes(StatusCode::OK, revision, text.into());
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(TEXT));
    response
}

/// Builds a 304 response.
pub fn not_modified(revision: Revision) -> Response {
    (StatusCode::NOT_MODIFIED, [(REVISION, number(revision.0))]).into_response()
}

/// Builds the JSON response to a write.
pub fn write_result<T>(done: &AppReply<T>, status: StatusCode, body: &impl Serialize) -> Response {
    replayed(json(status, done.revision, body), done.replayed)
}

/// Builds an HTML response.
pub fn page(status: StatusCode, html: String) -> Response {
    let policy =
        [(header::X_CONTENT_TYPE_OPTIONS, "nosniff"), (header::CONTENT_SECURITY_POLICY, PAGE_POLICY)];
    (status, [(header::CONTENT_TYPE, HTML)], policy, html).into_response()
}

/// Builds a plain-text response without a revision, for display in a terminal.
pub fn plain(text: String) -> Response {
    text.into_response()
}

/// Sets `Idempotency-Replayed` if the response is that of an earlier request.
pub fn replayed(mut response: Response, replayed: bool) -> Response {
    if replayed {
        response.headers_mut().insert(REPLAYED, HeaderValue::from_static("true"));
    }
    response
}

/// Sets the headers with a key's revisions, version and session.
pub fn item_headers(headers: &mut HeaderMap, record: &Record) {
    headers.insert(header::ETAG, etag(record.mod_revision));
    headers.insert(CREATE_REVISION, number(record.create_revision.0));
    headers.insert(VERSION, number(record.version));
    if let Some(session) = record.session
        && let Ok(value) = HeaderValue::try_from(session.to_string())
    {
        headers.insert(SESSION, value);
    }
}

pub fn etag(revision: Revision) -> HeaderValue {
    let mut text = Vec::with_capacity(22);
    text.push(b'"');
    json::number(&mut text, revision.0);
    text.push(b'"');
    HeaderValue::from_maybe_shared(Bytes::from(text)).unwrap_or(HeaderValue::from_static("\"\""))
}

/// Formats a number as a header value. The conversion in the `http` crate takes four times as long.
pub fn number(number: u64) -> HeaderValue {
    HeaderValue::from_bytes(json::digits(&mut [0; 20], number)).unwrap_or(HeaderValue::from_static("0"))
}

fn content_type(kind: &ContentType) -> HeaderValue {
    match kind {
        ContentType::Text => HeaderValue::from_static(TEXT),
        ContentType::Json => HeaderValue::from_static("application/json"),
        ContentType::Binary => HeaderValue::from_static(OCTET_STREAM),
        ContentType::Other(name) => {
            HeaderValue::from_str(name).unwrap_or(HeaderValue::from_static(OCTET_STREAM))
        }
    }
}

/// Builds a response with a raw value, its stored content type, and headers that stop a browser from running it.
pub fn raw(revision: Revision, record: &Record) -> Response {
    let body = if record.value.len() > COPY_BYTES {
        Bytes::from_owner(record.value.clone())
    } else {
        Bytes::copy_from_slice(&record.value)
    };
    let mut response = Response::new(Body::from(body));
    let headers = response.headers_mut();
    headers.reserve(16);
    headers.insert(header::CONTENT_TYPE, content_type(&record.content_type));
    add_sandbox_headers(headers);
    headers.insert(REVISION, number(revision.0));
    item_headers(headers, record);
    response
}

/// Sets headers that stop a browser from running the body as active content.
pub fn add_sandbox_headers(headers: &mut HeaderMap) {
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox; default-src 'none'"));
}

/// Builds the JSON response for one key.
pub fn entry(revision: Revision, key: &Key, record: &Record) -> Response {
    let mut body = Vec::with_capacity(record.value.len() + 160);
    json::entry(&mut body, key, record, true);
    let mut response = json_bytes(StatusCode::OK, revision, body);
    item_headers(response.headers_mut(), record);
    response
}
