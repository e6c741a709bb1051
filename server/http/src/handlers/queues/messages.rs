//! Handlers that list, count, read and watch a queue's messages without receiving them, and that delete a single message.

use std::ops::ControlFlow;

use coracle_app::request::objects::{self, ObjectLister};
use coracle_app::resources::queue::{
    self as app, MessageFilter, MessageRead, MessageSelector, QUEUES, Selected,
};
use coracle_recipes::queue::{self, MessageHandle, MessageId, MessageStateKind};
use coracle_recipes::{EventDescription, describe};
use coracle_store::limits::VALUE_BYTES;
use coracle_store::{Event, Selection, View};
use serde::{Serialize, Serializer};

use super::selector::{SelectorParams, StateParam};
use super::{body, receipt};
use crate::endpoint::operation::documented_as;
use crate::handlers::prelude::*;
use crate::handlers::shared::list::{CURSOR, ListPage, PAGE_BYTES, PageParams, Pagination};
use crate::handlers::shared::watch;
use crate::response::cursor::{self, ListCursor};
use crate::response::{frame, json};

pub fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/queues/{name}/messages", messages, Object(Verb::Read))
            .summary("List messages without receiving them.")
            .description(
                "A page with a filter other than `state` examines at most 10,000 messages or 8 MiB, so it \
                 can be empty and still have `next_cursor`. These filters and `preview` cannot be combined \
                 with `watch`. In a watch with `state`, events report that a message `entered` or `left` \
                 that state.",
            )
            .with_values()
            .watches::<api::queue::Message>(),
        Endpoint::get("/v1/queues/{name}/count", count, Object(Verb::Read))
            .summary("Count the selected messages, and name their largest groups.")
            .description("One request examines at most 10,000 messages or 8 MiB. Add the counts of all parts."),
        Endpoint::get("/v1/queues/{name}/messages/{id}", message, Object(Verb::Read))
            .summary("Get one message without receiving it.")
            .with_values()
            .watches::<api::queue::Message>()
            .problems(&[ErrorCode::MessageNotFound]),
        Endpoint::delete("/v1/queues/{name}/messages/{id}", remove, Object(Verb::Purge))
            .summary("Delete one message, in any state.")
            .audited(Audit::InFile)
            .problems(&[ErrorCode::MessageNotFound]),
        Endpoint::delete("/v1/queues/{name}/messages", cancel, Object(Verb::Write))
            .summary("Cancel the waiting messages with a deduplication ID.")
            .description(
                "This includes messages that wait for a retry. If `remaining` is 0, no message with this ID will run. \
                 After a cancellation, the next send with the ID is a new message. To delete all messages, use `purge`.",
            )
            .operation_id("queues.messages.cancel")
            .problems(&[ErrorCode::QueueKindMismatch]),
    ]
}

pub(super) const MESSAGE_ID: Param = pattern("^[0-9]+-[0-9]+$").named("id").example("812-0");

params! { struct MessagesParams {
    selector: SelectorParams,
    /// Include only the items of this generation of a barrier queue, in order.
    generation: Option<u64> = positive(),
    /// Include only the message with this ID, or the dead letter that had it in its original queue.
    id: Option<String> = MESSAGE_ID.not_for_watch(),
    /// Return at most this many bytes of each value, and its full size as `value_size`.
    preview: Option<usize> = number(0, VALUE_BYTES as u64).not_for_watch(),
    page: PageParams = UNLESS_WATCH,
    mode: ReadOrWatch,
}}

async fn messages(
    PathParams(name): PathParams<String>,
    QueryParams(params): QueryParams<MessagesParams>,
    mut call: Call,
) -> ApiResult<api::ResultPage<LazyMessage>> {
    let MessagesParams { selector, generation, id, preview, page, mode } = params;
    if selector.state.is_some() && generation.is_some() {
        return Err(bad_query("generation", "cannot be combined with state"));
    }
    let list = format!("{selector:?}{generation:?}{id:?}");

    // The queue's settings name its dead-letter queue, and decide whether its ready messages can be watched.
    let is_dead = selector.state == Some(StateParam::Dead);
    if is_dead || mode.watch.is_some() {
        let freshness = mode.watch.as_ref().map_or(mode.read.freshness, |watch| watch.stream.freshness);
        call.await_freshness(&QUEUES.selection(&name)?, freshness).await?;
    }
    let Selected { selector: wanted, filter, .. } = selector.select(&mut call, &name).await?;
    let wanted = MessageSelector { generation, ..wanted };
    let state = wanted.state;

    let selection = QUEUES.selection(&wanted.queue)?;
    if let Some(watch) = mode.watch {
        wanted.check_watchable(&call.state)?;
        let event_writer: watch::EventWriter = if is_dead {
            Box::new(write_dead_letter_event)
        } else {
            Box::new(move |out, event| write_event(out, event, state))
        };
        let scope =
            watch::HttpWatchScope::objects(selection, wanted.lister(LazyMessage::whole), event_writer);
        return watch::open(call, watch, scope).await.map(Reply::from);
    }

    let filter = MessageFilter { id: id.as_deref().map(parse_id).transpose()?, ..filter };
    let pagination = Pagination::new(page, &[b"messages", name.as_bytes(), list.as_bytes()])?;
    if let Some(unchanged) = pagination.prepare_read(&mut call, selection, mode.read).await? {
        return Ok(unchanged.into());
    }

    let page = if filter.is_empty() {
        pagination.page(&call, &wanted.lister(move |handle| LazyMessage { handle, preview })).await?
    } else {
        search(&call, &pagination, &wanted, &filter, preview).await?
    };
    Ok(page.reply())
}

params! { struct CountParams {
    selector: SelectorParams,
    cursor: Option<String> = CURSOR,
    freshness: Freshness,
}}

async fn count(
    PathParams(name): PathParams<String>,
    QueryParams(CountParams { selector, cursor, mut freshness }): QueryParams<CountParams>,
    mut call: Call,
) -> ApiResult<api::queue::MessageCount> {
    let list = cursor::list_hash(&[b"count", name.as_bytes(), format!("{selector:?}").as_bytes()]);
    let cursor = cursor.map(|text| ListCursor::decode(&text, list)).transpose()?;
    let began = cursor.as_ref().map(|cursor| cursor.revision);
    freshness.min_revision = freshness.min_revision.max(began);
    call.await_freshness(&QUEUES.selection(&name)?, freshness).await?;

    let Selected { selector, mut filter, .. } = selector.select(&mut call, &name).await?;
    let now = call.state.revision();
    let revision = *filter.until.insert(began.or(filter.until).map_or(now, |until| until.min(now)));
    let after = cursor.map(|cursor| String::from_utf8_lossy(&cursor.last).into_owned());

    let (mut body, next) = selector.count(&call.state, &filter, after).await?;
    body.revision = revision.0;
    body.next_cursor = next.map(|last| ListCursor { revision, list, last: last.into_bytes() }.encode());
    Ok(Reply::read(now, &body))
}

/// Parses the value of an `id` query parameter.
pub(super) fn parse_id(text: &str) -> HandlerResult<MessageId> {
    text.parse().map_err(|()| bad_query("id", "must be a message ID, such as 812-0"))
}

/// Reads one page of the messages that match a filter.
async fn search(
    call: &Context,
    pagination: &Pagination,
    selector: &MessageSelector,
    filter: &MessageFilter,
    preview: Option<usize>,
) -> HandlerResult<ListPage<LazyMessage>> {
    let after = pagination.after_name()?.map(str::to_owned);

    let mut items = Vec::new();
    let mut bytes = 0;
    let add = |handle, _| {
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
    call.state.await_room(bytes).await?;

    let next_cursor = pagination.next_cursor(end.revision, end.next.map(String::into_bytes));
    Ok(ListPage { items, next_cursor, revision: end.revision, scanned: Some(end.scanned) })
}

impl FromPath for (String, MessageId) {
    const PARAMS: &[Param] = &[MESSAGE_ID.description("The message's ID.")];

    fn from_path(call: &Context) -> HandlerResult<Self> {
        let invalid = |()| Problem::invalid("path", "id", "must be a message ID, such as 812-0");
        Ok((call.name(0)?, call.path_param(1).parse().map_err(invalid)?))
    }
}

params! { struct MessageParams {
    /// Include the receipt of the current delivery, with which an operator can `nack` one that hangs. Not for a
    /// watch.
    with_receipt: bool = UNLESS_WATCH,
    mode: ReadOrWatch,
}}

/// The schema of the released type also has the fields that its successor has added.
#[derive(Serialize)]
#[serde(transparent)]
struct BrowsedMessage(api::queue::MessageInfo);

documented_as!(BrowsedMessage, api::queue::Message);

async fn message(
    PathParams((name, id)): PathParams<(String, MessageId)>,
    QueryParams(MessageParams { with_receipt, mode }): QueryParams<MessageParams>,
    mut call: Call,
) -> ApiResult<BrowsedMessage> {
    let selection = QUEUES.selection(&name)?;
    if let Some(watch) = mode.watch {
        return watch::open(call, watch, message_scope(selection, name, id)).await.map(Reply::from);
    }

    if let Some(unchanged) = call.prepare_read(selection, mode.read).await? {
        return Ok(unchanged.into());
    }
    let MessageRead { item, receipt, revision } = app::read_message(&call.state, &name, id, with_receipt)?;
    let mut body = body::browsed(&item, false);
    body.message.receipt = receipt.as_ref().map(receipt::encode);
    Ok(Reply::read(revision, &BrowsedMessage(body)))
}

async fn remove(
    PathParams((name, id)): PathParams<(String, MessageId)>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::Deleted> {
    Ok(Reply::deleted(&app::remove(&call.state, caller, &name, id).await?))
}

params! { struct CancelParams {
    /// The `dedup_id` with which the message was sent.
    dedup_id: String = name(),
}}

async fn cancel(
    PathParams(name): PathParams<String>,
    QueryParams(params): QueryParams<CancelParams>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::DeleteResult> {
    let done = app::cancel(&call.state, caller, &name, &params.dedup_id).await?;

    let mut body = api::DeleteResult::default();
    body.deleted = done.outcome.removed;
    body.remaining = Some(done.outcome.remaining);
    body.revision = done.revision.0;
    Ok(Reply::written(&done, &body))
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
        BrowsedMessage(body::browsed(&details, self.preview.is_some())).serialize(serializer)
    }
}

documented_as!(LazyMessage, BrowsedMessage);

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
        if let Some(value) = queue::sent_value(event)
            && let Some(record) = event.record.as_deref()
        {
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
