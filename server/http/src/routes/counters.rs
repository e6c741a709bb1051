//! The routes for counters and latches.

use coracle_api::Code::{
    AlreadyExists, LatchClosed, LatchNotFound, MemberNotFound, OutOfRange, RevisionMismatch,
};
use coracle_api::{Counted, CountedDown, Counter, Deleted, Latch, LatchConfig, Page};
use coracle_recipes::counter::{MAX, MIN};

use crate::routes::endpoint::{Content, Endpoint, Family, delete, get, post, put};
use crate::routes::params::{ALL, IF_ABSENT, IF_MATCH, KEEP, PREFIX, Param, WAIT};
use crate::{counters, latches};

const DELTA: Param =
    Param::integer("delta", MIN, MAX).says("The amount to add, or to subtract if negative. Defaults to 1.");
const BOUND: &[Param] = &[
    Param::integer("min", MIN, MAX)
        .says("Reject the request if the counter would fall below this value.")
        .example("-5"),
    Param::integer("max", MIN, MAX)
        .says("Reject the request if the counter would rise above this value.")
        .example("100"),
];
const ID: Param =
    Param::name("id").says("Identifies the client that counts down. Each ID counts only once.").required();

pub fn counters() -> Family {
    Family {
        name: "Counters",
        says: "Atomic counters with optional bounds, also usable for allocating blocks of IDs.",
        rows: counter_rows(),
    }
}

pub fn latches() -> Family {
    Family {
        name: "Latches",
        says: "One-time countdowns that release all waiters when they reach zero.",
        rows: latch_rows(),
    }
}

#[rustfmt::skip]
fn counter_rows() -> Vec<Endpoint> {
    vec![
        get("/v1/counters", counters::list).says("List counters.")
            .takes(&[PREFIX]).pages().waits().watches::<Counter>().answers::<Page<Counter>>(200),
        delete("/v1/counters", counters::delete_named).named("counters.delete_many").says("Delete all counters whose names start with a prefix.")
            .takes(&[PREFIX, ALL]).needs("prefix=app/").changes().answers::<Deleted>(200),
        get("/v1/counters/{name}", counters::show).says("Read a counter, which is 0 if it was never written.")
            .waits().formats(&["raw"]).watches::<Counter>()
            .answers::<Counter>(200).answers_with(200, Content::Text("text/plain; charset=utf-8")),
        put("/v1/counters/{name}", counters::set).says("Set a counter.").more("The body is the number, as text.")
            .takes(&[IF_MATCH, IF_ABSENT]).changes().value().sample("42").answers::<Counted>(200).problems(&[RevisionMismatch]),
        delete("/v1/counters/{name}", counters::delete).says("Delete a counter, which resets it to 0.")
            .takes(&[IF_MATCH, IF_ABSENT]).changes().answers::<Counted>(200).problems(&[RevisionMismatch]),
        post("/v1/counters/{name}/add", counters::add).says("Add to a counter.")
            .more("After `delta=100`, the numbers from `previous + 1` to `value` belong to the caller alone.")
            .takes(&[DELTA]).takes(BOUND).changes().answers::<Counted>(200).problems(&[OutOfRange]),
    ]
}

#[rustfmt::skip]
fn latch_rows() -> Vec<Endpoint> {
    vec![
        get("/v1/latches", latches::list).says("List latches.")
            .takes(&[PREFIX]).pages().waits().watches::<Latch>().answers::<Page<Latch>>(200),
        delete("/v1/latches", latches::delete_named).named("latches.delete_many").says("Delete all latches whose names start with a prefix.")
            .takes(&[PREFIX, ALL]).needs("prefix=app/").changes().answers::<Deleted>(200),
        get("/v1/latches/{name}", latches::show).says("Get a latch and the members that have not counted down.")
            .waits().watches::<Latch>().answers::<Latch>(200).problems(&[LatchNotFound]),
        put("/v1/latches/{name}", latches::create).says("Create a latch with a count, or with the members that must count down.")
            .json_required::<LatchConfig>().sample(r#"{"count":3}"#).changes().answers::<Latch>(200).answers::<Latch>(201).problems(&[AlreadyExists]),
        delete("/v1/latches/{name}", latches::delete).says("Delete a latch.")
            .changes().answers::<Deleted>(200).problems(&[LatchNotFound]),
        post("/v1/latches/{name}/count_down", latches::count_down).says("Count a latch down by one.")
            .takes(&[ID]).changes().answers::<CountedDown>(200).problems(&[LatchNotFound, MemberNotFound]),
        post("/v1/latches/{name}/await", latches::wait).says("Wait until a latch is open.")
            .takes(&[WAIT, KEEP.with("")]).answers::<Latch>(200).answers::<Latch>(202)
            .problems(&[LatchNotFound, LatchClosed, coracle_api::Code::TooManyWaiters]),
    ]
}
