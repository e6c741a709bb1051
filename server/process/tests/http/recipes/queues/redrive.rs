//! Tests redriving dead letters by ID.

use serde_json::json;

use super::{call, column, get, post, send, settle_next, text};
use crate::support::server::{TestServer, start};

/// Makes a dead letter of each value, and returns their IDs in the dead-letter queue.
async fn dead_letters(server: &TestServer, values: &[&str]) -> Vec<String> {
    for value in values {
        send(server, "", *value).await;
        settle_next(server, "nack?fatal=true").await;
    }
    column(&get(server, "q/messages?state=dead&preview=0").await, "id")
}

#[tokio::test]
async fn only_the_named_dead_letters_move_and_the_other_ids_are_reported() {
    let server = start(|_| {}).await;
    let [busy, first, second, _]: [String; 4] =
        dead_letters(&server, &["busy", "first", "second", "unnamed"]).await.try_into().unwrap();
    post(&server, "q.dead/receive?visibility=1h").await;
    let direct = text(&call(&server, 201, "POST", "q.dead/messages", "direct").await["id"]);

    let ids = format!("id={second}&id={first}&id={first}&id={busy}&id={direct}&id=0-0");
    let done = post(&server, &format!("q/redrive?{ids}&idempotency_key=once")).await;
    let skipped = json!([
        { "id": "0-0", "reason": "not_found" },
        { "id": busy, "reason": "not_ready" },
        { "id": direct, "reason": "no_origin" },
    ]);
    assert_eq!((&done["count"], &done["skipped"]), (&json!(2), &skipped));
    assert_eq!(post(&server, &format!("q/redrive?{ids}&idempotency_key=once")).await, done);
    assert_eq!(column(&get(&server, "q/messages").await, "value"), ["first", "second"]);

    let done = post(&server, &format!("q.dead/redrive?id={direct}&to=other")).await;
    assert_eq!((&done["count"], done.get("skipped")), (&json!(1), None));
    assert_eq!(column(&get(&server, "other/messages").await, "value"), ["direct"]);

    for query in ["id=", "id=all", "id=1-0&limit=1", "id=1-0&rate=1", &["id=1-0"; 51].join("&")] {
        call(&server, 400, "POST", &format!("q/redrive?{query}"), "").await;
    }
    assert_eq!(column(&get(&server, "q.dead/messages").await, "value"), ["busy", "unnamed"]);
}

#[tokio::test]
async fn large_dead_letters_move_in_several_entries() {
    let server = start(|_| {}).await;
    let large = "x".repeat(1024 * 1024);
    let ids = dead_letters(&server, &[large.as_str(); 5]).await;
    let before = server.state().0;
    let done = post(&server, &format!("q/redrive?id=0-0&id={}", ids.join("&id="))).await;
    assert_eq!((&done["count"], &done["revision"]), (&json!(5), &json!(before.0 + 2)));
    assert_eq!(done["skipped"], json!([{ "id": "0-0", "reason": "not_found" }]));
    assert_eq!(get(&server, "q").await["ready"], 5);
}
