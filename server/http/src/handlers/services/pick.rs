//! Handler for `GET /v1/services/{name}/pick`, which selects instances to call.

use coracle_app::resources::service::{self as app, SERVICES};
use coracle_app::wait::deferred::Deferred;
use coracle_recipes::service::{Filter, PickRequest, PickResult, Strategy};

use super::parse::InstanceFilter;
use super::{body, filter_hints};
use crate::handlers::prelude::*;

pub fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/services/{name}/pick", pick, Object(Verb::Read))
            .summary("Pick an instance to call.")
            .description(
                "`format=raw` returns one `host:port` line per instance. Each node keeps its own \
                 `round_robin` position.",
            )
            .responds(200, Content::Text(api::TEXT))
            .warning()
            .problems(&[ErrorCode::NoHealthyInstance, ErrorCode::TooManyWaiters]),
    ]
}

/// The most instances that one pick can return.
pub const COUNT_MAX: u64 = 100;

words!(Strategy {
    "round_robin" => RoundRobin, "random" => Random, "weighted" => Weighted, "least" => Least, "sticky" => Sticky,
});

params! { struct PickParams {
    /// The load-balancing strategy. Defaults to the service's `strategy`, or else to `weighted` if the weights
    /// differ, and `round_robin` if not. `sticky` requires `key`.
    strategy: Option<Strategy>,
    /// With `strategy=sticky`, the same key selects the same instance.
    key: Option<String> = param().requires("strategy=sticky"),
    /// Number of distinct instances to return, if that many are available.
    n: usize = number(1, COUNT_MAX).or(1),
    /// Prefer instances in this zone, and fall back to all zones if it has none.
    zone: Option<Box<str>>,
    /// Do not pick this instance. Can be repeated.
    exclude: Vec<String>,
    filter: InstanceFilter,
    freshness: Freshness,
    wait: Option<Span> = WAIT,
    format: Format = JSON_OR_RAW,
}}

async fn pick(
    PathParams(name): PathParams<String>,
    QueryParams(params): QueryParams<PickParams>,
    call: Call,
) -> ApiResult<api::PickedInstances> {
    let PickParams { strategy, key, n: count, zone, exclude, filter, freshness, wait, format } = params;
    if (strategy == Some(Strategy::Sticky)) != key.is_some() {
        let detail = "is required with strategy=sticky, and not allowed with other strategies";
        return Err(bad_query("key", detail));
    }

    let excluded = call.part_names(&name, &exclude).into_iter().map(Into::into).collect();
    let pick_request = PickRequest {
        strategy,
        key: key.unwrap_or_default().into(),
        zone: zone.clone(),
        count,
        exclude: excluded,
    };
    let filter = filter.in_zone(None);
    let end = wait.map(|wait| call.received + wait.as_duration());

    call.await_freshness(&SERVICES.selection(&name)?, freshness).await?;
    let deferred = match app::pick(&call.state, &name, &filter, pick_request, end).await {
        Ok(Deferred::Pending(picked)) => {
            Deferred::Pending(Box::pin(
                async move { picked.await.map_err(|error| with_hint(error, &filter)) },
            ))
        }
        ready => ready.map_err(|error| with_hint(error, &filter))?,
    };

    Ok(Reply::deferred(deferred, move |(picked, revision): (PickResult, Revision)| {
        let warning = filter_hints::for_pick(&picked, zone.as_deref(), &exclude);
        let items = picked.candidates.iter().map(|it| body::instance(&it.id, &it.instance));
        let reply = if format.is_raw() {
            respond::text(revision, items.map(|instance| instance.authority() + "\n").collect()).into()
        } else {
            let mut body = api::PickedInstances::default();
            body.items = items.collect();
            body.degraded = picked.degraded;
            body.revision = revision.0;
            body.warning.clone_from(&warning);
            Reply::read(revision, &body)
        };
        reply.header(respond::WARNING, warning)
    }))
}

fn with_hint(error: ApiError, filter: &Filter) -> ApiError {
    match filter_hints::for_failed_pick(filter) {
        Some(hint) if error.code == ErrorCode::NoHealthyInstance => error.with("hint", hint),
        _ => error,
    }
}
