//! Handlers for `/v1/groups`: join, leave, and read the members and their assigned slots.

use coracle_app::calendar::instant;
use coracle_app::request::objects::{self, ObjectAtRevision};
use coracle_app::resources::group::{
    self as app, GROUPS, GROUPS_WITH_MEMBERS, GroupMemberInfo, GroupSnapshot,
};
use coracle_app::wait::deferred::Deferred;
use coracle_recipes::group::{GroupSummary, Join, Leave, MAX_MEMBERS, MAX_SLOTS, Member};
use coracle_store::{Attach, limits};

use crate::handlers::prelude::*;
use crate::handlers::sessions;
use crate::handlers::shared::{holds, watch};
use crate::response::{json, values, wire};

pub fn group() -> RouteGroup {
    let description = "Group membership, and the division of work among the members.";
    RouteGroup::new("Groups", description, &[routes]).of_recipe("groups")
}

fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/groups", |query, call| LISTED.list(query, call), Object(Verb::Read))
            .summary("List groups that have members.")
            .with_values()
            .watches::<api::Group>(),
        Endpoint::get("/v1/groups/{name}", show, Object(Verb::Read))
            .summary("Get a group's members, even if it has none.")
            .with_values()
            .watches::<api::Group>(),
        Endpoint::get("/v1/groups/{name}/members/{id}", member, Object(Verb::Read))
            .summary("Get a member and its slots.")
            .with_values()
            .problems(&[ErrorCode::MemberNotFound]),
        Endpoint::put("/v1/groups/{name}/members/{id}", join, Object(Verb::Write))
            .summary("Join a group, or update a member's value.")
            .description(
                "The body is the member's value. An existing member does not need `session`, `ttl` or \
                 `hold=true`.",
            )
            .statuses(&[200, 201])
            .problems(&[ErrorCode::MemberNotFound]),
        Endpoint::delete("/v1/groups/{name}/members/{id}", leave, Object(Verb::Write))
            .summary("Leave a group.")
            .problems(&[ErrorCode::MemberNotFound]),
    ]
}

const SLOTS: Param = number(1, MAX_SLOTS)
    .description("Divide the work into this many slots, and return each member's share.")
    .example("16");

/// The name of a group, and the ID of a member.
pub struct MemberPath(pub String, pub String);

impl FromPath for MemberPath {
    const PARAMS: &[Param] = &[name().named("id").description("The member's ID.")];

    fn from_path(call: &Context) -> HandlerResult<Self> {
        Ok(Self(call.name(0)?, call.name(1)?))
    }
}

static LISTED: ResourceReader<GroupSummary, api::Group> =
    ResourceReader { resource: &GROUPS, to_json: summary_json, sessions: None };
static WATCHED: ResourceReader<GroupSnapshot, api::Group> =
    ResourceReader { resource: &GROUPS_WITH_MEMBERS, to_json: group_json, sessions: None };

params! { struct ShowParams {
    /// Wait until the group has this many members. Returns 304 on timeout.
    min: Option<u64> = number(1, MAX_MEMBERS).when(|input| !input.is_watch).requires("wait=0"),
    slots: Option<u64> = SLOTS,
    mode: watch::ReadOrAwait,
}}

async fn show(
    PathParams(name): PathParams<String>,
    QueryParams(ShowParams { min, slots, mode: watch::ReadOrAwait { mode, wait, .. } }): QueryParams<
        ShowParams,
    >,
    mut call: Call,
) -> ApiResult<api::Group> {
    if let Some(watch) = mode.watch {
        if slots.is_some() {
            let why = "cannot be combined with watch; to follow slot assignments, long-poll with slots=N&after=REVISION&wait=1m";
            return Err(bad_query("slots", why));
        }
        return WATCHED.watch(call, watch, Some(name), String::new()).await.map(Reply::from);
    }

    if let Some(min) = min {
        let wait = wait.unwrap_or_default();
        let found = app::wait(&call.state, &call.plain_caller(), &name, min, wait, slots).await?;
        return match found {
            Deferred::Ready(found) => wait_response(name, found).await,
            Deferred::Pending(found) => Ok(Reply::later(async { wait_response(name, found.await?).await })),
        };
    }

    if let Some(unchanged) = call.prepare_read(GROUPS.selection(&name)?, mode.read).await? {
        return Ok(unchanged.into());
    }
    let group = app::read(&call.state, &name, slots).await?;
    group_response(name, group).await
}

async fn wait_response(
    name: String,
    (group, revision): (Option<ObjectAtRevision<GroupSnapshot>>, Revision),
) -> ApiResult<api::Group> {
    match group {
        Some(group) => group_response(name, group).await,
        None => Ok(respond::not_modified(revision).into()),
    }
}

async fn group_response(name: String, group: ObjectAtRevision<GroupSnapshot>) -> ApiResult<api::Group> {
    let ObjectAtRevision { value: snapshot, revision, is_large } = group;
    let json = move || Reply::read(revision, &group_json(&name, snapshot));
    // Serialize a large group off the async runtime.
    Ok(if is_large { objects::aside(values::bind(json)).await } else { json() })
}

params! { struct MemberParams {
    slots: Option<u64> = SLOTS,
    read: ReadOptions,
}}

async fn member(
    PathParams(MemberPath(name, id)): PathParams<MemberPath>,
    QueryParams(MemberParams { slots, read }): QueryParams<MemberParams>,
    mut call: Call,
) -> ApiResult<api::GroupMember> {
    if let Some(unchanged) =
        call.prepare_read(app::member_selection(&name, &id, slots.is_some()), read).await?
    {
        return Ok(unchanged.into());
    }
    let (member, revision) = app::member(&call.state, &name, &id, slots).await?;
    Ok(Reply::read(revision, &member_json(member)))
}

params! { struct JoinParams {
    /// The member's progress, in percent.
    progress: Option<u8> = number(0, 100),
    lifetime: Lifetime,
    claim: ClaimName,
}}

async fn join(
    PathParams(MemberPath(name, id)): PathParams<MemberPath>,
    QueryParams(JoinParams { progress, lifetime, claim }): QueryParams<JoinParams>,
    Write(call, caller, body): Write<RawValue>,
) -> ApiResult<api::Joined> {
    let RawValue(payload, content_type) = body.at_most("metadata_bytes", limits::META_BYTES)?;
    let attach = if lifetime.is_given() { lifetime.attach } else { Attach::Keep };
    let keeps_session = attach == Attach::Keep;
    let caller = claim.only_if(matches!(attach, Attach::Session(_)))?.add_to(caller).renewing(&attach);
    let group = name.into();
    let prepared = holds::prepare(&call, lifetime.hold)?;

    let join = Join { group, id: id.as_str().into(), attach, payload, content_type, progress };
    let (done, mut undo_guard) = app::join(&call.state, caller.clone(), join).await?;
    let session = done.outcome.session;

    if let Some(prepared) = prepared {
        return sessions::hold_written(&call, prepared, done.map(|_| session))
            .await
            .map(Reply::from)
            .inspect(|_| undo_guard.disarm());
    }

    let valid_for = if keeps_session {
        call.state.validity_without_renewal(session).await
    } else {
        call.state.grant_validity(&caller, lifetime.private, session).await
    };
    undo_guard.disarm();

    let GroupSummary { size, view } = done.outcome.group;
    let revision = done.revision.0;
    let body = api::Joined { id, session: wire::session(session), valid_for, size, view: view.0, revision };
    Ok(Reply::written(&done, &body).created_if(done.outcome.is_new).header(respond::CLAIM, claim.recorded()))
}

params! { struct LeaveParams {
    /// Leave only if the member is attached to this session.
    session: Option<SessionId>,
    claim: ClaimName,
}}

async fn leave(
    PathParams(MemberPath(name, id)): PathParams<MemberPath>,
    QueryParams(params): QueryParams<LeaveParams>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::Left> {
    let group = name.into();
    let id = id.into();
    let session = params.session;
    let caller = params.claim.only_if(session.is_some())?.add_to(caller);
    let done = app::leave(&call.state, caller, Leave { group, id, session }).await?;
    let GroupSummary { size, view } = done.outcome.group;
    let deleted = done.outcome.was_member.into();
    Ok(Reply::written(&done, &api::Left { deleted, size, view: view.0, revision: done.revision.0 }))
}

fn summary_json(name: &str, GroupSummary { size, view }: GroupSummary) -> api::Group {
    api::Group { name: name.to_owned(), size, view: view.0, members: None }
}

fn group_json(name: &str, group: GroupSnapshot) -> api::Group {
    let members = Some(group.members.into_iter().map(member_json).collect());
    api::Group { members, ..summary_json(name, group.summary) }
}

fn member_json(member: GroupMemberInfo) -> api::GroupMember {
    let GroupMemberInfo { id, session, data: member_data, slots } = member;
    let Member { payload, content_type, progress, since } = member_data;
    api::GroupMember {
        id,
        session: wire::session(session),
        since: instant(since),
        progress,
        payload: api::Value::new(payload.as_bytes().to_vec(), json::content_type(&content_type)),
        slots,
    }
}
