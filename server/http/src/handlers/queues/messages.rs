//! Handlers that list, search, read and watch a queue's messages without receiving them, and that delete a single message.

use std::ops::ControlFlow;

use coracle_api::Problem;
use coracle_app::request::objects::{self, ObjectLister};
use coracle_app::resources::queue::{self as app, MessageFilter, MessageRead, MessageSelector, QUEUES};
use coracle_recipes::queue::{self, MessageHandle, MessageId, MessageStateKind};
use coracle_recipes::{EventDescription, describe};
use coracle_store::auth::Verb;
use coracle_store::limits::VALUE_BYTES;
use coracle_store::{Event, Selection, View};
use http::StatusCode;
use serde::{Serialize, Serializer};

use super::{body, receipt};
use crate::handlers::shared::list::{ListPage, PAGE_BYTES, Pagination};
use crate::handlers::shared::{filter, watch};
use crate::request::call::{HttpCall, check_name};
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
    if watch_params.is_some() {
        filter::reject_with_watch(&call, &["id", "group", "contains", "preview"])?;
    }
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
        let scope =
            watch::HttpWatchScope::objects(selection, wanted.lister(LazyMessage::whole), event_writer);
        return watch::open(call, watch_params, scope).await;
    }
    let filter = parse_filter(&mut call)?;
    let preview = call.query.number("preview", 0..=VALUE_BYTES as u64)?;
    let preview = preview.map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
    let number = generation.map(u64::to_be_bytes).unwrap_or_default();
    let id = filter.id.map(|id| id.to_string()).unwrap_or_default();
    let mut list: Vec<&[u8]> = vec![b"messages", name.as_bytes(), word.as_bytes(), &number];
    if !filter.is_empty() {
        let group = filter.group.as_deref().unwrap_or_default();
        list.extend([
            id.as_bytes(),
            group.as_bytes(),
            filter.contains.as_ref().map_or(&[], |it| it.as_bytes()),
        ]);
    }
    let pagination = Pagination::parse(&mut call, &list)?;
    if let Some(unchanged) = pagination.prepare_read(&mut call, selection).await? {
        return Ok(unchanged);
    }
    let page = if filter.is_empty() {
        pagination.page(&call, &wanted.lister(move |handle| LazyMessage { handle, preview })).await?
    } else {
        search(&call, &pagination, &wanted, &filter, preview).await?
    };
    Ok(page.into_response())
}

fn parse_filter(call: &mut HttpCall) -> HandlerResult<MessageFilter> {
    let id = call.query.text("id")?.map(|text| parse_id(&text)).transpose()?;
    let group = call.query.text("group")?;
    group.as_deref().map(check_name).transpose().map_err(|detail| bad_query("group", detail))?;
    Ok(MessageFilter { id, group, contains: filter::contains(call)? })
}

/// Parses the value of an `id` query parameter.
pub(super) fn parse_id(text: &str) -> HandlerResult<MessageId> {
    text.parse().map_err(|()| bad_query("id", "must be a message ID, such as 812-0"))
}

/// Reads one page of the messages that match a filter.
async fn search(
    call: &HttpCall,
    pagination: &Pagination,
    selector: &MessageSelector,
    filter: &MessageFilter,
    preview: Option<usize>,
) -> HandlerResult<ListPage<LazyMessage>> {
    let after = pagination.after_name()?.map(str::to_owned);
    let (mut items, mut bytes) = (Vec::new(), 0);
    let add = |handle| {
        let message = LazyMessage { handle, preview };
        bytes += json::size(&message);
        items.push(message);
        if items.len() < pagination.limit && bytes <= PAGE_BYTES {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    };
    let end = selector.search(&call.state, filter, pagination.pinned_revision(), after, add).await;
    let end = end.map_err(|error| pagination.history_error(error))?;
    let next_cursor = pagination.next_cursor(end.revision, end.next.map(String::into_bytes));
    Ok(ListPage { items, next_cursor, revision: end.revision, scanned: Some(end.scanned) })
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
    let with_receipt = call.query.flag("with_receipt")?.unwrap_or(false);
    if let Some(revision) = call.prepare_read(selection).await? {
        return Ok(respond::not_modified(revision));
    }
    let MessageRead { item, receipt, revision } = app::read_message(&call.state, &name, id, with_receipt)?;
    let mut body = body::browsed(&item, false);
    body.message.receipt = receipt.as_ref().map(receipt::encode);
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
    let show = move |view: View<'_>, _: &str| queue::find(view, &name, id).map(LazyMessage::whole);
    let item = id.to_string();
    let message = ObjectLister { names: objects::only(item.clone()), read: show, scanned_recipe: None };
    let event_writer = move |out: &mut Vec<u8>, event: &Event| {
        describe(event).is_some_and(|it| it.item.as_ref() == Some(&item)) && write_event(out, event, None)
    };
    watch::HttpWatchScope::objects(selection, message, Box::new(event_writer))
}

/// A message that is decoded only during serialization, after the state lock has been released.
struct LazyMessage {
    handle: MessageHandle,
    /// The maximum number of bytes of the value to include.
    preview: Option<usize>,
}

impl LazyMessage {
    fn whole(handle: MessageHandle) -> Self {
        Self { handle, preview: None }
    }
}

impl Serialize for LazyMessage {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let details = self.handle.preview(self.preview.unwrap_or(usize::MAX));
        body::browsed(&details, self.preview.is_some()).serialize(serializer)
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
