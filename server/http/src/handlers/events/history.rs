//! Handler for `/v1/history`, which lists past events.

use coracle_api::Instant;
use coracle_app::calendar::log_time;
use coracle_app::request::body_budget::Packer;
use coracle_app::resources::history::{self as app, EventPosition, HistoryPage, HistoryQuery};

use super::{FilterParams, NOT_EMPTY, word_list};
use crate::handlers::prelude::*;
use crate::handlers::shared::list::{CURSOR, LIMIT};
use crate::response::cursor::{self, ListCursor};
use crate::response::event::{self, EventValues};
use crate::response::event_kinds::operations;
use crate::response::{frame, json};

pub fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/history", list, Authenticated)
            .summary("List past events, newest first.")
            .description(
                "Events have the `size` of a stored value instead of the value. Each request searches a \
                 bounded part of the history, so a page can be short or empty and still have a \
                 `next_cursor`.",
            )
            .problems(&[ErrorCode::Compacted]),
    ]
}

params! { struct HistoryParams {
    filter: FilterParams,
    /// Include only events of this message, instance, member or subscription. A queue's `sent` and `removed` events also
    /// match by the message's group or deduplication ID.
    item: Option<String> = NOT_EMPTY.example("web-1"),
    /// Include only these operations, separated by commas.
    op: Option<String> = PARSED.example("put"),
    /// Include only changes that this user or token made.
    principal: Option<String> = NOT_EMPTY.example("user:ann"),
    /// Start with the events at or before this time, in RFC 3339 with a UTC offset. Defaults to now.
    until: Option<String> = PARSED.example("2100-01-01T03:12:00Z"),
    limit: usize = LIMIT,
    cursor: Option<String> = CURSOR,
    freshness: Freshness,
}}

/// Text whose parser has a better message for an empty value.
const PARSED: Param = NOT_EMPTY.check(|_| Ok(()));

async fn list(QueryParams(params): QueryParams<HistoryParams>, mut call: Call) -> ApiResult<api::History> {
    let HistoryParams { filter: params, item, op, principal: author, until, limit, cursor, mut freshness } =
        params;
    let selected = params.families()?;
    let ops = word_list(op.as_deref(), "op", "operation", &operations())?;
    let until = until.map(|text| Instant::parse_input(&text));
    let until = until.transpose().map_err(|cause| bad_query("until", cause))?.map(log_time);
    let until_text = until.map(|until| until.0.to_string());
    let families = selected.join(",");
    let op_list = ops.join(",");
    let optional = [&params.name, &item, &author].map(|it| it.as_deref().unwrap_or_default());
    let parts = ["/v1/history", &families, &op_list, &params.prefix]
        .into_iter()
        .chain(optional)
        .chain(until_text.as_deref());
    let list = cursor::list_hash(&parts.map(str::as_bytes).collect::<Vec<_>>());
    let before = cursor.map(|text| decode_cursor(&text, list)).transpose()?;
    freshness.min_revision = freshness.min_revision.max(before.map(|before| before.revision));
    let filter = params.authorize(&mut call).await?;
    call.await_freshness(&filter.selection(), freshness).await?;
    let item = item.map(|item| match (&selected[..], &params.name) {
        ([family], Some(name)) => {
            call.state.part_name(family, (&call.state.object_name(family, name), &item))
        }
        _ => item,
    });

    let query = HistoryQuery { filter, item, ops, author, before, until, limit };
    let caller = call.plain_caller();
    let read = || app::list(&call.state, &caller.principal, &query);
    let page = call.state.read_with_room(read, response_bytes).await?;
    Ok(reply(&page, list))
}

fn encode_cursor(EventPosition { revision, index }: EventPosition, list: u64) -> String {
    ListCursor { revision, list, last: (index as u64).to_be_bytes().to_vec() }.encode()
}

fn decode_cursor(text: &str, list: u64) -> HandlerResult<EventPosition> {
    let ListCursor { revision, last, .. } = ListCursor::decode(text, list)?;
    let index =
        last.try_into().map_err(|_| bad_query("cursor", "the cursor does not belong to this list"))?;
    Ok(EventPosition { revision, index: usize::try_from(u64::from_be_bytes(index)).unwrap_or(usize::MAX) })
}

fn response_bytes(page: &HistoryPage) -> usize {
    128 + 192 * page.events.len()
}

fn reply(page: &HistoryPage, list: u64) -> Reply<api::History> {
    let mut body = Packer::with_capacity(response_bytes(page));
    body.buffer().extend_from_slice(b"{\"items\":[");
    for (number, (change, index)) in page.events.iter().enumerate() {
        let out = body.buffer();
        if number > 0 {
            out.push(b',');
        }
        // The page has no internal events, which would not be written.
        event::any_event_with(out, &change.events[*index], EventValues::SizeOnly);
        event::add_details(out, &page.attribution, change, *index);
        out.pop();
        json::number_field(out, "revision", change.revision.0);
        json::field(out, "time");
        frame::time(out, change.time);
        out.push(b'}');
    }

    let out = body.buffer();
    out.push(b']');
    if let Some(next) = page.next {
        json::field(out, "next_cursor");
        json::string(out, &encode_cursor(next, list));
    }
    json::number_field(out, "revision", page.revision.0);
    json::number_field(out, "compact_revision", page.compact_revision.0);
    if let Some(since) = page.since {
        json::field(out, "since");
        frame::time(out, since);
    }
    json::number_field(out, "scanned", page.scanned as u64);
    out.push(b'}');
    Reply::hand_packed(page.revision, body.finish())
}
