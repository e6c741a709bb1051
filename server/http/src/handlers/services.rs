//! Handlers for `/v1/services`: register, renew, deregister, drain and report instances, and configure services.

mod address;
mod body;
mod parse;
pub mod pick;
mod prometheus;
pub mod read;

use coracle_api::{self as api, Span};
use coracle_app::resources::service as app;
use coracle_recipes::service::{
    InstanceRef, InstanceUpdate, MAX_DURATION_MS, Register, SCALE, Settings, settings,
};
use coracle_store::{Attach, ClaimId, Millis, Revision};
use http::{StatusCode, header};

use crate::handlers::sessions;
use crate::handlers::shared::holds;
use crate::request::call::HttpCall;
use crate::request::lifetime::parse_lifetime;
use crate::request::names::NAME_SEGMENT;
use crate::response::problem::{HandlerResult, bad_body, bad_query};
use crate::response::respond;

/// Index of the ID segment in `/v1/services/{name}/instances/{id}`.
const ID_SEGMENT: usize = 4;

/// Parses the instance in the path, and the optional `generation` that it must have.
fn parse_instance_ref(call: &mut HttpCall) -> HandlerResult<InstanceRef> {
    let (service, id) = (call.name(NAME_SEGMENT)?.into(), call.name(ID_SEGMENT)?.into());
    let generation = call.query.number("generation", 1..=u64::MAX)?.map(Revision);
    Ok(InstanceRef { service, id, generation })
}

/// `PUT /v1/services/{name}/instances/{id}`
pub async fn register(mut call: HttpCall) -> HandlerResult {
    let named = parse_instance_ref(&mut call)?;
    put(call, Some(named)).await
}

/// `POST /v1/services/{name}/instances`: the server generates the instance's ID.
pub async fn create(call: HttpCall) -> HandlerResult {
    put(call, None).await
}

async fn put(mut call: HttpCall, named: Option<InstanceRef>) -> HandlerResult {
    let service = call.name(NAME_SEGMENT)?.into();
    let lifetime = parse_lifetime(&mut call)?;
    let permanent = call.query.flag("permanent")?.unwrap_or(false);
    if permanent && lifetime.is_some() {
        return Err(bad_query("permanent", "cannot be combined with session, ttl or hold"));
    }
    let (registration, bytes) = call.json::<api::RegistrationV2>().await?;
    let unverified = registration.unverified.filter(|unverified| *unverified);
    let status = parse::initial_status(&registration)?;
    let note = parse::note(registration.note.as_deref(), |detail| bad_body(format!("note: {detail}")))?;
    let description = parse::description(registration)?;
    let (attach, hold) = match lifetime {
        Some(lifetime) => (lifetime.attach, lifetime.hold),
        None if permanent => (Attach::None, None),
        None => (Attach::Keep, None),
    };
    let claim = call.claim_name(matches!(attach, Attach::Session(_)))?;
    let prepared = hold.map(|hold| holds::prepare(&mut call, hold)).transpose()?;
    let caller = call.write_caller(&bytes)?;
    let named = named.unwrap_or_else(|| InstanceRef {
        service,
        id: app::generate_instance_id(&caller),
        generation: None,
    });
    let register = Register { named: named.clone(), description, status, attach, note, unverified };
    let (done, mut undo_guard) = app::register(&call.state, caller, register).await?;
    let app::InstanceRegistered { snapshot: current_state, is_new } = &done.outcome;
    if let (Some(prepared), Some(session)) = (prepared, current_state.instance.session()) {
        return sessions::hold_written(&call, prepared, done.map(|_| session))
            .await
            .inspect(|_| undo_guard.disarm());
    }
    undo_guard.disarm();
    let status = if *is_new { StatusCode::CREATED } else { StatusCode::OK };
    let mut response =
        respond::write_result(&done, status, &body::registered(&named.id, current_state, permanent));
    if *is_new && call.method == http::Method::POST {
        let path = [&*named.service, &*named.id].map(|part| {
            percent_encoding::utf8_percent_encode(part, percent_encoding::NON_ALPHANUMERIC).to_string()
        });
        if let Ok(location) = format!("/v1/services/{}/instances/{}", path[0], path[1]).try_into() {
            response.headers_mut().insert(header::LOCATION, location);
        }
    }
    Ok(respond::with_claim_name(response, claim))
}

/// `POST /v1/services/{name}/instances/{id}/renew`: only values that have changed are written to the log.
pub async fn renew(mut call: HttpCall) -> HandlerResult {
    let named = parse_instance_ref(&mut call)?;
    let news = InstanceUpdate {
        status: call
            .query
            .one_of("status", &api::Status::WORDS.map(|(word, it)| (word, parse::status(it))))?,
        weight: call.query.number("weight", 0..=SCALE.into())?.and_then(|weight| weight.try_into().ok()),
        load: parse::ratio(&mut call, "load")?,
        note: parse::note(call.query.text("note")?.as_deref(), |detail| bad_query("note", detail))?,
    };
    if news.note.is_some() && news.status.is_none() {
        return Err(bad_query("note", "requires status"));
    }
    let caller = call.write_caller_no_body().await?;
    let done = app::renew(&call.state, caller, &named, news).await?;
    Ok(respond::write_result(&done, StatusCode::OK, &body::renewed(&done.outcome)))
}

/// `DELETE /v1/services/{name}/instances/{id}`
pub async fn deregister(mut call: HttpCall) -> HandlerResult {
    let named = parse_instance_ref(&mut call)?;
    let session = call.optional_session("session")?;
    call.claim_name(session.is_some())?;
    let caller = call.write_caller_no_body().await?;
    if session.is_some() && caller.claim == ClaimId::UNNAMED {
        return Err(bad_query("session", "requires claim"));
    }
    Ok(respond::deleted(&app::deregister(&call.state, caller, named, session).await?))
}

/// `POST /v1/services/{name}/instances/{id}/drain`
pub async fn drain(mut call: HttpCall) -> HandlerResult {
    let named = parse_instance_ref(&mut call)?;
    let most = Span::from_millis_saturating(MAX_DURATION_MS);
    let deadline = call.query.span("deadline", Span::ZERO..=most)?.map(|it| Millis(it.as_millis()));
    let caller = call.write_caller_no_body().await?;
    let id = named.id.clone();
    let done = app::drain(&call.state, caller, named, deadline).await?;
    Ok(respond::write_result(&done, StatusCode::OK, &body::instance(&id, &done.outcome)))
}

/// `POST /v1/services/{name}/instances/{id}/report`
pub async fn report(mut call: HttpCall) -> HandlerResult {
    let named = parse_instance_ref(&mut call)?;
    let Some(well) = call.query.one_of("result", &[("ok", true), ("error", false)])? else {
        return Err(bad_query("result", "required; must be ok or error"));
    };
    let caller = call.write_caller_no_body().await?;
    let id = named.id.clone();
    let done = app::report(&call.state, caller, named, well).await?;
    Ok(respond::write_result(&done, StatusCode::OK, &body::instance(&id, &done.outcome)))
}

/// `PUT /v1/services/{name}`
pub async fn configure(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let (config, bytes) = call
        .settings_json::<api::ServiceConfigV2>(|view| {
            settings(view, &name).is_some_and(|it| it != Settings::default())
        })
        .await?;
    let before = if call.prepare_merge(&app::SERVICES.selection(&name)?).await? {
        call.state.read_object(&app::SERVICES, &name).await?.value.and_then(|service| service.settings)
    } else {
        None
    };
    let settings = parse::settings(&config, &before.unwrap_or_default())?;
    let caller = call.write_caller(&bytes)?;
    let done = app::configure(&call.state, caller, &name, settings).await?;
    let app::ServiceConfigured { service, is_new } = &done.outcome;
    let status = if *is_new { StatusCode::CREATED } else { StatusCode::OK };
    Ok(respond::write_result(&done, status, &body::service(&name, service.clone())))
}

/// `DELETE /v1/services/{name}`: resets the settings to their defaults. The instances stay.
pub async fn reset(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let caller = call.write_caller_no_body().await?;
    Ok(respond::deleted(&app::reset(&call.state, caller, &name).await?))
}
