//! The routes for counters and latches.

use coracle_api::CodeV2::{
    AlreadyExists, LatchClosed, LatchNotFound, MemberNotFound, OutOfRange, RevisionMismatch,
};
use coracle_api::{Counted, CountedDown, Counter, Deleted, Latch, LatchConfig, PageV2};
use coracle_app::auth::audit::Audit;
use coracle_recipes::counter::{MAX, MIN};

use crate::handlers::{counters, latches};
use crate::routes::endpoint::{Endpoint, ResponseContent, RouteGroup, delete, get, post, put};
use crate::routes::params::{ALL, IF_ABSENT, IF_MATCH, KEEP, PREFIX, ParamSpec, WAIT};

const DELTA: ParamSpec = ParamSpec::integer("delta", MIN, MAX)
    .description("The amount to add, or to subtract if negative. Defaults to 1.");
const BOUND: &[ParamSpec] = &[
    ParamSpec::integer("min", MIN, MAX)
        .description("Reject the request if the counter would fall below this value.")
        .example("-5"),
    ParamSpec::integer("max", MIN, MAX)
        .description("Reject the request if the counter would rise above this value.")
        .example("100"),
];
const ID: ParamSpec = ParamSpec::name("id")
    .description("Identifies the client that counts down. Each ID counts only once.")
    .required();

pub fn counters() -> RouteGroup {
    RouteGroup {
        name: "Counters",
        description: "Atomic counters with optional bounds, also usable for allocating blocks of IDs.",
        rows: counter_rows(),
    }
}

pub fn latches() -> RouteGroup {
    RouteGroup {
        name: "Latches",
        description: "One-time countdowns that release all waiters when they reach zero.",
        rows: latch_rows(),
    }
}

#[rustfmt::skip]
fn counter_rows() -> Vec<Endpoint> {
    vec![
        get("/v1/counters", counters::list).summary("List counters.")
            .filtered().paginated().with_long_poll().with_watch::<Counter>().responses::<PageV2<Counter>>(200),
        delete("/v1/counters", counters::delete_by_prefix).audited(Audit::InFile).operation_id("counters.delete_many").summary("Delete all counters whose names start with a prefix.")
            .params(&[PREFIX, ALL]).example_query("prefix=app/").mutating().responses::<Deleted>(200),
        get("/v1/counters/{name}", counters::show).summary("Read a counter, which is 0 if it was never written.")
            .with_long_poll().formats(&["raw"]).with_watch::<Counter>()
            .responses::<Counter>(200).response_with(200, ResponseContent::Text("text/plain; charset=utf-8")),
        put("/v1/counters/{name}", counters::set).summary("Set a counter.").description("The body is the number, as text.")
            .params(&[IF_MATCH, IF_ABSENT]).mutating().value_body().example_body("42").responses::<Counted>(200).problems(&[RevisionMismatch]),
        delete("/v1/counters/{name}", counters::delete).audited(Audit::InFile).summary("Delete a counter, which resets it to 0.")
            .params(&[IF_MATCH, IF_ABSENT]).mutating().responses::<Counted>(200).problems(&[RevisionMismatch]),
        post("/v1/counters/{name}/add", counters::add).summary("Add to a counter.")
            .description("After `delta=100`, the numbers from `previous + 1` to `value` belong to the caller alone.")
            .params(&[DELTA]).params(BOUND).mutating().responses::<Counted>(200).problems(&[OutOfRange]),
    ]
}

#[rustfmt::skip]
fn latch_rows() -> Vec<Endpoint> {
    vec![
        get("/v1/latches", latches::list).summary("List latches.")
            .filtered().paginated().with_long_poll().with_watch::<Latch>().responses::<PageV2<Latch>>(200),
        delete("/v1/latches", latches::delete_by_prefix).audited(Audit::InFile).operation_id("latches.delete_many").summary("Delete all latches whose names start with a prefix.")
            .params(&[PREFIX, ALL]).example_query("prefix=app/").mutating().responses::<Deleted>(200),
        get("/v1/latches/{name}", latches::show).summary("Get a latch and the members that have not counted down.")
            .with_long_poll().with_watch::<Latch>().responses::<Latch>(200).problems(&[LatchNotFound]),
        put("/v1/latches/{name}", latches::create).audited(Audit::InFile).summary("Create a latch with a count, or with the members that must count down.")
            .json_required::<LatchConfig>().example_body(r#"{"count":3}"#).mutating().responses::<Latch>(200).responses::<Latch>(201).problems(&[AlreadyExists]),
        delete("/v1/latches/{name}", latches::delete).audited(Audit::InFile).summary("Delete a latch.")
            .mutating().responses::<Deleted>(200).problems(&[LatchNotFound]),
        post("/v1/latches/{name}/count_down", latches::count_down).summary("Count a latch down by one.")
            .params(&[ID]).mutating().responses::<CountedDown>(200).problems(&[LatchNotFound, MemberNotFound]),
        post("/v1/latches/{name}/await", latches::wait).summary("Wait until a latch is open.")
            .params(&[WAIT, KEEP.requires("")]).responses::<Latch>(200).responses::<Latch>(202)
            .problems(&[LatchNotFound, LatchClosed, coracle_api::CodeV2::TooManyWaiters]),
    ]
}
