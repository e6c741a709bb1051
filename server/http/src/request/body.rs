//! Reads request bodies, with or without a `Content-Length`, within their size limit and the body timeout.

use std::borrow::Cow;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;

use axum::body::Body;
use axum::extract::Request;
use bytes::{Bytes, BytesMut};
use coracle_api::{ErrorCode, OCTET_STREAM, Problem, TEXT};
use coracle_app::App;
use coracle_app::request::body_budget::{BodySize, BudgetReservation, SMALL};
use coracle_store::{ContentType, Value};
use http::request::Parts;
use http::{HeaderMap, header};
use http_body::Body as _;
use http_body_util::BodyExt;
use tokio::time::Instant;

use crate::endpoint::Urgency;
use crate::endpoint::operation::SchemaOf;
use crate::request::call::{Call, Context};
use crate::request::query::QueryString;
use crate::request::{headers, json, misplaced};
use crate::response::problem::{HandlerResult, bad_body, bad_header, too_large};

/// Size limit for JSON bodies other than raw values. It allows several values in a transaction of 128 operations.
pub const JSON_BYTES: usize = 4 * 1024 * 1024;

/// How a body is read.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum BodyKind {
    /// The endpoint expects none. Webhooks send a body to every endpoint, so up to 64 KiB are ignored.
    #[default]
    Ignored,
    /// A raw value of at most the configured `max_value` bytes.
    Value,
    Json,
    /// JSON with `batch=true`, and otherwise a value.
    ValueOrBatch,
}

/// The type of a request's body.
pub trait Payload: Sized + Send {
    const KIND: BodyKind;
    const SCHEMA: Option<SchemaOf> = None;

    fn parse(bytes: &Bytes, headers: &HeaderMap, call: &Context) -> HandlerResult<Self>;

    /// Returns what a retry with the same idempotency key must repeat.
    fn fingerprinted<'a>(&self, bytes: &'a [u8]) -> Cow<'a, [u8]> {
        bytes.into()
    }

    /// Returns whether repeating a request with this body changes nothing more, even if its idempotency key is not stored.
    fn is_repeatable(&self) -> bool {
        false
    }
}

/// No body. One that contains a query parameter of the endpoint is rejected.
impl Payload for () {
    const KIND: BodyKind = BodyKind::Ignored;

    fn parse(bytes: &Bytes, _: &HeaderMap, call: &Context) -> HandlerResult<()> {
        if bytes.is_empty() {
            return Ok(());
        }
        let names = call.endpoint.operation.query.iter().map(|param| param.name);
        let missing: Vec<_> = names.filter(|name| *name != "format" && !call.query.has(&[name])).collect();
        misplaced::check(bytes, &missing)
    }

    /// The endpoints that have neither a body nor a key only wait or renew.
    fn is_repeatable(&self) -> bool {
        true
    }
}

/// A raw body whose content type does not matter.
impl Payload for Bytes {
    const KIND: BodyKind = BodyKind::Value;

    fn parse(bytes: &Bytes, _: &HeaderMap, _: &Context) -> HandlerResult<Self> {
        Ok(bytes.clone())
    }
}

/// A raw body, and the content type to store with it.
pub struct RawValue(pub Value, pub ContentType);

impl Payload for RawValue {
    const KIND: BodyKind = BodyKind::Value;

    fn parse(bytes: &Bytes, headers: &HeaderMap, _: &Context) -> HandlerResult<Self> {
        Ok(Self(Value::from(&**bytes), content_type(headers, bytes)?))
    }
}

impl RawValue {
    /// Applies a lower limit than that of all values. `limit` is its name.
    pub fn at_most(self, limit: &str, max: usize) -> HandlerResult<Self> {
        if self.0.len() > max {
            Err(too_large(limit, max as u64, Some(self.0.len() as u64)))
        } else {
            Ok(self)
        }
    }
}

pub fn is_batch(query: &QueryString) -> bool {
    query.peek_flag("batch") == Some(true)
}

/// Reads the whole body, and takes the request apart.
pub async fn read(request: Request, kind: BodyKind) -> HandlerResult<(Call, HeaderMap, Bytes)> {
    let (Parts { headers, mut extensions, .. }, body) = request.into_parts();
    let mut call = Context::take(&mut extensions);

    let is_json = kind == BodyKind::Json || (kind == BodyKind::ValueOrBatch && is_batch(&call.query));
    let (limit, max) = match kind {
        BodyKind::Ignored => ("body_bytes", 64 * 1024),
        _ if is_json => ("body_bytes", JSON_BYTES),
        _ => ("value_bytes", usize::try_from(call.state.config.max_value.0).unwrap_or(usize::MAX)),
    };

    let mut bytes = Bytes::new();
    if !body.is_end_stream() {
        let announced =
            headers.get(header::CONTENT_LENGTH).and_then(|v| v.to_str().ok()?.parse::<u64>().ok());
        if let Some(actual) = announced.filter(|actual| *actual > max as u64) {
            return Err(too_large(limit, max as u64, Some(actual)));
        }

        if call.endpoint.urgency > Urgency::Ordinary {
            call.body_reservation.mark_urgent();
        }
        if call.endpoint.urgency == Urgency::Vital {
            call.body_reservation.mark_renewal();
        }
        let declared = announced.and_then(|length| usize::try_from(length).ok()).unwrap_or(0);
        // Most bodies have already arrived, so poll once before paying for a timer.
        let mut collecting =
            pin!(collect(body, declared, limit, max, &call.state, &mut call.body_reservation));
        bytes = match poll_fn(|context| Poll::Ready(collecting.as_mut().poll(context))).await {
            Poll::Ready(done) => done?,
            Poll::Pending => {
                let done =
                    tokio::time::timeout(call.state.config.body_timeout.as_duration(), collecting).await;
                done.map_err(|_| bad_body("timed out waiting for the request body"))??
            }
        };
    }

    if kind != BodyKind::Ignored {
        check_unencoded(&headers)?;
    }
    if is_json {
        json::check_media_type(&headers)?;
        let size = BodySize { length: bytes.len(), decoded: json::shape::decoded_bytes(&bytes) };
        reserve(&call.state, &mut call.body_reservation, size)?;
    } else if kind != BodyKind::Ignored {
        // A session opened with this value counts its TTL from the end of the upload, not from its first byte.
        call.received = Instant::now();
    }
    Ok((call, headers, bytes))
}

async fn collect(
    mut body: Body,
    declared: usize,
    limit: &'static str,
    max: usize,
    app: &App,
    reservation: &mut BudgetReservation,
) -> HandlerResult<Bytes> {
    let mut first = Bytes::new();
    let mut rest: Option<BytesMut> = None;
    while !body.is_end_stream()
        && let Some(frame) = body.frame().await
    {
        let frame = frame.map_err(|e| bad_body(format!("failed to read the request body: {e}")))?;
        let Ok(data) = frame.into_data() else { continue };

        let length = rest.as_ref().map_or(first.len(), BytesMut::len) + data.len();
        if length > max {
            return Err(too_large(limit, max as u64, None));
        }

        // A body that has proved to be large gets all of its space at once. A buffer that doubles takes three times as much.
        let capacity = declared.min(if length > SMALL { max } else { SMALL }).max(length);
        reserve(app, reservation, BodySize { length: capacity, decoded: 0 })?;

        if length == data.len() {
            first = data;
        } else {
            let all = rest.get_or_insert_default();
            all.reserve(capacity - all.len());
            all.extend_from_slice(&std::mem::take(&mut first));
            all.extend_from_slice(&data);
        }
    }
    Ok(rest.map_or(first, BytesMut::freeze))
}

fn reserve(app: &App, reservation: &mut BudgetReservation, size: BodySize) -> HandlerResult<()> {
    require_room(app, reservation.resize(&app.body_budget, size))
}

/// Reserves the memory that a request takes besides its body.
pub fn reserve_more(call: &mut Context, bytes: usize) -> HandlerResult<()> {
    let has_room = call.body_reservation.grow(&call.state.body_budget, bytes);
    require_room(&call.state, has_room)
}

fn require_room(app: &App, has_room: bool) -> HandlerResult<()> {
    if has_room {
        return Ok(());
    }
    app.count_rejection(ErrorCode::Overloaded);
    let detail = "too many large requests are in progress; retry later";
    Err(Problem::from_code(ErrorCode::Overloaded, detail).into())
}

/// Rejects multipart, compressed and partial bodies.
fn check_unencoded(headers: &HeaderMap) -> HandlerResult<()> {
    for (name, value) in headers {
        let is = |word: &str| {
            let first = value.as_bytes().split(|byte| *byte == b';').next().unwrap_or_default();
            first.trim_ascii().eq_ignore_ascii_case(word.as_bytes())
        };
        let detail = match *name {
            header::CONTENT_TYPE if is("multipart/form-data") => {
                "multipart forms are not supported; send the file as the body, for example with curl --data-binary @FILE"
            }
            // Some clients put their character set in this header.
            header::CONTENT_ENCODING if ["", "identity", "utf-8", "utf8"].into_iter().any(is) => continue,
            header::CONTENT_ENCODING | header::TRANSFER_ENCODING if !is("chunked") => {
                "encoded bodies are not supported; send the body uncompressed, or omit this header to store it compressed"
            }
            header::CONTENT_RANGE => {
                let detail = "partial uploads are not supported; send the whole value";
                return Err(bad_header("content-range", detail));
            }
            _ => continue,
        };

        let detail = format!("{detail} {name}={value:?}");
        return Err(Problem::from_code(ErrorCode::UnsupportedMediaType, detail).into());
    }
    Ok(())
}

/// Returns the content type to store with a raw body. If the header is missing or has curl's default form type, the
/// body is text if it is UTF-8 and binary otherwise.
fn content_type(headers: &HeaderMap, body: &[u8]) -> HandlerResult<ContentType> {
    let given = headers::ascii(headers, &header::CONTENT_TYPE)?.unwrap_or_default().trim();
    let essence = given.split(';').next().unwrap_or_default().trim();
    if given.is_empty() || essence.eq_ignore_ascii_case("application/x-www-form-urlencoded") {
        return Ok(if std::str::from_utf8(body).is_ok() { ContentType::Text } else { ContentType::Binary });
    }
    if given.len() > 255 {
        return Err(bad_header("content-type", "must be at most 255 bytes"));
    }
    let (kind, subtype) = essence.split_once('/').unwrap_or_default();
    if kind.is_empty() || subtype.is_empty() || essence.contains([' ', '"', ',']) {
        return Err(bad_header("content-type", "must be a media type, such as application/json"));
    }
    Ok(stored_content_type(given, body))
}

/// Converts a media type to its stored representation.
pub fn stored_content_type(given: &str, body: &[u8]) -> ContentType {
    if given.eq_ignore_ascii_case("application/json") {
        ContentType::Json
    } else if given.eq_ignore_ascii_case(OCTET_STREAM) {
        ContentType::Binary
    } else if given.eq_ignore_ascii_case(TEXT) && std::str::from_utf8(body).is_ok() {
        ContentType::Text
    } else {
        ContentType::Other(Box::new(given.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(given: Option<&str>, body: &[u8]) -> HandlerResult<ContentType> {
        let mut headers = HeaderMap::new();
        if let Some(given) = given {
            headers.insert(header::CONTENT_TYPE, given.parse().unwrap());
        }
        content_type(&headers, body)
    }

    #[test]
    fn content_type_is_stored_or_guessed() {
        let other = |text: &str| ContentType::Other(Box::new(text.into()));
        for (given, body, expect) in [
            (None, &b"blue"[..], ContentType::Text),
            (None, b"\xff", ContentType::Binary),
            (Some("application/x-www-form-urlencoded"), b"a=b&c", ContentType::Text),
            (Some("Application/X-WWW-Form-Urlencoded; charset=x"), b"\xff", ContentType::Binary),
            (Some("application/json"), b"{}", ContentType::Json),
            (Some("application/json; charset=utf-8"), b"{}", other("application/json; charset=utf-8")),
            (Some("text/plain; charset=utf-8"), b"x", ContentType::Text),
            (Some("text/plain; charset=utf-8"), b"\xff", other("text/plain; charset=utf-8")),
            (Some("application/octet-stream"), b"x", ContentType::Binary),
            (Some("text/html"), b"<b>", other("text/html")),
        ] {
            assert_eq!(stored(given, body).unwrap(), expect, "{given:?}");
        }
        for bad in ["nonsense", "/", "a/", "text/plain, text/html", &"a/".repeat(128)] {
            assert!(stored(Some(bad), b"").is_err(), "{bad}");
        }
        assert!(stored(Some(&format!("a/{}", "b".repeat(253))), b"").is_ok());
        assert!(stored(Some(&format!("a/{}", "b".repeat(254))), b"").is_err());
    }
}
