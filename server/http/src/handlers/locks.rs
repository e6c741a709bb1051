//! Handlers for `/v1/locks`: acquire one or several locks, release, renew, transfer, break, configure and inspect them.

mod body;

use coracle_api::{self as api, Span};
use coracle_app::resources::holder::HoldKind;
use coracle_app::resources::lock::{self as app, LOCKS};
use coracle_recipes::lock::{
    Acquire, AcquireMany, Config, LockClaimRef, MAX_ENCLOSING_SESSIONS, MAX_HOLD_MS, MAX_LOCK_DELAY_MS,
    MAX_LOCKS_PER_CLAIM, Mode,
};
use coracle_store::{Millis, SessionId};
use http::{HeaderName, StatusCode};

use crate::handlers::shared::claims::{self, ClaimParams, note, owner};
use crate::handlers::shared::objects::ResourceReader;
use crate::request::call::HttpCall;
use crate::request::names::{self, NAME_SEGMENT};
use crate::response::problem::{HandlerResult, bad_body, bad_query};
use crate::response::respond;

const WITHIN: HeaderName = HeaderName::from_static("coracle-within");

static OBJECTS: ResourceReader<coracle_recipes::lock::LockDetails, api::Lock> =
    ResourceReader { resource: &LOCKS, to_json: body::lock, sessions: Some(body::holder_sessions) };

/// `GET /v1/locks`
pub async fn list(call: HttpCall) -> HandlerResult {
    OBJECTS.list(call).await
}

/// `GET /v1/locks/{name}`
pub async fn show(call: HttpCall) -> HandlerResult {
    OBJECTS.get_one(call, app::not_found).await
}

/// `POST /v1/locks/{name}/acquire`
pub async fn acquire(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    call.guard_spelling("locks", &name);
    let mode = call.query.one_of("mode", &[("exclusive", Mode::Exclusive), ("shared", Mode::Shared)])?;
    let reentrant = call.query.flag("reentrant")?.unwrap_or(false);
    let convert = call.query.flag("convert")?.unwrap_or(false);
    let (owner, note, within) = (owner(&mut call)?, note(&mut call)?, within(&mut call)?);
    let params = ClaimParams::parse(&mut call)?;
    if convert && reentrant {
        return Err(bad_query("convert", "cannot be combined with reentrant"));
    }
    if convert || reentrant {
        call.claim_name(false)?;
    }
    let bytes = call.read_ignored_body().await?;
    let claim = app::LockClaim(Acquire {
        lock: name.into(),
        mode: mode.unwrap_or(Mode::Exclusive),
        attach: params.attach(),
        owner,
        meta: note,
        wait: params.waits(),
        reentrant,
        convert,
        within,
    });
    claims::make_claim(call, params, &bytes, claim).await
}

/// `POST /v1/locks`: acquires several locks atomically, or joins the wait queues of all of them.
pub async fn acquire_many(mut call: HttpCall) -> HandlerResult {
    let (owner, within) = (owner(&mut call)?, within(&mut call)?);
    let params = ClaimParams::parse(&mut call)?;
    let (body, bytes) = call.json::<api::AcquireMany>().await?;
    if body.items.is_empty() || body.items.len() > MAX_LOCKS_PER_CLAIM {
        return Err(bad_body(format!(
            "items: must list 1 to {MAX_LOCKS_PER_CLAIM} locks actual={}",
            body.items.len()
        )));
    }
    call.state.sync_normalization_level(call.deadline).await?;
    let mut locks = Vec::with_capacity(body.items.len());
    for item in body.items {
        let name = names::object(&call.state, "locks", &item.name)
            .map_err(|detail| bad_body(format!("items.name: {detail}")))?;
        call.guard_spelling("locks", &name);
        call.note_alias(&name, &item.name);
        let mode = match item.mode {
            api::Mode::Exclusive => Mode::Exclusive,
            api::Mode::Shared => Mode::Shared,
        };
        locks.push((Box::from(name), mode));
    }
    let many = AcquireMany { locks, attach: params.attach(), owner, wait: params.waits(), within };
    let claim = app::MultiLockClaim::new(many)?;
    claims::make_claim(call, params, &bytes, claim).await
}

/// Parses the enclosing sessions. They only improve deadlock detection, so an older feature level ignores them.
fn within(call: &mut HttpCall) -> HandlerResult<Option<Vec<SessionId>>> {
    let Some(text) = call.query_or_header("within", &WITHIN)? else { return Ok(None) };
    let sessions: Option<Vec<SessionId>> = text.split(',').map(|id| id.trim().parse().ok()).collect();
    let sessions = sessions.filter(|sessions| sessions.len() <= MAX_ENCLOSING_SESSIONS).ok_or_else(|| {
        bad_query("within", format!("must be 1 to {MAX_ENCLOSING_SESSIONS} session IDs, separated by commas"))
    })?;
    Ok(app::detects_nesting(&call.state).then_some(sessions))
}

/// `POST /v1/locks/{name}/release`
pub async fn release(mut call: HttpCall) -> HandlerResult {
    let (lock, session, token) = claims::parse_claim_ref(&mut call)?;
    let claim = LockClaimRef { lock, session, token };
    call.claim_name(true)?;
    let caller = call.write_caller_no_body().await?;
    let released = app::release(&call.state, caller, claim).await?;
    Ok(respond::write_result(&released, StatusCode::OK, &body::released(&released)))
}

/// `POST /v1/locks/{name}/renew`: renews the session, if it holds the lock.
pub async fn renew(call: HttpCall) -> HandlerResult {
    claims::renew(call, HoldKind::Lock).await
}

/// `POST /v1/locks/{name}/transfer`
pub async fn transfer(call: HttpCall) -> HandlerResult {
    claims::transfer(call, HoldKind::Lock).await
}

/// `DELETE /v1/locks/{name}`: breaks the lock by ending every hold.
pub async fn break_all(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let reason = claims::reason(&mut call)?;
    let max_token = call.query.number("max_token", 0..=u64::MAX)?.map(coracle_store::Revision);
    let caller = call.write_caller_no_body().await?;
    let broken = app::break_all(&call.state, caller, &name, reason, max_token).await?;
    Ok(respond::write_result(&broken, StatusCode::OK, &body::broken(&broken)))
}

/// `PUT /v1/locks/{name}`: sets the lock's configuration. `{}` removes it.
pub async fn configure(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let (body, bytes) = call
        .settings_json::<api::LockConfig>(|view| {
            coracle_recipes::lock::read(view, &name, 0).is_some_and(|it| it.config.is_some())
        })
        .await?;
    let time = |what: &str, span: Option<Span>, most: u64| match span {
        Some(span) if span.as_millis() > most => {
            let most = Span::from_millis_saturating(most);
            Err(bad_body(format!("{what}: must be at most {most} actual={span}")))
        }
        span => Ok(Millis(span.unwrap_or_default().as_millis())),
    };
    let config = Config {
        lock_delay: time("lock_delay", body.lock_delay, MAX_LOCK_DELAY_MS)?,
        min_hold: time("min_hold", body.min_hold, MAX_HOLD_MS)?,
        max_hold: time("max_hold", body.max_hold, MAX_HOLD_MS)?,
    };
    let caller = call.write_caller(&bytes)?;
    let done = app::configure(&call.state, caller, &name, config).await?;
    let body = body::configured(&name, &done.outcome);
    let created = done.outcome.is_new && body.config.is_some();
    Ok(respond::write_result(&done, if created { StatusCode::CREATED } else { StatusCode::OK }, &body))
}
