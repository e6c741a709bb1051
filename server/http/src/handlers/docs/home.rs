//! Serves `/`. A browser gets the console, and any other client gets the version, the cluster's status and links as
//! text. The text shows this node's local view and contacts no other node.

use std::fmt::Write as _;

use coracle_app::auth::{RequestCredentials, exposure};
use coracle_app::cluster::member;
use coracle_raft::node::MemberStatus;
use http::{HeaderMap, HeaderValue};

use crate::handlers::prelude::*;
use crate::request::extract::AnyParams;

pub fn routes() -> Routes {
    vec![
        Endpoint::get("/", show, Public)
            .summary("Show the web console to a browser, and a status page as text to other clients.")
            .operation_id("home")
            .responds(200, Content::Text(api::TEXT))
            .responds(200, Content::Text(respond::HTML))
            .urgency(Urgency::Exempt),
    ]
}

const TITLE: &str = concat!("Coracle ", env!("CARGO_PKG_VERSION"));
const TAGLINE: &str =
    "A coordination service: keys, locks, elections, queues, topics and services over HTTP.";
const AUTH_REQUIRED: &str = "Authentication is enabled. To see the cluster's status, send credentials: see /docs/operations/authentication.";
const LINKS: [(&str, &str); 6] = [
    ("/docs/quickstart", "quickstart"),
    ("/docs", "manual and API reference"),
    ("/openapi.json", "OpenAPI document"),
    ("/readyz?verbose", "health checks"),
    ("/v1/cluster", "cluster status as JSON"),
    ("/metrics", "Prometheus metrics"),
];

params! {
    /// The query of a browser belongs to the console.
    struct HomeParams {
        _console: Option<AnyParams> = param().when(|input| super::is_browser(input.headers)),
    }
}

async fn show(_: QueryParams<HomeParams>, headers: HeaderMap, call: Call) -> HandlerResult {
    let mut response = if super::is_browser(&headers) {
        super::console::serve(&call, &headers, super::console::PAGE).await?
    } else {
        respond::plain(status(&call, &headers))
    };
    response.headers_mut().insert(header::VARY, HeaderValue::from_static("accept"));
    Ok(response)
}

fn status(call: &Context, headers: &HeaderMap) -> String {
    let credentials =
        RequestCredentials::parse(headers.get(header::AUTHORIZATION).map(HeaderValue::as_bytes));
    let is_known = || {
        call.state
            .authenticate_cached(&call.client.identity, &credentials)
            .is_some_and(|auth| !auth.is_anonymous())
    };
    let (state, members) = if !call.state.requires_authentication() || is_known() {
        cluster(call)
    } else {
        (AUTH_REQUIRED.to_owned(), String::new())
    };

    let mut out = format!("{TITLE}\n{TAGLINE}\n{state}\n");
    for port in exposure::exposed_ports(&call.state) {
        let _ = writeln!(out, "\nWARNING: {port}");
    }
    if !members.is_empty() {
        let _ = write!(out, "\nMembers:\n{members}");
    }

    out.push_str("\nMore:\n");
    for (path, what) in LINKS {
        let _ = writeln!(out, "  {path:16} {what}");
    }
    out
}

/// Returns a sentence about the cluster, and the table of its members.
fn cluster(call: &Context) -> (String, String) {
    let members = member::all(&call.state);
    let leader = match members.iter().find(|it| it.leader) {
        Some(leader) => format!("The leader is {}.", printable(&leader.member.name)),
        None => "There is no leader. See /readyz for the reason.".to_owned(),
    };
    let name = printable(&call.state.config.name);
    let revision = call.state.revision().0;
    let state = format!("This is node {name}, at revision {revision}. {leader}");
    (state, members.iter().map(row).collect())
}

fn row(it: &MemberStatus) -> String {
    let role = match (it.leader, it.voter) {
        (true, _) => "leader",
        (false, true) => "voter",
        (false, false) => "learner",
    };
    let down = if it.reachable == Some(false) { ", down" } else { "" };
    let role = format!("{role}{down}");
    format!("  {:16} {role:14} {}\n", printable(&it.member.name), printable(&it.member.client))
}

/// Replaces control characters, which a terminal would interpret.
fn printable(text: &str) -> String {
    text.replace(char::is_control, "\u{fffd}")
}
