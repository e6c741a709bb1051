//! Tests that no read holds the state for more than a bounded number of rows, however many objects exist.
//!
//! No entry is applied while a read holds the state, not even a lock renewal. Every `GET` must therefore process at
//! most [`ROWS`] rows at a time. `CORACLE_OBJECTS=100000` runs the same test with that many objects and a 64 MB backlog, and
//! prints how much repeated reads slow down puts (with `--include-ignored --nocapture`).

mod agreement;
mod dataset;
mod put_latency;
mod scans;

use std::collections::BTreeSet;

use coracle_raft::node::LongestRead;
use coracle_store::limits;
use coracle_test_support::variables;
use coracle_test_support::wait::TIMEOUT;

use crate::openapi;
use crate::support::client::{Client, Frames};
use crate::support::server::{TestServer, start_in_real_time};
use dataset::Dataset;
use put_latency::PutLatencies;

/// The rows that a read may scan before it releases the state: those of a session with the maximum number of keys.
const ROWS: u64 = 2_100;
/// The default number of objects of each type.
const MANY: u64 = 3_000;

/// Each route and the requests made to it. `{old}` stands for an old revision, and `{receiver}` for a session
/// with the maximum number of deliveries.
const LOOKS: &[(&str, &str, &[&str])] = &[
    (
        "keys",
        "/v1/kv",
        &[
            "/v1/kv?limit=1000",
            "/v1/kv?limit=1000&order=desc&keys_only=true",
            "/v1/kv?limit=1000&revision={old}",
            "/v1/kv?count_only=true",
            "/v1/kv?delimiter=/",
            "/v1/kv?contains=none&revision={old}",
            "/v1/kv?prefix=heavy/&limit=1000",
            "/v1/kv?key=small/000001&history=true",
            "/v1/kv?prefix=none/&wait=1ms&after={old}",
            "/v1/kv?watch=true",
            "/v1/kv?prefix=none/&watch=true&after={old}",
        ],
    ),
    (
        "keys",
        "/v1/kv/{key}",
        &["/v1/kv/small/000001", "/v1/kv/heavy/000001", "/v1/kv/small/000001?revision={old}"],
    ),
    ("versions", "/v1/versions", &["/v1/versions?prefix=&limit=1000", "/v1/versions?prefix=heavy/"]),
    ("versions", "/v1/versions/diff", &["/v1/versions/diff?prefix=&from={old}&limit=1000"]),
    ("versions", "/v1/versions/policies", &["/v1/versions/policies"]),
    ("keys", "/v1/events", &["/v1/events?after={old}", "/v1/events?after={old}&family=locks"]),
    ("keys", "/v1/changes", &["/v1/changes?after={old}&heartbeat=1s&limit=2"]),
    ("keys", "/v1/history", &["/v1/history?limit=1000", "/v1/history?name=none", "/v1/history?op=broken"]),
    ("keys", "/metrics", &["/metrics"]),
    ("keys", "/readyz", &["/readyz?verbose"]),
    ("keys", "/", &["/"]),
    ("keys", "/livez", &["/livez"]),
    ("keys", "/version", &["/version"]),
    ("keys", "/console/{file}", &["/console/index.html"]),
    ("keys", "/docs", &["/docs", "/docs?q=lock"]),
    ("keys", "/docs/{page}", &["/docs/recipes/locks"]),
    ("keys", "/openapi.json", &["/openapi.json"]),
    ("keys", "/problems/{code}", &["/problems/lock_held"]),
    ("keys", "/v1/auth/me", &["/v1/auth/me"]),
    ("keys", "/v1/auth/status", &["/v1/auth/status"]),
    ("keys", "/v1/auth/roles", &["/v1/auth/roles"]),
    ("keys", "/v1/auth/roles/{name}", &["/v1/auth/roles/none"]),
    ("keys", "/v1/auth/users", &["/v1/auth/users"]),
    ("keys", "/v1/auth/users/{name}", &["/v1/auth/users/none"]),
    ("keys", "/v1/auth/users/{name}/logins", &["/v1/auth/users/none/logins"]),
    ("keys", "/v1/auth/check", &["/v1/auth/check?subject=role:none&rule=read%20kv/a"]),
    ("keys", "/v1/auth/dry-run", &["/v1/auth/dry-run"]),
    // It needs a user, and reads only that user's few tokens.
    ("keys", "/v1/auth/own-tokens", &[]),
    ("keys", "/v1/auth/tokens", &["/v1/auth/tokens"]),
    ("keys", "/v1/auth/tokens/{name}", &["/v1/auth/tokens/none"]),
    ("keys", "/v1/cluster", &["/v1/cluster"]),
    ("keys", "/v1/summary", &["/v1/summary"]),
    ("sessions", "/v1/summary", &["/v1/summary"]),
    ("locks", "/v1/summary", &["/v1/summary"]),
    ("semaphores", "/v1/summary", &["/v1/summary"]),
    ("queues", "/v1/summary", &["/v1/summary"]),
    ("topics", "/v1/summary", &["/v1/summary"]),
    ("services", "/v1/summary", &["/v1/summary"]),
    ("locks", "/v1/attention", &["/v1/attention?family=locks"]),
    ("queues", "/v1/attention", &["/v1/attention?family=queues"]),
    ("topics", "/v1/attention", &["/v1/attention?family=topics"]),
    ("services", "/v1/attention", &["/v1/attention?family=services"]),
    ("keys", "/v1/limits", &["/v1/limits"]),
    ("keys", "/v1/maintenance/hash", &["/v1/maintenance/hash"]),
    ("keys", "/v1/members", &["/v1/members"]),
    ("keys", "/v1/members/{id}", &["/v1/members/1"]),
    (
        "sessions",
        "/v1/sessions",
        &[
            "/v1/sessions?limit=1000",
            "/v1/sessions?limit=1000&revision={old}",
            "/v1/sessions?watch=true",
            "/v1/sessions?attention=true",
            "/v1/sessions?brief=true&limit=1000",
            "/v1/sessions?prefix=f&wait=1ms&after={old}",
        ],
    ),
    (
        "sessions",
        "/v1/sessions/{id}",
        &[
            "/v1/sessions/0000000000000001",
            "/v1/sessions/0000000000000001?watch=true",
            "/v1/sessions/0000000000000001?wait=1ms&after={old}",
        ],
    ),
    ("sessions", "/metrics", &["/metrics"]),
    (
        "locks",
        "/v1/locks",
        &[
            "/v1/locks?limit=1000",
            "/v1/locks?limit=1000&revision={old}",
            "/v1/locks?watch=true",
            "/v1/locks?attention=true",
            "/v1/locks?count_only=true&revision={old}",
            "/v1/locks?prefix=none&wait=1ms&after={old}",
        ],
    ),
    (
        "locks",
        "/v1/locks/{name}",
        &["/v1/locks/crowded", "/v1/locks/crowded?watch=true", "/v1/locks/none?wait=1ms&after={old}"],
    ),
    ("locks", "/metrics", &["/metrics"]),
    ("semaphores", "/v1/semaphores", &["/v1/semaphores?attention=true&count_only=true"]),
    ("elections", "/v1/elections", &["/v1/elections?attention=true&count_only=true"]),
    ("queues", "/v1/queues", &["/v1/queues?attention=true&count_only=true"]),
    ("topics", "/v1/topics", &["/v1/topics?attention=true&count_only=true"]),
    ("services", "/v1/services", &["/v1/services?attention=true&count_only=true"]),
    ("locks", "/v1/sessions", &["/v1/sessions?limit=1000"]),
    ("semaphores", "/v1/semaphores", &["/v1/semaphores?limit=1000", "/v1/semaphores?watch=true"]),
    ("semaphores", "/v1/semaphores/{name}", &["/v1/semaphores/crowded", "/v1/semaphores/crowded?watch=true"]),
    ("elections", "/v1/elections", &["/v1/elections?limit=1000", "/v1/elections?watch=true"]),
    (
        "elections",
        "/v1/elections/{name}",
        &["/v1/elections/crowded", "/v1/elections/crowded?format=raw", "/v1/elections/crowded?watch=true"],
    ),
    ("queues", "/metrics", &["/metrics"]),
    ("queues", "/v1/queues", &["/v1/queues?limit=1000", "/v1/queues?watch=true"]),
    (
        "queues",
        "/v1/queues/{name}",
        &["/v1/queues/crowded", "/v1/queues/heavy", "/v1/queues/heavy?watch=true"],
    ),
    (
        "queues",
        "/v1/queues/{name}/messages",
        &[
            "/v1/queues/crowded/messages?limit=1000",
            "/v1/queues/heavy/messages?limit=1000",
            "/v1/queues/crowded/messages?contains=absent",
            "/v1/queues/heavy/messages?contains=absent&preview=256",
            "/v1/queues/crowded/messages?state=ready&limit=1000",
            "/v1/queues/crowded/messages?state=in_flight&limit=1000",
            "/v1/queues/heavy/messages?state=ready&watch=true",
        ],
    ),
    (
        "queues",
        "/v1/queues/{name}/count",
        &["/v1/queues/crowded/count", "/v1/queues/heavy/count?contains=absent"],
    ),
    ("queues", "/v1/queues/{name}/messages/{id}", &["{message}"]),
    ("queues", "/v1/queues/{name}/receipts", &["/v1/queues/crowded/receipts?session={receiver}"]),
    ("topics", "/v1/queues/{name}/sources", &["/v1/queues/crowded/sources"]),
    ("topics", "/v1/topics", &["/v1/topics?limit=1000", "/v1/topics?watch=true"]),
    (
        "topics",
        "/v1/topics/{topic}",
        &["/v1/topics/crowded", "/v1/topics/heavy", "/v1/topics/heavy?watch=true"],
    ),
    (
        "topics",
        "/v1/topics/{topic}/messages",
        &[
            "/v1/topics/crowded/messages?from=first&limit=1000",
            "/v1/topics/heavy/messages?from=first&limit=1000",
            "/v1/topics/%3E/messages?from=first&limit=1000",
            "/v1/topics/%3E/messages?from=last&limit=1000",
            "/v1/topics/none/messages?wait=1ms",
        ],
    ),
    ("topics", "/v1/topics/{topic}/messages/{seq}", &["/v1/topics/heavy/messages/1"]),
    (
        "topics",
        "/v1/topics/{topic}/subscriptions",
        &["/v1/topics/crowded/subscriptions?limit=1000", "/v1/topics/heavy/subscriptions?limit=1000"],
    ),
    ("topics", "/v1/topics/{topic}/subscriptions/{name}", &["/v1/topics/heavy/subscriptions/s000001"]),
    (
        "topics",
        "/v1/topics/{topic}/subscriptions/{name}/receipts",
        &["/v1/topics/crowded/subscriptions/all/receipts?session={receiver}"],
    ),
    ("barriers", "/v1/barriers", &["/v1/barriers?limit=1000", "/v1/barriers?watch=true"]),
    ("barriers", "/v1/barriers/{name}", &["/v1/barriers/crowded", "/v1/barriers/crowded?watch=true"]),
    ("latches", "/v1/latches", &["/v1/latches?limit=1000", "/v1/latches?watch=true"]),
    ("latches", "/v1/latches/{name}", &["/v1/latches/crowded", "/v1/latches/declared"]),
    ("counters", "/v1/counters", &["/v1/counters?limit=1000", "/v1/counters?watch=true"]),
    (
        "counters",
        "/v1/counters/{name}",
        &["/v1/counters/c000001", "/v1/counters/c000001?wait=1ms&after={old}"],
    ),
    ("fences", "/v1/fences", &["/v1/fences?limit=1000", "/v1/fences?watch=true"]),
    ("fences", "/v1/fences/{name}", &["/v1/fences/f000001"]),
    ("rates", "/v1/rates", &["/v1/rates?limit=1000", "/v1/rates?watch=true"]),
    ("rates", "/v1/rates/{name}", &["/v1/rates/r000001"]),
    (
        "schedules",
        "/v1/schedules",
        &["/v1/schedules?limit=1000", "/v1/schedules?attention=true", "/v1/schedules?watch=true"],
    ),
    ("schedules", "/v1/schedules/{name}", &["/v1/schedules/s000001"]),
    ("groups", "/v1/groups", &["/v1/groups?limit=1000", "/v1/groups?watch=true"]),
    (
        "groups",
        "/v1/groups/{name}",
        &["/v1/groups/crowded", "/v1/groups/crowded?slots=4096", "/v1/groups/crowded?watch=true"],
    ),
    ("groups", "/v1/groups/{name}/members/{id}", &["/v1/groups/crowded/members/m000001?slots=4096"]),
    (
        "services",
        "/v1/services",
        &["/v1/services?limit=1000", "/v1/services?format=prometheus", "/v1/services?watch=true"],
    ),
    (
        "services",
        "/v1/services/{name}",
        &[
            "/v1/services/crowded",
            "/v1/services/crowded?healthy=true&zone=a",
            "/v1/services/crowded?zone=none&min=1&wait=1ms",
            "/v1/services/crowded?format=prometheus",
            "/v1/services/crowded?watch=true",
            "/v1/services/crowded?healthy=true&watch=true&after={old}",
        ],
    ),
    // It reads the checkpoint, and not the state.
    ("keys", "/v1/snapshot", &[]),
    ("services", "/v1/services/{name}/instances", &["/v1/services/crowded/instances?limit=1000"]),
    ("services", "/v1/services/{name}/instances/{id}", &["/v1/services/crowded/instances/i000001"]),
    (
        "services",
        "/v1/services/{name}/pick",
        &[
            "/v1/services/crowded/pick",
            "/v1/services/crowded/pick?strategy=sticky&key=a",
            "/v1/services/crowded/pick?strategy=weighted&n=100",
            "/v1/services/crowded/pick?zone=none&wait=1ms",
            "/v1/services/few/pick?n=100",
        ],
    ),
];

#[test]
fn every_get_route_is_covered() {
    let document = openapi::committed();
    let paths = document["paths"].as_object().unwrap();
    let all: BTreeSet<_> = paths
        .iter()
        .filter(|(_, methods)| methods.get("get").is_some())
        .map(|(path, _)| path.as_str())
        .collect();
    let covered: BTreeSet<_> = LOOKS.iter().map(|(_, row, _)| *row).collect();
    assert_eq!(covered, all);
}

macro_rules! families {
    (fast: $($fast:ident)*; slow: $($slow:ident)*) => {
        $(#[tokio::test]
        async fn $fast() {
            beside(stringify!($fast)).await;
        })*

        $(#[tokio::test]
        #[ignore = "slow tier: creates thousands of objects, and lists them at a past revision"]
        async fn $slow() {
            beside(stringify!($slow)).await;
        })*
    };
}

families!(
    fast: keys sessions;
    slow: versions fences locks semaphores elections queues topics barriers latches counters groups
        services rates schedules
);

async fn fill(crowd: &Dataset, family: &str) {
    match family {
        "keys" => crowd.keys().await,
        "versions" => crowd.versions().await,
        "sessions" => {
            crowd.sessions(crowd.many).await;
            crowd.attached_keys().await;
        }
        "locks" => crowd.locks().await,
        "semaphores" => crowd.semaphores().await,
        "elections" => crowd.elections().await,
        "queues" => crowd.queues().await,
        "topics" => crowd.topics().await,
        "barriers" => crowd.barriers().await,
        "latches" => crowd.latches().await,
        "counters" => crowd.counters().await,
        "fences" => crowd.fences().await,
        "rates" => crowd.rates().await,
        "schedules" => crowd.schedules().await,
        "groups" => crowd.groups().await,
        "services" => crowd.services().await,
        other => panic!("nobody fills {other}"),
    }
}

/// Makes the reads of a resource type as expensive as its settings and deliveries allow.
async fn prepare(server: &TestServer, family: &str, receiver: &str) {
    let source = match family {
        "queues" => "/v1/queues/crowded",
        "topics" => "/v1/topics/crowded/subscriptions/all",
        "services" => {
            return drop(server.expect(201, "PUT", "/v1/services/crowded", r#"{"protect":0.5}"#).await);
        }
        _ => return,
    };
    if family == "topics" {
        server.expect(201, "PUT", source, r#"{"from":"first"}"#).await;
    }
    for _ in 0..limits::HOLDS / 100 {
        server.expect(200, "POST", &format!("{source}/receive?max=100&session={receiver}"), "").await;
    }
}

/// Runs all reads of one resource type.
async fn beside(family: &str) {
    let requested = variables::read("CORACLE_OBJECTS");
    let many = requested.unwrap_or(MANY);
    let server = start_in_real_time(|config| config.request_timeout = TIMEOUT.into()).await;
    let node = server.node().clone();
    let crowd = Dataset { node, many, backlog: if requested.is_some() { 64 } else { 3 } };
    fill(&crowd, family).await;
    let receiver = server.session().await;
    prepare(&server, family, &receiver).await;
    let old = crowd.node.status().revision.0 / 2;
    let queue = Client::connect(server.address).await.get("/v1/queues/heavy/messages?limit=1").await;
    let message = queue.json()["items"][0]["id"].as_str().unwrap_or_default().to_owned();
    let alone = if requested.is_some() {
        Some(PutLatencies::during(server.address, put_latency::nothing()).await)
    } else {
        None
    };
    let mut wrong = Vec::new();
    for url in LOOKS.iter().filter(|(of, ..)| *of == family).flat_map(|(.., urls)| urls.iter()) {
        let message = format!("/v1/queues/heavy/messages/{message}");
        let requested = url
            .replace("{old}", &old.to_string())
            .replace("{message}", &message)
            .replace("{receiver}", &receiver);
        let LongestRead { rows, took } = look(&server, &crowd, &requested).await;
        if let Some(alone) = &alone {
            let beside =
                PutLatencies::during(server.address, put_latency::looking(server.address, requested.clone()))
                    .await;
            println!("{url:60} {rows:>8} rows {took:>9.1?} held · {}", beside.beside(alone));
        }
        if rows > ROWS {
            wrong.push(format!("{url}: {rows} rows"));
        }
    }
    assert!(wrong.is_empty(), "looks that hold the state for too long, of {many}: {wrong:#?}");
}

/// One read and its cost.
async fn look(server: &TestServer, crowd: &Dataset, url: &str) -> LongestRead {
    let _ = crowd.node.longest_read();
    let status = read_response(server.address, url).await;
    assert!([200, 304].contains(&status) || url.starts_with("/v1/auth/") && status == 404, "{url}: {status}");
    crowd.node.longest_read()
}

/// Sends a request and reads the whole response. A stream is read until it waits for new changes.
async fn read_response(address: std::net::SocketAddr, url: &str) -> u16 {
    if url.starts_with("/v1/changes") {
        let mut frames = Frames::open(address, "GET", url, &[]).await;
        while frames.line().await.is_some() {}
        return frames.head.status;
    }
    if url.contains("watch=true") || url.starts_with("/v1/events") {
        let mut frames = Frames::open(address, "GET", url, &[]).await;
        while frames.line().await.is_some_and(|line| !line.starts_with("{\"type\":\"synced\"")) {}
        return frames.head.status;
    }
    Client::connect(address).await.get(url).await.status
}
