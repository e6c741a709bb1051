//! Handlers for `/v1/schedules`: create, read, pause, resume, trigger and delete schedules.

mod body;
pub mod config;

use coracle_api::ErrorCode::{
    NotImplemented, QueueFull, QueueKindMismatch, RevisionMismatch, ScheduleNotFound, TopicFull,
};
use coracle_app::resources::schedule::{self as app, SCHEDULES};
use coracle_recipes::schedule::Schedule;

use crate::handlers::prelude::*;

pub fn group() -> RouteGroup {
    let description = "Send a message to a queue or a topic at set times, once per cluster.";
    RouteGroup::new("Schedules", description, &[routes]).of_recipe("schedules")
}

fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/schedules", |query, call| OBJECTS.list(query, call), Object(Verb::Read))
            .summary("List schedules.")
            .with_values()
            .param_description(
                "attention",
                "Include only schedules that cannot fire, whose latest run failed or was missed, or that \
                 have skipped three times in a row.",
            )
            .watches::<api::Schedule>(),
        Endpoint::delete("/v1/schedules", delete_by_prefix, Object(Verb::Purge))
            .summary("Delete all schedules whose names start with a prefix.")
            .audited(Audit::InFile)
            .operation_id("schedules.delete_many")
            .example_query("prefix=app/")
            .problems(&[NotImplemented]),
        Endpoint::get("/v1/schedules/{name}", show, Object(Verb::Read))
            .summary("Get a schedule with its next times and recent runs.")
            .with_values()
            .watches::<api::Schedule>()
            .problems(&[ScheduleNotFound]),
        Endpoint::put("/v1/schedules/{name}", put, Object(Verb::Configure))
            .summary("Create or replace a schedule.")
            .description(
                "Repeating the request changes nothing, so every instance of an application can send it at \
                 startup. It also needs `write` on the target.",
            )
            .audited(Audit::InFile)
            .with_values()
            .required_body(r#"{"cron":"12 3 * * *","zone":"Europe/Berlin","queue":"reports"}"#)
            .statuses(&[200, 201])
            .problems(&[QueueKindMismatch, ScheduleNotFound, NotImplemented]),
        Endpoint::delete("/v1/schedules/{name}", delete, Object(Verb::Purge))
            .summary("Delete a schedule, but not the messages that it has sent.")
            .audited(Audit::InFile)
            .problems(&[ScheduleNotFound, NotImplemented]),
        Endpoint::post("/v1/schedules/{name}/pause", pause, Object(Verb::Configure))
            .summary("Pause a schedule.")
            .audited(Audit::InFile)
            .with_values()
            .problems(&[ScheduleNotFound, NotImplemented]),
        Endpoint::post("/v1/schedules/{name}/resume", resume, Object(Verb::Configure))
            .summary("Resume a schedule, without firing the times of the pause.")
            .audited(Audit::InFile)
            .with_values()
            .problems(&[ScheduleNotFound, RevisionMismatch, NotImplemented]),
        Endpoint::post("/v1/schedules/{name}/trigger", trigger, Object(Verb::Write))
            .summary("Run a schedule now, in addition to its due times.")
            .audited(Audit::InFile)
            .problems(&[ScheduleNotFound, QueueFull, QueueKindMismatch, TopicFull, NotImplemented]),
    ]
}

static OBJECTS: ResourceReader<Schedule, api::Schedule> =
    ResourceReader { resource: &SCHEDULES, to_json: body::schedule, sessions: None };

async fn show(
    name: PathParams<String>,
    query: QueryParams<ReadOrWatch>,
    call: Call,
) -> ApiResult<api::Schedule> {
    OBJECTS.show(name, query, call, app::not_found).await
}

async fn put(
    PathParams(name): PathParams<String>,
    Write(call, caller, JsonPayload(wanted)): Write<JsonPayload<api::ScheduleConfig>>,
) -> ApiResult<api::Schedule> {
    let definition = config::from_json(Some(&call.state), &name, wanted)?;
    let done = app::put(&call.state, caller, &name, definition).await?;
    let is_new = done.outcome.is_new;
    let done = done.map(|saved| body::schedule(&name, saved.schedule));
    Ok(Reply::written(&done, &done.outcome).created_if(is_new))
}

async fn pause(
    PathParams(name): PathParams<String>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::Schedule> {
    let done = app::pause(&call.state, caller, &name).await?.map(|it| body::schedule(&name, it));
    Ok(Reply::written(&done, &done.outcome))
}

async fn resume(
    PathParams(name): PathParams<String>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::Schedule> {
    let done = app::resume(&call.state, caller, &name).await?.map(|it| body::schedule(&name, it));
    Ok(Reply::written(&done, &done.outcome))
}

async fn trigger(
    PathParams(name): PathParams<String>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::ScheduleTriggered> {
    let done = app::trigger(&call.state, caller, &name).await?;
    let mut triggered = api::ScheduleTriggered::default();
    triggered.run = body::run(&name, &done.outcome);
    triggered.revision = done.revision.0;
    Ok(Reply::written(&done, &triggered))
}

async fn delete(
    PathParams(name): PathParams<String>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::Deleted> {
    Ok(Reply::deleted(&app::delete(&call.state, caller, &name).await?))
}

async fn delete_by_prefix(
    QueryParams(DeletePrefix(prefix)): QueryParams<DeletePrefix>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::Deleted> {
    Ok(Reply::deleted(&app::delete_prefix(&call.state, &caller, &prefix).await?))
}
