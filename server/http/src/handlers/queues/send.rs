//! Handler for sending to a queue: one message as the raw body, or a batch as JSON.

use std::collections::BTreeMap;

use coracle_api::ErrorCode::{MessageNotFound, QueueFull, QueueKindMismatch, SessionExpired};
use coracle_api::queue::SentOneOrMany;
use coracle_api::{HoldFrame, queue as wire};
use coracle_app::auth::UsageKind;
use coracle_app::resources::queue::{self as app, AwaitedItem, HoldItemResult, ReleasedItem, SentMessage};
use coracle_recipes::queue::{
    Header, MAX_DURATION, MAX_HEADERS, MAX_SEND_BATCH, Message, OwnItemState, Receipt, Send, Sent,
};
use coracle_store::{Attach, Value, limits};
use http::HeaderMap;

use super::bounds::{check_size, checked_duration};
use super::{duration_from, receipt};
use crate::handlers::keys::escape_key;
use crate::handlers::prelude::*;
use crate::handlers::shared::combined;
use crate::handlers::shared::holds::{self, PreparedHold};
use crate::handlers::shared::messages::{Batch, META, Messages, is_single, own_trace};
use crate::request::headers::header_text;
use crate::request::lifetime::{TTL_MAX, TTL_MIN};
use crate::request::{body, query};
use crate::response::frame::FrameBuffer;
use crate::response::wire as ids;

pub fn routes() -> Routes {
    vec![
        Endpoint::post("/v1/queues/{name}/messages", send, Permission::Send)
            .summary("Send the body as a message.")
            .description(
                "With `wait` in a barrier queue with `delivery=self`, 202 means that the item was added \
                 but its turn has not come.",
            )
            .example_body(r#"{"items":[{"value":"hello"}]}"#)
            .statuses(&[201])
            .responds_with::<wire::Sent>(200)
            .responds_with::<wire::Sent>(202)
            .problems(&[QueueFull, QueueKindMismatch, SessionExpired, MessageNotFound]),
        Endpoint::post("/v1/queues/{name}/batch", send_batch, Permission::Send)
            .operation_id("queues.send_batch")
            .summary("Send several messages atomically and in order.")
            .description(
                "This is the same as `POST /v1/queues/{name}/messages?batch=true`, with a typed body.",
            )
            .example_body(r#"{"items":[{"value":"hello","dedup_id":"order-7"}]}"#)
            .statuses(&[201])
            .problems(&[QueueFull, QueueKindMismatch, SessionExpired, MessageNotFound]),
        combined::endpoint("/v1/queues/{name}/combined")
            .operation_id("queues.send_combined")
            .summary("Send several messages independently."),
    ]
}

const GENERATION: Param = positive().problems(&[ErrorCode::GenerationMismatch]).description(
    "In a barrier queue, the only generation that the item may enter, which makes an item with an `id` safe to \
     resend. Read it from the queue's `filling`.",
);
const REPLACE: Param = param().description(
    "Replace the undelivered message with the same `dedup_id`, if there is one. The new message is never a duplicate.",
);

params! {
    struct SendParams {
        message: MessageParams = param().when(is_single),
        /// In a barrier queue, withdraw the item if this session ends before the release.
        session: Option<SessionId> = param().when(|input| !is_single(input)),
        lifetime: Lifetime = param().when(is_single),
        /// The body is a batch, `{"items":[..]}`, which is added atomically and in order.
        _batch: bool = param().named("batch"),
        wait: Option<Span> = WAIT.when(is_single),
        options: SendOptions,
    }

    struct BatchParams {
        /// In a barrier queue, withdraw the items if this session ends before the release.
        session: Option<SessionId>,
        generation: Option<u64> = GENERATION,
        replace: bool = REPLACE,
    }

    struct SendOptions {
        generation: Option<u64> = GENERATION,
        replace: bool = REPLACE.requires("dedup_id=order-7"),
    }

    struct MessageParams {
        /// In a queue of kind `priority`, messages with a higher priority are delivered first.
        priority: u8 = number(0, 9).or(0),
        /// The message group. By default, one message of a group is in flight at a time.
        group: Option<Box<str>> = name(),
        /// Do not deliver the message before this much time has passed.
        delay: Option<Millis> = duration_from(Millis(0)),
        /// The message expires after this time. In a barrier queue, the item is instead attached to a private session
        /// with this TTL.
        ttl: Option<String> =
            duration_from(Millis(0)).when(|it| !it.query.has(&["session", "hold", "on_disconnect"])).example("1h"),
        /// A message with the same ID is a duplicate within the queue's `dedup_window` or, with `dedup=while_waiting`,
        /// until the first is delivered.
        dedup_id: Option<Box<str>> = name(),
        /// The producer's ID for an item in a barrier queue, which counts once per generation.
        id: Option<Box<str>> = name(),
    }
}

impl SendOptions {
    fn request(self, queue: &str, messages: Vec<Message>, attach: Attach) -> HandlerResult<Send> {
        if self.replace && messages.iter().any(|message| message.dedup_id.is_none()) {
            return Err(bad_query("replace", "requires a dedup_id, which names the message to replace"));
        }
        let Self { generation, replace } = self;
        Ok(Send { queue: queue.into(), messages, attach, generation, replaces: replace.then_some(true) })
    }
}

async fn send(
    PathParams(name): PathParams<String>,
    QueryParams(params): QueryParams<SendParams>,
    Write(call, caller, body): Write<Messages<wire::SendMany>>,
) -> ApiResult<SentOneOrMany> {
    let (RawValue(value, content_type), trace, headers) = match body {
        Messages::One(value, headers) => (value, own_trace(&headers), check_headers(headers)?),
        Messages::Batch(many) => {
            let sent = Box::pin(send_many(&call, caller, name, params.session, params.options, many)).await?;
            return Ok(sent.widen(SentOneOrMany::Many));
        }
    };

    let MessageParams { priority, group, delay, ttl, dedup_id, id: item } = params.message;
    let ttl = match ttl {
        Some(ttl) => Some(Box::pin(message_ttl(&call, &name, &ttl)).await?),
        None => None,
    };
    // The state machine decides whether the TTL is the message's or, in a barrier queue, that of a private session.
    let Lifetime { attach, private, hold } =
        ttl.map_or(params.lifetime, |ttl| Lifetime::private(&call, ttl, None));
    let prepared = holds::prepare(&call, hold)?;

    let wait = params.wait.filter(|wait| !wait.is_zero());
    if wait.is_some() && prepared.is_some() && call.query.has(&["wait"]) {
        let detail = "cannot be combined with hold, because the stream reports the release";
        return Err(bad_query("wait", detail));
    }

    let delay = delay.unwrap_or_default();
    let ttl = ttl.map(|ttl| Millis(ttl.as_millis()));
    let message =
        Message { value, content_type, priority, group, delay, ttl, dedup_id, headers, item, trace };
    let wanted = params.options.request(&name, vec![message], attach)?;

    if let Some(prepared) = prepared {
        return Box::pin(send_held(&call, caller, &name, prepared, wanted)).await;
    }
    if let Some(wait) = wait {
        // Check the wait limit first, because the item would stay in the queue if this failed after the send.
        call.auth.count_usage(&call.state, UsageKind::Wait)?;
        let deferred = Box::pin(app::send_and_wait(&call.state, caller, wait, wanted)).await?;
        return Ok(
            Reply::deferred(deferred, move |done| awaited_response(&name, &done)).widen(SentOneOrMany::One)
        );
    }
    Ok(sent_response(&name, &app::send_one(&call.state, caller, private, wanted).await?)
        .widen(SentOneOrMany::One))
}

/// Sends an item, and opens the stream that reports its release if the queue holds it.
async fn send_held(
    call: &Context,
    caller: Caller,
    name: &str,
    prepared: PreparedHold,
    wanted: Send,
) -> ApiResult<SentOneOrMany> {
    let AppReply { revision, replayed, outcome } =
        app::hold_item(&call.state, caller, prepared.hold, prepared.slot, wanted).await?;
    Ok(match outcome {
        HoldItemResult::Held(stream) => {
            holds::response(prepared.client, revision, *stream, |frames, item| released(frames, &item)).into()
        }
        HoldItemResult::NotHeld(outcome) => {
            sent_response(name, &AppReply { revision, replayed, outcome }).widen(SentOneOrMany::One)
        }
    })
}

async fn send_batch(
    PathParams(name): PathParams<String>,
    QueryParams(BatchParams { session, generation, replace }): QueryParams<BatchParams>,
    Write(call, caller, JsonPayload(many)): Write<JsonPayload<wire::SendMany>>,
) -> ApiResult<wire::SentMany> {
    send_many(&call, caller, name, session, SendOptions { generation, replace }, many).await
}

/// Builds the response to a send: 201, or 200 for a duplicate.
fn sent_response(queue: &str, done: &AppReply<SentMessage>) -> Reply<wire::Sent> {
    let SentMessage { sent, valid_for } = &done.outcome;
    let body = wire::Sent { valid_for: *valid_for, ..sent_one(sent, done.revision.0) };
    let location =
        format!("/v1/queues/{}/messages/{}", escape_key(queue.as_bytes()).replace('/', "%2F"), sent.id);
    Reply::written(done, &body).created_if(!sent.duplicate).header(header::LOCATION, Some(location))
}

/// Builds the response to a send that waited. It is 201 with the item's ordinal if the item's turn has come, and 202 if
/// its generation is still filling or other items are ahead. To keep waiting, the client reads the item with `GET` or
/// repeats the request with its `Idempotency-Key`.
fn awaited_response(queue: &str, done: &AppReply<AwaitedItem>) -> Reply<wire::Sent> {
    let AwaitedItem { sent, sent_at, own } = &done.outcome;
    let mut body = sent_one(sent, sent_at.0);
    let status = match own {
        Some(OwnItemState::Released { generation, ordinal, size, delivery, turn }) => {
            body.generation = Some(*generation);
            body.ordinal = Some(*ordinal);
            body.size = Some(*size);
            body.receipt = turn.then(|| receipt::encode(&Receipt { id: sent.id, delivery: *delivery }));
            if *turn { StatusCode::CREATED } else { StatusCode::ACCEPTED }
        }
        Some(OwnItemState::Filling { generation, .. }) => {
            body.generation = Some(*generation);
            StatusCode::ACCEPTED
        }
        Some(OwnItemState::Gone) | None => {
            let outcome = SentMessage { sent: *sent, valid_for: None };
            return sent_response(
                queue,
                &AppReply { revision: done.revision, replayed: done.replayed, outcome },
            );
        }
    };
    Reply::written(done, &body).status(status)
}

/// Writes the frame for an item whose generation was released.
fn released(frames: &mut FrameBuffer, item: &ReleasedItem) {
    let ReleasedItem { id, generation, ordinal, size, receipt } = *item;
    let id = id.to_string();
    let receipt = receipt.as_ref().map(receipt::encode);
    frames.object("released", &HoldFrame::Released { id, generation, ordinal, size, receipt });
}

fn sent_one(sent: &Sent, revision: u64) -> wire::Sent {
    wire::Sent {
        id: sent.id.to_string(),
        revision,
        duplicate: sent.duplicate,
        generation: sent.generation,
        ordinal: None,
        size: None,
        receipt: None,
        session: sent.session.map(ids::session),
        valid_for: None,
    }
}

async fn send_many(
    call: &Context,
    caller: Caller,
    name: String,
    session: Option<SessionId>,
    options: SendOptions,
    many: wire::SendMany,
) -> ApiResult<wire::SentMany> {
    // In a barrier queue, the items are withdrawn if this session ends.
    let attach = session.map_or(Attach::None, Attach::Session);
    if many.items.is_empty() {
        return Err(bad_body("items: must not be empty"));
    }
    check_size("send_messages", many.items.len(), MAX_SEND_BATCH as u64)?;

    let most = call.state.config.max_value.0;
    let messages =
        many.items.into_iter().map(|item| parse_item(item, most)).collect::<HandlerResult<Vec<_>>>()?;
    let sent = app::send(&call.state, caller, options.request(&name, messages, attach)?).await?;

    let item = |sent: &Sent| wire::SentItem {
        id: sent.id.to_string(),
        duplicate: sent.duplicate,
        generation: sent.generation,
    };
    let body = wire::SentMany { items: sent.outcome.iter().map(item).collect(), revision: sent.revision.0 };
    Ok(Reply::written(&sent, &body).status(StatusCode::CREATED))
}

fn parse_item(item: wire::Send, most: u64) -> HandlerResult<Message> {
    let wire::Send { value, group, priority, delay, ttl, dedup_id, id, headers } = item;
    check_size("value_bytes", value.bytes.len(), most)?;
    for (what, name) in [("group", &group), ("dedup_id", &dedup_id), ("id", &id)] {
        if let Some(name) = name {
            check_name(name).map_err(|detail| bad_body(format!("{what}: {detail}")))?;
        }
    }
    if priority.is_some_and(|priority| priority > 9) {
        return Err(bad_body("priority: must be an integer min=0 max=9"));
    }

    Ok(Message {
        content_type: body::stored_content_type(&value.content_type, &value.bytes),
        value: Value::from(&*value.bytes),
        priority: priority.unwrap_or(0),
        group: group.map(Into::into),
        delay: checked_duration("delay", delay, 0..=MAX_DURATION.0)?.unwrap_or(Millis(0)),
        ttl: checked_duration("ttl", ttl, 1..=MAX_DURATION.0)?,
        dedup_id: dedup_id.map(Into::into),
        trace: own_trace(&headers),
        headers: check_headers(headers)?,
        item: id.map(Into::into),
    })
}

/// Parses `ttl`, which in a barrier queue must also suit a session.
async fn message_ttl(call: &Context, queue: &str, text: &str) -> HandlerResult<Span> {
    let ttl = query::span("ttl", text, &(ids::span(Millis(1))..=ids::span(MAX_DURATION)))?;
    match query::span("ttl", text, &(TTL_MIN..=TTL_MAX)) {
        Err(error) if app::is_barrier(&call.state, &call.plain_caller(), queue).await? => Err(error),
        _ => Ok(ttl),
    }
}

impl Batch for wire::SendMany {
    const FINGERPRINTS_HEADERS: bool = false;

    fn message_headers(headers: &HeaderMap) -> HandlerResult<BTreeMap<String, String>> {
        let mut found = BTreeMap::new();
        for (name, value) in headers {
            let Some(word) = name.as_str().strip_prefix(META) else { continue };
            let value = header_text(name, value)?;
            // Join repeated headers with commas, as a proxy would.
            let joined =
                found.get(word).map_or_else(|| value.to_owned(), |first| format!("{first}, {value}"));
            found.insert(word.to_owned(), joined);
        }
        Ok(found)
    }
}

/// Checks the number and total size of a message's headers.
pub fn check_headers(headers: BTreeMap<String, String>) -> HandlerResult<Vec<Header>> {
    let bytes: usize = headers.iter().map(|(name, value)| name.len() + value.len()).sum();
    check_size("message_headers", headers.len(), MAX_HEADERS as u64)?;
    check_size("metadata_bytes", bytes, limits::META_BYTES as u64)?;
    Ok(headers.into_iter().map(|(name, value)| Header { name: name.into(), value: value.into() }).collect())
}
