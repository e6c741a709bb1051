//! Tests the filters and previews of a queue's message list.

use serde_json::{Value, json};

use super::{call, column, get, send, settle_next, text};
use crate::support::server::{TestServer, start};

async fn values(server: &TestServer, query: &str) -> Vec<String> {
    column(&get(server, &format!("q/messages?{query}")).await, "value")
}

/// Follows the cursors of a search, and returns its pages.
async fn pages(server: &TestServer, query: &str) -> Vec<Value> {
    let mut pages = vec![get(server, &format!("q/messages?{query}")).await];
    while let Some(cursor) = pages[pages.len() - 1]["next_cursor"].as_str() {
        pages.push(get(server, &format!("q/messages?{query}&cursor={cursor}")).await);
    }
    pages
}

#[tokio::test]
async fn messages_and_dead_letters_are_found_by_id_group_and_text() {
    let server = start(|_| {}).await;
    let dead = send(&server, "group=Ann", "doomed").await;
    settle_next(&server, "nack?fatal=true&reason=No+Address").await;
    let retried = send(&server, "", "retried").await;
    settle_next(&server, "nack?delay=1h&reason=SMTP+timeout").await;
    send(&server, "group=Ann", "Grüße").await;
    send(&server, "group=Anna", "other").await;
    let batch = r#"{"items":[{"value":"tagged","headers":{"Tenant":"Acme"}}]}"#;
    call(&server, 201, "POST", "q/messages?batch=true", batch).await;

    let dead_letter = text(&get(&server, "q/messages?state=dead").await["items"][0]["id"]);
    let cases: &[(&str, &[&str])] = &[
        ("group=Ann", &["Grüße"]),
        ("group=ann", &[]),
        ("contains=ann", &["Grüße", "other"]),
        ("contains=GR%C3%9C", &["Grüße"]),
        ("contains=smtp", &["retried"]),
        ("contains=tenant", &["tagged"]),
        ("contains=ACME", &["tagged"]),
        ("contains=ann&group=Anna", &["other"]),
        ("contains=smtp&state=ready", &[]),
        (&format!("contains={retried}"), &["retried"]),
        (&format!("id={retried}"), &["retried"]),
        (&format!("id={retried}&state=delayed"), &["retried"]),
        (&format!("id={dead}"), &[]),
        ("id=0-0", &[]),
        (&format!("state=dead&id={dead}"), &["doomed"]),
        (&format!("state=dead&id={dead_letter}"), &["doomed"]),
        (&format!("state=dead&contains={dead}"), &["doomed"]),
        ("state=dead&group=Ann", &["doomed"]),
        ("state=dead&contains=no+address", &["doomed"]),
        ("state=dead&contains=smtp", &[]),
    ];
    for (query, expected) in cases {
        assert_eq!(values(&server, query).await, *expected, "{query}");
    }
    for query in [
        "id=",
        "id=7",
        "id=1-0&id=2-0",
        "group=",
        "preview=-1",
        "watch=true&group=Ann",
        "watch=true&preview=1",
    ] {
        let problem = call(&server, 400, "GET", &format!("q/messages?{query}"), "").await;
        assert_eq!(problem["code"], "invalid_argument", "{query}");
    }

    let first = get(&server, "q/messages?contains=ann&limit=1").await;
    send(&server, "group=Annie", "sent after the first page").await;
    let cursor = text(&first["next_cursor"]);
    assert_eq!(column(&first, "value"), ["Grüße"]);
    assert_eq!(values(&server, &format!("contains=ann&cursor={cursor}")).await, ["other"]);
    call(&server, 400, "GET", &format!("q/messages?contains=other&cursor={cursor}"), "").await;
}

#[tokio::test]
#[ignore = "slow tier: needs a large state"]
async fn a_search_examines_a_bounded_number_of_messages() {
    let server = start(|_| {}).await;
    let batch = json!({ "items": vec![json!({ "value": "hay" }); 1_000] }).to_string();
    for _ in 0..10 {
        server.expect(201, "POST", "/v1/queues/q/messages?batch=true", &*batch).await;
    }
    let id = send(&server, "", "needle").await;
    let found = pages(&server, "contains=needle").await;
    let summary: Vec<_> = found.iter().map(|page| (page["scanned"].as_u64(), column(page, "id"))).collect();
    assert_eq!(summary, [(Some(10_000), vec![]), (Some(1), vec![id.clone()])]);
    let by_id = get(&server, &format!("q/messages?id={id}")).await;
    assert_eq!((&by_id["scanned"], column(&by_id, "id")), (&json!(1), vec![id]));
}

#[tokio::test]
async fn a_search_examines_a_bounded_number_of_bytes() {
    let server = start(|_| {}).await;
    for _ in 0..9 {
        send(&server, "", vec![b'x'; 1024 * 1024]).await;
    }
    let scanned = |pages: Vec<Value>| pages.iter().map(|page| page["scanned"].clone()).collect::<Vec<_>>();
    assert_eq!(scanned(pages(&server, "contains=needle").await), [8, 1]);
    assert_eq!(scanned(pages(&server, "group=needle").await), [9], "only a text search reads the values");
}

#[tokio::test]
async fn a_preview_cuts_values_but_not_the_search() {
    let server = start(|_| {}).await;
    let batch = r#"{"items":[{"value":1234567,"content_type":"application/json"},{"value":"abc"}]}"#;
    call(&server, 201, "POST", "q/messages?batch=true", batch).await;
    let shown =
        |item: &Value| json!([item["value"], item["value_base64"], item["value_size"], item["truncated"]]);
    let page = get(&server, "q/messages?preview=3").await;
    assert_eq!(
        shown(&page["items"][0]),
        json!([null, "MTIz", 7, true]),
        "123 is valid JSON, but not the value"
    );
    assert_eq!(shown(&page["items"][1]), json!(["abc", null, 3, null]));
    let page = get(&server, "q/messages?preview=0&contains=567").await;
    assert_eq!(shown(&page["items"][0]), json!([null, "", 7, true]));
}
