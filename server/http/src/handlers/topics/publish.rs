//! Handler for publishing one message or a batch to a topic.

use std::collections::BTreeMap;

use coracle_app::resources::topic as app;
use coracle_recipes::topic::{NewTopicMessage, Publish};
use coracle_store::{ContentType, Value, limits};
use http::HeaderMap;

use crate::handlers::prelude::*;
use crate::handlers::queues::bounds::check_size;
use crate::handlers::shared::combined;
use crate::handlers::shared::messages::{Batch, META, Messages, is_single, own_trace};
use crate::request::body;
use crate::request::headers::header_text;

pub fn routes() -> Routes {
    vec![
        Endpoint::post("/v1/topics/{topic}/messages", publish, Permission::Send)
            .summary("Publish a message, or a batch.")
            .description("The body is the message. `Coracle-Meta-*` headers are stored with it.")
            .path_param(&super::TOPIC)
            .example_body(r#"{"items":[{"value":"first"}]}"#)
            .statuses(&[201])
            .problems(&[ErrorCode::TopicFull, ErrorCode::SeqMismatch]),
        Endpoint::post("/v1/topics/{topic}/batch", publish_batch, Permission::Send)
            .operation_id("topics.publish_batch")
            .summary("Publish several messages atomically and in order.")
            .description(
                "This is the same as `POST /v1/topics/{topic}/messages?batch=true`, with a typed body.",
            )
            .path_param(&super::TOPIC)
            .example_body(r#"{"items":[{"value":"first"}]}"#)
            .statuses(&[201])
            .problems(&[ErrorCode::TopicFull, ErrorCode::SeqMismatch]),
        combined::endpoint("/v1/topics/{topic}/combined")
            .operation_id("topics.publish_combined")
            .summary("Publish several messages independently.")
            .path_param(&super::TOPIC),
    ]
}

/// The minimum and maximum TTL of a message.
pub const TTL_MIN: Span = Span::from_millis_saturating(1_000);
pub const TTL_MAX: Span = Span::from_millis_saturating(366 * 86_400_000);

const EXPECT_LAST_SEQ: Param = param().description(
    "Publish only if this is the topic's last `seq`. 0 means that nothing has been published since the topic was created.",
);

params! { struct PublishParams {
    /// The message's key, which `max_per_key` and filters use.
    key: Option<String> = name().when(is_single),
    /// The message expires after this time.
    ttl: Option<Span> = duration(TTL_MIN, TTL_MAX).when(is_single),
    expect_last_seq: Option<u64> = EXPECT_LAST_SEQ,
    /// The body is a batch, `{"items":[..]}`, which is published atomically and in order.
    batch: bool,
}}

async fn publish(
    PathParams(name): PathParams<String>,
    QueryParams(PublishParams { key, ttl, expect_last_seq, batch }): QueryParams<PublishParams>,
    Write(call, caller, body): Write<Messages<api::PublishBatch>>,
) -> ApiResult<api::Published> {
    let messages = match body {
        Messages::One(RawValue(value, content_type), headers) => {
            vec![draft(key, ttl, headers, content_type, value)]
        }
        Messages::Batch(batch) => parse_batch(&call, batch)?,
    };
    let publish = Publish { topic: name.into(), messages, expect_last_seq };
    run(&call, caller, publish, batch).await
}

params! { struct BatchParams {
    expect_last_seq: Option<u64> = EXPECT_LAST_SEQ,
}}

async fn publish_batch(
    PathParams(name): PathParams<String>,
    QueryParams(BatchParams { expect_last_seq }): QueryParams<BatchParams>,
    Write(call, caller, JsonPayload(batch)): Write<JsonPayload<api::PublishBatch>>,
) -> ApiResult<api::Published> {
    let publish = Publish { topic: name.into(), messages: parse_batch(&call, batch)?, expect_last_seq };
    run(&call, caller, publish, true).await
}

fn parse_batch(call: &Context, batch: api::PublishBatch) -> HandlerResult<Vec<NewTopicMessage>> {
    if batch.items.is_empty() {
        return Err(bad_body("items: must not be empty"));
    }
    batch.items.into_iter().map(|item| parse_item(item, call.state.config.max_value.0)).collect()
}

async fn run(call: &Context, caller: Caller, publish: Publish, is_batch: bool) -> ApiResult<api::Published> {
    let done = app::publish(&call.state, caller, publish).await?;
    let app::PublishedRange { first, last } = done.outcome;
    let body = api::Published { first_seq: is_batch.then_some(first), seq: last, revision: done.revision.0 };
    Ok(Reply::written(&done, &body).status(StatusCode::CREATED))
}

fn parse_item(item: api::PublishItem, value_max: u64) -> HandlerResult<NewTopicMessage> {
    let api::PublishItem { key, ttl, headers, value } = item;
    let (content_type, value) = stored_value(&value, value_max)?;
    if let Some(key) = &key {
        check_name(key).map_err(|detail| bad_body(format!("key: {detail}")))?;
    }
    if ttl.is_some_and(|ttl| !(TTL_MIN..=TTL_MAX).contains(&ttl)) {
        return Err(bad_body(format!("ttl: out of range min={TTL_MIN} max={TTL_MAX}")));
    }
    check_headers(&headers)?;
    Ok(draft(key, ttl, headers, content_type, value))
}

/// Checks the size and content type of a value that was sent in JSON, and converts it to its stored form.
pub fn stored_value(value: &api::Value, max: u64) -> HandlerResult<(ContentType, Value)> {
    let api::Value { bytes, content_type, .. } = value;
    check_size("value_bytes", bytes.len(), max)?;
    if content_type.len() > limits::CONTENT_TYPE_BYTES || content_type.chars().any(char::is_control) {
        return Err(bad_body("content_type: must be at most 255 bytes, without control characters"));
    }
    Ok((body::stored_content_type(content_type, bytes), Value::from(&**bytes)))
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
    body: Value,
) -> NewTopicMessage {
    NewTopicMessage {
        trace: own_trace(&headers),
        key: key.map(Into::into),
        ttl: ttl.map(|ttl| Millis(ttl.as_millis())),
        headers: headers.into_iter().map(|(name, value)| (name.into(), value.into())).collect(),
        content_type,
        body,
        dead: None,
    }
}

impl Batch for api::PublishBatch {
    const FINGERPRINTS_HEADERS: bool = true;

    fn message_headers(headers: &HeaderMap) -> HandlerResult<BTreeMap<String, String>> {
        let mut found = BTreeMap::new();
        for (name, value) in headers {
            let Some(word) = name.as_str().strip_prefix(META) else { continue };
            let value = header_text(name, value)?;
            if !is_header(word, value) {
                let why = "the name must consist of letters, digits and dashes, and the value must not contain control \
                    characters";
                return Err(Problem::invalid("header", name.as_str(), why).into());
            }
            if found.insert(word.to_owned(), value.to_owned()).is_some() {
                return Err(Problem::invalid("header", name.as_str(), "must not be repeated").into());
            }
        }
        check_meta(&found)?;
        Ok(found)
    }
}

fn is_header(name: &str, value: &str) -> bool {
    let letter = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
    !name.is_empty() && name.bytes().all(letter) && !value.chars().any(char::is_control)
}

fn check_meta(headers: &BTreeMap<String, String>) -> HandlerResult<()> {
    let bytes: usize = headers.iter().map(|(name, value)| name.len() + value.len()).sum();
    check_size("metadata_bytes", bytes, limits::META_BYTES as u64)
}
