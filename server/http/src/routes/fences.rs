//! The routes for fences.

use coracle_api::CodeV2::{CursorExpired, FenceStale};
use coracle_api::{Deleted, Fence, FencePassed, PageV2};
use coracle_app::auth::audit::Audit;

use crate::handlers::fences::{self, TOKEN_MAX};
use crate::routes::endpoint::{Endpoint, RouteGroup, delete, get, post};
use crate::routes::params::{ALL, PREFIX, ParamKind, ParamSpec};

const TOKEN: ParamSpec = ParamSpec::new("token", ParamKind::Number(1, TOKEN_MAX))
    .description("The fencing token of the client that wants to write.")
    .required();

pub fn group() -> RouteGroup {
    RouteGroup {
        name: "Fences",
        description: "The highest fencing token that an external store has seen, for rejecting writes from previous holders.",
        rows: rows(),
    }
}

#[rustfmt::skip]
fn rows() -> Vec<Endpoint> {
    vec![
        get("/v1/fences", fences::list).summary("List resources whose tokens have been checked.")
            .filtered().paginated().with_long_poll().with_watch::<Fence>().responses::<PageV2<Fence>>(200).problems(&[CursorExpired]),
        delete("/v1/fences", fences::delete_by_prefix).audited(Audit::InFile).operation_id("fences.delete_many").summary("Delete all fences whose names start with a prefix.")
            .params(&[PREFIX, ALL]).example_query("prefix=app/").mutating().responses::<Deleted>(200),
        get("/v1/fences/{name}", fences::show).summary("Get the highest token that a resource has seen, or 0.")
            .with_long_poll().with_watch::<Fence>().responses::<Fence>(200),
        delete("/v1/fences/{name}", fences::delete).audited(Audit::InFile).summary("Delete the record of a resource's highest token.")
            .mutating().responses::<Deleted>(200),
        post("/v1/fences/{name}/check", fences::check).summary("Accept a fencing token unless a higher one has been seen.")
            .params(&[TOKEN]).mutating().responses::<FencePassed>(200).problems(&[FenceStale]),
    ]
}
