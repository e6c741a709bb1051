//! Handlers for `/v1/rates`: take tokens, and read and reset buckets.

use coracle_api::{self as api, Span};
use coracle_app::AppReply;
use coracle_app::auth::UsageKind;
use coracle_app::calendar::{instant, local_log_time};
use coracle_app::resources::rate::{self as app, RATES, RateSnapshot};
use coracle_recipes::rate::{MAX_PERIOD, MAX_TOKENS, Rate, Take, Taken};
use coracle_store::Millis;
use http::StatusCode;

use crate::handlers::shared::objects::ResourceReader;
use crate::message::Response;
use crate::request::call::HttpCall;
use crate::request::names::NAME_SEGMENT;
use crate::response::problem::{HandlerResult, bad_query};
use crate::response::respond;

static OBJECTS: ResourceReader<RateSnapshot, api::RateLimit> =
    ResourceReader { resource: &RATES, to_json: rate_limit, sessions: None };

/// `GET /v1/rates`
pub async fn list(call: HttpCall) -> HandlerResult {
    OBJECTS.list(call).await
}

/// `GET /v1/rates/{name}`
pub async fn show(call: HttpCall) -> HandlerResult {
    OBJECTS.get_one(call, app::not_found).await
}

/// `POST /v1/rates/{name}/take`: returns 200 whether or not the take is allowed.
pub async fn take(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?.into();
    let burst = call.query.number("burst", 1..=MAX_TOKENS)?;
    let tokens = call.query.number("tokens", 1..=MAX_TOKENS)?.unwrap_or(1);
    let wait = Millis(call.wait()?.unwrap_or_default().as_millis());
    let rate = call.query.text("rate")?.ok_or_else(|| bad_query("rate", "required, such as rate=100/1m"))?;
    let rate = rate.parse::<api::Rate>().map_err(|error| error.to_string());
    let rate = rate.and_then(|rate| stored_rate(rate, burst)).map_err(|detail| bad_query("rate", detail))?;
    let caller = call.write_caller_no_body().await?;
    if wait.0 > 0 {
        // Check the limit first, because the tokens would stay reserved if this failed after the take.
        call.auth.count_usage(&call.state, UsageKind::Wait)?;
    }
    let deferred = app::take(&call.state, caller, Take { name, rate, tokens, wait }).await?;
    Ok(respond::from_deferred(deferred, |done| taken(&done)))
}

/// `DELETE /v1/rates/{name}`
pub async fn reset(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let caller = call.write_caller_no_body().await?;
    Ok(respond::deleted(&app::reset(&call.state, caller, &name).await?))
}

/// Checks the bounds of a rate. The burst defaults to its count.
pub fn stored_rate(rate: api::Rate, burst: Option<u64>) -> Result<Rate, String> {
    let period = Millis(rate.period.as_millis());
    if rate.count > MAX_TOKENS {
        return Err(format!("the count is too large max={MAX_TOKENS}"));
    }
    if period > MAX_PERIOD {
        return Err(format!("the period is too long max={}", Span::from_millis_saturating(MAX_PERIOD.0)));
    }
    Ok(Rate { count: rate.count, period, burst: burst.unwrap_or(rate.count) })
}

pub fn wire_rate(rate: Rate) -> api::Rate {
    api::Rate::new(rate.count, Span::from_millis_saturating(rate.period.0))
}

fn taken(done: &AppReply<Taken>) -> Response {
    let Taken { allowed, remaining, delay, .. } = done.outcome;
    let mut body = api::RateTaken::default();
    (body.allowed, body.remaining, body.revision) = (allowed, remaining, done.revision.0);
    body.retry_after = if allowed { Span::ZERO } else { Span::from_millis_saturating(delay.0) };
    respond::write_result(done, StatusCode::OK, &body)
}

fn rate_limit(name: &str, RateSnapshot { rate, bucket, now }: RateSnapshot) -> api::RateLimit {
    let mut body = api::RateLimit::new(name.to_owned(), wire_rate(rate), rate.burst);
    // The state's time stands still between log entries, but the bucket refills.
    body.remaining = bucket.remaining(rate, now.max(local_log_time()));
    body.full_at = instant(bucket.full_at(rate, now));
    body
}
