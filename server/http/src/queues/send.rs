//! Handler for sending to a queue: one message as the raw body, or a batch as JSON.

use std::collections::BTreeMap;

use coracle_api::{HoldFrame, Span, queue as wire};
use coracle_app::Done;
use coracle_app::access::Counted;
use coracle_app::queue::{self as app, Awaited, HeldOrNot, Released, SentOne};
use coracle_recipes::queue::{BATCH, HEADERS, Header, Message, Own, Receipt, Send, Sent};
use coracle_store::{Attach, Millis, Value, limits};
use http::{HeaderMap, StatusCode, header};

use super::{receipt, spans};
use crate::ask::call::{Call, check_name, utf8};
use crate::ask::ephemeral::{Ephemeral, ephemeral, ttl_range};
use crate::ask::{body, query};
use crate::door::message::Response;
use crate::forms::holds;
use crate::forms::objects::NAME;
use crate::keys::escape_key;
use crate::say::frame::Frames;
use crate::say::problem::{Answer, Refused, bad_body, bad_query, too_large};
use crate::say::respond;
use crate::say::wire as ids;

/// Prefix of the HTTP headers that carry a message's headers.
pub const META: &str = "coracle-meta-";

/// `POST /v1/queues/{q}/messages`
pub async fn send(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    if call.query.flag("batch")?.unwrap_or(false) {
        return Box::pin(send_many(call, name)).await;
    }
    let priority = call.query.number("priority", 0..=9)?.and_then(|priority| u8::try_from(priority).ok());
    let named = |call: &mut Call, what: &'static str| match call.query.text(what)? {
        Some(text) => {
            check_name(&text).map_err(|detail| bad_query(what, detail))?;
            Ok::<_, Refused>(Some(text.into()))
        }
        None => Ok(None),
    };
    let (group, dedup_id, item) =
        (named(&mut call, "group")?, named(&mut call, "dedup_id")?, named(&mut call, "id")?);
    let delay = call.query.span("delay", spans(Millis(0)))?.unwrap_or_default();
    let lives = lives_with(&mut call, &name).await?;
    let Lives { ttl, ephemeral: Ephemeral { attach, private, hold } } = lives;
    let opening = hold.map(|hold| holds::opening(&mut call, hold)).transpose()?;
    let wait = call.wait()?.filter(|wait| !wait.is_zero());
    if wait.is_some() && opening.is_some() && call.query.has(&["wait"]) {
        return Err(bad_query(
            "wait",
            "cannot be combined with hold, because the stream reports the release",
        ));
    }
    let bytes = call.value().await?;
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
    let caller = call.caller(&bytes)?;
    let wanted = Send { queue: name.as_str().into(), messages: vec![message], attach };
    if let Some(opening) = opening {
        let holds::Opening { hold, reader, place } = opening;
        let done = Box::pin(app::hold_item(&call.edge, caller, hold, place, wanted)).await?;
        let (revision, replayed) = (done.revision, done.replayed);
        return Ok(match done.outcome {
            HeldOrNot::Held(stream) => {
                holds::response(reader, revision, *stream, |frames, item| released(frames, &item))
            }
            HeldOrNot::Not(outcome) => answer(&name, &Done { revision, replayed, outcome }),
        });
    }
    if let Some(wait) = wait {
        // Check the wait limit first, because the item would stay in the queue if this failed after the send.
        call.pass.count(&call.edge, Counted::Wait)?;
        let soon = Box::pin(app::send_and_wait(&call.edge, caller, wait, wanted)).await?;
        return Ok(respond::soon(soon, move |done| awaited(&name, &done)));
    }
    Ok(answer(&name, &app::send_one(&call.edge, caller, private, wanted).await?))
}

/// Builds the response to a send: 201, or 200 for a duplicate.
fn answer(queue: &str, done: &Done<SentOne>) -> Response {
    let SentOne { sent, valid_for } = &done.outcome;
    let status = if sent.duplicate { StatusCode::OK } else { StatusCode::CREATED };
    let body = wire::Sent { valid_for: *valid_for, ..sent_one(sent, done.revision.0) };
    located(respond::done(done, status, &body), queue, &sent.id.to_string())
}

/// Builds the response to a send that waited. It is 201 with the item's ordinal if the item's turn has come, and 202 if
/// its generation is still filling or other items are ahead. To keep waiting, the client reads the item with `GET` or
/// repeats the request with its `Idempotency-Key`.
fn awaited(queue: &str, done: &Done<Awaited>) -> Response {
    let Awaited { sent, sent_at, own } = &done.outcome;
    let mut body = sent_one(sent, sent_at.0);
    let status = match own {
        Some(Own::Released { generation, ordinal, size, delivery, turn }) => {
            (body.generation, body.ordinal, body.size) = (Some(*generation), Some(*ordinal), Some(*size));
            body.receipt = turn.then(|| receipt::text(&Receipt { id: sent.id, delivery: *delivery }));
            if *turn { StatusCode::CREATED } else { StatusCode::ACCEPTED }
        }
        Some(Own::Filling(generation, _)) => {
            body.generation = Some(*generation);
            StatusCode::ACCEPTED
        }
        Some(Own::Gone) | None => {
            let (revision, replayed, sent) = (done.revision, done.replayed, *sent);
            return answer(queue, &Done { revision, replayed, outcome: SentOne { sent, valid_for: None } });
        }
    };
    respond::done(done, status, &body)
}

/// Writes the frame for an item whose generation was released.
fn released(frames: &mut Frames, item: &Released) {
    let Released { id, generation, ordinal, size, receipt } = *item;
    let (id, receipt) = (id.to_string(), receipt.as_ref().map(receipt::text));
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
fn located(mut response: Response, queue: &str, id: &str) -> Response {
    let queue = escape_key(queue.as_bytes()).replace('/', "%2F");
    if let Ok(location) = format!("/v1/queues/{queue}/messages/{id}").try_into() {
        response.headers_mut().insert(header::LOCATION, location);
    }
    response
}

async fn send_many(mut call: Call, name: String) -> Answer {
    // In a barrier queue, the items are withdrawn if this session ends.
    let attach = call.optional_session("session")?.map_or(Attach::None, Attach::Session);
    let (many, bytes) = call.json::<wire::SendMany>().await?;
    if many.items.is_empty() {
        return Err(bad_body("items: must not be empty"));
    }
    if many.items.len() > BATCH {
        return Err(too_large("send_messages", BATCH as u64, Some(many.items.len() as u64)));
    }
    let most = call.edge.config.max_value.0;
    let messages = many.items.into_iter().map(|item| one(item, most)).collect::<Answer<Vec<_>>>()?;
    let caller = call.caller(&bytes)?;
    let sent = app::send(&call.edge, caller, Send { queue: name.into(), messages, attach }).await?;
    let item = |sent: &Sent| wire::SentItem {
        id: sent.id.to_string(),
        duplicate: sent.duplicate,
        generation: sent.generation,
    };
    let body = wire::SentMany { items: sent.outcome.iter().map(item).collect(), revision: sent.revision.0 };
    Ok(respond::done(&sent, StatusCode::CREATED, &body))
}

fn one(item: wire::Send, most: u64) -> Answer<Message> {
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
        Some(span) if !spans(Millis(least)).contains(&span) => {
            let range = spans(Millis(least));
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
        content_type: body::named(&value.content_type, &value.bytes),
        value: Value::from(&*value.bytes),
        priority: priority.unwrap_or(0),
        group: group.map(Into::into),
        delay: within("delay", delay, 0)?.unwrap_or(Millis(0)),
        ttl: within("ttl", ttl, 1)?,
        dedup_id: dedup_id.map(Into::into),
        headers: checked(headers)?,
        item: id.map(Into::into),
    })
}

/// The lifetime parameters of a message.
struct Lives {
    /// The message's TTL or, in a barrier queue, that of its private session. The state machine decides which applies.
    ttl: Option<Span>,
    ephemeral: Ephemeral,
}

/// Parses `session=ID`, `ttl=1h` or `hold=true`.
async fn lives_with(call: &mut Call, queue: &str) -> Answer<Lives> {
    let none = || Ephemeral { attach: Attach::None, private: None, hold: None };
    if call.query.has(&["session", "hold", "on_disconnect"]) {
        return Ok(Lives { ttl: None, ephemeral: ephemeral(call)?.unwrap_or_else(none) });
    }
    let ttl = call.query.span("ttl", spans(Millis(1)))?;
    if let Some(ttl) = ttl.filter(|ttl| !ttl_range().contains(ttl))
        && app::is_barrier(&call.edge, &call.plain(), queue).await?
    {
        query::span("ttl", &ttl.to_string(), &ttl_range())?;
    }
    let private = ttl.map(|ttl| Ephemeral::private(call, ttl, None));
    Ok(Lives { ttl, ephemeral: private.unwrap_or_else(none) })
}

/// Collects the `Coracle-Meta-*` headers, with their names in lower case.
fn meta(headers: &HeaderMap) -> Answer<Vec<Header>> {
    let mut found = BTreeMap::new();
    for (name, value) in headers {
        let Some(word) = name.as_str().strip_prefix(META) else { continue };
        let value = utf8(name, value)?;
        // Join repeated headers with commas, as a proxy would.
        let joined = found.get(word).map_or_else(|| value.to_owned(), |first| format!("{first}, {value}"));
        found.insert(word.to_owned(), joined);
    }
    checked(found)
}

/// Checks the number and total size of a message's headers.
pub fn checked(headers: BTreeMap<String, String>) -> Answer<Vec<Header>> {
    let bytes: usize = headers.iter().map(|(name, value)| name.len() + value.len()).sum();
    if headers.len() > HEADERS {
        return Err(too_large("message_headers", HEADERS as u64, Some(headers.len() as u64)));
    }
    if bytes > limits::META_BYTES {
        return Err(too_large("metadata_bytes", limits::META_BYTES as u64, Some(bytes as u64)));
    }
    Ok(headers.into_iter().map(|(name, value)| Header { name: name.into(), value: value.into() }).collect())
}
