//! Tests which objects of each resource type `attention=true` selects.

use std::time::Duration;

use coracle_test_support::wait;

use crate::support::client::Client;
use crate::support::pages::{pages, sum, texts};
use crate::support::server::{TestServer, start_in_real_time};

/// Sends requests, each written as `METHOD PATH [BODY]` with the path after `/v1/`.
pub async fn run(server: &TestServer, requests: &[&str]) {
    let mut client = Client::connect(server.address).await;
    for request in requests {
        let words: Vec<_> = request.splitn(3, ' ').collect();
        let body = words.get(2).copied().unwrap_or_default();
        let response = client.call(words[0], &format!("/v1/{}", words[1]), &[], body.as_bytes()).await;
        assert!(response.status < 300, "{request}: {}", response.text());
    }
}

/// Waits until exactly these names need attention, in any order, and checks that the count agrees.
async fn expect_attention(server: &TestServer, family: &str, expected: &[&str]) {
    wait::until(&format!("{expected:?} need attention among the {family}"), async || {
        let listed = pages(server, &format!("/v1/{family}?attention=true&limit=2")).await;
        let counted = pages(server, &format!("/v1/{family}?attention=true&count_only=true")).await;
        let mut names = texts(&listed, "items", "name");
        names.sort();
        let count = sum(&counted, "count");
        if names == expected && count == expected.len() {
            Ok(())
        } else {
            Err(format!("{names:?}, counted as {count}"))
        }
    })
    .await;
}

/// Receives one message and sends it to the dead letters.
pub async fn fail_one(server: &TestServer, source: &str) {
    let received =
        server.expect(200, "POST", &format!("/v1/{source}/receive?visibility=1h"), "").await.json();
    let receipt = received["items"][0]["receipt"].as_str().unwrap();
    run(server, &[&format!("POST {source}/nack?fatal=true&receipt={receipt}")]).await;
}

#[tokio::test]
async fn claims_need_attention_if_they_have_waiters_or_are_overdue() {
    let server = start_in_real_time(|_| {}).await;
    let wait = "ttl=1h&wait=1ms&keep=true";
    run(&server, &[r#"PUT locks/idle {"max_hold":"1h"}"#, "POST locks/held/acquire?ttl=1h"]).await;
    run(&server, &[r#"PUT locks/overdue {"max_hold":"1ms"}"#, "POST locks/overdue/acquire?ttl=1h"]).await;
    run(&server, &[r#"PUT locks/overdue-crowd {"max_hold":"1ms"}"#, r#"PUT semaphores/idle {"limit":1}"#])
        .await;
    // An object with this many keys is examined differently.
    for _ in 0..20 {
        for lock in ["shared-crowd", "overdue-crowd"] {
            run(&server, &[&format!("POST locks/{lock}/acquire?ttl=1h&mode=shared")]).await;
        }
        run(&server, &[&format!("POST locks/waited-crowd/acquire?{wait}")]).await;
        run(&server, &[&format!("POST semaphores/full-crowd/acquire?limit=20&{wait}")]).await;
        run(&server, &[&format!("POST semaphores/waited-crowd/acquire?limit=1&{wait}")]).await;
        run(&server, &[&format!("POST elections/crowd/campaign?{wait}")]).await;
    }
    for _ in 0..2 {
        run(&server, &[&format!("POST locks/waited/acquire?{wait}")]).await;
        run(&server, &[&format!("POST semaphores/waited/acquire?limit=1&{wait}")]).await;
        run(&server, &[&format!("POST elections/led/campaign?{wait}")]).await;
    }
    expect_attention(&server, "locks", &["overdue", "overdue-crowd", "waited", "waited-crowd"]).await;
    expect_attention(&server, "semaphores", &["waited", "waited-crowd"]).await;
    expect_attention(&server, "elections", &[]).await;
    for (family, total) in [("locks", 7), ("semaphores", 4), ("elections", 2)] {
        assert_eq!(sum(&pages(&server, &format!("/v1/{family}?count_only=true")).await, "count"), total);
    }
}

#[tokio::test]
async fn queues_need_attention_if_they_are_paused_broken_or_have_dead_letters() {
    let server = start_in_real_time(|_| {}).await;
    let barrier = r#"{"kind":"barrier","barrier":{"size":3}}"#;
    run(
        &server,
        &["POST queues/fine/messages x", "POST queues/paused/close", "POST queues/failed/messages x"],
    )
    .await;
    // A message that waits for another of its group is normal.
    run(&server, &["POST queues/blocked/messages?group=g x", "POST queues/blocked/messages?group=g y"]).await;
    for queue in ["broken", "filling"] {
        run(&server, &[&format!("PUT queues/{queue} {barrier}"), &format!("POST queues/{queue}/messages x")])
            .await;
    }
    run(&server, &["POST queues/broken/break?reason=wrong&items=carry_over"]).await;
    fail_one(&server, "queues/failed").await;
    run(&server, &["POST queues/failed/messages y"]).await;
    expect_attention(&server, "queues", &["broken", "failed", "paused"]).await;
    run(&server, &[r#"PUT queues/failed {"dead_letter":"elsewhere"}"#, "POST queues/paused/open"]).await;
    expect_attention(&server, "queues", &["broken", "failed.dead"]).await;
    run(&server, &["POST queues/failed.dead/redrive"]).await;
    expect_attention(&server, "queues", &["broken"]).await;
}

#[tokio::test]
#[ignore = "slow tier: waits for ten visibility timeouts"]
async fn a_queue_needs_attention_while_a_delivery_is_overdue() {
    let server = start_in_real_time(|_| {}).await;
    let configure = r#"PUT queues/q {"visibility":"1s"}"#;
    run(&server, &[configure, "POST queues/q/messages x", "POST queues/q/receive?ttl=1h"]).await;
    let configure = configure.replace("/q ", "/long ");
    run(&server, &[&configure, "POST queues/long/messages x", "POST queues/long/receive?visibility=1h"])
        .await;
    tokio::time::sleep(Duration::from_secs(11)).await;
    // Log time advances with writes, such as a worker's renewals.
    run(&server, &["PUT kv/k x"]).await;
    expect_attention(&server, "queues", &["q"]).await;
    assert!(server.expect(200, "GET", "/v1/queues/q", "").await.json()["overdue_since"].is_string());
}

#[tokio::test]
async fn topics_need_attention_if_a_subscription_lags_or_has_dead_letters() {
    let server = start_in_real_time(|_| {}).await;
    // The lagging subscription is not in the first batch that is read.
    for number in 0..40 {
        run(&server, &[&format!(r#"PUT topics/many/subscriptions/s{number:02} {{"filter":"k{number}"}}"#)])
            .await;
    }
    for subject in ["behind", "failed", "idle", "quiet.*", "busy.*"] {
        run(&server, &[&format!("PUT topics/{subject}/subscriptions/s {{}}")]).await;
    }
    run(&server, &[r#"PUT topics/filtered/subscriptions/s {"filter":"other"}"#]).await;
    for topic in ["behind", "failed", "filtered", "many", "unread", "busy.a"] {
        run(&server, &[&format!("POST topics/{topic}/messages?key=k39 x")]).await;
    }
    fail_one(&server, "topics/failed/subscriptions/s").await;
    expect_attention(&server, "topics", &["behind", "busy.*", "failed", "many"]).await;
    run(&server, &["DELETE topics/failed.dead", "POST topics/behind/subscriptions/s/receive?visibility=1h"])
        .await;
    expect_attention(&server, "topics", &["busy.*", "many"]).await;
}

#[tokio::test]
async fn services_need_attention_unless_all_instances_are_healthy() {
    let server = start_in_real_time(|_| {}).await;
    run(
        &server,
        &[
            r#"PUT services/empty {"protect":0.5}"#,
            r#"PUT services/ejected {"eject_errors":1,"eject_for":"1h"}"#,
        ],
    )
    .await;
    for (service, status) in [("fine", "warning"), ("critical", "critical"), ("ejected", "passing")] {
        for (id, status) in [("a", status), ("b", "passing"), ("c", "passing")] {
            let body = format!(r#"{{"address":"10.0.0.7","status":"{status}"}}"#);
            run(&server, &[&format!("PUT services/{service}/instances/{id}?ttl=1h {body}")]).await;
        }
    }
    run(&server, &["POST services/ejected/instances/a/report?result=error"]).await;
    expect_attention(&server, "services", &["critical", "ejected", "empty"]).await;
}

#[tokio::test]
async fn a_stalled_session_needs_attention() {
    let server = start_in_real_time(|_| {}).await;
    run(
        &server,
        &["POST sessions?ttl=1h&name=fine", r#"POST sessions?ttl=1h&name=stalled {"stall_after":"1s"}"#],
    )
    .await;
    expect_attention(&server, "sessions", &["stalled"]).await;
}

#[tokio::test]
async fn a_session_that_is_not_renewed_needs_attention() {
    let server = start_in_real_time(|_| {}).await;
    run(&server, &["POST sessions?ttl=1h&name=fine"]).await;
    // A session is suspect only briefly before it expires, so there must always be another one.
    wait::until("a session becomes suspect", async || {
        run(&server, &["POST sessions?ttl=1s&name=late"]).await;
        let names = texts(&pages(&server, "/v1/sessions?attention=true").await, "items", "name");
        assert!(names.iter().all(|name| name == "late"), "{names:?}");
        !names.is_empty()
    })
    .await;
}
