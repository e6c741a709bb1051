//! The routes for groups.

use coracle_api::Code::MemberNotFound;
use coracle_api::{Group, GroupMember, HoldFrame, Joined, Left, Page};
use coracle_recipes::group::{MEMBERS, SLOTS};

use crate::groups;
use crate::routes::endpoint::{Endpoint, Family, delete, get, put};
use crate::routes::params::{Kind, PREFIX, Param};

const ID: Param = Param::name("id").says("The member's ID.").in_path();
const MIN: Param = Param::new("min", Kind::Number(1, MEMBERS))
    .says("Wait until the group has this many members. Returns 304 on timeout.")
    .example("1")
    .with("wait=0");
const SLOTS_OF: Param = Param::new("slots", Kind::Number(1, SLOTS))
    .says("Divide the work into this many slots, and return each member's share.")
    .example("16");
const PROGRESS: Param =
    Param::new("progress", Kind::Number(0, 100)).says("The member's progress, in percent.");
const SESSION: Param =
    Param::session("session").says("Leave only if the member is attached to this session.");

pub fn family() -> Family {
    Family {
        name: "Groups",
        says: "Group membership, and the division of work among the members.",
        rows: rows(),
    }
}

#[rustfmt::skip]
fn rows() -> Vec<Endpoint> {
    vec![
        get("/v1/groups", groups::list).says("List groups that have members.")
            .takes(&[PREFIX]).pages().waits().watches::<Group>().answers::<Page<Group>>(200),
        get("/v1/groups/{name}", groups::show).says("Get a group's members, even if it has none.")
            .takes(&[MIN, SLOTS_OF]).waits().watches::<Group>().answers::<Group>(200),
        get("/v1/groups/{name}/members/{id}", groups::member).says("Get a member and its slots.")
            .takes(&[ID, SLOTS_OF]).waits().answers::<GroupMember>(200).problems(&[MemberNotFound]),
        put("/v1/groups/{name}/members/{id}", groups::join).says("Join a group, or update a member's value.")
            .more("The body is the member's value. An existing member does not need `session`, `ttl` or `hold=true`.")
            .takes(&[ID, PROGRESS]).trio().claims().changes().value()
            .answers::<Joined>(200).answers::<Joined>(201).streams::<HoldFrame>("hold=true").problems(&[MemberNotFound]),
        delete("/v1/groups/{name}/members/{id}", groups::leave).says("Leave a group.")
            .takes(&[ID, SESSION]).claims().changes().answers::<Left>(200).problems(&[MemberNotFound]),
    ]
}
