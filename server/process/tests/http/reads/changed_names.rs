//! Tests `/v1/changes`, the stream of the names that changed.

use serde_json::{Value, json};

use crate::support::client::Frames;
use crate::support::server::{TestServer, start};

async fn open(server: &TestServer, query: &str) -> Frames {
    let mut frames = Frames::open(server.address, "GET", &format!("/v1/changes?{query}"), &[]).await;
    assert_eq!(frames.frame().await["type"], "synced", "{query}");
    frames
}

/// Returns the changes that one frame reports since a revision.
async fn changes_after(server: &TestServer, after: u64, query: &str) -> Value {
    let frame = open(server, &format!("after={after}&{query}")).await.next_non_progress().await;
    let parsed: coracle_api::ChangesFrame = serde_json::from_value(frame.clone()).unwrap();
    assert_eq!(serde_json::to_value(parsed).unwrap(), frame);
    frame["changes"].clone()
}

async fn put(server: &TestServer, key: &str) -> u64 {
    server.expect(201, "PUT", &format!("/v1/kv/{key}"), "value").await.json()["revision"].as_u64().unwrap()
}

/// With an interval as long as the test's patience, a frame that waited for it would fail the test.
#[tokio::test]
async fn the_first_change_is_sent_at_once_and_later_ones_wait_for_the_interval() {
    let server = start(|_| {}).await;
    let mut frames = open(&server, "interval=1m&heartbeat=1s").await;
    let revision = put(&server, "a").await;
    let changes = json!([{ "family": "kv", "names": ["a"] }]);
    assert_eq!(
        frames.next_non_progress().await,
        json!({ "type": "changed", "revision": revision, "changes": changes })
    );
    put(&server, "b").await;
    // The heartbeat must not move the client past the change that has not been reported.
    assert_eq!(frames.frame().await, json!({ "type": "progress", "revision": revision }));
}

#[tokio::test]
async fn a_live_stream_reports_every_selected_name_once() {
    let server = start(|_| {}).await;
    let mut frames = open(&server, "family=kv&prefix=app/&interval=50ms").await;
    let expected: Vec<_> = (10..40).map(|number| format!("app/{number}")).collect();
    for key in &expected {
        put(&server, key).await;
        put(&server, &format!("other/{key}")).await;
    }
    let mut names = Vec::new();
    while names.len() < expected.len() {
        names.extend(frames.next_non_progress().await["changes"][0]["names"].as_array().unwrap().clone());
    }
    assert_eq!(names, expected);
}

#[tokio::test]
async fn names_that_cannot_be_listed_are_many() {
    let server = start(|_| {}).await;
    let puts: Vec<_> =
        (0..100).map(|number| json!({ "op": "put", "key": format!("k{number}"), "value": "" })).collect();
    server.expect(200, "POST", "/v1/txn", json!({ "then": puts }).to_string()).await;
    assert_eq!(changes_after(&server, 0, "").await[0]["names"].as_array().unwrap().len(), 100);
    let revision = put(&server, "k100").await;
    let many = json!([{ "family": "kv", "many": true }]);
    assert_eq!(changes_after(&server, 0, "").await, many);
    server.expect(201, "PUT", "/v1/kv?key=%FF", "").await;
    assert_eq!(changes_after(&server, revision, "").await, many);
}

#[tokio::test]
async fn changes_without_an_event_of_their_own_are_reported() {
    let server = start(|_| {}).await;
    let session = server.session().await;
    let mut sessions = open(&server, "family=sessions").await;
    server.expect(200, "POST", &format!("/v1/locks/deploy/acquire?session={session}"), "").await;
    assert_eq!(
        sessions.next_non_progress().await["changes"],
        json!([{ "family": "sessions", "names": [session] }])
    );

    server.expect(201, "PUT", "/v1/topics/orders/subscriptions/mail", "").await;
    server.expect(201, "POST", "/v1/topics/orders/messages", "one").await;
    let received =
        server.expect(200, "POST", "/v1/topics/orders/subscriptions/mail/receive", "").await.json();
    let receipt = received["items"][0]["receipt"].as_str().unwrap();
    let before = server.state().0.0;
    server
        .expect(200, "POST", &format!("/v1/topics/orders/subscriptions/mail/ack?receipt={receipt}"), "")
        .await;
    assert_eq!(
        changes_after(&server, before, "").await,
        json!([{ "family": "topics", "names": ["orders"] }])
    );
}

#[tokio::test]
async fn unknown_changes_are_a_gap_and_the_stream_continues() {
    let server = start(|_| {}).await;
    let mut unaffected = open(&server, "family=kv&name=quiet").await;
    put(&server, "a").await;
    let revision = put(&server, "b").await;
    server.expect(200, "POST", &format!("/v1/maintenance/compact?revision={revision}"), "").await;
    let mut streams = Vec::new();
    for after in [0, 5_000] {
        let mut frames = open(&server, &format!("after={after}&limit=3")).await;
        assert_eq!(frames.frame().await, json!({ "type": "gap", "from": after, "to": revision }));
        streams.push(frames);
    }
    let revision = put(&server, "quiet").await;
    let changes = json!([{ "family": "kv", "names": ["quiet"] }]);
    assert_eq!(unaffected.next_non_progress().await["changes"], changes);
    for mut frames in streams {
        assert_eq!(frames.frame().await["changes"], changes);
        assert_eq!(frames.frame().await, json!({ "type": "bye", "revision": revision, "reason": "limit" }));
        assert_eq!(frames.line().await, None);
    }
}

#[tokio::test]
async fn selected_sessions_are_all_listed_and_no_others() {
    let server = start(|_| {}).await;
    let mut sessions = Vec::new();
    for _ in 0..201 {
        sessions.push(server.session().await);
    }
    sessions.sort();
    server.expect(400, "GET", &format!("/v1/changes?sessions={}", sessions.join(",")), "").await;
    server.expect(400, "GET", "/v1/changes?sessions=x", "").await;

    let other = sessions.pop().unwrap();
    let query = format!("family=sessions&interval=50ms&sessions={}", sessions.join(","));
    assert_eq!(changes_after(&server, 0, &query).await[0]["names"], json!(sessions));

    let mut frames = open(&server, &query).await;
    for own in [&sessions[199], &sessions[0]] {
        server.expect(201, "PUT", &format!("/v1/kv/other/{own}?session={other}"), "").await;
        server.expect(201, "PUT", &format!("/v1/kv/{own}?session={own}"), "").await;
        assert_eq!(frames.next_non_progress().await["changes"][0]["names"], json!([own]));
    }
}
