//! Handlers for `/v1/locks`: acquire one or several locks, release, renew, transfer, break, configure and inspect them.

mod body;

use coracle_api::{self as api, Span};
use coracle_app::lock::{self as app, LOCKS};
use coracle_recipes::lock::{Acquire, AcquireMany, Claim, Config, DELAY_MS, HOLD_MS, Mode, TOGETHER};
use coracle_store::Millis;
use http::StatusCode;

use crate::ask::call::Call;
use crate::ask::names;
use crate::forms::claims::{self, Asked, note, owner, renewed};
use crate::forms::objects::{NAME, Objects};
use crate::say::problem::{Answer, bad_body, bad_query};
use crate::say::respond;

static OBJECTS: Objects<coracle_recipes::lock::Shown, api::Lock> =
    Objects { family: &LOCKS, say: body::lock, sessions: Some(body::holders) };

/// `GET /v1/locks`
pub async fn list(call: Call) -> Answer {
    OBJECTS.list(call).await
}

/// `GET /v1/locks/{name}`
pub async fn show(call: Call) -> Answer {
    OBJECTS.one(call, app::not_found).await
}

/// `POST /v1/locks/{name}/acquire`
pub async fn acquire(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    call.claims("locks", &name);
    let mode = call.query.word("mode", &[("exclusive", Mode::Exclusive), ("shared", Mode::Shared)])?;
    let reentrant = call.query.flag("reentrant")?.unwrap_or(false);
    let convert = call.query.flag("convert")?.unwrap_or(false);
    let (owner, note) = (owner(&mut call)?, note(&mut call)?);
    let asked = Asked::of(&mut call)?;
    if convert && reentrant {
        return Err(bad_query("convert", "cannot be combined with reentrant"));
    }
    if convert || reentrant {
        call.claim(false)?;
    }
    let bytes = call.no_body().await?;
    let claim = app::Acquire(Acquire {
        lock: name.into(),
        mode: mode.unwrap_or(Mode::Exclusive),
        attach: asked.attach(),
        owner,
        meta: note,
        wait: asked.waits(),
        reentrant,
        convert,
    });
    claims::answer(call, asked, &bytes, claim).await
}

/// `POST /v1/locks`: acquires several locks atomically, or joins the wait queues of all of them.
pub async fn acquire_many(mut call: Call) -> Answer {
    let owner = owner(&mut call)?;
    let asked = Asked::of(&mut call)?;
    let (body, bytes) = call.json::<api::AcquireMany>().await?;
    if body.items.is_empty() || body.items.len() > TOGETHER {
        return Err(bad_body(format!("items: must list 1 to {TOGETHER} locks actual={}", body.items.len())));
    }
    call.edge.learn_spelling(call.deadline).await?;
    let mut locks = Vec::with_capacity(body.items.len());
    for item in body.items {
        let name = names::object(&call.edge, "locks", &item.name)
            .map_err(|detail| bad_body(format!("items.name: {detail}")))?;
        call.claims("locks", &name);
        call.note_alias(&name, &item.name);
        let mode = match item.mode {
            api::Mode::Exclusive => Mode::Exclusive,
            api::Mode::Shared => Mode::Shared,
        };
        locks.push((Box::from(name), mode));
    }
    let many = AcquireMany { locks, attach: asked.attach(), owner, wait: asked.waits() };
    let claim = app::AcquireMany::new(many)?;
    claims::answer(call, asked, &bytes, claim).await
}

fn claim(call: &mut Call) -> Answer<Claim> {
    let (lock, session, token) = claims::named(call)?;
    Ok(Claim { lock, session, token })
}

/// `POST /v1/locks/{name}/release`
pub async fn release(mut call: Call) -> Answer {
    let claim = claim(&mut call)?;
    call.claim(true)?;
    let caller = call.changes().await?;
    let released = app::release(&call.edge, caller, claim).await?;
    Ok(respond::done(&released, StatusCode::OK, &body::released(&released)))
}

/// `POST /v1/locks/{name}/renew`: renews the session, if it holds the lock.
pub async fn renew(mut call: Call) -> Answer {
    let claim = claim(&mut call)?;
    let caller = call.renews(claim.session).await?;
    Ok(renewed(&app::renew(&call.edge, &caller, &claim).await?))
}

/// `POST /v1/locks/{name}/transfer`
pub async fn transfer(mut call: Call) -> Answer {
    let claim = claim(&mut call)?;
    let to = call.session("to")?;
    let caller = call.changes().await?;
    Ok(renewed(&app::transfer(&call.edge, caller, claim, to).await?))
}

/// `DELETE /v1/locks/{name}`: breaks the lock by ending every hold.
pub async fn break_all(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    let reason = claims::reason(&mut call)?;
    let caller = call.changes().await?;
    let broken = app::break_all(&call.edge, caller, &name, reason).await?;
    Ok(respond::done(&broken, StatusCode::OK, &body::broken(&broken)))
}

/// `PUT /v1/locks/{name}`: sets the lock's configuration. `{}` removes it.
pub async fn configure(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    let (body, bytes) = call
        .settings::<api::LockConfig>(|view| {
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
        lock_delay: time("lock_delay", body.lock_delay, DELAY_MS)?,
        min_hold: time("min_hold", body.min_hold, HOLD_MS)?,
        max_hold: time("max_hold", body.max_hold, HOLD_MS)?,
    };
    let caller = call.caller(&bytes)?;
    let done = app::configure(&call.edge, caller, &name, config).await?;
    let body = body::configured(&name, &done.outcome);
    let created = done.outcome.is_new && body.config.is_some();
    Ok(respond::done(&done, if created { StatusCode::CREATED } else { StatusCode::OK }, &body))
}
