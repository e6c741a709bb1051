//! The routes that report the activity of all resource types.

use coracle_api::{ChangesFrame, CodeV2 as Code, Event, History};

use crate::handlers::events::{self, changes, history};
use crate::routes::endpoint::{Endpoint, get};
use crate::routes::params::{CURSOR, LIMIT, ParamKind, ParamSpec, WATCH, WATCH_PARAMS};

const FILTER: &[ParamSpec] = &[
    ParamSpec::new("family", ParamKind::ResourceType)
        .description("Include only these resource types, separated by commas, such as `locks,queues`."),
    ParamSpec::text("prefix").description("Include only names that start with this prefix.").example("app/"),
    nonempty("name")
        .description(
            "Include only the object with exactly this name: the key for `kv`, or the ID for `sessions`.",
        )
        .example("deploy"),
];
const KEYS_ONLY: ParamSpec =
    ParamSpec::flag("keys_only").description("Report the `size` of each stored value instead of the value.");
const INTERVAL: ParamSpec = ParamSpec::duration("interval", changes::INTERVAL_MIN, changes::INTERVAL_MAX)
    .description("The shortest time between two `changed` frames. Defaults to 500ms.");
const SEARCH: &[ParamSpec] = &[
    nonempty("item")
        .description("Include only events of this message, instance, member or subscription.")
        .example("web-1"),
    nonempty("op").description("Include only these operations, separated by commas.").example("put"),
    nonempty("principal")
        .description("Include only changes that this user or token made.")
        .example("user:ann"),
    nonempty("until")
        .description(
            "Start with the events at or before this time, in RFC 3339 with a UTC offset. Defaults to now.",
        )
        .example("2100-01-01T03:12:00Z"),
    LIMIT,
    CURSOR,
];

const fn nonempty(name: &'static str) -> ParamSpec {
    ParamSpec::new(name, ParamKind::Text(1, usize::MAX))
}

#[rustfmt::skip]
pub fn rows() -> Vec<Endpoint> {
    let without_snapshot = WATCH_PARAMS.iter().filter(|param| !matches!(param.name, "initial" | "on_gap"));
    let stream_params: Vec<_> = without_snapshot.map(|param| param.requires("")).collect();
    vec![
        get("/v1/events", events::stream).with_values().summary("Stream the changes of all resource types.")
            .description("The stream has no snapshot. After a `gap`, it continues with the oldest retained change.")
            .params(FILTER).params(&[KEYS_ONLY]).always_watches::<Event>(),
        get("/v1/changes", changes::stream).summary("Stream the names of the objects that change.")
            .description("Changes are combined into at most one frame per interval. The first change after a quiet \
                period is sent at once. After a `gap`, any object may have changed.")
            .params(FILTER).params(&[INTERVAL, WATCH]).params(&stream_params).with_consistency().streams::<ChangesFrame>(""),
        get("/v1/history", history::list).summary("List past events, newest first.")
            .description("Events have the `size` of a stored value instead of the value. Each request searches a \
                bounded part of the history, so a page can be short or empty and still have a `next_cursor`.")
            .params(FILTER).params(SEARCH).with_consistency().responses::<History>(200).problems(&[Code::Compacted]),
    ]
}
