//! Tests a queue's totals, the owners of its receivers, and that pausing keeps its configuration.

use coracle_test_support::wait;
use serde_json::{Value, json};

use super::{call, column, get, post, send, settle_next, text};
use crate::reads::status::read;
use crate::support::client::{Client, Frames};
use crate::support::server::{TestServer, start};

/// Returns the totals of a queue as `[sent, acked, failed, dead]`.
async fn totals(server: &TestServer, queue: &str) -> Value {
    let totals = &get(server, queue).await["totals"];
    json!([totals["sent"], totals["acked"], totals["failed"], totals["dead"]])
}

#[tokio::test]
async fn totals_last_as_long_as_the_queue() {
    let server = start(|_| {}).await;
    send(&server, "", "first").await;
    settle_next(&server, "ack").await;
    call(&server, 404, "GET", "q", "").await;
    send(&server, "dedup_id=7", "second").await;
    call(&server, 200, "POST", "q/messages?dedup_id=7", "second").await;
    assert_eq!(totals(&server, "q").await, json!([1, 0, 0, 0]), "the idle queue disappeared");

    call(&server, 201, "PUT", "q", "{}").await;
    let since = get(&server, "q").await["totals"]["since"].clone();
    for verb in ["nack", "nack?count=false", "nack?fatal=true"] {
        settle_next(&server, verb).await;
    }
    assert_eq!(totals(&server, "q").await, json!([1, 0, 2, 1]), "a configured queue stays when it is empty");
    assert_eq!(totals(&server, "q.dead").await, json!([1, 0, 0, 0]));
    post(&server, "q/redrive").await;
    post(&server, "q/receive?ack=true").await;
    send(&server, "", "purged").await;
    post(&server, "q/purge").await;
    assert_eq!(totals(&server, "q").await, json!([3, 1, 2, 1]));
    assert_eq!(get(&server, "q").await["totals"]["since"], since);

    call(&server, 200, "DELETE", "q", "").await;
    call(&server, 201, "PUT", "q", "{}").await;
    assert_eq!(totals(&server, "q").await, json!([0, 0, 0, 0]));
}

#[tokio::test]
async fn a_batch_counts_as_its_items() {
    let server = start(|_| {}).await;
    call(&server, 201, "PUT", "q", r#"{"kind":"barrier","barrier":{"size":2,"delivery":"batch"}}"#).await;
    for value in ["north", "south"] {
        send(&server, "", value).await;
    }
    settle_next(&server, "ack").await;
    // The items are removed by a later entry.
    wait::until("the items leave the queue", async || get(&server, "q").await["length"] == 0).await;
    assert_eq!(totals(&server, "q").await, json!([2, 2, 0, 0]));
}

#[tokio::test]
async fn receivers_and_their_messages_show_the_owner_or_the_session_name() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let waiting = tokio::spawn(async move {
        client.post("/v1/queues/q/receive?owner=waiter&wait=10m&visibility=1h", b"").await
    });
    server.until_parked(1).await;
    assert_eq!(get(&server, "q").await["consumers"][0]["owner"], "waiter");
    let id = send(&server, "", "job").await;
    let receipt = text(&waiting.await.unwrap().json()["items"][0]["receipt"]);

    let session = text(&server.expect(201, "POST", "/v1/sessions?ttl=1h&name=named", "").await.json()["id"]);
    for query in
        ["owner=poller&visibility=1h", &format!("session={session}"), &format!("session={session}&owner=own")]
    {
        send(&server, "", "job").await;
        post(&server, &format!("q/receive?{query}")).await;
    }
    send(&server, "", "job").await;
    let mut stream =
        Frames::open(server.address, "POST", "/v1/queues/q/receive?hold=true&ttl=1h&owner=stream", &[]).await;
    while stream.frame().await.get("items").is_none() {}
    let page = get(&server, "q/messages?state=in_flight").await;
    assert_eq!(column(&page, "owner"), ["waiter", "poller", "named", "own", "stream"]);

    assert_eq!(get(&server, &format!("q/messages/{id}")).await["owner"], "waiter");
    post(&server, &format!("q/nack?receipt={receipt}&delay=1h")).await;
    assert_eq!(get(&server, &format!("q/messages/{id}")).await.get("owner"), None);
}

#[tokio::test]
async fn a_full_store_is_drained_without_storing_owners() {
    let server = start(|_| {}).await;
    for _ in 0..3 {
        send(&server, "", "x".repeat(600_000)).await;
    }
    server.expect(200, "POST", "/v1/settings", r#"{"quota_bytes":1048576}"#).await;
    let rejected = Client::connect(server.address).await.post("/v1/queues/q/messages", b"x").await;
    assert_eq!(rejected.code(), "quota_exceeded");
    let received = post(&server, "q/receive?owner=poller&visibility=1h").await;
    let page = get(&server, "q/messages?state=in_flight&preview=0").await;
    assert_eq!(page["items"][0]["id"], received["items"][0]["id"]);
    assert_eq!(page["items"][0].get("owner"), None);
    for verb in ["nack", "ack"] {
        settle_next(&server, verb).await;
    }
    assert_eq!(totals(&server, "q").await, json!([3, 1, 1, 0]));
}

#[tokio::test]
async fn pausing_and_resuming_keep_the_configuration() {
    let server = start(|_| {}).await;
    let configs = [
        "{}",
        r#"{"kind":"priority","max_deliveries":2,"dead_letter":"failed","retry":{"min":"1s","max":"1m"}}"#,
        r#"{"kind":"barrier","barrier":{"contains":["north","south"],"finalizer":{"value":"done"}}}"#,
    ];
    for config in configs {
        call(&server, 201, "PUT", "q", config).await;
        let before = get(&server, "q").await;
        let mut paused = before.clone();
        paused["config"]["paused"] = true.into();
        post(&server, "q/close").await;
        assert_eq!(get(&server, "q").await, paused);
        post(&server, "q/open").await;
        assert_eq!(get(&server, "q").await, before);
        call(&server, 200, "DELETE", "q", "").await;
    }
    post(&server, "q/close").await;
    post(&server, "q/open").await;
    call(&server, 404, "GET", "q", "").await;
}

#[tokio::test]
async fn a_resend_to_an_expired_barrier_queue_names_the_cause() {
    let server = start(|_| {}).await;
    let configured = call(&server, 201, "PUT", "q", r#"{"kind":"barrier","ttl":"1s"}"#).await;
    assert_eq!(configured["ttl"], "1s");

    let is_gone = async || read(&server, "queues").await["items"][0].is_null();
    wait::until("the queue expires", is_gone).await;

    for path in ["q/messages?id=a&generation=1", "q/open?signal=go"] {
        let problem = call(&server, 409, "POST", path, "").await;
        assert_eq!(problem["code"], "queue_kind_mismatch");
        assert!(text(&problem["detail"]).contains("it has expired"), "{problem}");
    }
}

#[tokio::test]
async fn only_a_barrier_queue_can_have_a_ttl() {
    let server = start(|_| {}).await;
    assert_eq!(call(&server, 409, "PUT", "q", r#"{"ttl":"1h"}"#).await["code"], "queue_kind_mismatch");
}

#[tokio::test]
async fn a_batch_has_the_trace_of_its_first_item() {
    const TRACE: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    let server = start(|_| {}).await;
    call(&server, 201, "PUT", "q", r#"{"kind":"barrier","barrier":{"size":1,"delivery":"batch"}}"#).await;

    let mut client = Client::connect(server.address).await;
    send(&server, "", "earlier").await;
    client.call("POST", "/v1/queues/q/messages", &[("traceparent", TRACE)], b"part").await;
    settle_next(&server, "ack").await;

    assert_eq!(post(&server, "q/receive").await["items"][0]["traceparent"], TRACE);
}

#[tokio::test]
async fn a_new_rate_keeps_only_a_burst_that_was_set() {
    let server = start(|_| {}).await;
    for (change, burst) in [
        (r#"{"rate":"10/1s"}"#, 10),
        (r#"{"rate":"20/1s"}"#, 20),
        (r#"{"rate":"20/1s","burst":3}"#, 3),
        (r#"{"rate":"50/1s"}"#, 3),
    ] {
        assert_eq!(server.expect(200, "POST", "/v1/queues/q/flow", change).await.json()["burst"], burst);
    }
}
