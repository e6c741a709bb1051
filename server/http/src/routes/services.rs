//! The routes for service discovery.

use coracle_api::CodeV2::{
    InstanceNotFound, InstanceReplaced, NoHealthyInstance, ServiceNotFound, SessionExpired, TooManyWaiters,
};
use coracle_api::{
    Deleted, HoldFrame, InstanceRenewed, InstanceV2, Page, PageV2, PickedV2, PrometheusGroup, RegistrationV2,
    ServiceConfigV2, ServiceInstancesV2, ServiceV2, Span,
};
use coracle_app::auth::audit::Audit;
use coracle_recipes::service::{MAX_DURATION_MS, MAX_INSTANCES, SCALE};
use schemars::JsonSchema;

use crate::handlers::services::{self, pick, read};
use crate::routes::endpoint::{Endpoint, ResponseContent, RouteGroup, delete, get, post, put};
use crate::routes::params::{MERGE, ParamKind, ParamSpec, READ, WAIT};

const ID: ParamSpec = ParamSpec::name("id").description("The instance's ID.").in_path();
const CLAIM_SESSION: ParamSpec =
    ParamSpec::session("session").description("The session whose `claim` is ended.").requires("claim=7c1e");
const GENERATION: ParamSpec = ParamSpec::number("generation", 1)
    .description("Proceed only if the registration has this generation. Returns 409 if it was replaced.");
const STATUSES: &[&str] = &["starting", "passing", "warning", "critical", "draining", "maintenance"];
const ZONE: ParamSpec = ParamSpec::text("zone").description("Include only instances in this zone.");
const FILTERS: &[ParamSpec; 5] = &[
    ParamSpec::text("tag").description("Include only instances with this tag. If repeated, they must have all of the tags.").repeats(),
    ParamSpec::text("meta.owner")
        .description("Include only instances whose `meta` has this value for `owner`. Any other `meta.NAME` works the same way."),
    ParamSpec::text("version").description("Include only instances with this version."),
    ParamSpec::word("status", STATUSES).description("Include only instances with this status."),
    ParamSpec::flag("healthy").description(
        "Include only instances that are passing or warning, and not ejected. If too few are healthy for the \
            `protect` setting, all are included.",
    ),
];
/// The filters of `GET /v1/services`, which apply only to the Prometheus format because only that lists instances.
const LIST_FILTERS: [ParamSpec; 6] = {
    let [tag, meta, version, status, healthy] = *FILTERS;
    let only = "format=prometheus";
    [
        tag.requires(only),
        meta.requires(only),
        version.requires(only),
        status.requires(only),
        healthy.requires(only),
        ZONE.requires(only),
    ]
};
const MIN: ParamSpec = ParamSpec::new("min", ParamKind::Number(1, MAX_INSTANCES))
    .description("Wait until this many instances are healthy. Returns 304 on timeout.")
    .example("1")
    .requires("wait=0");
const PERMANENT: ParamSpec =
    ParamSpec::flag("permanent").description("Keep the instance until it is deregistered.");
const RENEW_PARAMS: &[ParamSpec] = &[
    ParamSpec::word("status", STATUSES).description("The instance's health status."),
    ParamSpec::text("note")
        .description(
            "The reason for `status`: at most 256 bytes, without control characters. It is stored only if the status \
                changes. A change of status without a note removes the stored one.",
        )
        .requires("status=critical"),
    ParamSpec::new("weight", ParamKind::Number(0, SCALE as u64))
        .description("The instance's relative share of the traffic."),
    ParamSpec::new("load", ParamKind::Pattern(r"^([01]\.?|0?\.[0-9]{1,3}|1\.0{1,3})$"))
        .description(
            "The instance's load, from 0 to 1 with at most three decimals. `strategy=least` uses it.",
        )
        .example("0.25"),
];
const DEADLINE: ParamSpec =
    ParamSpec::duration("deadline", Span::ZERO, Span::from_millis_saturating(MAX_DURATION_MS))
        .description("Time until the instance is removed. Defaults to 30 s, and 0 removes it immediately.");
const RESULT: ParamSpec = ParamSpec::word("result", &["ok", "error"])
    .description("The outcome of the call to the instance.")
    .required();
const PICK_PARAMS: &[ParamSpec] = &[
    ParamSpec::word("strategy", &["round_robin", "random", "weighted", "least", "sticky"])
        .description("The load-balancing strategy. Defaults to the service's `strategy`, or else `round_robin`. `sticky` requires `key`."),
    ParamSpec::text("key")
        .description("With `strategy=sticky`, the same key selects the same instance.")
        .requires("strategy=sticky"),
    ParamSpec::new("n", ParamKind::Number(1, pick::COUNT_MAX))
        .description("Number of distinct instances to return, if that many are available."),
    ParamSpec::text("zone")
        .description("Prefer instances in this zone, and fall back to all zones if it has none."),
    ParamSpec::text("exclude").description("Do not pick this instance. Can be repeated.").repeats(),
];

/// A page of services, or Prometheus targets with `format=prometheus`.
#[derive(JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
#[allow(dead_code, reason = "for its schema only")]
enum Listed {
    Services(PageV2<ServiceV2>),
    Prometheus(Vec<PrometheusGroup>),
}

/// A service's instances, or Prometheus targets with `format=prometheus`.
#[derive(JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
#[allow(dead_code, reason = "for its schema only")]
enum One {
    Instances(ServiceInstancesV2),
    Prometheus(Vec<PrometheusGroup>),
}

pub fn group() -> RouteGroup {
    RouteGroup {
        name: "Services",
        description: "Service discovery: register instances with their addresses and health, and pick one to call.",
        rows: rows(),
    }
}

#[rustfmt::skip]
fn rows() -> Vec<Endpoint> {
    vec![
        get("/v1/services", read::list).summary("List services.")
            .description("`format=prometheus` returns the instances of all services for Prometheus HTTP service discovery, and \
                accepts the instance filters.")
            .filtered().with_attention("Include only services that cannot be picked, or have an instance that is not healthy or is ejected.")
            .params(&LIST_FILTERS).paginated().with_long_poll().formats(&["prometheus"]).with_watch::<ServiceV2>().responses::<Listed>(200),
        get("/v1/services/{name}", read::show).summary("Get the instances of a service.")
            .description("`format=prometheus` returns them for Prometheus HTTP service discovery. An unknown service then gives an empty list.")
            .params(FILTERS).params(&[ZONE, MIN]).with_long_poll().formats(&["prometheus"]).with_watch::<InstanceV2>()
            .responses::<One>(200).problems(&[ServiceNotFound]),
        put("/v1/services/{name}", services::configure).audited(Audit::InFile).summary("Configure a service.")
            .params(&[MERGE]).json::<ServiceConfigV2>().mutating().responses::<ServiceV2>(200).responses::<ServiceV2>(201),
        delete("/v1/services/{name}", services::reset).audited(Audit::InFile).summary("Reset a service's settings, keeping its instances.")
            .mutating().responses::<Deleted>(200).problems(&[ServiceNotFound]),
        get("/v1/services/{name}/pick", pick::pick).summary("Pick an instance to call.")
            .description("`format=raw` returns one `host:port` line per instance. Each node keeps its own `round_robin` position.")
            .params(PICK_PARAMS).params(FILTERS).params(READ).params(&[WAIT]).formats(&["json", "raw"])
            .responses::<PickedV2>(200).response_with(200, ResponseContent::Text("text/plain; charset=utf-8"))
            .problems(&[NoHealthyInstance, TooManyWaiters]),
        get("/v1/services/{name}/instances", read::instances).summary("List the instances of a service in pages.")
            .paginated().with_long_poll().with_watch::<InstanceV2>().responses::<Page<InstanceV2>>(200),
        post("/v1/services/{name}/instances", services::create).summary("Register an instance with a server-generated ID.")
            .params(&[PERMANENT]).with_lifetime().json_required::<RegistrationV2>().example_body(SAMPLE).with_claim_name().mutating()
            .responses::<InstanceV2>(201).streams::<HoldFrame>("hold=true"),
        get("/v1/services/{name}/instances/{id}", read::instance).summary("Get an instance.")
            .params(&[ID]).with_long_poll().with_watch::<InstanceV2>().responses::<InstanceV2>(200).problems(&[InstanceNotFound]),
        put("/v1/services/{name}/instances/{id}", services::register).summary("Register an instance, or replace its registration.")
            .description("An existing instance keeps its lifetime unless `session`, `ttl`, `hold=true` or `permanent` is \
                given. Without any of them, a new instance is permanent.")
            .params(&[ID, GENERATION, PERMANENT]).with_lifetime().json_required::<RegistrationV2>().example_body(SAMPLE).with_claim_name().mutating()
            .responses::<InstanceV2>(200).responses::<InstanceV2>(201).streams::<HoldFrame>("hold=true").problems(&[InstanceNotFound, InstanceReplaced]),
        delete("/v1/services/{name}/instances/{id}", services::deregister).summary("Deregister an instance.")
            .params(&[ID, GENERATION, CLAIM_SESSION]).with_claim_name().mutating().responses::<Deleted>(200).problems(&[InstanceNotFound, InstanceReplaced]),
        post("/v1/services/{name}/instances/{id}/renew", services::renew).summary("Renew an instance, and optionally update its status, weight or load.")
            .description("Only values that have changed are written to the log.")
            .params(&[ID, GENERATION]).params(RENEW_PARAMS).mutating().responses::<InstanceRenewed>(200)
            .problems(&[InstanceNotFound, InstanceReplaced, SessionExpired]),
        post("/v1/services/{name}/instances/{id}/drain", services::drain).summary("Stop picking an instance, and remove it after a deadline.")
            .params(&[ID, GENERATION, DEADLINE]).mutating().responses::<InstanceV2>(200).problems(&[InstanceNotFound, InstanceReplaced]),
        post("/v1/services/{name}/instances/{id}/report", services::report).summary("Report the outcome of a call to an instance.")
            .description("Consecutive errors temporarily eject an instance for all clients.")
            .params(&[ID, GENERATION, RESULT]).mutating().responses::<InstanceV2>(200).problems(&[InstanceNotFound, InstanceReplaced, SessionExpired]),
    ]
}

const SAMPLE: &str = r#"{"address":"10.0.0.7","port":8080}"#;
