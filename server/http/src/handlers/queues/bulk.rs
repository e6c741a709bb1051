//! Handlers that act on many messages of a queue: purge, expedite and redrive.

use std::collections::BTreeSet;

use coracle_app::resources::queue::{self as app, QUEUES, Selected};
use coracle_recipes::queue::{self, MessageId};

use super::body;
use super::messages::{MESSAGE_ID, parse_id};
use super::selector::SelectorParams;
use crate::handlers::prelude::*;
use crate::request::names;

pub fn routes() -> Routes {
    vec![
        Endpoint::post("/v1/queues/{name}/purge", purge, Object(Verb::Purge))
            .summary(
                "Delete the selected messages that were sent before this request, and are not in flight.",
            )
            .description("With `state=dead`, it keeps the dead letters that came from other queues.")
            .audited(Audit::InFile)
            .urgency(Urgency::Exempt)
            .problems(&[ErrorCode::NotImplemented]),
        Endpoint::post("/v1/queues/{name}/expedite", expedite, Object(Verb::Write))
            .summary("End the delay or retry backoff of the selected messages.")
            .description("Each keeps its ID, its deliveries and its position in its group.")
            .audited(Audit::InFile)
            .problems(&[ErrorCode::NotImplemented]),
        Endpoint::post("/v1/queues/{name}/redrive", redrive, Object(Verb::Read))
            .summary("Move the selected dead letters back to their original queues.")
            .description(
                "The path names the original queue, or a dead-letter queue whose name ends in `.dead`.",
            )
            .audited(Audit::InFile)
            .problems(&[ErrorCode::QueueNotFound]),
    ]
}

params! { struct PurgeParams {
    selector: SelectorParams,
    /// Also delete messages that are in flight.
    in_flight: bool,
}}

async fn purge(
    PathParams(name): PathParams<String>,
    QueryParams(PurgeParams { selector, in_flight }): QueryParams<PurgeParams>,
    Write(mut call, caller, ()): Write,
) -> ApiResult<api::queue::RedriveResult> {
    let mut selected = select(&mut call, &name, selector).await?;
    // Other queues may share the dead-letter queue.
    selected.filter.origin = Some(name).filter(|name| *name != selected.selector.queue);
    let done = app::purge_selected(&call.state, caller, selected, in_flight).await?;
    Ok(Reply::written(&done, &body::count(done.outcome, done.revision)))
}

params! { struct ExpediteParams {
    /// Expedite only this message. If it is not delayed, `count` is 0. Cannot be combined with other filters.
    id: Option<String> = MESSAGE_ID,
    selector: SelectorParams,
}}

async fn expedite(
    PathParams(name): PathParams<String>,
    QueryParams(ExpediteParams { id, selector }): QueryParams<ExpediteParams>,
    Write(mut call, caller, ()): Write,
) -> ApiResult<api::queue::RedriveResult> {
    let id = id.as_deref().map(parse_id).transpose()?;
    if id.is_some() && selector != SelectorParams::default() {
        return Err(bad_query("id", "cannot be combined with other filters"));
    }

    let selected = select(&mut call, &name, selector).await?;
    let done = match id {
        Some(id) => app::expedite_one(&call.state, caller, &name, id).await?,
        None => app::expedite(&call.state, caller, selected).await?,
    };
    Ok(Reply::written(&done, &body::count(done.outcome, done.revision)))
}

async fn select(call: &mut Context, name: &str, selector: SelectorParams) -> HandlerResult<Selected> {
    call.await_freshness(&QUEUES.selection(name)?, Freshness::default()).await?;
    selector.select(call, name).await
}

/// The maximum number of IDs in a request. It leaves space for the other parameters within the limit of a query.
const MAX_IDS: usize = 50;

params! { struct RedriveParams {
    /// Move only these dead letters, at most 50. The response lists those that were not moved in `skipped`. Cannot
    /// be combined with other filters, `rate` or `limit`.
    id: Vec<String> = MESSAGE_ID,
    selector: SelectorParams,
    /// Move them to this queue instead.
    to: Option<String> = name(),
    /// Maximum number of messages per second.
    rate: Option<u64> = number(1, 100_000),
    /// Maximum number of messages to move.
    limit: Option<u64> = positive(),
}}

async fn redrive(
    PathParams(name): PathParams<String>,
    QueryParams(RedriveParams { id, selector, to, rate, limit }): QueryParams<RedriveParams>,
    Write(mut call, caller, ()): Write,
) -> ApiResult<api::queue::RedriveResult> {
    let to = to.map(|to| names::object(&call.state, queue::NAME, &to));
    let to = to.transpose().map_err(|detail| bad_query("to", detail))?;
    let ids = parse_ids(&id)?;
    if !ids.is_empty() && (rate.is_some() || limit.is_some() || selector != SelectorParams::default()) {
        return Err(bad_query("id", "cannot be combined with other filters, rate or limit"));
    }

    if ids.is_empty() {
        let source = app::dead_letter_source(&call.state, &caller, &name).await?;
        let selected = Selected {
            rate,
            max: limit.unwrap_or(u64::MAX),
            ..selector.select_in(&mut call, &source).await?
        };
        let done = app::redrive(&call.state, caller, &name, to.as_deref(), selected).await?;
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
