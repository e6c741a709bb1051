//! Handler that moves dead letters back to their queues.

use std::collections::BTreeSet;

use coracle_app::resources::queue::{self as app, RedriveRequest};
use coracle_recipes::queue::{self, MessageId};

use super::body;
use super::messages::{MESSAGE_ID, parse_id};
use crate::handlers::prelude::*;
use crate::request::names;

pub fn routes() -> Routes {
    vec![
        Endpoint::post("/v1/queues/{name}/redrive", redrive, Object(Verb::Read))
            .summary("Move dead letters back to their original queues.")
            .description(
                "The path names the original queue, or a dead-letter queue whose name ends in `.dead`.",
            )
            .audited(Audit::InFile)
            .problems(&[ErrorCode::QueueNotFound]),
    ]
}

/// The maximum number of IDs in a request. It leaves space for the other parameters within the limit of a query.
const MAX_IDS: usize = 50;

params! { struct RedriveParams {
    /// Move only these dead letters, at most 50. The response lists those that were not moved in `skipped`. Cannot
    /// be combined with `rate` or `limit`.
    id: Vec<String> = MESSAGE_ID,
    /// Move them to this queue instead.
    to: Option<String> = name(),
    /// Maximum number of messages per second.
    rate: Option<u64> = number(1, 100_000),
    /// Maximum number of messages to move.
    limit: Option<u64> = positive(),
}}

async fn redrive(
    PathParams(name): PathParams<String>,
    QueryParams(RedriveParams { id, to, rate, limit }): QueryParams<RedriveParams>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::queue::RedriveResult> {
    let to = to.map(|to| names::object(&call.state, queue::NAME, &to));
    let to = to.transpose().map_err(|detail| bad_query("to", detail))?;
    let ids = parse_ids(&id)?;
    if !ids.is_empty() && (rate.is_some() || limit.is_some()) {
        return Err(bad_query("id", "cannot be combined with rate or limit"));
    }

    if ids.is_empty() {
        let max = limit.unwrap_or(u64::MAX);
        let redrive = RedriveRequest { queue: name.into(), to: to.map(Into::into), rate, max };
        let done = app::redrive(&call.state, caller, redrive).await?;
        return Ok(Reply::written(&done, &body::count(done.outcome, done.revision)));
    }

    let done = app::redrive_ids(&call.state, caller, &name, to.as_deref(), ids).await?;
    Ok(Reply::written(&done, &body::redriven(&done)))
}

/// Parses all `id` parameters. An empty one is an error, so that an unset shell variable does not redrive everything.
fn parse_ids(texts: &[String]) -> HandlerResult<BTreeSet<MessageId>> {
    if texts.len() > MAX_IDS {
        let detail = format!("too many IDs; send several requests count={} max={MAX_IDS}", texts.len());
        return Err(bad_query("id", detail));
    }
    texts.iter().map(|text| parse_id(text)).collect()
}
