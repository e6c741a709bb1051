//! Tests the `effect` field of errors: `none` means that nothing was changed, and a possible change is `unknown`.

use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::cluster::Cluster;
use coracle_tests::http::{HttpClient, TestResponse};
use serde_json::{Value, json};

async fn session(http: &HttpClient) -> String {
    http.post("/v1/sessions?ttl=5m", "").expect(201).await.string("id")
}

async fn waiting(http: &HttpClient, lock: &str) -> Vec<Value> {
    let lock = http.get(&format!("/v1/locks/{lock}")).expect(200).await.json();
    lock["waiters"].as_array().expect("waiters").iter().map(|waiter| waiter["owner"].clone()).collect()
}

/// Regression test: a claim that a stopping node had failed with effect `none` was granted minutes later, without a
/// client.
#[tokio::test(flavor = "multi_thread")]
async fn stopping_node_leaves_no_claim_after_reporting_no_effect() {
    let mut cluster = Cluster::start(3).await;
    let victim = cluster.follower().await;
    let here = cluster.nodes[victim].http().clone();
    let there = cluster.nodes[(victim + 1) % 3].http().clone();
    let holder = session(&there).await;
    there.post(&format!("/v1/locks/l/acquire?session={holder}"), "").expect(200).await;
    let claimant = session(&there).await;
    let claims = [
        (format!("owner=session&session={claimant}"), ""),
        ("owner=ttl&ttl=5m".to_owned(), ""),
        // A client that retries this request finds its queue position.
        ("owner=key&ttl=5m".to_owned(), "again"),
        ("owner=kept&ttl=5m&keep=true".to_owned(), ""),
    ];
    let mut calls = Vec::new();
    for (n, (with, key)) in (1..).zip(&claims) {
        let call = here.post(&format!("/v1/locks/l/acquire?wait=5m&{with}"), "").timeout(TIMEOUT);
        let call = if key.is_empty() { call } else { call.header("idempotency-key", key) };
        calls.push(tokio::spawn(call.send()));
        wait::until("the request is waiting", || async {
            let found = waiting(&there, "l").await;
            anyhow::ensure!(found.len() == n, "{found:?}");
            anyhow::Ok(())
        })
        .await;
    }
    cluster.nodes[victim].terminate().await;
    let mut effects = Vec::new();
    for call in calls {
        let reply: TestResponse = call.await.expect("no panic").expect("an answer");
        assert_eq!((reply.status, reply.code().as_str()), (503, "shutting_down"), "{reply:?}");
        effects.push(reply.json()["effect"].clone());
    }
    assert_eq!(json!(effects), json!(["none", "none", "unknown", "unknown"]));
    assert_eq!(waiting(&there, "l").await, ["key", "kept"]);
}

/// A waiting producer's message and a waiting receiver's acknowledgements have taken effect.
#[tokio::test(flavor = "multi_thread")]
async fn stopping_node_does_not_report_no_effect_for_applied_requests() {
    let mut cluster = Cluster::start(3).await;
    let victim = cluster.follower().await;
    let here = cluster.nodes[victim].http().clone();
    let there = cluster.nodes[(victim + 1) % 3].http().clone();
    there
        .put("/v1/queues/own", r#"{"kind":"barrier","barrier":{"size":2,"delivery":"self"}}"#)
        .expect(201)
        .await;
    there.post("/v1/queues/q/messages", "done").expect(201).await;
    let got = there.post("/v1/queues/q/receive", "").expect(200).await.json();
    let receipt = got["items"][0]["receipt"].as_str().expect("a receipt").to_owned();
    let calls = [
        ("/v1/queues/own/messages?wait=5m".to_owned(), "own", "unknown"),
        (format!("/v1/queues/q/receive?wait=5m&acks={receipt}"), "q", "unknown"),
        ("/v1/queues/empty/receive?wait=5m".to_owned(), "empty", "none"),
    ];
    let mut answers = Vec::new();
    for (path, queue, effect) in calls {
        answers.push((tokio::spawn(here.post(&path, "").timeout(TIMEOUT).send()), effect));
        wait::until("the request is waiting", || async {
            let seen = there.get(&format!("/v1/queues/{queue}")).send().await?.json();
            anyhow::ensure!(seen["waiting"] == 1 || seen["filling"]["items"] == 1, "{seen}");
            anyhow::Ok(())
        })
        .await;
    }
    cluster.nodes[victim].terminate().await;
    for (answer, effect) in answers {
        let reply: TestResponse = answer.await.expect("no panic").expect("an answer");
        assert_eq!((reply.code().as_str(), &reply.json()["effect"]), ("shutting_down", &effect.into()));
    }
    assert_eq!(there.get("/v1/queues/own").expect(200).await.json()["filling"]["items"], 1);
}
