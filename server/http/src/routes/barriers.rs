//! The routes for barriers.

use coracle_api::Code::{
    AlreadyExists, BarrierBroken, BarrierNotFound, BarrierWaiting, CursorExpired, MemberNotFound, NotHolder,
    SessionExpired, TooManyWaiters,
};
use coracle_api::{Barrier, Deleted, Entered, Entering, Gate, HoldFrame, Leaving, NewBarrier, Page};

use crate::barriers;
use crate::routes::endpoint::{Endpoint, Family, delete, get, post, put};
use crate::routes::params::{ALL, KEEP, PREFIX, Param, WAIT};

const ID: Param =
    Param::name("id").says("The party's ID, which counts once per generation. Defaults to the session ID.");
const GENERATION: Param = Param::number("generation", 1)
    .says("When repeating a request, the `generation` from the previous response.")
    .example("1");
const AFTER: Param = Param::number("after", 0)
    .says("Succeed if the gate was open at any time after this revision.")
    .example("0");
const SESSION: Param = Param::session("session").says("The session with which the party entered.");

pub fn family() -> Family {
    Family {
        name: "Barriers",
        says: "Gates that block clients until they are opened, and barriers at which parties wait until all have arrived or left.",
        rows: rows(),
    }
}

#[rustfmt::skip]
fn rows() -> Vec<Endpoint> {
    vec![
        get("/v1/barriers", barriers::list).says("List barriers.")
            .takes(&[PREFIX]).pages().waits().watches::<Barrier>().answers::<Page<Barrier>>(200).problems(&[CursorExpired]),
        delete("/v1/barriers", barriers::delete_named).named("barriers.delete_many").says("Delete all barriers whose names start with a prefix.")
            .takes(&[PREFIX, ALL]).needs("prefix=app/").changes().answers::<Deleted>(200),
        get("/v1/barriers/{name}", barriers::show).says("Get a barrier with its present and missing parties.")
            .waits().watches::<Barrier>().answers::<Barrier>(200).problems(&[BarrierNotFound]),
        put("/v1/barriers/{name}", barriers::create).says("Create a barrier, or reconfigure one that has no parties.")
            .json_required::<NewBarrier>().sample(r#"{"kind":"cyclic","parties":3}"#).changes()
            .answers::<Barrier>(200).answers::<Barrier>(201).problems(&[AlreadyExists]),
        delete("/v1/barriers/{name}", barriers::delete).says("Delete a barrier, which breaks it for waiting parties.")
            .changes().answers::<Deleted>(200).problems(&[BarrierNotFound]),
        post("/v1/barriers/{name}/enter", barriers::enter).says("Enter a barrier and wait until all parties have arrived.")
            .more("Without `session`, `ttl` or `hold=true`, `id` is required and the arrival is not attached to any \
                session. 202 means that the arrival is kept: repeat the request with its `generation`, on any node.")
            .takes(&[ID, WAIT, KEEP.with(""), GENERATION]).trio().needs("id=a").claims().changes()
            .answers::<Entered>(200).answers::<Entering>(202).streams::<HoldFrame>("hold=true")
            .problems(&[BarrierNotFound, BarrierWaiting, BarrierBroken, MemberNotFound, TooManyWaiters, AlreadyExists]),
        post("/v1/barriers/{name}/leave", barriers::leave).says("Leave a double barrier and wait until all parties have left.")
            .more("A party that is still waiting to enter stops waiting. In a cyclic barrier, that breaks the barrier for the other parties.")
            .takes(&[ID, SESSION, WAIT, GENERATION]).needs("id=a").claims().changes()
            .answers::<Leaving>(200).answers::<Leaving>(202)
            .problems(&[BarrierNotFound, NotHolder, SessionExpired, AlreadyExists]),
        post("/v1/barriers/{name}/open", barriers::open).says("Open a gate, creating it if necessary.")
            .changes().answers::<Gate>(200).problems(&[AlreadyExists]),
        post("/v1/barriers/{name}/close", barriers::close).says("Close a gate, creating it if necessary.")
            .changes().answers::<Gate>(200).problems(&[AlreadyExists]),
        post("/v1/barriers/{name}/await", barriers::wait).says("Wait until a gate is open.")
            .takes(&[WAIT, KEEP.with(""), AFTER]).answers::<Gate>(200).answers::<Gate>(202)
            .problems(&[BarrierNotFound, BarrierWaiting, AlreadyExists, TooManyWaiters]),
    ]
}
