//! Tests that the response to a retried request is accurate when it is sent, and that closing an old connection does
//! not release what a new one holds.

use std::time::{Duration, Instant};

use anyhow::ensure;
use coracle_client::api::Span;
use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::cluster::Cluster;
use reqwest::Method;

use super::{give_up_under_way, open, taken_back};

#[tokio::test(flavor = "multi_thread")]
async fn ended_claim_is_not_granted_again() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    let session = open(http).await;
    for (life, code) in
        [(format!("session={session}"), "claim_ended"), ("ttl=10m".to_owned(), "session_expired")]
    {
        for (method, object, verb, body) in [
            (Method::POST, "/v1/locks/x", "/acquire", ""),
            (Method::PUT, "/v1/groups/g/members/a", "", ""),
            (Method::PUT, "/v1/services/s/instances/a", "", r#"{"address":"10.0.0.7","port":80}"#),
        ] {
            let path = format!("{object}{verb}?{life}&idempotency_key={code}{object}");
            let call = || http.call(method.clone(), &path).body(body);
            let first = call().send().await.unwrap();
            assert_eq!(call().expect(first.status).await.header("idempotency-replayed"), "true");
            http.delete(object).expect(200).await;
            call().expect_error(410, code).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retried_session_open_renews_the_session() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    let call = || http.post("/v1/sessions?ttl=10m&idempotency_key=k", "");
    let id = call().expect(201).await.string("id");
    let aged = wait::until("the remaining ttl decreases", || async {
        let left: Span =
            http.get(&format!("/v1/sessions/{id}")).expect(200).await.string("valid_for").parse()?;
        ensure!(left.as_duration() < Duration::from_secs(595), "{left}");
        Ok(left)
    })
    .await;

    let renewed: Span = call().expect(201).await.string("valid_for").parse().unwrap();
    assert!(renewed > aged, "{renewed}");
    http.delete(&format!("/v1/sessions/{id}")).expect(200).await;
    call().expect_error(410, "session_expired").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_registration_has_the_id_of_the_first() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    let call = || {
        http.post("/v1/services/s/instances?ttl=10m&idempotency_key=k", r#"{"address":"10.0.0.7","port":80}"#)
    };
    assert_eq!(call().expect(201).await.string("id"), call().expect(201).await.string("id"));
}

#[tokio::test(flavor = "multi_thread")]
async fn retried_stream_renews_before_reporting_validity() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    http.put("/v1/topics/t/subscriptions/s", "{}").expect(201).await;
    let left = async |session: &str| {
        let response = http.get(&format!("/v1/sessions/{session}")).expect(200).await;
        response.string("valid_for").parse::<Span>().expect("a time").as_duration()
    };
    let paths = ["sessions", "locks/x/acquire", "queues/q/receive", "topics/t/subscriptions/s/receive"];
    futures::future::join_all(paths.map(async |path| {
        let path = format!("/v1/{path}?hold=true&ttl=10m&idempotency_key={path}");
        let first = http.stream(Method::POST, &path).await.unwrap().next().await.expect("a frame");
        let session = first["session"].as_str().expect("a session");
        wait::until("the ttl is counting down", || async {
            ensure!(left(session).await < Duration::from_secs(598));
            Ok(())
        })
        .await;
        let sent = Instant::now();
        let again = http.stream(Method::POST, &path).await.unwrap().next().await.expect("a frame");
        assert_eq!((&again["type"], &again["session"]), (&first["type"], &first["session"]));
        assert!(left(session).await + sent.elapsed() > Duration::from_secs(599), "{path}");
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_last_connection_closes_its_session() {
    let cluster = Cluster::start(3).await;
    let one = &cluster.nodes[0];
    let two = cluster.nodes[1].http();
    let acquire = "/v1/locks/x/acquire?hold=true&ttl=10m&on_disconnect=expire";
    let mut old = one.http().stream(Method::POST, acquire).await.unwrap();
    let acquired = old.until("acquired", TIMEOUT).await;
    let hold = format!("/v1/sessions/{}/hold?on_disconnect=expire", acquired["session"].as_str().unwrap());
    let mut new = two.stream(Method::POST, &hold).await.unwrap();
    new.until("opened", TIMEOUT).await;
    drop(old);
    taken_back(one).await;
    two.get("/v1/locks/x").expect(200).await;
    drop(new);
    two.post("/v1/locks/x/acquire?ttl=1m&wait=30s", "").timeout(TIMEOUT).expect(200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_after_a_withdrawal_makes_a_new_claim() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let leader = &cluster.nodes[leader];
    let node = &cluster.nodes[follower];
    let path = format!("/v1/locks/x/acquire?session={}&idempotency_key=k", open(node.http()).await);
    give_up_under_way(leader, node, &path).await;
    taken_back(node).await;
    node.http().get("/v1/locks/x").expect(404).await;
    let token = async || node.http().post(&path, "").expect(200).await.number("token");
    assert_eq!(token().await, token().await);
}
