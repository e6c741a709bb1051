//! Handlers for `/v1/latches`: create, count down, await and delete latches.

mod body;

use coracle_api::{self as api, Span};
use coracle_app::resources::latch::{self as app, LATCHES, LatchSnapshot};
use coracle_recipes::latch::{CountDown, Create, MAX_COUNT};
use coracle_recipes::{IDLE_TTL_RANGE_MS, MAX_DECLARED_MEMBERS};
use coracle_store::{Millis, Revision};
use http::StatusCode;

use crate::handlers::shared::objects::{self, ResourceReader};
use crate::request::call::{HttpCall, check_names};
use crate::request::names::NAME_SEGMENT;
use crate::response::problem::{HandlerResult, bad_body, bad_query};
use crate::response::respond;

static OBJECTS: ResourceReader<LatchSnapshot, api::Latch> =
    ResourceReader { resource: &LATCHES, to_json: body::latch, sessions: None };

/// `GET /v1/latches`
pub async fn list(call: HttpCall) -> HandlerResult {
    OBJECTS.list(call).await
}

/// `GET /v1/latches/{name}`
pub async fn show(call: HttpCall) -> HandlerResult {
    OBJECTS.get_one(call, app::not_found).await
}

/// `PUT /v1/latches/{name}`
pub async fn create(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let (config, bytes) = call.json::<api::LatchConfig>().await?;
    let (members, ttl) = (members(call.part_names(&config.members)?)?, ttl(config.ttl)?);
    let count = match config.count {
        None if members.is_empty() => return Err(bad_body("count or members is required")),
        None => members.len() as u64,
        Some(count) if !members.is_empty() && count != members.len() as u64 => {
            return Err(bad_body("count must equal the number of members"));
        }
        Some(count) if !(1..=MAX_COUNT).contains(&count) => {
            return Err(bad_body(format!("count: must be an integer min=1 max={MAX_COUNT}")));
        }
        Some(count) => count,
    };
    let create = Create { latch: name.as_str().into(), count, members, ttl };
    let caller = call.write_caller(&bytes)?;
    let done = app::create(&call.state, caller, create).await?;
    let status = if done.outcome.is_new { StatusCode::CREATED } else { StatusCode::OK };
    Ok(respond::write_result(&done, status, &body::latch(&name, done.outcome.latch.clone())))
}

/// Validates the declared members of a latch or barrier, and sorts them.
pub fn members(names: Vec<String>) -> HandlerResult<Vec<Box<str>>> {
    let mut members = check_names("members", names, MAX_DECLARED_MEMBERS)?;
    members.sort();
    Ok(members)
}

/// Validates the `ttl` of a latch or barrier: how long it is kept after its last use.
pub fn ttl(ttl: Option<Span>) -> HandlerResult<Option<Millis>> {
    match ttl.map(Span::as_millis) {
        Some(ttl) if !IDLE_TTL_RANGE_MS.contains(&ttl) => {
            let [least, most] =
                [*IDLE_TTL_RANGE_MS.start(), *IDLE_TTL_RANGE_MS.end()].map(Span::from_millis_saturating);
            Err(bad_body(format!("ttl: out of range min={least} max={most}")))
        }
        ttl => Ok(ttl.map(Millis)),
    }
}

/// `POST /v1/latches/{name}/count_down`
pub async fn count_down(mut call: HttpCall) -> HandlerResult {
    let latch = call.name(NAME_SEGMENT)?.into();
    let id = call.party_id()?.ok_or_else(|| bad_query("id", "required"))?;
    let caller = call.write_caller_no_body().await?;
    let done = app::count_down(&call.state, caller, CountDown { latch, id }).await?;
    Ok(respond::write_result(&done, StatusCode::OK, &body::counted(&done)))
}

/// `DELETE /v1/latches/{name}`
pub async fn delete(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let caller = call.write_caller_no_body().await?;
    Ok(respond::deleted(&app::delete(&call.state, caller, &name).await?))
}

/// `DELETE /v1/latches?prefix=`
pub async fn delete_by_prefix(mut call: HttpCall) -> HandlerResult {
    let prefix = objects::prefix_to_delete(&mut call)?;
    let caller = call.write_caller_no_body().await?;
    Ok(respond::deleted(&app::delete_prefix(&call.state, &caller, &prefix).await?))
}

/// `POST /v1/latches/{name}/await`: returns 200 once the latch is open. On timeout it returns 409, or 202 with
/// `keep=true`.
pub async fn wait(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let wait = call.wait()?.unwrap_or_default();
    let keep = call.query.flag("keep")?.unwrap_or(false);
    let caller = call.read_caller().await?;
    let deferred = app::wait(&call.state, &caller, &name, wait, keep).await?;
    Ok(respond::from_deferred(deferred, move |(snapshot, revision): (LatchSnapshot, Revision)| {
        let status = if snapshot.latch.left == 0 { StatusCode::OK } else { StatusCode::ACCEPTED };
        respond::json(status, revision, &body::latch(&name, snapshot))
    }))
}
