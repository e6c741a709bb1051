//! The routes for service discovery.

use coracle_api::Code::{
    InstanceNotFound, InstanceReplaced, NoHealthyInstance, ServiceNotFound, SessionExpired, TooManyWaiters,
};
use coracle_api::{
    Deleted, HoldFrame, Instance, InstanceRenewed, Page, Picked, PrometheusGroup, Registration, Service,
    ServiceConfig, ServiceInstances, Span,
};
use coracle_recipes::service::{INSTANCES, SCALE, SPAN_MS};
use schemars::JsonSchema;

use crate::routes::endpoint::{Content, Endpoint, Family, delete, get, post, put};
use crate::routes::params::{Kind, MERGE, PREFIX, Param, READ, WAIT};
use crate::services::{self, pick, read};

const ID: Param = Param::name("id").says("The instance's ID.").in_path();
const OF_SESSION: Param =
    Param::session("session").says("The session whose `claim` is ended.").with("claim=7c1e");
const GENERATION: Param = Param::number("generation", 1)
    .says("Proceed only if the registration has this generation. Returns 409 if it was replaced.");
const STATUSES: &[&str] = &["starting", "passing", "warning", "critical", "draining", "maintenance"];
const ZONE: Param = Param::text("zone").says("Include only instances in this zone.");
const FILTERS: &[Param; 5] = &[
    Param::text("tag").says("Include only instances with this tag. If repeated, they must have all of the tags.").repeats(),
    Param::text("meta.owner")
        .says("Include only instances whose `meta` has this value for `owner`. Any other `meta.NAME` works the same way."),
    Param::text("version").says("Include only instances with this version."),
    Param::word("status", STATUSES).says("Include only instances with this status."),
    Param::flag("healthy").says(
        "Include only instances that are passing or warning, and not ejected. If too few are healthy for the \
            `protect` setting, all are included.",
    ),
];
/// The filters of `GET /v1/services`, which apply only to the Prometheus format because only that lists instances.
const FILTERS_OF_ALL: [Param; 6] = {
    let [tag, meta, version, status, healthy] = *FILTERS;
    let only = "format=prometheus";
    [
        tag.with(only),
        meta.with(only),
        version.with(only),
        status.with(only),
        healthy.with(only),
        ZONE.with(only),
    ]
};
const MIN: Param = Param::new("min", Kind::Number(1, INSTANCES))
    .says("Wait until this many instances are healthy. Returns 304 on timeout.")
    .example("1")
    .with("wait=0");
const PERMANENT: Param = Param::flag("permanent").says("Keep the instance until it is deregistered.");
const NEWS: &[Param] = &[
    Param::word("status", STATUSES).says("The instance's health status."),
    Param::new("weight", Kind::Number(0, SCALE as u64)).says("The instance's relative share of the traffic."),
    Param::new("load", Kind::Pattern(r"^([01]\.?|0?\.[0-9]{1,3}|1\.0{1,3})$"))
        .says("The instance's load, from 0 to 1 with at most three decimals. `strategy=least` uses it.")
        .example("0.25"),
];
const DEADLINE: Param = Param::duration("deadline", Span::ZERO, Span::from_millis_saturating(SPAN_MS))
    .says("Time until the instance is removed. Defaults to 30 s, and 0 removes it immediately.");
const RESULT: Param =
    Param::word("result", &["ok", "error"]).says("The outcome of the call to the instance.").required();
const WISH: &[Param] = &[
    Param::word("strategy", &["round_robin", "random", "weighted", "least", "sticky"])
        .says("The load-balancing strategy. Defaults to `round_robin`. `sticky` requires `key`."),
    Param::text("key")
        .says("With `strategy=sticky`, the same key selects the same instance.")
        .with("strategy=sticky"),
    Param::new("n", Kind::Number(1, pick::COUNT_MAX))
        .says("Number of distinct instances to return, if that many are available."),
    Param::text("zone").says("Prefer instances in this zone, and fall back to all zones if it has none."),
    Param::text("exclude").says("Do not pick this instance. Can be repeated.").repeats(),
];

/// A page of services, or Prometheus targets with `format=prometheus`.
#[derive(JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
#[allow(dead_code, reason = "for its schema only")]
enum Listed {
    Services(Page<Service>),
    Prometheus(Vec<PrometheusGroup>),
}

/// A service's instances, or Prometheus targets with `format=prometheus`.
#[derive(JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
#[allow(dead_code, reason = "for its schema only")]
enum One {
    Instances(ServiceInstances),
    Prometheus(Vec<PrometheusGroup>),
}

pub fn family() -> Family {
    Family {
        name: "Services",
        says: "Service discovery: register instances with their addresses and health, and pick one to call.",
        rows: rows(),
    }
}

#[rustfmt::skip]
fn rows() -> Vec<Endpoint> {
    vec![
        get("/v1/services", read::list).says("List services.")
            .more("`format=prometheus` returns the instances of all services for Prometheus HTTP service discovery, and \
                accepts the instance filters.")
            .takes(&[PREFIX]).takes(&FILTERS_OF_ALL).pages().waits().formats(&["prometheus"]).watches::<Service>().answers::<Listed>(200),
        get("/v1/services/{name}", read::show).says("Get the instances of a service.")
            .more("`format=prometheus` returns them for Prometheus HTTP service discovery. An unknown service then gives an empty list.")
            .takes(FILTERS).takes(&[ZONE, MIN]).waits().formats(&["prometheus"]).watches::<Instance>()
            .answers::<One>(200).problems(&[ServiceNotFound]),
        put("/v1/services/{name}", services::configure).says("Configure a service.")
            .takes(&[MERGE]).json::<ServiceConfig>().changes().answers::<Service>(200).answers::<Service>(201),
        delete("/v1/services/{name}", services::reset).says("Reset a service's settings, keeping its instances.")
            .changes().answers::<Deleted>(200).problems(&[ServiceNotFound]),
        get("/v1/services/{name}/pick", pick::pick).says("Pick an instance to call.")
            .more("`format=raw` returns one `host:port` line per instance. Each node keeps its own `round_robin` position.")
            .takes(WISH).takes(FILTERS).takes(READ).takes(&[WAIT]).formats(&["json", "raw"])
            .answers::<Picked>(200).answers_with(200, Content::Text("text/plain; charset=utf-8"))
            .problems(&[NoHealthyInstance, TooManyWaiters]),
        get("/v1/services/{name}/instances", read::instances).says("List the instances of a service in pages.")
            .pages().waits().watches::<Instance>().answers::<Page<Instance>>(200),
        post("/v1/services/{name}/instances", services::create).says("Register an instance with a server-generated ID.")
            .takes(&[PERMANENT]).trio().json_required::<Registration>().sample(SAMPLE).claims().changes()
            .answers::<Instance>(201).streams::<HoldFrame>("hold=true"),
        get("/v1/services/{name}/instances/{id}", read::instance).says("Get an instance.")
            .takes(&[ID]).waits().watches::<Instance>().answers::<Instance>(200).problems(&[InstanceNotFound]),
        put("/v1/services/{name}/instances/{id}", services::register).says("Register an instance, or replace its registration.")
            .more("An existing instance keeps its lifetime unless `session`, `ttl`, `hold=true` or `permanent` is \
                given. Without any of them, a new instance is permanent.")
            .takes(&[ID, GENERATION, PERMANENT]).trio().json_required::<Registration>().sample(SAMPLE).claims().changes()
            .answers::<Instance>(200).answers::<Instance>(201).streams::<HoldFrame>("hold=true").problems(&[InstanceNotFound, InstanceReplaced]),
        delete("/v1/services/{name}/instances/{id}", services::deregister).says("Deregister an instance.")
            .takes(&[ID, GENERATION, OF_SESSION]).claims().changes().answers::<Deleted>(200).problems(&[InstanceNotFound, InstanceReplaced]),
        post("/v1/services/{name}/instances/{id}/renew", services::renew).says("Renew an instance, and optionally update its status, weight or load.")
            .more("Only values that have changed are written to the log.")
            .takes(&[ID, GENERATION]).takes(NEWS).changes().answers::<InstanceRenewed>(200)
            .problems(&[InstanceNotFound, InstanceReplaced, SessionExpired]),
        post("/v1/services/{name}/instances/{id}/drain", services::drain).says("Stop picking an instance, and remove it after a deadline.")
            .takes(&[ID, GENERATION, DEADLINE]).changes().answers::<Instance>(200).problems(&[InstanceNotFound, InstanceReplaced]),
        post("/v1/services/{name}/instances/{id}/report", services::report).says("Report the outcome of a call to an instance.")
            .more("Consecutive errors temporarily eject an instance for all clients.")
            .takes(&[ID, GENERATION, RESULT]).changes().answers::<Instance>(200).problems(&[InstanceNotFound, InstanceReplaced, SessionExpired]),
    ]
}

const SAMPLE: &str = r#"{"address":"10.0.0.7","port":8080}"#;
