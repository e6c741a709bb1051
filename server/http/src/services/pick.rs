//! Handler for `GET /v1/services/{name}/pick`, which selects instances to call.

use coracle_api as api;
use coracle_app::service as app;
use coracle_app::service::SERVICES;
use coracle_recipes::service::{Picked, Strategy, Wish};
use coracle_store::Revision;
use http::StatusCode;

use super::asked::filter;
use super::body;
use crate::ask::call::Call;
use crate::ask::read::Format;
use crate::forms::objects::NAME;
use crate::say::problem::{Answer, bad_query};
use crate::say::respond;

/// The most instances that one pick can return.
pub const COUNT_MAX: u64 = 100;

const STRATEGIES: [(&str, Strategy); 5] = [
    ("round_robin", Strategy::RoundRobin),
    ("random", Strategy::Random),
    ("weighted", Strategy::Weighted),
    ("least", Strategy::Least),
    ("sticky", Strategy::Sticky),
];

/// `GET /v1/services/{name}/pick`
pub async fn pick(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    let wish = wish(&mut call)?;
    let filter = filter(&mut call, false)?;
    let end = call.wait()?.map(|wait| call.received + wait.as_duration());
    let raw = call.format(&[("json", Format::Json), ("raw", Format::Raw)])? == Some(Format::Raw);
    let reading = call.reading()?;
    call.query.done()?;
    call.settle(&SERVICES.selection(&name)?, reading).await?;
    let soon = app::pick(&call.edge, &name, &filter, wish, end).await?;
    Ok(respond::soon(soon, move |(picked, revision): (Picked, Revision)| {
        let items = picked.candidates.iter().map(|it| body::instance(&it.id, &it.instance));
        if raw {
            return respond::text(revision, items.map(|instance| instance.authority() + "\n").collect());
        }
        let body = api::Picked { items: items.collect(), degraded: picked.degraded, revision: revision.0 };
        respond::json(StatusCode::OK, revision, &body)
    }))
}

fn wish(call: &mut Call) -> Answer<Wish> {
    let strategy = call.query.word("strategy", &STRATEGIES)?.unwrap_or(Strategy::RoundRobin);
    let key = call.query.text("key")?;
    if (strategy == Strategy::Sticky) != key.is_some() {
        return Err(bad_query(
            "key",
            "is required with strategy=sticky, and not allowed with other strategies",
        ));
    }
    let exclude = call.query.texts("exclude")?;
    let count = call.query.number("n", 1..=COUNT_MAX)?.unwrap_or(1);
    Ok(Wish {
        strategy,
        key: key.unwrap_or_default().into(),
        zone: call.query.text("zone")?.map(Into::into),
        count: usize::try_from(count).unwrap_or(1),
        exclude: call.parts(&exclude)?.into_iter().map(Into::into).collect(),
    })
}
