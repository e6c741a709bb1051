//! The routes for rate limits.

use coracle_api::CodeV2::{CursorExpired, NotImplemented, RateNotFound, TooManyWaiters};
use coracle_api::{Deleted, PageV2, RateLimit, RateTaken};
use coracle_app::auth::audit::Audit;
use coracle_recipes::rate::MAX_TOKENS;

use crate::handlers::rates;
use crate::routes::endpoint::{Endpoint, RouteGroup, delete, get, post};
use crate::routes::params::{ParamKind, ParamSpec, WAIT};

const TAKE: &[ParamSpec] = &[
    ParamSpec::new("rate", ParamKind::Pattern("^[^/]+/[^/]+$"))
        .description("How fast the bucket refills, as tokens per period.")
        .example("100/1m")
        .required(),
    ParamSpec::new("burst", ParamKind::Number(1, MAX_TOKENS))
        .description("The number of tokens in a full bucket. Defaults to the count of `rate`."),
    ParamSpec::new("tokens", ParamKind::Number(1, MAX_TOKENS))
        .description("The number of tokens to take, at most `burst`. Defaults to 1."),
    WAIT,
];

pub fn group() -> RouteGroup {
    RouteGroup {
        name: "Rates",
        description: "Rate limits that all clients share: one token bucket per name.",
        rows: rows(),
    }
}

#[rustfmt::skip]
fn rows() -> Vec<Endpoint> {
    vec![
        get("/v1/rates", rates::list).summary("List the rate limits that are in use.")
            .filtered().paginated().with_long_poll().with_watch::<RateLimit>().responses::<PageV2<RateLimit>>(200).problems(&[CursorExpired]),
        get("/v1/rates/{name}", rates::show).summary("Get a rate limit without taking a token.")
            .with_long_poll().with_watch::<RateLimit>().responses::<RateLimit>(200).problems(&[RateNotFound]),
        delete("/v1/rates/{name}", rates::reset).audited(Audit::InFile).summary("Refill a rate limit's bucket.")
            .mutating().responses::<Deleted>(200).problems(&[NotImplemented]),
        post("/v1/rates/{name}/take", rates::take).summary("Take tokens, or wait for them.")
            .description("The status is 200 whether or not the take is `allowed`. With `wait`, callers are served in order of arrival, and one \
                whose tokens would not arrive within that time is denied at once.")
            .params(TAKE).mutating().responses::<RateTaken>(200).problems(&[TooManyWaiters, NotImplemented]),
    ]
}
