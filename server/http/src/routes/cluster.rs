//! The routes for cluster membership, maintenance, monitoring and documentation.

use coracle_api::CodeV2::{
    AlreadyExists, Compacted, DiskFull, MemberNotFound, NotCaughtUp, RouteNotFound, SetByFlags,
    TooManyStreams, WouldLoseQuorum,
};
use coracle_api::{
    AttentionList, ClusterSettingsV2, ClusterV2, HistoryCompacted, LimitsV2, Member, MemberAdded, Page,
    SettingsChangeV2, Span, StateHash, Summary, SummaryFrame, Version,
};
use coracle_app::auth::audit::Audit;

use crate::docs;
use crate::handlers::{attention, cluster, members, operations, snapshot, summary};
use crate::request::call::WAIT_MAX;
use crate::response::respond::HTML;
use crate::routes::endpoint::{Endpoint, ResponseContent, RouteGroup, delete, get, post};
use crate::routes::openapi;
use crate::routes::params::{self, ParamKind, ParamSpec};

const ID: ParamSpec =
    ParamSpec::new("id", ParamKind::Pattern("^[0-9]{1,20}$")).description("The member's ID.").in_path();
const REVISION: ParamSpec =
    ParamSpec::number("revision", 0).description("Discard the history up to this revision.");
const KEEP: ParamSpec =
    ParamSpec::number("keep", 0).description("Discard all history except this many recent revisions.");
const ATTENTION: &[ParamSpec] = &[
    ParamSpec::word("family", &coracle_app::attention::FAMILIES)
        .required()
        .description("The resource type.")
        .example("queues"),
    ParamSpec::text("prefix").description("Include only names that start with this prefix."),
    ParamSpec::text("name")
        .description("Include only the object with this name, or the session with this ID."),
];
const SUMMARY_WATCH: &[ParamSpec] = &[
    params::WATCH,
    ParamSpec::duration("heartbeat", Span::from_millis_saturating(1000), WAIT_MAX)
        .description("The longest pause between two summaries. The pause is never longer than 2 seconds.")
        .requires("watch=true"),
    ParamSpec::number("limit", 1)
        .description("End the stream after this many frames.")
        .requires("watch=true"),
];
const CHECKS: &[ParamSpec] = &[
    ParamSpec::flag("verbose").description("Return one line for each check."),
    ParamSpec::text("exclude").description("Comma-separated names of checks to ignore.").example("read"),
];
const PAGE: ParamSpec = ParamSpec::new("page", ParamKind::Pattern("^[A-Za-z0-9_/-]+$"))
    .description("The page's path in the manual.")
    .in_path()
    .example("recipes/locks");
const CONSOLE_FILE: ParamSpec = ParamSpec::new("file", ParamKind::Pattern("^[A-Za-z0-9_./-]+$"))
    .description("The file's path within the console.")
    .in_path()
    .example("index.html");
const SEARCH: ParamSpec = ParamSpec::text("q")
    .description("Search the manual for sections that contain all of these words.")
    .example("fencing token");
const CODE: ParamSpec = ParamSpec::new("code", ParamKind::Pattern("^[a-z_]+$"))
    .description("An error code.")
    .in_path()
    .example("lock_held");
const TEXT: ResponseContent = ResponseContent::Text("text/plain; charset=utf-8");

pub fn cluster_group() -> RouteGroup {
    RouteGroup {
        name: "Cluster",
        description: "Cluster status, membership, settings, maintenance and backups.",
        rows: cluster_rows(),
    }
}

pub fn operations_group() -> RouteGroup {
    RouteGroup {
        name: "Operations",
        description: "Health checks, limits, metrics and documentation.",
        rows: operations_rows(),
    }
}

#[rustfmt::skip]
fn cluster_rows() -> Vec<Endpoint> {
    vec![
        get("/v1/cluster", cluster::show).summary("Get this node's view of the cluster, even without a leader.")
            .with_consistency().responses::<ClusterV2>(200),
        get("/v1/summary", summary::show).operation_id("summary").summary("Get how many voters may fail and what needs attention, even without a leader.")
            .description("The node queries all members for each request. The consistency parameters have no effect. \
                With `watch=true`, it sends a summary at once and then about every 2 seconds.")
            .with_consistency().params(SUMMARY_WATCH).formats(&["json"]).responses::<Summary>(200).streams::<SummaryFrame>("watch=true"),
        get("/v1/attention", attention::list).operation_id("attention").summary("List the problems of objects, each with its remedy.")
            .description("The rules are those of the summary. This needs `read` on the name or the prefix, and examines at most 20,000 objects.")
            .params(ATTENTION).example_query("family=queues").with_consistency().responses::<AttentionList>(200),
        get("/v1/members", members::list).summary("List members.")
            .responses::<Page<Member>>(200),
        post("/v1/members", members::add).audited(Audit::Always).summary("Add a node as a learner.")
            .json_required::<members::Add>().example_body(r#"{"name":"n4","peer":"127.0.0.1:7081","client_url":"http://127.0.0.1:7080"}"#).mutating().responses::<MemberAdded>(201).problems(&[AlreadyExists]),
        get("/v1/members/{id}", members::show).summary("Get a member.")
            .params(&[ID]).responses::<Member>(200).problems(&[MemberNotFound]),
        delete("/v1/members/{id}", members::remove).audited(Audit::Always).summary("Remove a member permanently.")
            .params(&[ID]).mutating().responses::<members::Removed>(200).problems(&[MemberNotFound, WouldLoseQuorum]),
        post("/v1/members/{id}/promote", members::promote).audited(Audit::Always).summary("Promote a learner to a voter.")
            .params(&[ID]).mutating().responses::<Member>(200).problems(&[MemberNotFound, NotCaughtUp]),
        post("/v1/members/{id}/transfer", members::transfer).audited(Audit::Always).summary("Transfer Raft leadership to a voter.")
            .params(&[ID]).mutating().responses::<Member>(200).problems(&[MemberNotFound, NotCaughtUp]),
        post("/v1/settings", cluster::configure).audited(Audit::Always).summary("Change the cluster's settings.")
            .description("Give at least one setting; the others keep their values. If all voters set a value with a flag, change the flag instead.")
            .json_required::<SettingsChangeV2>().example_body(r#"{"history_count":50000}"#).mutating().responses::<ClusterSettingsV2>(200).problems(&[SetByFlags]),
        post("/v1/maintenance/compact", cluster::compact).audited(Audit::Always).summary("Compact the history.")
            .description("Exactly one of `revision` and `keep` is required.")
            .params(&[REVISION, KEEP]).example_query("keep=1000").mutating().responses::<HistoryCompacted>(200).problems(&[Compacted]),
        get("/v1/maintenance/hash", cluster::hash).summary("Get the state hash, which is equal on all nodes at the same revision.")
            .responses::<StateHash>(200),
        get("/v1/snapshot", snapshot::save).audited(Audit::Always).summary("Download a backup of the whole state at one revision.")
            .description("The backup is created while it is sent. `Coracle-Revision` is its revision, and `Coracle-Raw-Bytes` \
                is its approximate uncompressed size. An interrupted download is not a valid backup; check the file \
                with `coracle snapshot verify`.")
            .with_consistency().response_with(200, ResponseContent::File).problems(&[TooManyStreams, DiskFull]),
    ]
}

#[rustfmt::skip]
fn operations_rows() -> Vec<Endpoint> {
    vec![
        get("/", docs::home::show).operation_id("home").summary("Show the web console to a browser, and a status page as text to other clients.")
            .response_with(200, TEXT).response_with(200, ResponseContent::Text(HTML)),
        get("/console/{*file}", docs::console::file).operation_id("console_file").summary("Get a file of the web console.")
            .params(&[CONSOLE_FILE]).response_with(200, ResponseContent::Text(HTML)).response_with(200, ResponseContent::Text(docs::console::JAVASCRIPT))
            .response_with(200, ResponseContent::Text(docs::console::CSS)).problems(&[RouteNotFound]),
        get("/v1/limits", operations::limits).summary("Get the limits that apply to clients.").responses::<LimitsV2>(200),
        get("/version", operations::version).summary("Get the server and API versions.").responses::<Version>(200),
        get("/livez", operations::livez).summary("Check whether the process is alive.")
            .params(CHECKS).response_with(200, TEXT).response_with(503, TEXT),
        get("/readyz", operations::readyz).summary("Check whether the node is ready to serve requests.")
            .params(CHECKS).response_with(200, TEXT).response_with(503, TEXT),
        get("/metrics", operations::metrics).summary("Get metrics in the Prometheus format.")
            .response_with(200, ResponseContent::Text(operations::OPENMETRICS)),
        get("/problems/{code}", docs::problem).summary("Explain an error code and what to do about it.")
            .params(&[CODE]).response_with(200, TEXT).response_with(200, ResponseContent::Text(HTML)).problems(&[RouteNotFound]),
        get("/docs", openapi::page::serve).summary("Show the API reference as HTML, or search the manual.")
            .params(&[SEARCH]).response_with(200, ResponseContent::Text(HTML)),
        get("/docs/{*page}", docs::page).summary("Show a page of the manual.")
            .params(&[PAGE]).response_with(200, ResponseContent::Text(HTML)).problems(&[RouteNotFound]),
        get("/openapi.json", openapi::serve).summary("Get the OpenAPI document.").response_with(200, ResponseContent::Text("application/json")),
    ]
}
