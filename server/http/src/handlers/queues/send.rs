//! Handler for sending to a queue: one message as the raw body, or a batch as JSON.

use std::collections::BTreeMap;

use coracle_api::{HoldFrame, Span, queue as wire};
use coracle_app::AppReply;
use coracle_app::auth::UsageKind;
use coracle_app::resources::queue::{self as app, AwaitedItem, HoldItemResult, ReleasedItem, SentMessage};
use coracle_recipes::queue::{
    Header, MAX_HEADERS, MAX_SEND_BATCH, Message, OwnItemState, Receipt, Send, Sent,
};
use coracle_store::{Attach, Millis, Value, limits};
use http::{HeaderMap, StatusCode, header};

use super::{duration_range, receipt};
use crate::handlers::keys::escape_key;
use crate::handlers::shared::holds;
use crate::message::Response;
use crate::request::call::{HttpCall, check_name, header_text};
use crate::request::lifetime::{SessionLifetime, parse_lifetime, ttl_range};
use crate::request::names::NAME_SEGMENT;
use crate::request::{body, query};
use crate::response::frame::FrameBuffer;
use crate::response::problem::{HandlerResult, HttpError, bad_body, bad_query, too_large};
use crate::response::respond;
use crate::response::wire as ids;

/// Prefix of the HTTP headers that carry a message's headers.
pub const META: &str = "coracle-meta-";

/// `POST /v1/queues/{q}/messages`
pub async fn send(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    if call.query.flag("batch")?.unwrap_or(false) {
        return Box::pin(send_many(call, name)).await;
    }
    let priority = call.query.number("priority", 0..=9)?.and_then(|priority| u8::try_from(priority).ok());
    let named = |call: &mut HttpCall, what: &'static str| match call.query.text(what)? {
        Some(text) => {
            check_name(&text).map_err(|detail| bad_query(what, detail))?;
            Ok::<_, HttpError>(Some(text.into()))
        }
        None => Ok(None),
    };
    let (group, dedup_id, item) =
        (named(&mut call, "group")?, named(&mut call, "dedup_id")?, named(&mut call, "id")?);
    let delay = call.query.span("delay", duration_range(Millis(0)))?.unwrap_or_default();
    let lives = message_lifetime(&mut call, &name).await?;
    let MessageLifetime { ttl, session: SessionLifetime { attach, private, hold } } = lives;
    let prepared = hold.map(|hold| holds::prepare(&mut call, hold)).transpose()?;
    let wait = call.wait()?.filter(|wait| !wait.is_zero());
    if wait.is_some() && prepared.is_some() && call.query.has(&["wait"]) {
        return Err(bad_query(
            "wait",
            "cannot be combined with hold, because the stream reports the release",
        ));
    }
    let bytes = call.read_value().await?;
    let message = Message {
        content_type: body::content_type(&call.headers, &bytes)?,
        value: Value::from(&*bytes),
        priority: priority.unwrap_or(0),
        group,
        delay: Millis(delay.as_millis()),
        ttl: ttl.map(|ttl| Millis(ttl.as_millis())),
        dedup_id,
        headers: meta(&call.headers)?,
        item,
    };
    let caller = call.write_caller(&bytes)?;
    let wanted = Send { queue: name.as_str().into(), messages: vec![message], attach };
    if let Some(prepared) = prepared {
        let holds::PreparedHold { hold, client: reader, slot: place } = prepared;
        let done = Box::pin(app::hold_item(&call.state, caller, hold, place, wanted)).await?;
        let (revision, replayed) = (done.revision, done.replayed);
        return Ok(match done.outcome {
            HoldItemResult::Held(stream) => {
                holds::response(reader, revision, *stream, |frames, item| released(frames, &item))
            }
            HoldItemResult::NotHeld(outcome) => {
                sent_response(&name, &AppReply { revision, replayed, outcome })
            }
        });
    }
    if let Some(wait) = wait {
        // Check the wait limit first, because the item would stay in the queue if this failed after the send.
        call.auth.count_usage(&call.state, UsageKind::Wait)?;
        let deferred = Box::pin(app::send_and_wait(&call.state, caller, wait, wanted)).await?;
        return Ok(respond::from_deferred(deferred, move |done| awaited_response(&name, &done)));
    }
    Ok(sent_response(&name, &app::send_one(&call.state, caller, private, wanted).await?))
}

/// Builds the response to a send: 201, or 200 for a duplicate.
fn sent_response(queue: &str, done: &AppReply<SentMessage>) -> Response {
    let SentMessage { sent, valid_for } = &done.outcome;
    let status = if sent.duplicate { StatusCode::OK } else { StatusCode::CREATED };
    let body = wire::Sent { valid_for: *valid_for, ..sent_one(sent, done.revision.0) };
    with_location(respond::write_result(done, status, &body), queue, &sent.id.to_string())
}

/// Builds the response to a send that waited. It is 201 with the item's ordinal if the item's turn has come, and 202 if
/// its generation is still filling or other items are ahead. To keep waiting, the client reads the item with `GET` or
/// repeats the request with its `Idempotency-Key`.
fn awaited_response(queue: &str, done: &AppReply<AwaitedItem>) -> Response {
    let AwaitedItem { sent, sent_at, own } = &done.outcome;
    let mut body = sent_one(sent, sent_at.0);
    let status = match own {
        Some(OwnItemState::Released { generation, ordinal, size, delivery, turn }) => {
            (body.generation, body.ordinal, body.size) = (Some(*generation), Some(*ordinal), Some(*size));
            body.receipt = turn.then(|| receipt::encode(&Receipt { id: sent.id, delivery: *delivery }));
            if *turn { StatusCode::CREATED } else { StatusCode::ACCEPTED }
        }
        Some(OwnItemState::Filling { generation, .. }) => {
            body.generation = Some(*generation);
            StatusCode::ACCEPTED
        }
        Some(OwnItemState::Gone) | None => {
            let (revision, replayed, sent) = (done.revision, done.replayed, *sent);
            return sent_response(
                queue,
                &AppReply { revision, replayed, outcome: SentMessage { sent, valid_for: None } },
            );
        }
    };
    respond::write_result(done, status, &body)
}

/// Writes the frame for an item whose generation was released.
fn released(frames: &mut FrameBuffer, item: &ReleasedItem) {
    let ReleasedItem { id, generation, ordinal, size, receipt } = *item;
    let (id, receipt) = (id.to_string(), receipt.as_ref().map(receipt::encode));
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

/// Adds a `Location` header that points to the message.
fn with_location(mut response: Response, queue: &str, id: &str) -> Response {
    let queue = escape_key(queue.as_bytes()).replace('/', "%2F");
    if let Ok(location) = format!("/v1/queues/{queue}/messages/{id}").try_into() {
        response.headers_mut().insert(header::LOCATION, location);
    }
    response
}

async fn send_many(mut call: HttpCall, name: String) -> HandlerResult {
    // In a barrier queue, the items are withdrawn if this session ends.
    let attach = call.optional_session("session")?.map_or(Attach::None, Attach::Session);
    let (many, bytes) = call.json::<wire::SendMany>().await?;
    if many.items.is_empty() {
        return Err(bad_body("items: must not be empty"));
    }
    if many.items.len() > MAX_SEND_BATCH {
        return Err(too_large("send_messages", MAX_SEND_BATCH as u64, Some(many.items.len() as u64)));
    }
    let most = call.state.config.max_value.0;
    let messages =
        many.items.into_iter().map(|item| parse_item(item, most)).collect::<HandlerResult<Vec<_>>>()?;
    let caller = call.write_caller(&bytes)?;
    let sent = app::send(&call.state, caller, Send { queue: name.into(), messages, attach }).await?;
    let item = |sent: &Sent| wire::SentItem {
        id: sent.id.to_string(),
        duplicate: sent.duplicate,
        generation: sent.generation,
    };
    let body = wire::SentMany { items: sent.outcome.iter().map(item).collect(), revision: sent.revision.0 };
    Ok(respond::write_result(&sent, StatusCode::CREATED, &body))
}

fn parse_item(item: wire::Send, most: u64) -> HandlerResult<Message> {
    let wire::Send { value, group, priority, delay, ttl, dedup_id, id, headers } = item;
    if value.bytes.len() as u64 > most {
        return Err(too_large("value_bytes", most, Some(value.bytes.len() as u64)));
    }
    for (what, name) in [("group", &group), ("dedup_id", &dedup_id), ("id", &id)] {
        if let Some(name) = name {
            check_name(name).map_err(|detail| bad_body(format!("{what}: {detail}")))?;
        }
    }
    let within = |what: &str, span: Option<Span>, least: u64| match span {
        Some(span) if !duration_range(Millis(least)).contains(&span) => {
            let range = duration_range(Millis(least));
            Err(bad_body(format!(
                "{what}: the duration is out of range min={} max={}",
                range.start(),
                range.end()
            )))
        }
        span => Ok(span.map(|span| Millis(span.as_millis()))),
    };
    if priority.is_some_and(|priority| priority > 9) {
        return Err(bad_body("priority: must be an integer min=0 max=9"));
    }
    Ok(Message {
        content_type: body::stored_content_type(&value.content_type, &value.bytes),
        value: Value::from(&*value.bytes),
        priority: priority.unwrap_or(0),
        group: group.map(Into::into),
        delay: within("delay", delay, 0)?.unwrap_or(Millis(0)),
        ttl: within("ttl", ttl, 1)?,
        dedup_id: dedup_id.map(Into::into),
        headers: check_headers(headers)?,
        item: id.map(Into::into),
    })
}

/// The lifetime parameters of a message.
struct MessageLifetime {
    /// The message's TTL or, in a barrier queue, that of its private session. The state machine decides which applies.
    ttl: Option<Span>,
    session: SessionLifetime,
}

/// Parses `session=ID`, `ttl=1h` or `hold=true`.
async fn message_lifetime(call: &mut HttpCall, queue: &str) -> HandlerResult<MessageLifetime> {
    let none = || SessionLifetime { attach: Attach::None, private: None, hold: None };
    if call.query.has(&["session", "hold", "on_disconnect"]) {
        return Ok(MessageLifetime { ttl: None, session: parse_lifetime(call)?.unwrap_or_else(none) });
    }
    let ttl = call.query.span("ttl", duration_range(Millis(1)))?;
    if let Some(ttl) = ttl.filter(|ttl| !ttl_range().contains(ttl))
        && app::is_barrier(&call.state, &call.plain_caller(), queue).await?
    {
        query::span("ttl", &ttl.to_string(), &ttl_range())?;
    }
    let private = ttl.map(|ttl| SessionLifetime::private(call, ttl, None));
    Ok(MessageLifetime { ttl, session: private.unwrap_or_else(none) })
}

/// Collects the `Coracle-Meta-*` headers, with their names in lower case.
fn meta(headers: &HeaderMap) -> HandlerResult<Vec<Header>> {
    let mut found = BTreeMap::new();
    for (name, value) in headers {
        let Some(word) = name.as_str().strip_prefix(META) else { continue };
        let value = header_text(name, value)?;
        // Join repeated headers with commas, as a proxy would.
        let joined = found.get(word).map_or_else(|| value.to_owned(), |first| format!("{first}, {value}"));
        found.insert(word.to_owned(), joined);
    }
    check_headers(found)
}

/// Checks the number and total size of a message's headers.
pub fn check_headers(headers: BTreeMap<String, String>) -> HandlerResult<Vec<Header>> {
    let bytes: usize = headers.iter().map(|(name, value)| name.len() + value.len()).sum();
    if headers.len() > MAX_HEADERS {
        return Err(too_large("message_headers", MAX_HEADERS as u64, Some(headers.len() as u64)));
    }
    if bytes > limits::META_BYTES {
        return Err(too_large("metadata_bytes", limits::META_BYTES as u64, Some(bytes as u64)));
    }
    Ok(headers.into_iter().map(|(name, value)| Header { name: name.into(), value: value.into() }).collect())
}
