//! Tests that a request which names no session never gets a permanent error about one.

use std::time::Duration;

use anyhow::ensure;
use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use reqwest::Method;

async fn has_sessions(http: &HttpClient, count: usize) {
    wait::until(&format!("there are {count} sessions"), || async {
        let page = http.get("/v1/sessions").send().await?.json();
        ensure!(page["items"].as_array().map(Vec::len) == Some(count), "{page}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn waits_on_a_stalled_node_succeed_or_can_be_retried() {
    let mut cluster = Cluster::start_stable(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let http = cluster.nodes[leader].http();
    let stalled = &cluster.nodes[follower];
    let claims = ["locks/a/acquire?", "semaphores/a/acquire?limit=1&", "elections/a/campaign?"];
    let holder = http.post("/v1/sessions?ttl=1h", "").expect(201).await.string("id");
    for claim in claims {
        http.post(&format!("/v1/{claim}session={holder}"), "").expect(200).await;
    }
    http.put("/v1/topics/a/subscriptions/a", r#"{"mode":"exclusive"}"#).expect(201).await;
    let receives = ["queues/a/receive?", "topics/a/subscriptions/a/receive?"];
    let mut paths: Vec<_> = claims.iter().chain(&receives).map(|it| format!("{it}ttl=3s&")).collect();
    paths.push(receives[0].into());
    let waits = paths.iter().enumerate().map(async |(n, path)| {
        let path = format!("/v1/{path}wait=1m&idempotency_key={n}");
        let mut response = stalled.http().post(&path, "").timeout(2 * TIMEOUT).send().await.unwrap();
        if response.json()["retry"] == "other_node" {
            response = http.post(&path, "").send().await.unwrap();
        }
        assert_eq!(response.status, 200, "{path}: {response:?}");
        assert_ne!(response.json()["items"], serde_json::json!([]), "{path}: {response:?}");
    });
    let stall = async {
        has_sessions(http, paths.len() + 1).await;
        stalled.pause();
        http.delete(&format!("/v1/sessions/{holder}")).expect(200).await;
        for target in ["queues", "queues", "topics"] {
            http.post(&format!("/v1/{target}/a/messages"), "job").expect(201).await;
        }
        // The stall must outlast the time at which the plain receive renews its session.
        tokio::join!(has_sessions(http, 0), tokio::time::sleep(Duration::from_secs(5)));
        stalled.resume();
    };
    tokio::join!(futures::future::join_all(waits), stall);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_opens_a_new_session_if_the_first_one_expired_unseen() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    for _ in 0..3 {
        for (method, path, body) in [
            (Method::POST, "/v1/sessions", ""),
            (Method::POST, "/v1/locks/a/acquire", ""),
            (Method::PUT, "/v1/groups/a/members/a", ""),
            (Method::PUT, "/v1/services/a/instances/a", r#"{"address":"10.0.0.7","port":80}"#),
        ] {
            let response = http
                .call(method, &format!("{path}?ttl=1s&idempotency_key={path}"))
                .body(body)
                .send()
                .await
                .unwrap();
            assert!(response.status < 300, "{response:?}");
            assert_ne!(response.header("idempotency-replayed"), "true", "{response:?}");
        }
        has_sessions(http, 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_party_that_leaves_by_its_id_gets_no_error_when_its_session_ends() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    http.put("/v1/barriers/b", r#"{"kind":"double","parties":2}"#).expect(201).await;
    let enter = |party| http.post(&format!("/v1/barriers/b/enter?wait=1m&{party}"), "").expect(200);
    tokio::join!(enter("id=a&ttl=5s"), enter("id=b&ttl=1h"));
    let left = http.post("/v1/barriers/b/leave?id=a&wait=20s", "").timeout(TIMEOUT).expect(202).await;
    assert_eq!(left.number("inside"), 1);
}
