//! The routes for fences.

use coracle_api::Code::{CursorExpired, FenceStale};
use coracle_api::{Deleted, Fence, FencePassed, Page};

use crate::fences::{self, TOKEN_MAX};
use crate::routes::endpoint::{Endpoint, Family, delete, get, post};
use crate::routes::params::{ALL, Kind, PREFIX, Param};

const TOKEN: Param = Param::new("token", Kind::Number(1, TOKEN_MAX))
    .says("The fencing token of the client that wants to write.")
    .required();

pub fn family() -> Family {
    Family {
        name: "Fences",
        says: "The highest fencing token that an external store has seen, for rejecting writes from previous holders.",
        rows: rows(),
    }
}

#[rustfmt::skip]
fn rows() -> Vec<Endpoint> {
    vec![
        get("/v1/fences", fences::list).says("List resources whose tokens have been checked.")
            .takes(&[PREFIX]).pages().waits().watches::<Fence>().answers::<Page<Fence>>(200).problems(&[CursorExpired]),
        delete("/v1/fences", fences::delete_named).named("fences.delete_many").says("Delete all fences whose names start with a prefix.")
            .takes(&[PREFIX, ALL]).needs("prefix=app/").changes().answers::<Deleted>(200),
        get("/v1/fences/{name}", fences::show).says("Get the highest token that a resource has seen, or 0.")
            .waits().watches::<Fence>().answers::<Fence>(200),
        delete("/v1/fences/{name}", fences::delete).says("Delete the record of a resource's highest token.")
            .changes().answers::<Deleted>(200),
        post("/v1/fences/{name}/check", fences::check).says("Accept a fencing token unless a higher one has been seen.")
            .takes(&[TOKEN]).changes().answers::<FencePassed>(200).problems(&[FenceStale]),
    ]
}
