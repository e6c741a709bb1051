//! The routes for cluster membership, maintenance, monitoring and documentation.

use coracle_api::Code::{
    AlreadyExists, Compacted, DiskFull, MemberNotFound, NotCaughtUp, RouteNotFound, SetByFlags,
    TooManyStreams, WouldLoseQuorum,
};
use coracle_api::{
    Cluster, ClusterSettings, HistoryCompacted, LimitsV2, Member, MemberAdded, Page, SettingsChange,
    StateHash, Version,
};

use crate::routes::endpoint::{Content, Endpoint, Family, delete, get, post};
use crate::routes::params::{Kind, Param};
use crate::say::respond::HTML;
use crate::{cluster, guide, members, operations, snapshot};

const ID: Param = Param::new("id", Kind::Pattern("^[0-9]{1,20}$")).says("The member's ID.").in_path();
const REVISION: Param = Param::number("revision", 0).says("Discard the history up to this revision.");
const KEEP: Param = Param::number("keep", 0).says("Discard all history except this many recent revisions.");
const CHECKS: &[Param] = &[
    Param::flag("verbose").says("Return one line for each check."),
    Param::text("exclude").says("Comma-separated names of checks to ignore.").example("read"),
];
const PAGE: Param = Param::new("page", Kind::Pattern("^[A-Za-z0-9_/-]+$"))
    .says("The page's path in the manual.")
    .in_path()
    .example("recipes/locks");
const SEARCH: Param = Param::text("q")
    .says("Search the manual for sections that contain all of these words.")
    .example("fencing token");
const CODE: Param =
    Param::new("code", Kind::Pattern("^[a-z_]+$")).says("An error code.").in_path().example("lock_held");
const TEXT: Content = Content::Text("text/plain; charset=utf-8");

pub fn cluster_family() -> Family {
    Family {
        name: "Cluster",
        says: "Cluster status, membership, settings, maintenance and backups.",
        rows: cluster_rows(),
    }
}

pub fn operations_family() -> Family {
    Family {
        name: "Operations",
        says: "Health checks, limits, metrics and documentation.",
        rows: operations_rows(),
    }
}

#[rustfmt::skip]
fn cluster_rows() -> Vec<Endpoint> {
    vec![
        get("/v1/cluster", cluster::show).says("Get this node's view of the cluster, even without a leader.")
            .reads().answers::<Cluster>(200),
        get("/v1/members", members::list).says("List members.")
            .answers::<Page<Member>>(200),
        post("/v1/members", members::add).says("Add a node as a learner.")
            .json_required::<members::Add>().sample(r#"{"name":"n4","peer":"127.0.0.1:7081","client_url":"http://127.0.0.1:7080"}"#).changes().answers::<MemberAdded>(201).problems(&[AlreadyExists]),
        get("/v1/members/{id}", members::show).says("Get a member.")
            .takes(&[ID]).answers::<Member>(200).problems(&[MemberNotFound]),
        delete("/v1/members/{id}", members::remove).says("Remove a member permanently.")
            .takes(&[ID]).changes().answers::<members::Removed>(200).problems(&[MemberNotFound, WouldLoseQuorum]),
        post("/v1/members/{id}/promote", members::promote).says("Promote a learner to a voter.")
            .takes(&[ID]).changes().answers::<Member>(200).problems(&[MemberNotFound, NotCaughtUp]),
        post("/v1/members/{id}/transfer", members::transfer).says("Transfer Raft leadership to a voter.")
            .takes(&[ID]).changes().answers::<Member>(200).problems(&[MemberNotFound, NotCaughtUp]),
        post("/v1/settings", cluster::configure).says("Change the cluster's settings.")
            .more("Give at least one setting; the others keep their values. If all voters set a value with a flag, change the flag instead.")
            .json_required::<SettingsChange>().sample(r#"{"history_count":50000}"#).changes().answers::<ClusterSettings>(200).problems(&[SetByFlags]),
        post("/v1/maintenance/compact", cluster::compact).says("Compact the history.")
            .more("Exactly one of `revision` and `keep` is required.")
            .takes(&[REVISION, KEEP]).needs("keep=1000").changes().answers::<HistoryCompacted>(200).problems(&[Compacted]),
        get("/v1/maintenance/hash", cluster::hash).says("Get the state hash, which is equal on all nodes at the same revision.")
            .answers::<StateHash>(200),
        get("/v1/snapshot", snapshot::save).says("Download a backup of the whole state at one revision.")
            .more("The backup is created while it is sent. `Coracle-Revision` is its revision, and `Coracle-Raw-Bytes` \
                is its approximate uncompressed size. An interrupted download is not a valid backup; check the file \
                with `coracle snapshot verify`.")
            .reads().answers_with(200, Content::File).problems(&[TooManyStreams, DiskFull]),
    ]
}

#[rustfmt::skip]
fn operations_rows() -> Vec<Endpoint> {
    vec![
        get("/", guide::home::show).named("home").says("Show a human-readable status page.")
            .answers_with(200, TEXT).answers_with(200, Content::Text(HTML)),
        get("/v1/limits", operations::limits).says("Get the limits that apply to clients.").answers::<LimitsV2>(200),
        get("/version", operations::version).says("Get the server and API versions.").answers::<Version>(200),
        get("/livez", operations::livez).says("Check whether the process is alive.")
            .takes(CHECKS).answers_with(200, TEXT).answers_with(503, TEXT),
        get("/readyz", operations::readyz).says("Check whether the node is ready to serve requests.")
            .takes(CHECKS).answers_with(200, TEXT).answers_with(503, TEXT),
        get("/metrics", operations::metrics).says("Get metrics in the Prometheus format.")
            .answers_with(200, Content::Text(operations::OPENMETRICS)),
        get("/problems/{code}", guide::problem).says("Explain an error code and what to do about it.")
            .takes(&[CODE]).answers_with(200, TEXT).answers_with(200, Content::Text(HTML)).problems(&[RouteNotFound]),
        get("/docs", guide::docs).says("Show the API reference as HTML, or search the manual.")
            .takes(&[SEARCH]).answers_with(200, Content::Text(HTML)),
        get("/docs/{*page}", guide::page).says("Show a page of the manual.")
            .takes(&[PAGE]).answers_with(200, Content::Text(HTML)).problems(&[RouteNotFound]),
        get("/openapi.json", operations::openapi).says("Get the OpenAPI document.").answers_with(200, Content::Text("application/json")),
    ]
}
