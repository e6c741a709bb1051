//! Handlers for `/v1/latches`: create, count down, await and delete latches.

mod body;

use coracle_api::{self as api, Span};
use coracle_app::latch::{self as app, LATCHES, Shown};
use coracle_recipes::latch::{COUNT_MAX, CountDown, Create};
use coracle_recipes::{LASTING_MS, MEMBERS};
use coracle_store::{Millis, Revision};
use http::StatusCode;

use crate::ask::call::{Call, check_names};
use crate::forms::objects::{self, NAME, Objects};
use crate::say::problem::{Answer, bad_body, bad_query};
use crate::say::respond;

static OBJECTS: Objects<Shown, api::Latch> = Objects { family: &LATCHES, say: body::latch, sessions: None };

/// `GET /v1/latches`
pub async fn list(call: Call) -> Answer {
    OBJECTS.list(call).await
}

/// `GET /v1/latches/{name}`
pub async fn show(call: Call) -> Answer {
    OBJECTS.one(call, app::not_found).await
}

/// `PUT /v1/latches/{name}`
pub async fn create(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    let (config, bytes) = call.json::<api::LatchConfig>().await?;
    let (members, ttl) = (members(call.parts(&config.members)?)?, ttl(config.ttl)?);
    let count = match config.count {
        None if members.is_empty() => return Err(bad_body("count or members is required")),
        None => members.len() as u64,
        Some(count) if !members.is_empty() && count != members.len() as u64 => {
            return Err(bad_body("count must equal the number of members"));
        }
        Some(count) if !(1..=COUNT_MAX).contains(&count) => {
            return Err(bad_body(format!("count: must be an integer min=1 max={COUNT_MAX}")));
        }
        Some(count) => count,
    };
    let create = Create { latch: name.as_str().into(), count, members, ttl };
    let caller = call.caller(&bytes)?;
    let done = app::create(&call.edge, caller, create).await?;
    let status = if done.outcome.is_new { StatusCode::CREATED } else { StatusCode::OK };
    Ok(respond::done(&done, status, &body::latch(&name, done.outcome.latch.clone())))
}

/// Validates the declared members of a latch or barrier, and sorts them.
pub fn members(names: Vec<String>) -> Answer<Vec<Box<str>>> {
    let mut members = check_names("members", names, MEMBERS)?;
    members.sort();
    Ok(members)
}

/// Validates the `ttl` of a latch or barrier: how long it is kept after its last use.
pub fn ttl(ttl: Option<Span>) -> Answer<Option<Millis>> {
    match ttl.map(Span::as_millis) {
        Some(ttl) if !LASTING_MS.contains(&ttl) => {
            let [least, most] = [*LASTING_MS.start(), *LASTING_MS.end()].map(Span::from_millis_saturating);
            Err(bad_body(format!("ttl: out of range min={least} max={most}")))
        }
        ttl => Ok(ttl.map(Millis)),
    }
}

/// `POST /v1/latches/{name}/count_down`
pub async fn count_down(mut call: Call) -> Answer {
    let latch = call.name(NAME)?.into();
    let id = call.party()?.ok_or_else(|| bad_query("id", "required"))?;
    let caller = call.changes().await?;
    let done = app::count_down(&call.edge, caller, CountDown { latch, id }).await?;
    Ok(respond::done(&done, StatusCode::OK, &body::counted(&done)))
}

/// `DELETE /v1/latches/{name}`
pub async fn delete(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    let caller = call.changes().await?;
    Ok(respond::deleted(&app::delete(&call.edge, caller, &name).await?))
}

/// `DELETE /v1/latches?prefix=`
pub async fn delete_named(mut call: Call) -> Answer {
    let prefix = objects::prefix_to_delete(&mut call)?;
    let caller = call.changes().await?;
    Ok(respond::deleted(&app::delete_named(&call.edge, &caller, &prefix).await?))
}

/// `POST /v1/latches/{name}/await`: returns 200 once the latch is open. On timeout it returns 409, or 202 with
/// `keep=true`.
pub async fn wait(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    let wait = call.wait()?.unwrap_or_default();
    let keep = call.query.flag("keep")?.unwrap_or(false);
    let caller = call.asks().await?;
    let soon = app::wait(&call.edge, &caller, &name, wait, keep).await?;
    Ok(respond::soon(soon, move |(shown, revision): (Shown, Revision)| {
        let status = if shown.latch.left == 0 { StatusCode::OK } else { StatusCode::ACCEPTED };
        respond::json(status, revision, &body::latch(&name, shown))
    }))
}
