//! Tests that `session=`, `ttl=` and `hold=true` mean the same for every resource type that accepts them.

use std::collections::BTreeSet;
use std::time::Duration;

use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use reqwest::Method;
use serde_json::Value;

/// A resource type that can be claimed for the lifetime of a session.
struct Family {
    name: &'static str,
    /// Setup requests that run once, before the first claim.
    before: &'static [(&'static str, &'static str, &'static str)],
    /// Setup requests that run before each claim.
    each: &'static [(&'static str, &'static str, &'static str)],
    method: Method,
    /// The path of the claim request. `query` and `body` hold its other parameters.
    path: &'static str,
    query: &'static str,
    body: &'static str,
    /// The path to read. `there` decides from the response whether the claim exists.
    look: &'static str,
    there: fn(u16, &Value) -> bool,
    /// The type of a stream's first frame, which reports either a grant or a wait for other participants.
    first: &'static str,
    /// Whether one of `session`, `ttl` and `hold` is required.
    required: bool,
}

const PLAIN: Family = Family {
    name: "",
    before: &[],
    each: &[],
    method: Method::POST,
    path: "",
    query: "",
    body: "",
    look: "",
    there: |status, _| status == 200,
    first: "acquired",
    required: false,
};

#[allow(clippy::too_many_lines, reason = "a table")]
fn families() -> Vec<Family> {
    vec![
        Family {
            name: "kv",
            method: Method::PUT,
            path: "/v1/kv/trio",
            body: "x",
            look: "/v1/kv/trio",
            ..PLAIN
        },
        Family {
            name: "kv in order",
            path: "/v1/kv/trios/",
            body: "x",
            look: "/v1/kv?prefix=trios/",
            there: |_, list| list["items"][0]["key"].is_string(),
            ..PLAIN
        },
        Family {
            name: "locks",
            path: "/v1/locks/trio/acquire",
            look: "/v1/locks/trio",
            there: |status, lock| status == 200 && lock["holders"][0]["session"].is_string(),
            required: true,
            ..PLAIN
        },
        Family {
            name: "several locks",
            path: "/v1/locks",
            body: r#"{"items":[{"name":"trio1"},{"name":"trio2"}]}"#,
            look: "/v1/locks/trio2",
            there: |status, lock| status == 200 && lock["holders"][0]["session"].is_string(),
            required: true,
            ..PLAIN
        },
        Family {
            name: "semaphores",
            before: &[("PUT", "/v1/semaphores/trio", r#"{"limit":1}"#)],
            path: "/v1/semaphores/trio/acquire",
            look: "/v1/semaphores/trio",
            there: |status, semaphore| status == 200 && semaphore["holders"][0]["session"].is_string(),
            required: true,
            ..PLAIN
        },
        Family {
            name: "elections",
            path: "/v1/elections/trio/campaign",
            body: "me",
            look: "/v1/elections/trio",
            there: |status, election| status == 200 && election["leader"]["session"].is_string(),
            required: true,
            ..PLAIN
        },
        Family {
            name: "services",
            method: Method::PUT,
            path: "/v1/services/trio/instances/one",
            body: r#"{"address":"10.0.0.1","port":80}"#,
            look: "/v1/services/trio?healthy=true",
            there: |status, service| status == 200 && service["items"][0]["id"] == "one",
            ..PLAIN
        },
        Family {
            name: "groups",
            method: Method::PUT,
            path: "/v1/groups/trio/members/one",
            look: "/v1/groups/trio",
            there: |status, group| status == 200 && group["members"][0]["id"] == "one",
            ..PLAIN
        },
        Family {
            name: "inside a double barrier",
            before: &[("PUT", "/v1/barriers/trio", r#"{"kind":"double","parties":1}"#)],
            path: "/v1/barriers/trio/enter",
            look: "/v1/barriers/trio",
            there: |_, barrier| barrier["inside"] == 1,
            required: true,
            ..PLAIN
        },
        Family {
            name: "waiting at a barrier",
            before: &[("PUT", "/v1/barriers/trio2", r#"{"kind":"cyclic","parties":2}"#)],
            path: "/v1/barriers/trio2/enter",
            query: "keep=true",
            look: "/v1/barriers/trio2",
            there: |_, barrier| barrier["waiting"] == 1,
            first: "waiting",
            required: true,
            ..PLAIN
        },
        Family {
            name: "queues",
            // The message is in flight until the session ends or the message is requeued.
            before: &[("POST", "/v1/queues/trio/messages", "x")],
            path: "/v1/queues/trio/receive",
            look: "/v1/queues/trio",
            there: |_, queue| queue["in_flight"] == 1 && queue["ready"] == 0,
            ..PLAIN
        },
        Family {
            name: "queues with one consumer",
            before: &[
                ("PUT", "/v1/queues/trio1", r#"{"single_active":true}"#),
                ("POST", "/v1/queues/trio1/messages", "x"),
            ],
            path: "/v1/queues/trio1/receive",
            look: "/v1/queues/trio1",
            there: |_, queue| queue["active"].is_string() || queue["in_flight"] == 1,
            ..PLAIN
        },
        Family {
            name: "items of a barrier queue",
            before: &[("PUT", "/v1/queues/trio2", r#"{"kind":"barrier","barrier":{"size":2}}"#)],
            path: "/v1/queues/trio2/messages",
            body: "x",
            look: "/v1/queues/trio2",
            there: |_, queue| queue["filling"]["items"] == 1,
            ..PLAIN
        },
        Family {
            name: "subscriptions",
            before: &[
                ("POST", "/v1/topics/trio/messages", "x"),
                ("PUT", "/v1/topics/trio/subscriptions/s", r#"{"from":"first","max_deliveries":0}"#),
            ],
            path: "/v1/topics/trio/subscriptions/s/receive",
            look: "/v1/topics/trio/subscriptions/s",
            there: |_, subscription| subscription["in_flight"] == 1,
            ..PLAIN
        },
        Family {
            name: "exclusive subscriptions",
            before: &[("PUT", "/v1/topics/trio/subscriptions/x", r#"{"mode":"exclusive"}"#)],
            path: "/v1/topics/trio/subscriptions/x/receive",
            look: "/v1/topics/trio/subscriptions/x",
            there: |_, subscription| subscription["consumer"].is_string(),
            ..PLAIN
        },
    ]
}

async fn until_there(http: &HttpClient, family: &Family, wanted: bool, time_limit: Duration) {
    let what = format!("{}: the claim is {}", family.name, if wanted { "there" } else { "gone" });
    wait::within(&what, time_limit, || async {
        let seen = http.get(family.look).send().await?;
        anyhow::ensure!((family.there)(seen.status, &seen.json()) == wanted, "{seen:?}");
        anyhow::Ok(())
    })
    .await;
}

async fn make(http: &HttpClient, family: &Family, requests: &[(&str, &str, &str)]) {
    for (method, path, body) in requests {
        let method = Method::from_bytes(method.as_bytes()).expect("a method");
        let made = http.call(method, path).body((*body).to_owned()).send().await.expect("an answer");
        assert!(made.status < 300, "{}: {made:?}", family.name);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lifetime_parameters_work_alike_for_every_resource_type() {
    // Each family waits about ten seconds for sessions to expire, so several clusters share the work.
    futures::future::join_all(families().rchunks(5).map(check_in_turn)).await;
}

async fn check_in_turn(families: &[Family]) {
    let cluster = Cluster::start(3).await;
    let one = cluster.nodes[0].http();
    let two = cluster.nodes[1].http();
    let time_limit = TIMEOUT;
    for family in families {
        make(one, family, family.before).await;
        let claim = |query: &str| {
            let query = [query, family.query].join("&");
            let path = format!("{}?{}", family.path, query.trim_matches('&'));
            one.call(family.method.clone(), &path).body(family.body)
        };

        // With `session`, the claim ends as soon as the session does.
        let session = two.post("/v1/sessions?ttl=1m", "").expect(201).await.string("id");
        make(one, family, family.each).await;
        let claimed = claim(&format!("session={session}")).send().await.expect("an answer");
        assert!(claimed.status < 300, "{}: {claimed:?}", family.name);
        until_there(two, family, true, time_limit).await;
        two.delete(&format!("/v1/sessions/{session}")).expect(200).await;
        until_there(one, family, false, time_limit).await;
        claim(&format!("session={session}")).expect_error(410, "session_expired").await;

        // With `ttl`, the response names a private session, which can be renewed and eventually expires.
        make(one, family, family.each).await;
        let claimed = claim("ttl=4s").send().await.expect("an answer");
        assert!(claimed.status < 300, "{}: {claimed:?}", family.name);
        let own = claimed.json();
        assert!(own["valid_for"].is_string(), "{}: {own}", family.name);
        // An election reports the winning session as `leader`.
        let own = own["session"].as_str().or(own["leader"].as_str()).expect("a session").to_owned();
        until_there(two, family, true, time_limit).await;
        two.post(&format!("/v1/sessions/{own}/renew"), "").expect(200).await;
        until_there(two, family, false, time_limit).await;
        two.get(&format!("/v1/sessions/{own}")).expect_error(410, "session_expired").await;

        // With `hold`, the claim lasts as long as the connection, plus the ttl unless `on_disconnect=expire` is set.
        for (at_once, ttl) in [("&on_disconnect=expire", "10m"), ("", "3s")] {
            make(one, family, family.each).await;
            let path = format!("{}?hold=true&ttl={ttl}{at_once}", family.path);
            let held = one.stream_with_body(family.method.clone(), &path, family.body).await;
            let mut held = held.expect("a stream");
            assert_eq!(held.status, 200, "{}", family.name);
            let first = held.next().await.expect("a frame");
            assert_eq!(first["type"], family.first, "{}: {first}", family.name);
            if family.first == "acquired" {
                assert!(first["session"].is_string(), "{}: {first}", family.name);
                assert!(first["valid_for"].is_string(), "{}: {first}", family.name);
                assert!(first["token"].as_u64() > Some(0), "{}: {first}", family.name);
            } else {
                assert_eq!(first["position"], 1, "{}: {first}", family.name);
            }
            until_there(two, family, true, time_limit).await;
            if at_once.is_empty() {
                // The node renews the claim repeatedly.
                let again = if family.first == "acquired" { "held" } else { family.first };
                for _ in 0..4 {
                    held.until(again, time_limit).await;
                }
            }
            drop(held);
            until_there(two, family, false, time_limit).await;
        }

        // If the session is ended by another request, the stream reports that and closes.
        make(one, family, family.each).await;
        let before = sessions(two).await;
        let path = format!("{}?hold=true&ttl=1m", family.path);
        let mut held =
            one.stream_with_body(family.method.clone(), &path, family.body).await.expect("a stream");
        held.until(family.first, time_limit).await;
        until_there(two, family, true, time_limit).await;
        let now = sessions(two).await;
        let own = now.difference(&before).next().expect("a session of the stream");
        two.delete(&format!("/v1/sessions/{own}")).expect(200).await;
        let lost = held.until("lost", time_limit).await;
        let reason = if family.first == "acquired" { "session_closed" } else { "broken" };
        assert_eq!(lost["reason"], reason, "{}: {lost}", family.name);
        assert_eq!(held.next().await, None, "{}", family.name);
        until_there(two, family, false, time_limit).await;

        // `session` excludes `ttl` and `hold`. Claims that need a lifetime require one of the three.
        let dead = "7000000000000001";
        claim(&format!("session={dead}&ttl=5s")).expect_error(400, "invalid_argument").await;
        claim(&format!("session={dead}&hold=true")).expect_error(400, "invalid_argument").await;
        claim("ttl=5s&on_disconnect=expire").expect_error(400, "invalid_argument").await;
        claim("ttl=1ms").expect_error(400, "invalid_argument").await;
        claim("ttl=25h").expect_error(400, "invalid_argument").await;
        claim(&format!("session={dead}")).expect_error(410, "session_expired").await;
        if family.required {
            claim("").expect_error(400, "invalid_argument").await;
        }
        until_there(two, family, false, time_limit).await;
    }
}

/// Returns the IDs of all sessions.
async fn sessions(http: &HttpClient) -> BTreeSet<String> {
    let list = http.get("/v1/sessions?limit=1000").expect(200).await.json();
    let items = list["items"].as_array().expect("items");
    items.iter().filter_map(|session| Some(session["id"].as_str()?.to_owned())).collect()
}
