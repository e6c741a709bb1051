//! The routes for groups.

use coracle_api::CodeV2::MemberNotFound;
use coracle_api::{Group, GroupMember, HoldFrame, Joined, Left, PageV2};
use coracle_recipes::group::{MAX_MEMBERS, MAX_SLOTS};

use crate::handlers::groups;
use crate::routes::endpoint::{Endpoint, RouteGroup, delete, get, put};
use crate::routes::params::{ParamKind, ParamSpec};

const ID: ParamSpec = ParamSpec::name("id").description("The member's ID.").in_path();
const MIN: ParamSpec = ParamSpec::new("min", ParamKind::Number(1, MAX_MEMBERS))
    .description("Wait until the group has this many members. Returns 304 on timeout.")
    .example("1")
    .requires("wait=0");
const SLOTS_PARAM: ParamSpec = ParamSpec::new("slots", ParamKind::Number(1, MAX_SLOTS))
    .description("Divide the work into this many slots, and return each member's share.")
    .example("16");
const PROGRESS: ParamSpec =
    ParamSpec::new("progress", ParamKind::Number(0, 100)).description("The member's progress, in percent.");
const SESSION: ParamSpec =
    ParamSpec::session("session").description("Leave only if the member is attached to this session.");

pub fn group() -> RouteGroup {
    RouteGroup {
        name: "Groups",
        description: "Group membership, and the division of work among the members.",
        rows: rows(),
    }
}

#[rustfmt::skip]
fn rows() -> Vec<Endpoint> {
    vec![
        get("/v1/groups", groups::list).with_values().summary("List groups that have members.")
            .filtered().paginated().with_long_poll().with_watch::<Group>().responses::<PageV2<Group>>(200),
        get("/v1/groups/{name}", groups::show).with_values().summary("Get a group's members, even if it has none.")
            .params(&[MIN, SLOTS_PARAM]).with_long_poll().with_watch::<Group>().responses::<Group>(200),
        get("/v1/groups/{name}/members/{id}", groups::member).with_values().summary("Get a member and its slots.")
            .params(&[ID, SLOTS_PARAM]).with_long_poll().responses::<GroupMember>(200).problems(&[MemberNotFound]),
        put("/v1/groups/{name}/members/{id}", groups::join).summary("Join a group, or update a member's value.")
            .description("The body is the member's value. An existing member does not need `session`, `ttl` or `hold=true`.")
            .params(&[ID, PROGRESS]).with_lifetime().with_claim_name().mutating().value_body()
            .responses::<Joined>(200).responses::<Joined>(201).streams::<HoldFrame>("hold=true").problems(&[MemberNotFound]),
        delete("/v1/groups/{name}/members/{id}", groups::leave).summary("Leave a group.")
            .params(&[ID, SESSION]).with_claim_name().mutating().responses::<Left>(200).problems(&[MemberNotFound]),
    ]
}
