//! The rows of the cluster and of its upkeep.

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

const ID: Param = Param::new("id", Kind::Pattern("^[0-9]{1,20}$")).says("The member.").in_path();
const REVISION: Param = Param::number("revision", 0).says("Forget the history up to this revision.");
const KEEP: Param = Param::number("keep", 0).says("Forget all but the last so many revisions.");
const CHECKS: &[Param] = &[
    Param::flag("verbose").says("One line for each check."),
    Param::text("exclude").says("Checks that do not count, with commas between.").example("read"),
];
const PAGE: Param = Param::new("page", Kind::Pattern("^[A-Za-z0-9_/-]+$"))
    .says("Its name.")
    .in_path()
    .example("recipes/locks");
const SEARCH: Param =
    Param::text("q").says("Show the sections that have all of these words.").example("fencing token");
const CODE: Param =
    Param::new("code", Kind::Pattern("^[a-z_]+$")).says("A problem code.").in_path().example("lock_held");
const TEXT: Content = Content::Text("text/plain; charset=utf-8");

pub fn cluster_family() -> Family {
    Family { name: "Cluster", says: "The nodes, as operators see and change them.", rows: cluster_rows() }
}

pub fn operations_family() -> Family {
    Family {
        name: "Operations",
        says: "Is it alive, is it ready, what are its limits, what has it done.",
        rows: operations_rows(),
    }
}

#[rustfmt::skip]
fn cluster_rows() -> Vec<Endpoint> {
    vec![
        get("/v1/cluster", cluster::show).says("The cluster as the node that answers sees it, also without a leader.")
            .reads().answers::<Cluster>(200),
        get("/v1/members", members::list).says("List members.")
            .answers::<Page<Member>>(200),
        post("/v1/members", members::add).says("Admit a node as a learner.")
            .json_required::<members::Add>().sample(r#"{"name":"n4","peer":"127.0.0.1:7081","client_url":"http://127.0.0.1:7080"}"#).changes().answers::<MemberAdded>(201).problems(&[AlreadyExists]),
        get("/v1/members/{id}", members::show).says("A member.")
            .takes(&[ID]).answers::<Member>(200).problems(&[MemberNotFound]),
        delete("/v1/members/{id}", members::remove).says("Remove a member for ever.")
            .takes(&[ID]).changes().answers::<members::Removed>(200).problems(&[MemberNotFound, WouldLoseQuorum]),
        post("/v1/members/{id}/promote", members::promote).says("Make a learner a voter.")
            .takes(&[ID]).changes().answers::<Member>(200).problems(&[MemberNotFound, NotCaughtUp]),
        post("/v1/members/{id}/transfer", members::transfer).says("Make a voter the leader.")
            .takes(&[ID]).changes().answers::<Member>(200).problems(&[MemberNotFound, NotCaughtUp]),
        post("/v1/settings", cluster::configure).says("Change settings of the cluster.")
            .more("At least one is named; the others stay. What all voters are started with is changed there.")
            .json_required::<SettingsChange>().sample(r#"{"history_count":50000}"#).changes().answers::<ClusterSettings>(200).problems(&[SetByFlags]),
        post("/v1/maintenance/compact", cluster::compact).says("Forget history.")
            .more("One of `revision` and `keep` is required.")
            .takes(&[REVISION, KEEP]).needs("keep=1000").changes().answers::<HistoryCompacted>(200).problems(&[Compacted]),
        get("/v1/maintenance/hash", cluster::hash).says("A hash of the state: equal on all nodes at equal revisions.")
            .answers::<StateHash>(200),
        get("/v1/snapshot", snapshot::save).says("A backup: the whole state at one revision, as a file.")
            .more("It is made while it is sent. `Coracle-Revision` is its revision, and `Coracle-Raw-Bytes` about its size before compression. An answer that is broken off is no backup: `coracle snapshot verify` tells.")
            .reads().answers_with(200, Content::File).problems(&[TooManyStreams, DiskFull]),
    ]
}

#[rustfmt::skip]
fn operations_rows() -> Vec<Endpoint> {
    vec![
        get("/", guide::home::show).named("home").says("What this is and how it is, for people.")
            .answers_with(200, TEXT).answers_with(200, Content::Text(HTML)),
        get("/v1/limits", operations::limits).says("Every limit a client can run into.").answers::<LimitsV2>(200),
        get("/version", operations::version).says("Version of the program and of the API.").answers::<Version>(200),
        get("/livez", operations::livez).says("Whether the process works.")
            .takes(CHECKS).answers_with(200, TEXT).answers_with(503, TEXT),
        get("/readyz", operations::readyz).says("Whether the node takes requests.")
            .takes(CHECKS).answers_with(200, TEXT).answers_with(503, TEXT),
        get("/metrics", operations::metrics).says("Metrics, as Prometheus reads them.")
            .answers_with(200, Content::Text(operations::OPENMETRICS)),
        get("/problems/{code}", guide::problem).says("What a problem means and what to do.")
            .takes(&[CODE]).answers_with(200, TEXT).answers_with(200, Content::Text(HTML)).problems(&[RouteNotFound]),
        get("/docs", guide::docs).says("This document and the guide, as pages for people.")
            .takes(&[SEARCH]).answers_with(200, Content::Text(HTML)),
        get("/docs/{*page}", guide::page).says("A page of the guide.")
            .takes(&[PAGE]).answers_with(200, Content::Text(HTML)).problems(&[RouteNotFound]),
        get("/openapi.json", operations::openapi).says("This document.").answers_with(200, Content::Text("application/json")),
    ]
}
