//! Handlers for `/v1/rates`: take tokens, and read and reset buckets.

use coracle_api::ErrorCode::{NotImplemented, RateNotFound, TooManyWaiters};
use coracle_app::auth::UsageKind;
use coracle_app::calendar::{instant, local_log_time};
use coracle_app::resources::rate::{self as app, RATES, RateSnapshot};
use coracle_recipes::rate::{MAX_PERIOD, MAX_TOKENS, Rate, Take, Taken};

use crate::handlers::prelude::*;

pub fn group() -> RouteGroup {
    let description = "Rate limits that all clients share: one token bucket per name.";
    RouteGroup::new("Rates", description, &[routes]).of_recipe("rates")
}

fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/rates", |query, call| OBJECTS.list(query, call), Object(Verb::Read))
            .summary("List the rate limits that are in use.")
            .watches::<api::RateLimit>(),
        Endpoint::get("/v1/rates/{name}", show, Object(Verb::Read))
            .summary("Get a rate limit without taking a token.")
            .watches::<api::RateLimit>()
            .problems(&[RateNotFound]),
        Endpoint::delete("/v1/rates/{name}", reset, Object(Verb::Purge))
            .summary("Refill a rate limit's bucket.")
            .audited(Audit::InFile)
            .problems(&[NotImplemented]),
        Endpoint::post("/v1/rates/{name}/take", take, Object(Verb::Write))
            .summary("Take tokens, or wait for them.")
            .description(
                "The status is 200 whether or not the take is `allowed`. With `wait`, callers are served \
                 in order of arrival, and one whose tokens would not arrive within that time is denied at \
                 once.",
            )
            .problems(&[TooManyWaiters, NotImplemented]),
    ]
}

static OBJECTS: ResourceReader<RateSnapshot, api::RateLimit> =
    ResourceReader { resource: &RATES, to_json: rate_limit, sessions: None };

async fn show(
    name: PathParams<String>,
    query: QueryParams<ReadOrWatch>,
    call: Call,
) -> ApiResult<api::RateLimit> {
    OBJECTS.show(name, query, call, app::not_found).await
}

params! { struct TakeParams {
    /// How fast the bucket refills, as tokens per period.
    rate: Option<String> = pattern("^[^/]+/[^/]+$").example("100/1m").required(),
    /// The number of tokens in a full bucket. Defaults to the count of `rate`.
    burst: Option<u64> = number(1, MAX_TOKENS),
    /// The number of tokens to take, at most `burst`. Defaults to 1.
    tokens: u64 = number(1, MAX_TOKENS).or(1),
    wait: Option<Millis> = WAIT,
}}

async fn take(
    PathParams(name): PathParams<Box<str>>,
    QueryParams(TakeParams { rate, burst, tokens, wait }): QueryParams<TakeParams>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::RateTaken> {
    let wait = wait.unwrap_or_default();
    let rate = rate.ok_or_else(|| bad_query("rate", "required, such as rate=100/1m"))?;
    let rate = rate.parse::<api::Rate>().map_err(|error| error.to_string());
    let rate = rate.and_then(|rate| stored_rate(rate, burst)).map_err(|detail| bad_query("rate", detail))?;
    if wait.0 > 0 {
        // Check the limit first, because the tokens would stay reserved if this failed after the take.
        call.auth.count_usage(&call.state, UsageKind::Wait)?;
    }
    let deferred = app::take(&call.state, caller, Take { name, rate, tokens, wait }).await?;
    Ok(Reply::deferred(deferred, |done| taken(&done)))
}

async fn reset(
    PathParams(name): PathParams<String>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::Deleted> {
    Ok(Reply::deleted(&app::reset(&call.state, caller, &name).await?))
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

fn taken(done: &AppReply<Taken>) -> Reply<api::RateTaken> {
    let Taken { allowed, remaining, delay, .. } = done.outcome;
    let mut body = api::RateTaken::default();
    body.allowed = allowed;
    body.remaining = remaining;
    body.revision = done.revision.0;
    body.retry_after = if allowed { Span::ZERO } else { Span::from_millis_saturating(delay.0) };
    Reply::written(done, &body)
}

fn rate_limit(name: &str, RateSnapshot { rate, bucket, now }: RateSnapshot) -> api::RateLimit {
    let mut body = api::RateLimit::new(name.to_owned(), wire_rate(rate), rate.burst);
    // The state's time stands still between log entries, but the bucket refills.
    body.remaining = bucket.remaining(rate, now.max(local_log_time()));
    body.full_at = instant(bucket.full_at(rate, now));
    body
}
