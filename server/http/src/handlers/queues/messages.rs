//! Handlers that list, read and watch a queue's messages without receiving them, and that delete a single message.

use coracle_api::Problem;
use coracle_app::request::objects::{self, ObjectLister};
use coracle_app::resources::queue::{self as app, MessageRead, MessageSelector, QUEUES};
use coracle_recipes::queue::{self, MessageHandle, MessageId, MessageStateKind};
use coracle_recipes::{EventDescription, describe};
use coracle_store::auth::Verb;
use coracle_store::{Event, Selection, View};
use http::StatusCode;
use serde::{Serialize, Serializer};

use super::{body, receipt};
use crate::handlers::shared::list::Pagination;
use crate::handlers::shared::watch;
use crate::request::call::HttpCall;
use crate::request::names::NAME_SEGMENT;
use crate::response::problem::{HandlerResult, HttpError, bad_query};
use crate::response::{frame, json, respond};

/// Index of the ID segment in `/v1/queues/{name}/messages/{id}`.
const ID_SEGMENT: usize = 4;

const STATES: [(&str, Option<MessageStateKind>); 6] = [
    ("ready", Some(MessageStateKind::Ready)),
    ("blocked", Some(MessageStateKind::Blocked)),
    ("delayed", Some(MessageStateKind::Delayed)),
    ("in_flight", Some(MessageStateKind::InFlight)),
    ("held", Some(MessageStateKind::Held)),
    // Selects all messages of the dead-letter queue.
    ("dead", None),
];

/// `GET /v1/queues/{q}/messages`
pub async fn messages(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let words = STATES.map(|(word, state)| (word, (word, state)));
    let requested = call.query.one_of("state", &words)?;
    let generation = call.query.number("generation", 1..=u64::MAX)?;
    if requested.is_some() && generation.is_some() {
        return Err(bad_query("generation", "cannot be combined with state"));
    }
    let (word, state) = requested.unwrap_or_default();
    let watch_params = watch::parse_if_requested(&mut call)?;
    let queue = if word == "dead" {
        app::dead_letters(&call.state, &call.plain_caller(), &name).await?
    } else {
        name.clone()
    };
    call.require(|| Verb::Read.on(coracle_recipes::auth::object(queue::RESOURCE_TYPE, &queue))).await?;
    let wanted = MessageSelector { queue, state, generation };
    let selection = QUEUES.selection(&wanted.queue)?;
    if let Some(watch_params) = watch_params {
        wanted.check_watchable(&call.state, &call.plain_caller()).await?;
        let event_writer: watch::EventWriter = if word == "dead" {
            Box::new(write_dead_letter_event)
        } else {
            Box::new(move |out, event| write_event(out, event, state))
        };
        let scope = watch::HttpWatchScope::objects(selection, wanted.lister(LazyMessage), event_writer);
        return watch::open(call, watch_params, scope).await;
    }
    let number = generation.map(u64::to_be_bytes).unwrap_or_default();
    let pagination = Pagination::parse(&mut call, &[b"messages", name.as_bytes(), word.as_bytes(), &number])?;
    if let Some(unchanged) = pagination.prepare_read(&mut call, selection).await? {
        return Ok(unchanged);
    }
    Ok(pagination.page(&call, &wanted.lister(LazyMessage)).await?.into_response())
}

fn id(call: &HttpCall) -> HandlerResult<MessageId> {
    let raw = call.uri.path().split('/').nth(ID_SEGMENT + 1).unwrap_or_default();
    raw.parse()
        .map_err(|()| HttpError::from(Problem::invalid("path", "id", "must be a message ID, such as 812-0")))
}

/// `GET /v1/queues/{q}/messages/{id}`
pub async fn message(mut call: HttpCall) -> HandlerResult {
    let (name, id) = (call.name(NAME_SEGMENT)?, id(&call)?);
    let selection = QUEUES.selection(&name)?;
    if let Some(watch_params) = watch::parse_if_requested(&mut call)? {
        return watch::open(call, watch_params, message_scope(selection, name, id)).await;
    }
    if let Some(revision) = call.prepare_read(selection).await? {
        return Ok(respond::not_modified(revision));
    }
    let MessageRead { item, receipt, revision } = app::read_message(&call.state, &name, id)?;
    let mut body = body::item(&item);
    body.receipt = receipt.as_ref().map(receipt::encode);
    Ok(respond::json(StatusCode::OK, revision, &body))
}

/// `DELETE /v1/queues/{q}/messages/{id}`
pub async fn remove(mut call: HttpCall) -> HandlerResult {
    let (name, id) = (call.name(NAME_SEGMENT)?, id(&call)?);
    let caller = call.write_caller_no_body().await?;
    let done = app::remove(&call.state, caller, &name, id).await?;
    Ok(respond::write_result(&done, StatusCode::OK, &body::deleted(&done)))
}

/// Builds the watch scope for one message, whose events report what happens to it.
fn message_scope(selection: Selection, name: String, id: MessageId) -> watch::HttpWatchScope {
    let show = move |view: View<'_>, _: &str| queue::find(view, &name, id).map(LazyMessage);
    let item = id.to_string();
    let message = ObjectLister { names: objects::only(item.clone()), read: show, scanned_recipe: None };
    let event_writer = move |out: &mut Vec<u8>, event: &Event| {
        describe(event).is_some_and(|it| it.item.as_ref() == Some(&item)) && write_event(out, event, None)
    };
    watch::HttpWatchScope::objects(selection, message, Box::new(event_writer))
}

/// A message that is decoded only during serialization, after the state lock has been released.
struct LazyMessage(MessageHandle);

impl Serialize for LazyMessage {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        body::item(&self.0.read()).serialize(serializer)
    }
}

/// Appends an event of the dead-letter queue. `sent` is followed by `entered` and `removed` by `left`, as in watches of
/// other states.
fn write_dead_letter_event(out: &mut Vec<u8>, event: &Event) -> bool {
    if !write_event(out, event, None) {
        return false;
    }
    let Some(described) = describe(event) else { return true };
    let op = match described.op {
        "sent" => "entered",
        "removed" => "left",
        _ => return true,
    };
    out.push(b',');
    frame::named_event(out, event, &EventDescription { op, ..described });
    true
}

/// Appends a message event. Without `state`, every event is written, and that of a new message includes its value. With
/// `state`, only the events of messages that enter or leave it are written.
fn write_event(out: &mut Vec<u8>, event: &Event, state: Option<MessageStateKind>) -> bool {
    let Some(state) = state else {
        if !queue::is_message_event(event) || !frame::any_event(out, event) {
            return false;
        }
        if let (Some(value), Some(record)) = (queue::sent_value(event), event.record.as_deref()) {
            out.pop();
            json::typed_value_fields(out, value.as_bytes(), &record.content_type);
            out.push(b'}');
        }
        return true;
    };
    match queue::state_transition(event) {
        Some((described, of)) if of == state => {
            frame::named_event(out, event, &described);
            true
        }
        _ => false,
    }
}
