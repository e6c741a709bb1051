//! Handlers for `/v1/groups`: join, leave, and read the members and their assigned slots.

mod body;

use coracle_api as api;
use coracle_app::group::{self as app, GROUPS, Group, WHOLE};
use coracle_app::look::{self, One};
use coracle_app::soon::Soon;
use coracle_recipes::group::{Join, Leave, MEMBERS, SLOTS, Seen};
use coracle_store::{Attach, Revision, Value, limits};
use http::StatusCode;

use crate::ask::body as bodies;
use crate::ask::call::Call;
use crate::ask::ephemeral::ephemeral;
use crate::ask::read::Format;
use crate::forms::objects::{NAME, Objects};
use crate::forms::{holds, watch};
use crate::say::problem::{Answer, bad_query, too_large};
use crate::say::respond;
use crate::sessions;

/// Index of the ID segment in `/v1/groups/{name}/members/{id}`.
const ID: usize = 4;

static LISTED: Objects<Seen, api::Group> = Objects { family: &GROUPS, say: body::listed, sessions: None };
static FOLLOWED: Objects<Group, api::Group> = Objects { family: &WHOLE, say: body::group, sessions: None };

/// `GET /v1/groups`
pub async fn list(call: Call) -> Answer {
    LISTED.list(call).await
}

/// `GET /v1/groups/{name}`: also succeeds for an empty group. `wait=30s&min=3` waits for three members and returns 304
/// on timeout. `slots=N` assigns N slots to the members.
pub async fn show(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    let slots = call.query.number("slots", 1..=SLOTS)?;
    if let Some(watching) = watch::asked(&mut call)? {
        if slots.is_some() {
            let why = "cannot be combined with watch; to follow slot assignments, long-poll with slots=N&after=REVISION&wait=1m";
            return Err(bad_query("slots", why));
        }
        return watch::open(call, watching, FOLLOWED.scope(Some(name), String::new())?).await;
    }
    if let Some(min) = call.query.number("min", 1..=MEMBERS)? {
        let wait = call.wait()?.unwrap_or_default();
        call.format(&[("json", Format::Json)])?;
        call.query.done()?;
        let found = app::wait(&call.edge, &call.plain(), &name, min, wait, slots).await?;
        return match found {
            Soon::Now(found) => gathered(name, found).await,
            Soon::Later(found) => Ok(respond::later(async { gathered(name, found.await?).await })),
        };
    }
    if let Some(revision) = call.ready(GROUPS.selection(&name)?).await? {
        return Ok(respond::not_modified(revision));
    }
    let group = app::read(&call.edge, &name, slots).await?;
    answer(name, group).await
}

async fn gathered(name: String, (group, revision): (Option<One<Group>>, Revision)) -> Answer {
    match group {
        Some(group) => answer(name, group).await,
        None => Ok(respond::not_modified(revision)),
    }
}

async fn answer(name: String, group: One<Group>) -> Answer {
    let One { shown, revision, is_crowd } = group;
    let json = move || respond::json(StatusCode::OK, revision, &body::group(&name, shown));
    // Serialize a large group off the async runtime.
    Ok(if is_crowd { look::aside(json).await } else { json() })
}

/// `GET /v1/groups/{name}/members/{id}`
pub async fn member(mut call: Call) -> Answer {
    let (name, id) = (call.name(NAME)?, call.name(ID)?);
    let slots = call.query.number("slots", 1..=SLOTS)?;
    if let Some(revision) = call.ready(app::changes_of(&name, &id, slots.is_some())).await? {
        return Ok(respond::not_modified(revision));
    }
    let (member, revision) = app::member(&call.edge, &name, &id, slots).await?;
    Ok(respond::json(StatusCode::OK, revision, &body::member(member)))
}

/// `PUT /v1/groups/{name}/members/{id}`: joins the group or updates a member. An update needs no session parameter.
pub async fn join(mut call: Call) -> Answer {
    let (name, id) = (call.name(NAME)?, call.name(ID)?);
    let progress = call.query.number("progress", 0..=100)?.and_then(|done| u8::try_from(done).ok());
    let ephemeral = ephemeral(&mut call)?;
    let bytes = call.value().await?;
    if bytes.len() > limits::META_BYTES {
        return Err(too_large("metadata_bytes", limits::META_BYTES as u64, Some(bytes.len() as u64)));
    }
    let content_type = bodies::content_type(&call.headers, &bytes)?;
    let (attach, private, hold) =
        ephemeral.map_or((Attach::Keep, None, None), |e| (e.attach, e.private, e.hold));
    let claim = call.claim(matches!(attach, Attach::Session(_)))?;
    let opening = hold.map(|hold| holds::opening(&mut call, hold)).transpose()?;
    let caller = call.caller(&bytes)?;
    let (group, payload) = (name.into(), Value::from(&*bytes));
    let join = Join { group, id: id.as_str().into(), attach, payload, content_type, progress };
    let (done, mut untold) = app::join(&call.edge, caller, join).await?;
    let (session, received) = (done.outcome.session, call.received);
    if let Some(opening) = opening {
        return sessions::written(&call, opening, done.map(|_| session)).await.inspect(|_| untold.settle());
    }
    let valid_for = call.edge.first_validity(private, session, received).await;
    untold.settle();
    let status = if done.outcome.is_new { StatusCode::CREATED } else { StatusCode::OK };
    Ok(respond::named(respond::done(&done, status, &body::joined(id, &done, valid_for)), claim))
}

/// `DELETE /v1/groups/{name}/members/{id}`
pub async fn leave(mut call: Call) -> Answer {
    let (group, id) = (call.name(NAME)?.into(), call.name(ID)?.into());
    let session = call.optional_session("session")?;
    call.claim(session.is_some())?;
    let caller = call.changes().await?;
    let done = app::leave(&call.edge, caller, Leave { group, id, session }).await?;
    Ok(respond::done(&done, StatusCode::OK, &body::left(&done)))
}
