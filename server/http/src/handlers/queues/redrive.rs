//! Handler that moves dead letters back to their queues.

use std::collections::BTreeSet;

use coracle_app::resources::queue::{self as app, RedriveRequest};
use coracle_recipes::queue::{self, MessageId};
use http::StatusCode;

use super::body;
use super::messages::parse_id;
use crate::request::call::HttpCall;
use crate::request::names::{self, NAME_SEGMENT};
use crate::response::problem::{HandlerResult, bad_query};
use crate::response::respond;

/// The maximum number of IDs in a request. It leaves space for the other parameters within the limit of a query.
const MAX_IDS: usize = 50;

/// `POST /v1/queues/{q}/redrive`: requeues all dead letters, or only those named by `id`.
pub async fn redrive(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let to = call.query.text("to")?.map(|to| names::object(&call.state, queue::NAME, &to));
    let to = to.transpose().map_err(|detail| bad_query("to", detail))?;
    let rate = call.query.number("rate", 1..=100_000)?;
    let limit = call.query.number("limit", 1..=u64::MAX)?;
    let ids = parse_ids(&mut call)?;
    if !ids.is_empty() && (rate.is_some() || limit.is_some()) {
        return Err(bad_query("id", "cannot be combined with rate or limit"));
    }
    let caller = call.write_caller_no_body().await?;
    if ids.is_empty() {
        let max = limit.unwrap_or(u64::MAX);
        let redrive = RedriveRequest { queue: name.into(), to: to.map(Into::into), rate, max };
        let done = app::redrive(&call.state, caller, redrive).await?;
        return Ok(respond::write_result(&done, StatusCode::OK, &body::count(&done)));
    }
    let done = app::redrive_ids(&call.state, caller, &name, to.as_deref(), ids).await?;
    Ok(respond::write_result(&done, StatusCode::OK, &body::redriven(&done)))
}

/// Parses all `id` parameters. An empty one is an error, so that an unset shell variable does not redrive everything.
fn parse_ids(call: &mut HttpCall) -> HandlerResult<BTreeSet<MessageId>> {
    let texts = call.query.texts("id")?;
    if texts.len() > MAX_IDS {
        let detail = format!("too many IDs; send several requests count={} max={MAX_IDS}", texts.len());
        return Err(bad_query("id", detail));
    }
    texts.iter().map(|text| parse_id(text)).collect()
}
