//! The routes for barriers.

use coracle_api::CodeV2::{
    AlreadyExists, BarrierBroken, BarrierNotFound, BarrierWaiting, CursorExpired, MemberNotFound, NotHolder,
    SessionExpired, TooManyWaiters,
};
use coracle_api::{Barrier, Deleted, Entered, Entering, Gate, HoldFrame, Leaving, NewBarrier, PageV2};
use coracle_app::auth::audit::Audit;

use crate::handlers::barriers;
use crate::routes::endpoint::{Endpoint, RouteGroup, delete, get, post, put};
use crate::routes::params::{ALL, KEEP, PREFIX, ParamSpec, WAIT};

const ID: ParamSpec = ParamSpec::name("id")
    .description("The party's ID, which counts once per generation. Defaults to the session ID.");
const GENERATION: ParamSpec = ParamSpec::number("generation", 1)
    .description("When repeating a request, the `generation` from the previous response.")
    .example("1");
const AFTER: ParamSpec = ParamSpec::number("after", 0)
    .description("Succeed if the gate was open at any time after this revision.")
    .example("0");
const SESSION: ParamSpec =
    ParamSpec::session("session").description("The session with which the party entered.");

pub fn group() -> RouteGroup {
    RouteGroup {
        name: "Barriers",
        description: "Gates that block clients until they are opened, and barriers at which parties wait until all have arrived or left.",
        rows: rows(),
    }
}

#[rustfmt::skip]
fn rows() -> Vec<Endpoint> {
    vec![
        get("/v1/barriers", barriers::list).summary("List barriers.")
            .filtered().paginated().with_long_poll().with_watch::<Barrier>().responses::<PageV2<Barrier>>(200).problems(&[CursorExpired]),
        delete("/v1/barriers", barriers::delete_by_prefix).audited(Audit::InFile).operation_id("barriers.delete_many").summary("Delete all barriers whose names start with a prefix.")
            .params(&[PREFIX, ALL]).example_query("prefix=app/").mutating().responses::<Deleted>(200),
        get("/v1/barriers/{name}", barriers::show).summary("Get a barrier with its present and missing parties.")
            .with_long_poll().with_watch::<Barrier>().responses::<Barrier>(200).problems(&[BarrierNotFound]),
        put("/v1/barriers/{name}", barriers::create).audited(Audit::InFile).summary("Create a barrier, or reconfigure one that has no parties.")
            .json_required::<NewBarrier>().example_body(r#"{"kind":"cyclic","parties":3}"#).mutating()
            .responses::<Barrier>(200).responses::<Barrier>(201).problems(&[AlreadyExists]),
        delete("/v1/barriers/{name}", barriers::delete).audited(Audit::InFile).summary("Delete a barrier, which breaks it for waiting parties.")
            .mutating().responses::<Deleted>(200).problems(&[BarrierNotFound]),
        post("/v1/barriers/{name}/enter", barriers::enter).acquiring().summary("Enter a barrier and wait until all parties have arrived.")
            .description("Without `session`, `ttl` or `hold=true`, `id` is required and the arrival is not attached to any \
                session. 202 means that the arrival is kept: repeat the request with its `generation`, on any node.")
            .params(&[ID, WAIT, KEEP.requires(""), GENERATION]).with_lifetime().example_query("id=a").with_claim_name().mutating()
            .responses::<Entered>(200).responses::<Entering>(202).streams::<HoldFrame>("hold=true")
            .problems(&[BarrierNotFound, BarrierWaiting, BarrierBroken, MemberNotFound, TooManyWaiters, AlreadyExists]),
        post("/v1/barriers/{name}/leave", barriers::leave).summary("Leave a double barrier and wait until all parties have left.")
            .description("A party that is still waiting to enter stops waiting. In a cyclic barrier, that breaks the barrier for the other parties.")
            .params(&[ID, SESSION, WAIT, GENERATION]).example_query("id=a").with_claim_name().mutating()
            .responses::<Leaving>(200).responses::<Leaving>(202)
            .problems(&[BarrierNotFound, NotHolder, SessionExpired, AlreadyExists]),
        post("/v1/barriers/{name}/open", barriers::open).summary("Open a gate, creating it if necessary.")
            .mutating().responses::<Gate>(200).problems(&[AlreadyExists]),
        post("/v1/barriers/{name}/close", barriers::close).summary("Close a gate, creating it if necessary.")
            .mutating().responses::<Gate>(200).problems(&[AlreadyExists]),
        post("/v1/barriers/{name}/await", barriers::wait).summary("Wait until a gate is open.")
            .params(&[WAIT, KEEP.requires(""), AFTER]).responses::<Gate>(200).responses::<Gate>(202)
            .problems(&[BarrierNotFound, BarrierWaiting, AlreadyExists, TooManyWaiters]),
    ]
}
