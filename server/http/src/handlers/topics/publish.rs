//! Handler for publishing one message or a batch to a topic.

use std::collections::BTreeMap;

use coracle_api::{self as api, Problem, Span};
use coracle_app::resources::topic as app;
use coracle_recipes::topic::{NewTopicMessage, Publish};
use coracle_store::{ContentType, Millis, Value, limits};
use http::{HeaderMap, StatusCode};

use crate::request::body;
use crate::request::call::{HttpCall, check_name, header_text};
use crate::request::names::NAME_SEGMENT;
use crate::response::problem::{HandlerResult, bad_body, bad_query, too_large};
use crate::response::respond;

/// The minimum and maximum TTL of a message.
pub const TTL_MIN: Span = Span::from_millis_saturating(1_000);
pub const TTL_MAX: Span = Span::from_millis_saturating(366 * 86_400_000);
/// Prefix of the HTTP headers that carry a message's headers.
const META: &str = "coracle-meta-";

/// `POST /v1/topics/{t}/messages`
pub async fn publish(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let batch = call.query.flag("batch")?.unwrap_or(false);
    let expect_last_seq = call.query.number("expect_last_seq", 0..=u64::MAX)?;
    let (messages, bytes) =
        if batch { parse_batch(&mut call).await? } else { parse_single(&mut call).await? };
    if messages.is_empty() {
        return Err(bad_body("items: must not be empty"));
    }
    let caller = call.write_caller(&bytes)?;
    let publish = Publish { topic: name.into(), messages, expect_last_seq };
    let done = app::publish(&call.state, caller, publish).await?;
    let app::PublishedRange { first, last } = done.outcome;
    let body = api::Published { first_seq: batch.then_some(first), seq: last, revision: done.revision.0 };
    Ok(respond::write_result(&done, StatusCode::CREATED, &body))
}

/// Parses a request whose body is the message. Also returns the body and headers as bytes, for the idempotency
/// fingerprint.
async fn parse_single(call: &mut HttpCall) -> HandlerResult<(Vec<NewTopicMessage>, Vec<u8>)> {
    let key = call.query.text("key")?;
    let ttl = call.query.span("ttl", TTL_MIN..=TTL_MAX)?;
    let headers = meta(&call.headers)?;
    let value = call.read_value().await?;
    let content_type = body::content_type(&call.headers, &value)?;
    let mut bytes = value.to_vec();
    for (name, value) in &headers {
        bytes.extend(format!("\n{name}: {value}").into_bytes());
    }
    if let Some(key) = &key {
        check_name(key).map_err(|detail| bad_query("key", detail))?;
    }
    Ok((vec![draft(key, ttl, headers, content_type, &value)], bytes))
}

/// Parses a request whose body is a JSON batch.
async fn parse_batch(call: &mut HttpCall) -> HandlerResult<(Vec<NewTopicMessage>, Vec<u8>)> {
    let (batch, bytes) = call.json::<api::PublishBatch>().await?;
    let max = usize::try_from(call.state.config.max_value.0).unwrap_or(usize::MAX);
    let messages =
        batch.items.into_iter().map(|item| parse_item(item, max)).collect::<HandlerResult<Vec<_>>>()?;
    Ok((messages, bytes.to_vec()))
}

fn parse_item(item: api::PublishItem, value_max: usize) -> HandlerResult<NewTopicMessage> {
    let api::PublishItem { key, ttl, headers, value } = item;
    if value.bytes.len() > value_max {
        return Err(too_large("value_bytes", value_max as u64, Some(value.bytes.len() as u64)));
    }
    if value.content_type.len() > limits::CONTENT_TYPE_BYTES
        || value.content_type.chars().any(char::is_control)
    {
        return Err(bad_body("content_type: must be at most 255 bytes, without control characters"));
    }
    if let Some(key) = &key {
        check_name(key).map_err(|detail| bad_body(format!("key: {detail}")))?;
    }
    if ttl.is_some_and(|ttl| !(TTL_MIN..=TTL_MAX).contains(&ttl)) {
        return Err(bad_body(format!("ttl: out of range min={TTL_MIN} max={TTL_MAX}")));
    }
    check_headers(&headers)?;
    let content_type = body::stored_content_type(&value.content_type, &value.bytes);
    Ok(draft(key, ttl, headers, content_type, &value.bytes))
}

/// Validates message headers that were sent in JSON.
pub fn check_headers(headers: &BTreeMap<String, String>) -> HandlerResult<()> {
    if headers.iter().any(|(name, value)| !is_header(name, value)) {
        return Err(bad_body(
            "headers: names must consist of lowercase letters, digits and dashes, and values must not contain control characters",
        ));
    }
    check_meta(headers)
}

pub fn draft(
    key: Option<String>,
    ttl: Option<Span>,
    headers: BTreeMap<String, String>,
    content_type: ContentType,
    body: &[u8],
) -> NewTopicMessage {
    NewTopicMessage {
        key: key.map(Into::into),
        ttl: ttl.map(|ttl| Millis(ttl.as_millis())),
        headers: headers.into_iter().map(|(name, value)| (name.into(), value.into())).collect(),
        content_type,
        body: Value::from(body),
        dead: None,
    }
}

/// Collects the `Coracle-Meta-*` headers, with that prefix removed.
fn meta(headers: &HeaderMap) -> HandlerResult<BTreeMap<String, String>> {
    let mut found = BTreeMap::new();
    for (name, value) in headers {
        let Some(word) = name.as_str().strip_prefix(META) else { continue };
        let value = header_text(name, value)?;
        if !is_header(word, value) {
            return Err(Problem::invalid("header", name.as_str(), "the name must consist of letters, digits and dashes, and the value must not contain control characters").into());
        }
        if found.insert(word.to_owned(), value.to_owned()).is_some() {
            return Err(Problem::invalid("header", name.as_str(), "must not be repeated").into());
        }
    }
    check_meta(&found)?;
    Ok(found)
}

fn is_header(name: &str, value: &str) -> bool {
    let letter = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
    !name.is_empty() && name.bytes().all(letter) && !value.chars().any(char::is_control)
}

fn check_meta(headers: &BTreeMap<String, String>) -> HandlerResult<()> {
    let bytes: usize = headers.iter().map(|(name, value)| name.len() + value.len()).sum();
    if bytes > limits::META_BYTES {
        return Err(too_large("metadata_bytes", limits::META_BYTES as u64, Some(bytes as u64)));
    }
    Ok(())
}
