//! Handlers for `/v1/counters`: add to, set, read and delete counters.

mod body;

use coracle_api as api;
use coracle_app::resources::counter::{self as app, COUNTERS};
use coracle_recipes::counter::{Add, Counter, MAX, MIN, Set};
use http::{StatusCode, header};

use crate::handlers::keys::precondition;
use crate::handlers::shared::objects::{self, ResourceReader};
use crate::handlers::shared::watch;
use crate::request::call::HttpCall;
use crate::request::names::NAME_SEGMENT;
use crate::request::query;
use crate::request::read::ResponseFormat;
use crate::response::problem::{HandlerResult, bad_body};
use crate::response::respond;

static OBJECTS: ResourceReader<Counter, api::Counter> =
    ResourceReader { resource: &COUNTERS, to_json: body::counter, sessions: None };

/// `GET /v1/counters`
pub async fn list(call: HttpCall) -> HandlerResult {
    OBJECTS.list(call).await
}

/// `GET /v1/counters/{name}`: a counter that was never written is 0. `format=raw` returns only the number.
pub async fn show(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    if let Some(watch_params) = watch::parse_if_requested(&mut call)? {
        return watch::open(call, watch_params, OBJECTS.watch_scope(Some(name), String::new())?).await;
    }
    let raw = call.format(&[("json", ResponseFormat::Json), ("raw", ResponseFormat::Raw)])?
        == Some(ResponseFormat::Raw);
    if let Some(revision) = call.prepare_read(COUNTERS.selection(&name)?).await? {
        return Ok(respond::not_modified(revision));
    }
    let (counter, revision) = app::read(&call.state, &name);
    let mut response = if raw {
        respond::text(revision, counter.value.to_string())
    } else {
        respond::json(StatusCode::OK, revision, &body::counter(&name, counter))
    };
    response.headers_mut().insert(header::ETAG, respond::etag(counter.revision));
    Ok(response)
}

/// `POST /v1/counters/{name}/add`
pub async fn add(mut call: HttpCall) -> HandlerResult {
    let counter = call.name(NAME_SEGMENT)?.into();
    let delta = call.query.integer("delta", MIN..=MAX)?.unwrap_or(1);
    let min = call.query.integer("min", MIN..=MAX)?;
    let max = call.query.integer("max", MIN..=MAX)?;
    let caller = call.write_caller_no_body().await?;
    let done = app::add(&call.state, caller, Add { counter, delta, min, max }).await?;
    Ok(respond::write_result(&done, StatusCode::OK, &body::counted(&done)))
}

/// `PUT /v1/counters/{name}`: the body is the number.
pub async fn set(mut call: HttpCall) -> HandlerResult {
    let counter = call.name(NAME_SEGMENT)?.into();
    let precondition = precondition(&mut call)?;
    let bytes = call.read_value().await?;
    let text = coracle_api::text::decode(&bytes).unwrap_or_default();
    let value = query::integer(text.trim().as_bytes()).filter(|value| (MIN..=MAX).contains(value));
    let Some(value) = value else {
        return Err(bad_body(format!("the body must be an integer min={MIN} max={MAX}")));
    };
    let caller = call.write_caller(&bytes)?;
    let done = app::set(&call.state, caller, Set { counter, value, precondition }).await?;
    Ok(respond::write_result(&done, StatusCode::OK, &body::counted(&done)))
}

/// `DELETE /v1/counters/{name}`
pub async fn delete(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let precondition = precondition(&mut call)?;
    let caller = call.write_caller_no_body().await?;
    let done = app::delete(&call.state, caller, &name, precondition).await?;
    Ok(respond::write_result(&done, StatusCode::OK, &body::counted(&done)))
}

/// `DELETE /v1/counters?prefix=`
pub async fn delete_by_prefix(mut call: HttpCall) -> HandlerResult {
    let prefix = objects::prefix_to_delete(&mut call)?;
    let caller = call.write_caller_no_body().await?;
    Ok(respond::deleted(&app::delete_prefix(&call.state, &caller, &prefix).await?))
}
