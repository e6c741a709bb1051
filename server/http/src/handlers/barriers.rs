//! Handlers for `/v1/barriers`: create and inspect barriers, open and close gates, enter and leave.

mod body;

use coracle_api::{self as api, BarrierKind, Span};
use coracle_app::AppReply;
use coracle_app::resources::barrier::{self as app, BARRIERS, BarrierClaim, BarrierLeft, BarrierSnapshot};
use coracle_recipes::barrier::{Config, Create, Kind, MAX_PARTIES, MAX_TIMEOUT_MS};
use coracle_store::{Millis, Revision};
use http::StatusCode;

use crate::handlers::latches;
use crate::handlers::shared::claims::{self, ClaimParams};
use crate::handlers::shared::objects::{self, ResourceReader};
use crate::request::call::HttpCall;
use crate::request::names::NAME_SEGMENT;
use crate::response::problem::{HandlerResult, bad_body};
use crate::response::respond;

static OBJECTS: ResourceReader<BarrierSnapshot, api::Barrier> =
    ResourceReader { resource: &BARRIERS, to_json: body::barrier, sessions: None };

/// `GET /v1/barriers`
pub async fn list(call: HttpCall) -> HandlerResult {
    OBJECTS.list(call).await
}

/// `GET /v1/barriers/{name}`
pub async fn show(call: HttpCall) -> HandlerResult {
    OBJECTS.get_one(call, app::not_found).await
}

/// `PUT /v1/barriers/{name}`
pub async fn create(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let (params, bytes) = call.json::<api::NewBarrier>().await?;
    let members = latches::members(call.part_names(&params.members)?)?;
    let (ttl, config) = (latches::ttl(params.ttl)?, config(&params, members.len() as u64)?);
    let caller = call.write_caller(&bytes)?;
    let create = Create { barrier: name.as_str().into(), config, members, ttl };
    let done = app::create(&call.state, caller, create).await?;
    let status = if done.outcome.is_new { StatusCode::CREATED } else { StatusCode::OK };
    let body = done.outcome.barrier.clone().map(|snapshot| body::barrier(&name, snapshot));
    Ok(respond::write_result(&done, status, &body))
}

/// Validates a barrier's configuration. Fields that do not apply to its kind are rejected, not ignored.
fn config(params: &api::NewBarrier, members: u64) -> HandlerResult<Config> {
    let api::NewBarrier { kind, parties, exact, timeout, .. } = *params;
    let parties = match (kind, parties) {
        (BarrierKind::Gate, None) if members == 0 => 0,
        (BarrierKind::Gate, _) => return Err(bad_body("a gate cannot have parties or members")),
        (_, None) if members > 0 => members,
        (_, None) => return Err(bad_body("parties or members is required")),
        (_, Some(parties)) if !(1..=MAX_PARTIES).contains(&parties) => {
            return Err(bad_body(format!("parties: must be an integer min=1 max={MAX_PARTIES}")));
        }
        (_, Some(parties)) if members > 0 && parties != members => {
            return Err(bad_body("parties must equal the number of members"));
        }
        (_, Some(parties)) => parties,
    };
    if exact.is_some() && kind != BarrierKind::Double {
        return Err(bad_body("exact is only for double barriers"));
    }
    let longest = Span::from_millis_saturating(MAX_TIMEOUT_MS);
    let shortest = Span::from_millis_saturating(1);
    match timeout {
        Some(_) if kind != BarrierKind::Cyclic => {
            return Err(bad_body("timeout is only for cyclic barriers"));
        }
        Some(timeout) if !(shortest..=longest).contains(&timeout) => {
            return Err(bad_body(format!("timeout: min={shortest} max={longest}")));
        }
        _ => {}
    }
    let (kind, exact) = match kind {
        BarrierKind::Gate => (Kind::Gate, false),
        BarrierKind::Cyclic => (Kind::Cyclic, false),
        BarrierKind::Double => (Kind::Double, exact.unwrap_or(true)),
    };
    Ok(Config { kind, parties, exact, timeout: timeout.map(|timeout| Millis(timeout.as_millis())) })
}

/// `DELETE /v1/barriers/{name}`
pub async fn delete(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let caller = call.write_caller_no_body().await?;
    Ok(respond::deleted(&app::delete(&call.state, caller, &name).await?))
}

/// `DELETE /v1/barriers?prefix=`
pub async fn delete_by_prefix(mut call: HttpCall) -> HandlerResult {
    let prefix = objects::prefix_to_delete(&mut call)?;
    let caller = call.write_caller_no_body().await?;
    Ok(respond::deleted(&app::delete_prefix(&call.state, &caller, &prefix).await?))
}

/// `POST /v1/barriers/{name}/open`
pub async fn open(call: HttpCall) -> HandlerResult {
    set_open(call, true).await
}

/// `POST /v1/barriers/{name}/close`
pub async fn close(call: HttpCall) -> HandlerResult {
    set_open(call, false).await
}

async fn set_open(mut call: HttpCall, open: bool) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let caller = call.write_caller_no_body().await?;
    let done = app::set_open(&call.state, caller, &name, open).await?;
    Ok(respond::write_result(&done, StatusCode::OK, &api::Gate { open, revision: done.revision.0 }))
}

/// `POST /v1/barriers/{name}/await`: returns 200 if the gate is open, or was open at any time since the request arrived
/// (or since `after`). On timeout it returns 409, or 202 with `keep=true`.
pub async fn wait(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let wait = call.wait()?.unwrap_or_default();
    let keep = call.query.flag("keep")?.unwrap_or(false);
    let after = call.query.number("after", 0..=u64::MAX)?.map(Revision);
    let caller = call.read_caller().await?;
    let deferred = app::wait(&call.state, &caller, &name, after, wait, keep).await?;
    Ok(respond::from_deferred(deferred, |(open, revision): (bool, Revision)| {
        let status = if open { StatusCode::OK } else { StatusCode::ACCEPTED };
        respond::json(status, revision, &api::Gate { open, revision: revision.0 })
    }))
}

/// `POST /v1/barriers/{name}/enter`: with `session`, `ttl` or `hold=true`, the arrival is attached to a session.
/// Otherwise it lasts until its generation ends.
pub async fn enter(mut call: HttpCall) -> HandlerResult {
    let barrier = call.name(NAME_SEGMENT)?.into();
    let id = call.party_id()?;
    let generation = call.query.number("generation", 1..=u64::MAX)?;
    let lives_with_session = call.query.has(&["session", "ttl", "hold"]);
    let params = if lives_with_session {
        ClaimParams::parse(&mut call)?
    } else {
        ClaimParams::without_session(&mut call)?
    };
    let entering = BarrierClaim::new(barrier, id, params.attach(), params.waits(), generation)?;
    let bytes = call.read_ignored_body().await?;
    claims::make_claim(call, params, &bytes, entering).await
}

/// `POST /v1/barriers/{name}/leave`: leaves immediately. Returns 200 once all parties have left, and 202 while others
/// are still inside.
pub async fn leave(mut call: HttpCall) -> HandlerResult {
    let barrier = call.name(NAME_SEGMENT)?.into();
    let id = call.party_id()?;
    let session = call.optional_session("session")?;
    let wait = call.wait()?.unwrap_or_default();
    let generation = call.query.number("generation", 1..=u64::MAX)?;
    let claim = app::leave_claim(barrier, id, session, generation)?;
    call.claim_name(true)?;
    let caller = call.write_caller_no_body().await?;
    let deferred = app::leave(&call.state, caller, claim, wait).await?;
    Ok(respond::from_deferred(deferred, |done: AppReply<BarrierLeft>| {
        let BarrierLeft { generation, inside, all_left: all_are_out } = done.outcome;
        let status = if all_are_out { StatusCode::OK } else { StatusCode::ACCEPTED };
        respond::write_result(&done, status, &api::Leaving { generation, inside })
    }))
}
