//! Handler for `GET /v1/services/{name}/pick`, which selects instances to call.

use coracle_api as api;
use coracle_app::resources::service as app;
use coracle_app::resources::service::SERVICES;
use coracle_recipes::service::{PickRequest, PickResult, Strategy};
use coracle_store::Revision;
use http::{HeaderValue, StatusCode};

use super::body;
use super::parse::filter;
use crate::request::call::HttpCall;
use crate::request::names::NAME_SEGMENT;
use crate::request::read::ResponseFormat;
use crate::response::problem::{HandlerResult, bad_query};
use crate::response::respond;

/// The most instances that one pick can return.
pub const COUNT_MAX: u64 = 100;

const WEIGHTS_WARNING: &str = "the instances have unequal weights, which the default strategy round_robin ignores; \
    set the service's strategy, or pick with one";

const STRATEGIES: [(&str, Strategy); 5] = [
    ("round_robin", Strategy::RoundRobin),
    ("random", Strategy::Random),
    ("weighted", Strategy::Weighted),
    ("least", Strategy::Least),
    ("sticky", Strategy::Sticky),
];

/// `GET /v1/services/{name}/pick`
pub async fn pick(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let pick_request = parse_pick_params(&mut call)?;
    let filter = filter(&mut call, false)?;
    let end = call.wait()?.map(|wait| call.received + wait.as_duration());
    let raw = call.format(&[("json", ResponseFormat::Json), ("raw", ResponseFormat::Raw)])?
        == Some(ResponseFormat::Raw);
    let freshness = call.freshness()?;
    call.query.finish()?;
    call.await_freshness(&SERVICES.selection(&name)?, freshness).await?;
    let deferred = app::pick(&call.state, &name, &filter, pick_request, end).await?;
    Ok(respond::from_deferred(deferred, move |(picked, revision): (PickResult, Revision)| {
        let items = picked.candidates.iter().map(|it| body::instance(&it.id, &it.instance));
        let mut response = if raw {
            respond::text(revision, items.map(|instance| instance.authority() + "\n").collect())
        } else {
            let mut body = api::PickedV2::default();
            (body.items, body.degraded, body.revision) = (items.collect(), picked.degraded, revision.0);
            body.warning = picked.ignores_weights.then(|| WEIGHTS_WARNING.to_owned());
            respond::json(StatusCode::OK, revision, &body)
        };
        if picked.ignores_weights {
            response.headers_mut().insert(respond::WARNING, HeaderValue::from_static(WEIGHTS_WARNING));
        }
        response
    }))
}

fn parse_pick_params(call: &mut HttpCall) -> HandlerResult<PickRequest> {
    let strategy = call.query.one_of("strategy", &STRATEGIES)?;
    let key = call.query.text("key")?;
    if (strategy == Some(Strategy::Sticky)) != key.is_some() {
        return Err(bad_query(
            "key",
            "is required with strategy=sticky, and not allowed with other strategies",
        ));
    }
    let exclude = call.query.texts("exclude")?;
    let count = call.query.number("n", 1..=COUNT_MAX)?.unwrap_or(1);
    Ok(PickRequest {
        strategy,
        key: key.unwrap_or_default().into(),
        zone: call.query.text("zone")?.map(Into::into),
        count: usize::try_from(count).unwrap_or(1),
        exclude: call.part_names(&exclude)?.into_iter().map(Into::into).collect(),
    })
}
