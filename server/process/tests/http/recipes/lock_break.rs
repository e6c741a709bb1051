//! Tests breaks that race with a grant.

use coracle_recipes::lock;
use coracle_store::{Action, Command, Principal};
use coracle_test_support::wait::TIMEOUT;
use tokio::time::Instant;

use crate::support::server::start;

#[tokio::test]
async fn max_token_protects_a_reader_that_joined_later() {
    let server = start(|_| {}).await;
    let acquire = async || {
        let granted = server.expect(200, "POST", "/v1/locks/data/acquire?ttl=1h&mode=shared", "").await;
        granted.json()["token"].as_u64().unwrap()
    };
    let seen = acquire().await;
    let later = acquire().await;
    let before = server.state();
    let rejected = server.expect(412, "DELETE", &format!("/v1/locks/data?max_token={seen}"), "").await;
    assert_eq!((rejected.code().as_str(), server.state()), ("fence_stale", before));
    let broken = server.expect(200, "DELETE", &format!("/v1/locks/data?max_token={later}"), "").await;
    assert_eq!(broken.json()["broken"].as_array().unwrap().len(), 2);
}

#[tokio::test]
async fn a_request_for_several_locks_keeps_none_if_one_is_broken_before_it_responds() {
    break_one_lock_of_two("session={session}&claim=both", 410).await;
    break_one_lock_of_two("session={session}", 409).await;
    break_one_lock_of_two("ttl=1h", 409).await;
}

async fn break_one_lock_of_two(lifetime: &str, status: u16) {
    let server = start(|_| {}).await;
    server.expect(200, "POST", "/v1/locks/b/acquire?ttl=1h", "").await;
    let path = format!("/v1/locks?wait=5m&{}", lifetime.replace("{session}", &server.session().await));
    let waiting = server.expect(status, "POST", &path, r#"{"items":[{"name":"a"},{"name":"b"}]}"#);

    // The first break grants both locks. The second is in the same batch, so the waiter never sees that grant whole.
    let operation =
        coracle_recipes::Operation::from(lock::Operation::Break { name: "b".into(), reason: "".into() });
    let action = Action::One(operation.encode());
    let command =
        Command { principal: Principal("ann".into()), idempotency: None, guards: Vec::new(), action };
    let break_once = || server.node().propose(&command, Instant::now() + TIMEOUT);
    let break_twice = async {
        server.until_parked(1).await;
        let (first, second) = tokio::join!(break_once(), break_once());
        assert!(first.unwrap().result.is_ok());
        assert!(second.unwrap().result.is_ok());
    };
    tokio::join!(waiting, break_twice);
    server.expect(200, "POST", "/v1/locks/a/acquire?ttl=1h", "").await;
}

#[tokio::test]
async fn a_private_session_is_named_after_the_owner() {
    let server = start(|_| {}).await;
    for claim in ["locks/l/acquire?", "semaphores/s/acquire?limit=1&"] {
        let granted = server.expect(200, "POST", &format!("/v1/{claim}ttl=1m&owner=ann"), "").await.json();
        let path = format!("/v1/sessions/{}", granted["session"].as_str().unwrap());
        assert_eq!(server.expect(200, "GET", &path, "").await.json()["name"], "ann");
    }
}
