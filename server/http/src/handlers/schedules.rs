//! Handlers for `/v1/schedules`: create, read, pause, resume, trigger and delete schedules.

mod body;
mod config;

use coracle_api as api;
use coracle_app::resources::schedule::{self as app, SCHEDULES};
use coracle_recipes::schedule::Schedule;
use http::StatusCode;

use crate::handlers::shared::objects::{self, ResourceReader};
use crate::request::call::HttpCall;
use crate::request::names::NAME_SEGMENT;
use crate::response::problem::HandlerResult;
use crate::response::respond;

static OBJECTS: ResourceReader<Schedule, api::Schedule> =
    ResourceReader { resource: &SCHEDULES, to_json: body::schedule, sessions: None };

/// `GET /v1/schedules`
pub async fn list(call: HttpCall) -> HandlerResult {
    OBJECTS.list(call).await
}

/// `GET /v1/schedules/{name}`
pub async fn show(call: HttpCall) -> HandlerResult {
    OBJECTS.get_one(call, app::not_found).await
}

/// `PUT /v1/schedules/{name}`
pub async fn put(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let (wanted, bytes) = call.json::<api::ScheduleConfig>().await?;
    let definition = config::from_json(&call.state, &name, wanted)?;
    let caller = call.write_caller(&bytes)?;
    let done = app::put(&call.state, caller, &name, definition).await?;
    let status = if done.outcome.is_new { StatusCode::CREATED } else { StatusCode::OK };
    let done = done.map(|saved| body::schedule(&name, saved.schedule));
    Ok(respond::write_result(&done, status, &done.outcome))
}

/// `POST /v1/schedules/{name}/pause`
pub async fn pause(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let caller = call.write_caller_no_body().await?;
    let done = app::pause(&call.state, caller, &name).await?.map(|it| body::schedule(&name, it));
    Ok(respond::write_result(&done, StatusCode::OK, &done.outcome))
}

/// `POST /v1/schedules/{name}/resume`
pub async fn resume(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let caller = call.write_caller_no_body().await?;
    let done = app::resume(&call.state, caller, &name).await?.map(|it| body::schedule(&name, it));
    Ok(respond::write_result(&done, StatusCode::OK, &done.outcome))
}

/// `POST /v1/schedules/{name}/trigger`
pub async fn trigger(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let caller = call.write_caller_no_body().await?;
    let done = app::trigger(&call.state, caller, &name).await?;
    let mut triggered = api::ScheduleTriggered::default();
    (triggered.run, triggered.revision) = (body::run(&name, &done.outcome), done.revision.0);
    Ok(respond::write_result(&done, StatusCode::OK, &triggered))
}

/// `DELETE /v1/schedules/{name}`
pub async fn delete(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let caller = call.write_caller_no_body().await?;
    Ok(respond::deleted(&app::delete(&call.state, caller, &name).await?))
}

/// `DELETE /v1/schedules?prefix=`
pub async fn delete_by_prefix(mut call: HttpCall) -> HandlerResult {
    let prefix = objects::prefix_to_delete(&mut call)?;
    let caller = call.write_caller_no_body().await?;
    Ok(respond::deleted(&app::delete_prefix(&call.state, &caller, &prefix).await?))
}
