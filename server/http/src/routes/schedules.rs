//! The routes for schedules.

use coracle_api::CodeV2::{
    CursorExpired, NotImplemented, QueueFull, QueueKindMismatch, RevisionMismatch, ScheduleNotFound,
    TopicFull,
};
use coracle_api::{Deleted, PageV2, Schedule, ScheduleConfig, ScheduleTriggered};
use coracle_app::auth::audit::Audit;

use crate::handlers::schedules;
use crate::routes::endpoint::{Endpoint, RouteGroup, delete, get, post, put};
use crate::routes::params::{ALL, PREFIX};

pub fn group() -> RouteGroup {
    RouteGroup {
        name: "Schedules",
        description: "Send a message to a queue or a topic at set times, once per cluster.",
        rows: rows(),
    }
}

#[rustfmt::skip]
fn rows() -> Vec<Endpoint> {
    vec![
        get("/v1/schedules", schedules::list).with_values().summary("List schedules.")
            .filtered().with_attention("Include only schedules that cannot fire, whose latest run failed or was missed, or that have skipped three times in a row.")
            .paginated().with_long_poll().with_watch::<Schedule>().responses::<PageV2<Schedule>>(200).problems(&[CursorExpired]),
        delete("/v1/schedules", schedules::delete_by_prefix).audited(Audit::InFile).operation_id("schedules.delete_many").summary("Delete all schedules whose names start with a prefix.")
            .params(&[PREFIX, ALL]).example_query("prefix=app/").mutating().responses::<Deleted>(200).problems(&[NotImplemented]),
        get("/v1/schedules/{name}", schedules::show).with_values().summary("Get a schedule with its next times and recent runs.")
            .with_long_poll().with_watch::<Schedule>().responses::<Schedule>(200).problems(&[ScheduleNotFound]),
        put("/v1/schedules/{name}", schedules::put).audited(Audit::InFile).with_values().summary("Create or replace a schedule.")
            .description("Repeating the request changes nothing, so every instance of an application can send it at startup. It also needs `write` on the target.")
            .json_required::<ScheduleConfig>().example_body(r#"{"cron":"12 3 * * *","zone":"Europe/Berlin","queue":"reports"}"#).mutating()
            .responses::<Schedule>(200).responses::<Schedule>(201).problems(&[QueueKindMismatch, ScheduleNotFound, NotImplemented]),
        delete("/v1/schedules/{name}", schedules::delete).audited(Audit::InFile).summary("Delete a schedule, but not the messages that it has sent.")
            .mutating().responses::<Deleted>(200).problems(&[ScheduleNotFound, NotImplemented]),
        post("/v1/schedules/{name}/pause", schedules::pause).audited(Audit::InFile).with_values().summary("Pause a schedule.")
            .mutating().responses::<Schedule>(200).problems(&[ScheduleNotFound, NotImplemented]),
        post("/v1/schedules/{name}/resume", schedules::resume).audited(Audit::InFile).with_values().summary("Resume a schedule, without firing the times of the pause.")
            .mutating().responses::<Schedule>(200).problems(&[ScheduleNotFound, RevisionMismatch, NotImplemented]),
        post("/v1/schedules/{name}/trigger", schedules::trigger).audited(Audit::InFile).summary("Run a schedule now, in addition to its due times.")
            .mutating().responses::<ScheduleTriggered>(200).problems(&[ScheduleNotFound, QueueFull, QueueKindMismatch, TopicFull, NotImplemented]),
    ]
}
