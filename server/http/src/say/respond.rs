//! ⑦ Answers: the headers every one of them has, raw values, JSON.

use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use coracle_api::{self as api, OCTET_STREAM, TEXT};
use coracle_app::Done;
use coracle_app::soon::Soon;
use coracle_app::unsent::Packer;
use coracle_store::{ContentType, Key, Record, Revision};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use serde::Serialize;

use crate::door::message::{Body, Response};
use crate::say::json;
use crate::say::problem::Answer;

pub const REVISION: HeaderName = HeaderName::from_static("coracle-revision");
pub const MEMBER: HeaderName = HeaderName::from_static("coracle-member");
pub const LEADER: HeaderName = HeaderName::from_static("coracle-leader");
pub const REQUEST_ID: HeaderName = HeaderName::from_static("coracle-request-id");
pub const REPLAYED: HeaderName = HeaderName::from_static("idempotency-replayed");
const WAITED: HeaderName = HeaderName::from_static("coracle-waited");
const CREATE_REVISION: HeaderName = HeaderName::from_static("coracle-create-revision");
const VERSION: HeaderName = HeaderName::from_static("coracle-version");
const SESSION: HeaderName = HeaderName::from_static("coracle-session");
const NOSNIFF: HeaderName = HeaderName::from_static("x-content-type-options");
const CSP: HeaderName = HeaderName::from_static("content-security-policy");

pub const HTML: &str = "text/html; charset=utf-8";
/// A page with a style of its own and nothing else.
const PAGE_POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; base-uri 'none'; form-action 'self'; \
     frame-ancestors 'none'";

/// Values above this are handed to the connection without a copy.
const COPY_BYTES: usize = 4096;

/// An answer that is still to come. Whoever waits long answers with this, so that nothing stays of the request's
/// handling but the wait itself.
pub fn later(answer: impl Future<Output = Answer> + Send + 'static) -> Response {
    let answer: Pending = Box::pin(answer);
    let mut response = Response::default();
    response.extensions_mut().insert(Later(Arc::new(Mutex::new(Some(answer)))));
    response
}

/// The answer in HTTP's words, once it is there.
pub fn soon<T: Send + 'static>(soon: Soon<T>, say: impl FnOnce(T) -> Response + Send + 'static) -> Response {
    match soon {
        Soon::Now(answer) => say(answer),
        Soon::Later(answer) => later(async move { Ok(say(answer.await?)) }),
    }
}

type Pending = Pin<Box<dyn Future<Output = Answer> + Send>>;

/// Extensions must be `Clone` and `Sync`; the answer is moved out by the front door.
#[derive(Clone)]
struct Later(Arc<Mutex<Option<Pending>>>);

/// The answer to wait for before there is a response.
pub fn pending(response: &mut Response) -> Option<Pending> {
    let Later(answer) = response.extensions_mut().remove()?;
    answer.lock().unwrap_or_else(PoisonError::into_inner).take()
}

/// A JSON answer from bytes that are JSON.
pub fn json_bytes(status: StatusCode, revision: Revision, body: Vec<u8>) -> Response {
    json_body(status, revision, Body::from(body))
}

/// A JSON response whose escapes may be large.
pub fn json_packed(status: StatusCode, revision: Revision, json: Packer) -> Response {
    let json = json.finish();
    json_body(
        status,
        revision,
        if json.is_plain() { Body::Whole(json.bytes) } else { Body::Packed(Box::new(json)) },
    )
}

fn json_body(status: StatusCode, revision: Revision, body: Body) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    // With those that every response gets, the map would otherwise have to grow.
    headers.reserve(8);
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(REVISION, number(revision.0));
    response
}

/// A JSON answer.
pub fn json(status: StatusCode, revision: Revision, body: &impl Serialize) -> Response {
    let mut out = Packer::with_capacity(256);
    json::to_json(&mut out, body);
    json_packed(status, revision, out)
}

/// Plain text.
pub fn text(revision: Revision, text: String) -> Response {
    let mut response = json_bytes(StatusCode::OK, revision, text.into());
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(TEXT));
    response
}

/// 304: what the caller knows is still so.
pub fn not_modified(revision: Revision) -> Response {
    let mut response = Response::default();
    *response.status_mut() = StatusCode::NOT_MODIFIED;
    response.headers_mut().insert(REVISION, number(revision.0));
    response
}

/// The JSON answer to what the log has done.
pub fn done<T>(done: &Done<T>, status: StatusCode, body: &impl Serialize) -> Response {
    replayed(json(status, done.revision, body), done.replayed)
}

/// A page for people.
pub fn page(status: StatusCode, html: String) -> Response {
    let mut response = Response::new(Body::from(html));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(HTML));
    headers.insert(NOSNIFF, HeaderValue::from_static("nosniff"));
    headers.insert(CSP, HeaderValue::from_static(PAGE_POLICY));
    response
}

/// Text for a terminal.
pub fn plain(text: String) -> Response {
    let mut response = Response::new(Body::from(text));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(TEXT));
    response
}

/// The answer to a deletion: how many there were.
pub fn deleted(deleted: &Done<u64>) -> Response {
    let body = api::Deleted { deleted: deleted.outcome, revision: deleted.revision.0, previous: None };
    done(deleted, StatusCode::OK, &body)
}

/// Mark an answer as the one of an earlier call.
pub fn replayed(mut response: Response, replayed: bool) -> Response {
    if replayed {
        response.headers_mut().insert(REPLAYED, HeaderValue::from_static("true"));
    }
    response
}

/// Say from when the times of an answer count, if the request has waited.
pub fn waited(mut response: Response, waited: Duration) -> Response {
    if !waited.is_zero()
        && let Ok(value) = api::Span::from(waited).to_string().try_into()
    {
        response.headers_mut().insert(WAITED, value);
    }
    response
}

/// Say under which name the log knows a claim.
pub fn named(mut response: Response, claim: Option<HeaderValue>) -> Response {
    if let Some(claim) = claim {
        response.headers_mut().insert(crate::ask::call::CLAIM, claim);
    }
    response
}

/// The numbers of an item.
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

/// A number as the value of a header. The conversion of the `http` crate takes four times as long.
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

/// A bare value: stored type, and nothing a browser could be talked into running.
pub fn raw(revision: Revision, record: &Record) -> Response {
    let body = if record.value.len() > COPY_BYTES {
        Bytes::from_owner(record.value.clone())
    } else {
        Bytes::copy_from_slice(&record.value)
    };
    let mut response = Response::new(Body::from(body));
    let headers = response.headers_mut();
    headers.reserve(12);
    headers.insert(header::CONTENT_TYPE, content_type(&record.content_type));
    harmless(headers);
    headers.insert(REVISION, number(revision.0));
    item_headers(headers, record);
    response
}

/// Nothing that a browser could be talked into running.
pub fn harmless(headers: &mut HeaderMap) {
    headers.insert(NOSNIFF, HeaderValue::from_static("nosniff"));
    headers.insert(CSP, HeaderValue::from_static("sandbox; default-src 'none'"));
}

/// One item as JSON.
pub fn entry(revision: Revision, key: &Key, record: &Record) -> Response {
    let mut body = Vec::with_capacity(record.value.len() + 160);
    json::entry(&mut body, key, record, true);
    let mut response = json_bytes(StatusCode::OK, revision, body);
    item_headers(response.headers_mut(), record);
    response
}
