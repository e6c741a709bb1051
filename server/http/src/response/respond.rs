//! Builds responses and their headers: JSON, raw values, HTML pages and deferred responses.

use core::fmt::NumBuffer;

use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use coracle_api::{OCTET_STREAM, TEXT};

use coracle_app::request::body_budget::{Packed, Packer};
use coracle_store::{ContentType, Record, Revision};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use serde::Serialize;

use crate::message::IsPacked;
use crate::response::json;
use crate::response::problem::HandlerResult;
use crate::response::reply::UntypedReply;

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
const MOD_REVISION: HeaderName = HeaderName::from_static("coracle-mod-revision");
const CREATE_REVISION: HeaderName = HeaderName::from_static("coracle-create-revision");
const VERSION: HeaderName = HeaderName::from_static("coracle-version");
const EXPIRES_AT: HeaderName = HeaderName::from_static("coracle-expires-at");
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

/// A JSON response whose escapes may be large.
pub(super) fn json_packed(revision: Revision, json: Packed) -> Response {
    let mut response = json_body(revision, Body::empty());
    set_packed(&mut response, json);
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

pub(super) fn json_body(revision: Revision, body: Body) -> Response {
    with_content_type(revision, const { HeaderValue::from_static("application/json") }, body)
}

fn with_content_type(revision: Revision, content_type: HeaderValue, body: Body) -> Response {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    // Reserve space for the headers that every response gets, so that the map does not have to grow.
    headers.reserve(8);
    headers.insert(header::CONTENT_TYPE, content_type);
    headers.insert(REVISION, number(revision.0));
    response
}

/// Builds a JSON response.
pub(super) fn json(revision: Revision, body: &impl Serialize) -> Response {
    let mut out = Packer::with_capacity(256);
    json::to_json(&mut out, body);
    json_packed(revision, out.finish())
}

/// Builds a plain-text response with a revision.
pub fn text(revision: Revision, text: String) -> UntypedReply {
    UntypedReply(with_content_type(revision, const { HeaderValue::from_static(TEXT) }, text.into()))
}

/// Builds a 304 response.
pub fn not_modified(revision: Revision) -> UntypedReply {
    without_body(StatusCode::NOT_MODIFIED, revision)
}

/// Builds a 204 response.
pub fn no_content(revision: Revision) -> UntypedReply {
    without_body(StatusCode::NO_CONTENT, revision)
}

fn without_body(status: StatusCode, revision: Revision) -> UntypedReply {
    UntypedReply((status, [(REVISION, number(revision.0))]).into_response())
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
pub(super) fn replayed(mut response: Response, replayed: bool) -> Response {
    if replayed {
        response.headers_mut().insert(REPLAYED, HeaderValue::from_static("true"));
    }
    response
}

/// Sets the headers with a key's revisions, version and session.
pub fn item_headers(headers: &mut HeaderMap, record: &Record) {
    headers.insert(header::ETAG, etag(record.mod_revision));
    headers.insert(MOD_REVISION, number(record.mod_revision.0));
    headers.insert(CREATE_REVISION, number(record.create_revision.0));
    headers.insert(VERSION, number(record.version));
    if let Some(session) = record.session()
        && let Ok(value) = HeaderValue::try_from(session.to_string())
    {
        headers.insert(SESSION, value);
    }
    if let Some(at) = record.deadline()
        && let Ok(value) = HeaderValue::try_from(coracle_app::calendar::instant(at).to_string())
    {
        headers.insert(EXPIRES_AT, value);
    }
}

pub fn etag(revision: Revision) -> HeaderValue {
    let mut buffer = NumBuffer::new();
    let digits = revision.0.format_into(&mut buffer).as_bytes();
    let mut text = [b'"'; 22];
    text[1..=digits.len()].copy_from_slice(digits);
    HeaderValue::from_bytes(&text[..digits.len() + 2]).unwrap_or(HeaderValue::from_static("\"\""))
}

/// Formats a number as a header value. The conversion in the `http` crate takes four times as long.
pub fn number(number: u64) -> HeaderValue {
    HeaderValue::from_bytes(number.format_into(&mut NumBuffer::new()).as_bytes())
        .unwrap_or(HeaderValue::from_static("0"))
}

fn content_type(kind: &ContentType) -> HeaderValue {
    match kind {
        ContentType::Text => const { HeaderValue::from_static(TEXT) },
        ContentType::Json => const { HeaderValue::from_static("application/json") },
        ContentType::Binary => const { HeaderValue::from_static(OCTET_STREAM) },
        ContentType::Other(name) => {
            HeaderValue::from_bytes(name.as_bytes()).unwrap_or(HeaderValue::from_static(OCTET_STREAM))
        }
    }
}

/// Builds a response with a raw value, its stored content type, and headers that stop a browser from running it.
pub fn raw(revision: Revision, record: &Record) -> UntypedReply {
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
    UntypedReply(response)
}

/// Like [`raw`], for a value that is not a key's and so has no revisions or version.
pub fn raw_value(revision: Revision, kind: &ContentType, value: &[u8]) -> UntypedReply {
    let mut response = with_content_type(revision, content_type(kind), value.to_vec().into());
    add_sandbox_headers(response.headers_mut());
    UntypedReply(response)
}

/// Sets headers that stop a browser from running the body as active content.
pub fn add_sandbox_headers(headers: &mut HeaderMap) {
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, const { HeaderValue::from_static("nosniff") });
    headers.insert(
        header::CONTENT_SECURITY_POLICY,
        const { HeaderValue::from_static("sandbox; default-src 'none'") },
    );
}
