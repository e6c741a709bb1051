//! Handlers for `/v1/groups`: join, leave, and read the members and their assigned slots.

mod body;

use coracle_api as api;
use coracle_app::request::objects::{self, ObjectAtRevision};
use coracle_app::resources::group::{self as app, GROUPS, GROUPS_WITH_MEMBERS, GroupSnapshot};
use coracle_app::wait::deferred::Deferred;
use coracle_recipes::group::{GroupSummary, Join, Leave, MAX_MEMBERS, MAX_SLOTS};
use coracle_store::{Attach, Revision, Value, limits};
use http::StatusCode;

use crate::handlers::sessions;
use crate::handlers::shared::objects::ResourceReader;
use crate::handlers::shared::{holds, watch};
use crate::request::body as bodies;
use crate::request::call::HttpCall;
use crate::request::lifetime::parse_lifetime;
use crate::request::names::NAME_SEGMENT;
use crate::request::read::ResponseFormat;
use crate::response::problem::{HandlerResult, bad_query, too_large};
use crate::response::{respond, values};

/// Index of the ID segment in `/v1/groups/{name}/members/{id}`.
const ID_SEGMENT: usize = 4;

static LISTED: ResourceReader<GroupSummary, api::Group> =
    ResourceReader { resource: &GROUPS, to_json: body::listed, sessions: None };
static WATCHED: ResourceReader<GroupSnapshot, api::Group> =
    ResourceReader { resource: &GROUPS_WITH_MEMBERS, to_json: body::group, sessions: None };

/// `GET /v1/groups`
pub async fn list(call: HttpCall) -> HandlerResult {
    LISTED.list(call).await
}

/// `GET /v1/groups/{name}`: also succeeds for an empty group. `wait=30s&min=3` waits for three members and returns 304
/// on timeout. `slots=N` assigns N slots to the members.
pub async fn show(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let slots = call.query.number("slots", 1..=MAX_SLOTS)?;
    if let Some(watch_params) = watch::parse_if_requested(&mut call)? {
        if slots.is_some() {
            let why = "cannot be combined with watch; to follow slot assignments, long-poll with slots=N&after=REVISION&wait=1m";
            return Err(bad_query("slots", why));
        }
        return watch::open(call, watch_params, WATCHED.watch_scope(Some(name), String::new())?).await;
    }
    if let Some(min) = call.query.number("min", 1..=MAX_MEMBERS)? {
        let wait = call.wait()?.unwrap_or_default();
        call.format(&[("json", ResponseFormat::Json)])?;
        call.query.finish()?;
        let found = app::wait(&call.state, &call.plain_caller(), &name, min, wait, slots).await?;
        return match found {
            Deferred::Ready(found) => wait_response(name, found).await,
            Deferred::Pending(found) => Ok(respond::defer(async { wait_response(name, found.await?).await })),
        };
    }
    if let Some(revision) = call.prepare_read(GROUPS.selection(&name)?).await? {
        return Ok(respond::not_modified(revision));
    }
    let group = app::read(&call.state, &name, slots).await?;
    group_response(name, group).await
}

async fn wait_response(
    name: String,
    (group, revision): (Option<ObjectAtRevision<GroupSnapshot>>, Revision),
) -> HandlerResult {
    match group {
        Some(group) => group_response(name, group).await,
        None => Ok(respond::not_modified(revision)),
    }
}

async fn group_response(name: String, group: ObjectAtRevision<GroupSnapshot>) -> HandlerResult {
    let ObjectAtRevision { value: snapshot, revision, is_large: is_crowd } = group;
    let json = move || respond::json(StatusCode::OK, revision, &body::group(&name, snapshot));
    // Serialize a large group off the async runtime.
    Ok(if is_crowd { objects::aside(values::bind(json)).await } else { json() })
}

/// `GET /v1/groups/{name}/members/{id}`
pub async fn member(mut call: HttpCall) -> HandlerResult {
    let (name, id) = (call.name(NAME_SEGMENT)?, call.name(ID_SEGMENT)?);
    let slots = call.query.number("slots", 1..=MAX_SLOTS)?;
    if let Some(revision) = call.prepare_read(app::member_selection(&name, &id, slots.is_some())).await? {
        return Ok(respond::not_modified(revision));
    }
    let (member, revision) = app::member(&call.state, &name, &id, slots).await?;
    Ok(respond::json(StatusCode::OK, revision, &body::member(member)))
}

/// `PUT /v1/groups/{name}/members/{id}`: joins the group or updates a member. An update needs no session parameter.
pub async fn join(mut call: HttpCall) -> HandlerResult {
    let (name, id) = (call.name(NAME_SEGMENT)?, call.name(ID_SEGMENT)?);
    let progress = call.query.number("progress", 0..=100)?.and_then(|done| u8::try_from(done).ok());
    let lifetime = parse_lifetime(&mut call)?;
    let bytes = call.read_value().await?;
    if bytes.len() > limits::META_BYTES {
        return Err(too_large("metadata_bytes", limits::META_BYTES as u64, Some(bytes.len() as u64)));
    }
    let content_type = bodies::content_type(&call.headers, &bytes)?;
    let (attach, private, hold) =
        lifetime.map_or((Attach::Keep, None, None), |e| (e.attach, e.private, e.hold));
    let claim = call.claim_name(matches!(attach, Attach::Session(_)))?;
    let prepared = hold.map(|hold| holds::prepare(&mut call, hold)).transpose()?;
    let caller = call.write_caller(&bytes)?;
    let (group, payload) = (name.into(), Value::from(&*bytes));
    let join = Join { group, id: id.as_str().into(), attach, payload, content_type, progress };
    let (done, mut undo_guard) = app::join(&call.state, caller, join).await?;
    let (session, received) = (done.outcome.session, call.received);
    if let Some(prepared) = prepared {
        return sessions::hold_written(&call, prepared, done.map(|_| session))
            .await
            .inspect(|_| undo_guard.disarm());
    }
    let valid_for = call.state.initial_ttl(private, session, received).await;
    undo_guard.disarm();
    let status = if done.outcome.is_new { StatusCode::CREATED } else { StatusCode::OK };
    Ok(respond::with_claim_name(
        respond::write_result(&done, status, &body::joined(id, &done, valid_for)),
        claim,
    ))
}

/// `DELETE /v1/groups/{name}/members/{id}`
pub async fn leave(mut call: HttpCall) -> HandlerResult {
    let (group, id) = (call.name(NAME_SEGMENT)?.into(), call.name(ID_SEGMENT)?.into());
    let session = call.optional_session("session")?;
    call.claim_name(session.is_some())?;
    let caller = call.write_caller_no_body().await?;
    let done = app::leave(&call.state, caller, Leave { group, id, session }).await?;
    Ok(respond::write_result(&done, StatusCode::OK, &body::left(&done)))
}
