//! Handlers for `/v1/services`: register, renew, deregister, drain and report instances, and configure services.

mod address;
mod asked;
mod body;
pub mod pick;
mod prometheus;
pub mod read;

use coracle_api::{self as api, Span};
use coracle_app::service as app;
use coracle_recipes::service::{Named, News, Register, SCALE, SPAN_MS, Settings, Status, settings};
use coracle_store::{Attach, ClaimId, Millis, Revision};
use http::{StatusCode, header};

use crate::ask::call::Call;
use crate::ask::ephemeral::ephemeral;
use crate::forms::holds;
use crate::forms::objects::NAME;
use crate::say::problem::{Answer, bad_query};
use crate::say::respond;
use crate::sessions;

/// Index of the ID segment in `/v1/services/{name}/instances/{id}`.
const ID: usize = 4;

/// Parses the instance in the path, and the optional `generation` that it must have.
fn named(call: &mut Call) -> Answer<Named> {
    let (service, id) = (call.name(NAME)?.into(), call.name(ID)?.into());
    let generation = call.query.number("generation", 1..=u64::MAX)?.map(Revision);
    Ok(Named { service, id, generation })
}

/// `PUT /v1/services/{name}/instances/{id}`
pub async fn register(mut call: Call) -> Answer {
    let named = named(&mut call)?;
    put(call, Some(named)).await
}

/// `POST /v1/services/{name}/instances`: the server generates the instance's ID.
pub async fn create(call: Call) -> Answer {
    put(call, None).await
}

async fn put(mut call: Call, named: Option<Named>) -> Answer {
    let service = call.name(NAME)?.into();
    let ephemeral = ephemeral(&mut call)?;
    let permanent = call.query.flag("permanent")?.unwrap_or(false);
    if permanent && ephemeral.is_some() {
        return Err(bad_query("permanent", "cannot be combined with session, ttl or hold"));
    }
    let (registration, bytes) = call.json::<api::Registration>().await?;
    let status = registration.status.map_or(Status::Passing, asked::status);
    let description = asked::description(registration)?;
    let (attach, hold) = match ephemeral {
        Some(ephemeral) => (ephemeral.attach, ephemeral.hold),
        None if permanent => (Attach::None, None),
        None => (Attach::Keep, None),
    };
    let claim = call.claim(matches!(attach, Attach::Session(_)))?;
    let opening = hold.map(|hold| holds::opening(&mut call, hold)).transpose()?;
    let caller = call.caller(&bytes)?;
    let named = named.unwrap_or_else(|| Named { service, id: app::draw_id(&caller), generation: None });
    let register = Register { named: named.clone(), description, status, attach };
    let (done, mut untold) = app::register(&call.edge, caller, register).await?;
    let app::Registered { shown, is_new } = &done.outcome;
    if let (Some(opening), Some(session)) = (opening, shown.instance.session()) {
        return sessions::written(&call, opening, done.map(|_| session)).await.inspect(|_| untold.settle());
    }
    untold.settle();
    let status = if *is_new { StatusCode::CREATED } else { StatusCode::OK };
    let mut response = respond::done(&done, status, &body::registered(&named.id, shown, permanent));
    if *is_new && call.method == http::Method::POST {
        let path = [&*named.service, &*named.id].map(|part| {
            percent_encoding::utf8_percent_encode(part, percent_encoding::NON_ALPHANUMERIC).to_string()
        });
        if let Ok(location) = format!("/v1/services/{}/instances/{}", path[0], path[1]).try_into() {
            response.headers_mut().insert(header::LOCATION, location);
        }
    }
    Ok(respond::named(response, claim))
}

/// `POST /v1/services/{name}/instances/{id}/renew`: only values that have changed are written to the log.
pub async fn renew(mut call: Call) -> Answer {
    let named = named(&mut call)?;
    let news = News {
        status: call.query.word("status", &api::Status::WORDS.map(|(word, it)| (word, asked::status(it))))?,
        weight: call.query.number("weight", 0..=SCALE.into())?.and_then(|weight| weight.try_into().ok()),
        load: asked::ratio(&mut call, "load")?,
    };
    let caller = call.changes().await?;
    let done = app::renew(&call.edge, caller, &named, news).await?;
    Ok(respond::done(&done, StatusCode::OK, &body::renewed(&done.outcome)))
}

/// `DELETE /v1/services/{name}/instances/{id}`
pub async fn deregister(mut call: Call) -> Answer {
    let named = named(&mut call)?;
    let session = call.optional_session("session")?;
    call.claim(session.is_some())?;
    let caller = call.changes().await?;
    if session.is_some() && caller.claim == ClaimId::UNNAMED {
        return Err(bad_query("session", "requires claim"));
    }
    Ok(respond::deleted(&app::deregister(&call.edge, caller, named, session).await?))
}

/// `POST /v1/services/{name}/instances/{id}/drain`
pub async fn drain(mut call: Call) -> Answer {
    let named = named(&mut call)?;
    let most = Span::from_millis_saturating(SPAN_MS);
    let deadline = call.query.span("deadline", Span::ZERO..=most)?.map(|it| Millis(it.as_millis()));
    let caller = call.changes().await?;
    let id = named.id.clone();
    let done = app::drain(&call.edge, caller, named, deadline).await?;
    Ok(respond::done(&done, StatusCode::OK, &body::instance(&id, &done.outcome)))
}

/// `POST /v1/services/{name}/instances/{id}/report`
pub async fn report(mut call: Call) -> Answer {
    let named = named(&mut call)?;
    let Some(well) = call.query.word("result", &[("ok", true), ("error", false)])? else {
        return Err(bad_query("result", "required; must be ok or error"));
    };
    let caller = call.changes().await?;
    let id = named.id.clone();
    let done = app::report(&call.edge, caller, named, well).await?;
    Ok(respond::done(&done, StatusCode::OK, &body::instance(&id, &done.outcome)))
}

/// `PUT /v1/services/{name}`
pub async fn configure(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    let (config, bytes) = call
        .settings::<api::ServiceConfig>(|view| {
            settings(view, &name).is_some_and(|it| it != Settings::default())
        })
        .await?;
    let before = if call.merges(&app::SERVICES.selection(&name)?).await? {
        call.edge.one(&app::SERVICES, &name).await?.shown.and_then(|service| service.settings)
    } else {
        None
    };
    let settings = asked::settings(&config, &before.unwrap_or_default())?;
    let caller = call.caller(&bytes)?;
    let done = app::configure(&call.edge, caller, &name, settings).await?;
    let app::Configured { service, is_new } = &done.outcome;
    let status = if *is_new { StatusCode::CREATED } else { StatusCode::OK };
    Ok(respond::done(&done, status, &body::service(&name, service.clone())))
}

/// `DELETE /v1/services/{name}`: resets the settings to their defaults. The instances stay.
pub async fn reset(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    let caller = call.changes().await?;
    Ok(respond::deleted(&app::reset(&call.edge, caller, &name).await?))
}
