//! Handlers for `/v1/barriers`: create and inspect barriers, open and close gates, enter and leave.

mod body;

use coracle_api::{self as api, BarrierKind, Span};
use coracle_app::Done;
use coracle_app::barrier::{self as app, BARRIERS, Entering, Left, Shown};
use coracle_recipes::barrier::{Config, Create, Kind, PARTIES, TIMEOUT_MS};
use coracle_store::{Millis, Revision};
use http::StatusCode;

use crate::ask::call::Call;
use crate::forms::claims::{self, Asked};
use crate::forms::objects::{self, NAME, Objects};
use crate::latches;
use crate::say::problem::{Answer, bad_body};
use crate::say::respond;

static OBJECTS: Objects<Shown, api::Barrier> =
    Objects { family: &BARRIERS, say: body::barrier, sessions: None };

/// `GET /v1/barriers`
pub async fn list(call: Call) -> Answer {
    OBJECTS.list(call).await
}

/// `GET /v1/barriers/{name}`
pub async fn show(call: Call) -> Answer {
    OBJECTS.one(call, app::not_found).await
}

/// `PUT /v1/barriers/{name}`
pub async fn create(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    let (asked, bytes) = call.json::<api::NewBarrier>().await?;
    let members = latches::members(call.parts(&asked.members)?)?;
    let (ttl, config) = (latches::ttl(asked.ttl)?, config(&asked, members.len() as u64)?);
    let caller = call.caller(&bytes)?;
    let create = Create { barrier: name.as_str().into(), config, members, ttl };
    let done = app::create(&call.edge, caller, create).await?;
    let status = if done.outcome.is_new { StatusCode::CREATED } else { StatusCode::OK };
    let body = done.outcome.barrier.clone().map(|shown| body::barrier(&name, shown));
    Ok(respond::done(&done, status, &body))
}

/// Validates a barrier's configuration. Fields that do not apply to its kind are rejected, not ignored.
fn config(asked: &api::NewBarrier, members: u64) -> Answer<Config> {
    let api::NewBarrier { kind, parties, exact, timeout, .. } = *asked;
    let parties = match (kind, parties) {
        (BarrierKind::Gate, None) if members == 0 => 0,
        (BarrierKind::Gate, _) => return Err(bad_body("a gate cannot have parties or members")),
        (_, None) if members > 0 => members,
        (_, None) => return Err(bad_body("parties or members is required")),
        (_, Some(parties)) if !(1..=PARTIES).contains(&parties) => {
            return Err(bad_body(format!("parties: must be an integer min=1 max={PARTIES}")));
        }
        (_, Some(parties)) if members > 0 && parties != members => {
            return Err(bad_body("parties must equal the number of members"));
        }
        (_, Some(parties)) => parties,
    };
    if exact.is_some() && kind != BarrierKind::Double {
        return Err(bad_body("exact is only for double barriers"));
    }
    let longest = Span::from_millis_saturating(TIMEOUT_MS);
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
pub async fn delete(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    let caller = call.changes().await?;
    Ok(respond::deleted(&app::delete(&call.edge, caller, &name).await?))
}

/// `DELETE /v1/barriers?prefix=`
pub async fn delete_named(mut call: Call) -> Answer {
    let prefix = objects::prefix_to_delete(&mut call)?;
    let caller = call.changes().await?;
    Ok(respond::deleted(&app::delete_named(&call.edge, &caller, &prefix).await?))
}

/// `POST /v1/barriers/{name}/open`
pub async fn open(call: Call) -> Answer {
    set_open(call, true).await
}

/// `POST /v1/barriers/{name}/close`
pub async fn close(call: Call) -> Answer {
    set_open(call, false).await
}

async fn set_open(mut call: Call, open: bool) -> Answer {
    let name = call.name(NAME)?;
    let caller = call.changes().await?;
    let done = app::set_open(&call.edge, caller, &name, open).await?;
    Ok(respond::done(&done, StatusCode::OK, &api::Gate { open, revision: done.revision.0 }))
}

/// `POST /v1/barriers/{name}/await`: returns 200 if the gate is open, or was open at any time since the request arrived
/// (or since `after`). On timeout it returns 409, or 202 with `keep=true`.
pub async fn wait(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    let wait = call.wait()?.unwrap_or_default();
    let keep = call.query.flag("keep")?.unwrap_or(false);
    let after = call.query.number("after", 0..=u64::MAX)?.map(Revision);
    let caller = call.asks().await?;
    let soon = app::wait(&call.edge, &caller, &name, after, wait, keep).await?;
    Ok(respond::soon(soon, |(open, revision): (bool, Revision)| {
        let status = if open { StatusCode::OK } else { StatusCode::ACCEPTED };
        respond::json(status, revision, &api::Gate { open, revision: revision.0 })
    }))
}

/// `POST /v1/barriers/{name}/enter`: with `session`, `ttl` or `hold=true`, the arrival is attached to a session.
/// Otherwise it lasts until its generation ends.
pub async fn enter(mut call: Call) -> Answer {
    let barrier = call.name(NAME)?.into();
    let id = call.party()?;
    let generation = call.query.number("generation", 1..=u64::MAX)?;
    let lives_with_session = call.query.has(&["session", "ttl", "hold"]);
    let asked = if lives_with_session { Asked::of(&mut call)? } else { Asked::without_session(&mut call)? };
    let entering = Entering::new(barrier, id, asked.attach(), asked.waits(), generation)?;
    let bytes = call.no_body().await?;
    claims::answer(call, asked, &bytes, entering).await
}

/// `POST /v1/barriers/{name}/leave`: leaves immediately. Returns 200 once all parties have left, and 202 while others
/// are still inside.
pub async fn leave(mut call: Call) -> Answer {
    let barrier = call.name(NAME)?.into();
    let id = call.party()?;
    let session = call.optional_session("session")?;
    let wait = call.wait()?.unwrap_or_default();
    let generation = call.query.number("generation", 1..=u64::MAX)?;
    let claim = app::leaving(barrier, id, session, generation)?;
    call.claim(true)?;
    let caller = call.changes().await?;
    let soon = app::leave(&call.edge, caller, claim, wait).await?;
    Ok(respond::soon(soon, |done: Done<Left>| {
        let Left { generation, inside, all_are_out } = done.outcome;
        let status = if all_are_out { StatusCode::OK } else { StatusCode::ACCEPTED };
        respond::done(&done, status, &api::Leaving { generation, inside })
    }))
}
