//! Handlers for `/v1/counters`: add to, set, read and delete counters.

mod body;

use coracle_api as api;
use coracle_app::counter::{self as app, COUNTERS};
use coracle_recipes::counter::{Add, Counter, MAX, MIN, Set};
use http::{StatusCode, header};

use crate::ask::call::Call;
use crate::ask::query;
use crate::ask::read::Format;
use crate::forms::objects::{self, NAME, Objects};
use crate::forms::watch;
use crate::keys::precondition;
use crate::say::problem::{Answer, bad_body};
use crate::say::respond;

static OBJECTS: Objects<Counter, api::Counter> =
    Objects { family: &COUNTERS, say: body::counter, sessions: None };

/// `GET /v1/counters`
pub async fn list(call: Call) -> Answer {
    OBJECTS.list(call).await
}

/// `GET /v1/counters/{name}`: a counter that was never written is 0. `format=raw` returns only the number.
pub async fn show(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    if let Some(watching) = watch::asked(&mut call)? {
        return watch::open(call, watching, OBJECTS.scope(Some(name), String::new())?).await;
    }
    let raw = call.format(&[("json", Format::Json), ("raw", Format::Raw)])? == Some(Format::Raw);
    if let Some(revision) = call.ready(COUNTERS.selection(&name)?).await? {
        return Ok(respond::not_modified(revision));
    }
    let (counter, revision) = app::read(&call.edge, &name);
    let mut response = if raw {
        respond::text(revision, counter.value.to_string())
    } else {
        respond::json(StatusCode::OK, revision, &body::counter(&name, counter))
    };
    response.headers_mut().insert(header::ETAG, respond::etag(counter.revision));
    Ok(response)
}

/// `POST /v1/counters/{name}/add`
pub async fn add(mut call: Call) -> Answer {
    let counter = call.name(NAME)?.into();
    let delta = call.query.integer("delta", MIN..=MAX)?.unwrap_or(1);
    let min = call.query.integer("min", MIN..=MAX)?;
    let max = call.query.integer("max", MIN..=MAX)?;
    let caller = call.changes().await?;
    let done = app::add(&call.edge, caller, Add { counter, delta, min, max }).await?;
    Ok(respond::done(&done, StatusCode::OK, &body::counted(&done)))
}

/// `PUT /v1/counters/{name}`: the body is the number.
pub async fn set(mut call: Call) -> Answer {
    let counter = call.name(NAME)?.into();
    let precondition = precondition(&mut call)?;
    let bytes = call.value().await?;
    let text = coracle_api::text::decode(&bytes).unwrap_or_default();
    let value = query::integer(text.trim().as_bytes()).filter(|value| (MIN..=MAX).contains(value));
    let Some(value) = value else {
        return Err(bad_body(format!("the body must be an integer min={MIN} max={MAX}")));
    };
    let caller = call.caller(&bytes)?;
    let done = app::set(&call.edge, caller, Set { counter, value, precondition }).await?;
    Ok(respond::done(&done, StatusCode::OK, &body::counted(&done)))
}

/// `DELETE /v1/counters/{name}`
pub async fn delete(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    let precondition = precondition(&mut call)?;
    let caller = call.changes().await?;
    let done = app::delete(&call.edge, caller, &name, precondition).await?;
    Ok(respond::done(&done, StatusCode::OK, &body::counted(&done)))
}

/// `DELETE /v1/counters?prefix=`
pub async fn delete_named(mut call: Call) -> Answer {
    let prefix = objects::prefix_to_delete(&mut call)?;
    let caller = call.changes().await?;
    Ok(respond::deleted(&app::delete_named(&call.edge, &caller, &prefix).await?))
}
