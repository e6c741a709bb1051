//! Handler for `/v1/history`, which lists past events.

use coracle_api::Instant;
use coracle_app::calendar::log_time;
use coracle_app::request::body_budget::Packer;
use coracle_app::resources::history::{self as app, EventPosition, HistoryPage, HistoryQuery};
use http::StatusCode;

use super::{FilterParams, nonempty_text, word_list};
use crate::handlers::shared::list::{ITEMS_DEFAULT, ITEMS_MAX};
use crate::request::call::HttpCall;
use crate::response::cursor::{self, ListCursor};
use crate::response::event::{self, EventValues};
use crate::response::problem::{HandlerResult, bad_query};
use crate::response::{frame, json, respond};
use crate::routes::openapi::events::operations;

/// `GET /v1/history`
pub async fn list(mut call: HttpCall) -> HandlerResult {
    let params = FilterParams::parse(&mut call)?;
    let ops = word_list(&mut call, "op", "operation", &operations())?;
    let (item, author) = (nonempty_text(&mut call, "item")?, nonempty_text(&mut call, "principal")?);
    let limit = call.query.number("limit", 1..=ITEMS_MAX)?.unwrap_or(ITEMS_DEFAULT);
    let until = call.query.text("until")?.map(|text| Instant::parse_input(&text));
    let until = until.transpose().map_err(|cause| bad_query("until", cause))?.map(log_time);
    let until_text = until.map(|until| until.0.to_string());
    let (families, op_list) = (params.families.join(","), ops.join(","));
    let optional = [&params.name, &item, &author].map(|it| it.as_deref().unwrap_or_default());
    let parts = ["/v1/history", &families, &op_list, &params.prefix]
        .into_iter()
        .chain(optional)
        .chain(until_text.as_deref());
    let list = cursor::list_hash(&parts.map(str::as_bytes).collect::<Vec<_>>());
    let before = call.query.text("cursor")?.map(|text| decode_cursor(&text, list)).transpose()?;
    let mut freshness = call.freshness()?;
    freshness.min_revision = freshness.min_revision.max(before.map(|before| before.revision));
    call.query.finish()?;
    let filter = params.authorize(&mut call).await?;
    call.await_freshness(&filter.selection(), freshness).await?;
    let item = item.map(|item| match (&params.families[..], &params.name) {
        ([family], Some(name)) => {
            call.state.part_name(family, (&call.state.object_name(family, name), &item))
        }
        _ => item,
    });
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let query = HistoryQuery { filter, item, ops, author, before, until, limit };
    let page = app::list(&call.state, &call.plain_caller().principal, &query).await?;
    Ok(respond::json_packed(StatusCode::OK, page.revision, body(&page, list)))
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

/// Serializes a page as a [`coracle_api::History`].
fn body(page: &HistoryPage, list: u64) -> Packer {
    let mut body = Packer::with_capacity(128 + 192 * page.events.len());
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
    body
}
