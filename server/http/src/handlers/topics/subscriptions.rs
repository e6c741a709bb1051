//! Handlers for durable subscriptions: create, inspect, seek and delete them, and settle their deliveries by receipt.

use coracle_api::{self as api, CodeV2 as Code, Problem, Span};
use coracle_app::resources::topic as app;
use coracle_app::resources::topic::TOPICS;
use coracle_recipes as recipes;
use coracle_recipes::topic::{self, Mode, Nack, Settings, Settle, SubscriptionName};
use coracle_store::{Millis, limits};
use http::StatusCode;

use super::messages::{parse_position, subject};
use super::{body, receipts};
use crate::handlers::shared::list::Pagination;
use crate::request::call::{HttpCall, check_name};
use crate::response::problem::{HandlerResult, bad_body, bad_query};
use crate::response::{respond, wire};

/// Index of the name segment in `/v1/topics/{topic}/subscriptions/{name}`.
const SUBSCRIPTION_SEGMENT: usize = 4;

/// The minimum and maximum visibility timeout. The maximum also limits a redelivery delay.
pub const VISIBILITY_MIN: Span = Span::from_millis_saturating(*topic::VISIBILITY_MS.start());
pub const VISIBILITY_MAX: Span = Span::from_millis_saturating(*topic::VISIBILITY_MS.end());

/// Parses the subject and the subscription name in the path.
pub fn name(call: &HttpCall) -> HandlerResult<SubscriptionName> {
    let subject = subject(call)?;
    let name = call.name(SUBSCRIPTION_SEGMENT)?;
    if !topic::is_topic(&name) {
        return Err(Problem::invalid("path", "name", "must be dot-separated parts, without * and >").into());
    }
    Ok(SubscriptionName { subject: subject.into(), name: name.into() })
}

/// `GET /v1/topics/{t}/subscriptions`
pub async fn list(mut call: HttpCall) -> HandlerResult {
    let subject = subject(&call)?;
    let pagination = Pagination::parse(&mut call, &[b"subscriptions", subject.as_bytes()])?;
    let selection = recipes::selection(topic::NAME, &subject)
        .ok_or_else(|| Problem::new_v2(Code::Internal, "the topic recipe is not registered"))?;
    if let Some(unchanged) = pagination.prepare_read(&mut call, selection).await? {
        return Ok(unchanged);
    }
    // A subscription has no field that can be large.
    let mut page = pagination.page_sized(&call, &app::list(&subject), |_| 0).await?;
    let listed = std::mem::take(&mut page.items);
    let read =
        app::count_lag(&call.state, &subject, page.revision, pagination.pinned_revision(), listed).await;
    let items: Vec<_> =
        read.map_err(|error| pagination.history_error(error))?.iter().map(body::subscription).collect();
    Ok(page.with_items(items).into_response())
}

/// `GET /v1/topics/{t}/subscriptions/{s}`
pub async fn show(mut call: HttpCall) -> HandlerResult {
    let name = name(&call)?;
    let freshness = call.freshness()?;
    call.query.finish()?;
    call.await_freshness(&TOPICS.selection(&name.subject)?, freshness).await?;
    let (read, revision) = app::read_subscription(&call.state, &name).await?;
    Ok(respond::json(StatusCode::OK, revision, &body::subscription(&read)))
}

/// `PUT /v1/topics/{t}/subscriptions/{s}`
pub async fn subscribe(mut call: HttpCall) -> HandlerResult {
    let name = name(&call)?;
    let (mut config, bytes) = call
        .settings_json::<api::SubscriptionConfig>(|view| {
            topic::subscription(view, &name).is_some_and(|it| it.settings != Settings::default())
        })
        .await?;
    let from = config.from.take();
    config.dead_letter = config.dead_letter.map(|dead| call.state.object_name(topic::NAME, &dead));
    let mut base = Settings::default();
    if call.prepare_merge(&TOPICS.selection(&name.subject)?).await? {
        match app::read_subscription(&call.state, &name).await {
            Err(error) if error.code == Code::SubscriptionNotFound => {}
            read => base = read?.0.subscription.settings,
        }
    }
    let settings = settings(config, base)?;
    let from = parse_position("from", from.as_deref().unwrap_or("new"), &name.subject).map_err(bad_body)?;
    let caller = call.write_caller(&bytes)?;
    let done = app::subscribe(&call.state, caller, name, settings, from).await?;
    let status = if done.outcome.is_new { StatusCode::CREATED } else { StatusCode::OK };
    Ok(respond::write_result(&done, status, &body::subscription(&done.outcome.subscription)))
}

/// Validates the settings in `config`, taking omitted ones from `base`.
fn settings(config: api::SubscriptionConfig, base: Settings) -> HandlerResult<Settings> {
    let range = VISIBILITY_MIN..=VISIBILITY_MAX;
    if config.visibility.is_some_and(|visibility| !range.contains(&visibility)) {
        return Err(bad_body(format!("visibility: out of range min={VISIBILITY_MIN} max={VISIBILITY_MAX}")));
    }
    if config.max_deliveries.is_some_and(|most| most > topic::MAX_DELIVERIES) {
        return Err(bad_body(format!("max_deliveries: must be at most {}", topic::MAX_DELIVERIES)));
    }
    if let Some(dead) = &config.dead_letter
        && (check_name(dead).is_err() || !topic::is_topic(dead))
    {
        return Err(bad_body("dead_letter: must be a topic name"));
    }
    if let Some(filter) = &config.filter
        && (check_name(filter).is_err() || !topic::is_subject(filter))
    {
        return Err(bad_body(
            "filter: must be dot-separated parts, where * and > are wildcards for whole parts",
        ));
    }
    Ok(Settings {
        mode: match config.mode {
            None => base.mode,
            Some(api::SubscriptionMode::Shared) => Mode::Shared,
            Some(api::SubscriptionMode::Exclusive) => Mode::Exclusive,
        },
        visibility: config.visibility.map_or(base.visibility, |it| Millis(it.as_millis())),
        max_deliveries: config.max_deliveries.unwrap_or(base.max_deliveries),
        dead_letter: config.dead_letter.map(Into::into).or(base.dead_letter),
        filter: config.filter.map(Into::into).or(base.filter),
    })
}

/// `DELETE /v1/topics/{t}/subscriptions/{s}`
pub async fn unsubscribe(mut call: HttpCall) -> HandlerResult {
    let name = name(&call)?;
    let caller = call.write_caller_no_body().await?;
    let done = app::unsubscribe(&call.state, caller, name).await?;
    let body = api::Deleted { deleted: 1, revision: done.revision.0, previous: None };
    Ok(respond::write_result(&done, StatusCode::OK, &body))
}

/// `POST /v1/topics/{t}/subscriptions/{s}/seek`
pub async fn seek(mut call: HttpCall) -> HandlerResult {
    let name = name(&call)?;
    let to = call.query.text("to")?.ok_or_else(|| bad_query("to", "required"))?;
    let to = parse_position("to", &to, &name.subject).map_err(|detail| bad_query("to", detail))?;
    let caller = call.write_caller_no_body().await?;
    let done = app::seek(&call.state, caller, name, to).await?;
    Ok(respond::write_result(&done, StatusCode::OK, &body::subscription(&done.outcome)))
}

/// `POST /v1/topics/{t}/subscriptions/{s}/ack`
pub async fn ack(call: HttpCall) -> HandlerResult {
    settle(call, |_| Ok(Settle::Ack)).await
}

/// `POST /v1/topics/{t}/subscriptions/{s}/nack`
pub async fn nack(call: HttpCall) -> HandlerResult {
    settle(call, |call| {
        let delay = call.query.span("delay", Span::ZERO..=VISIBILITY_MAX)?.unwrap_or_default();
        let count = call.query.flag("count")?.unwrap_or(true);
        let fatal = call.query.flag("fatal")?.unwrap_or(false);
        let reason = call.query.text("reason")?.unwrap_or_default();
        if reason.len() > limits::NAME_BYTES {
            return Err(bad_query("reason", format!("must be at most {} bytes", limits::NAME_BYTES)));
        }
        let delay = Millis(delay.as_millis());
        Ok(Settle::Nack(Nack { delay, uncounted: !count, fatal, reason: reason.into() }))
    })
    .await
}

/// `POST /v1/topics/{t}/subscriptions/{s}/renew`
pub async fn renew(call: HttpCall) -> HandlerResult {
    settle(call, |call| {
        let visibility = call.query.span("visibility", VISIBILITY_MIN..=VISIBILITY_MAX)?;
        Ok(Settle::Renew(visibility.map(|span| Millis(span.as_millis()))))
    })
    .await
}

/// `GET /v1/topics/{t}/subscriptions/{s}/receipts`
pub async fn session_receipts(mut call: HttpCall) -> HandlerResult {
    let name = name(&call)?;
    let session = call.receipts_session(&TOPICS.selection(&name.subject)?).await?;
    let (found, revision) = app::receipts(&call.state, &name, session)?;
    let body = api::Receipts { receipts: found.into_iter().map(receipts::encode).collect() };
    Ok(respond::json(StatusCode::OK, revision, &body))
}

async fn settle(
    mut call: HttpCall,
    how: impl FnOnce(&mut HttpCall) -> HandlerResult<Settle>,
) -> HandlerResult {
    let name = name(&call)?;
    let mut texts = call.query.texts("receipt")?;
    let how = how(&mut call)?;
    let (more, bytes) = call.json::<api::Receipts>().await?;
    texts.extend(more.receipts);
    if texts.is_empty() {
        return Err(bad_query("receipt", "required, either in the query or as receipts in the body"));
    }
    if texts.len() > topic::MAX_RECEIPTS {
        return Err(bad_body(format!(
            "receipts: must have at most {} items actual={}",
            topic::MAX_RECEIPTS,
            texts.len()
        )));
    }
    let receipts = receipts::parse_all(&texts)?;
    let caller = call.write_caller(&bytes)?;
    let done = app::settle(&call.state, caller, name, receipts, how).await?;
    let app::SubscriptionSettled { settled, visibility, visibility_left } = &done.outcome;
    let (revision, items) = (done.revision.0, wire::settled(texts, settled, visibility_left));
    if settled.contains(&true) {
        let body = wire::settled_many(items, *visibility, done.revision);
        return Ok(respond::write_result(&done, StatusCode::OK, &body));
    }
    let detail =
        format!("the deliveries were already settled or have been redelivered receipts={}", items.len());
    Err(Problem::new_v2(Code::ReceiptStale, detail).with("items", items).at_revision(revision).into())
}
