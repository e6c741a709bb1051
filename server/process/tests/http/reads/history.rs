//! Tests `/v1/history`, the filters of `/v1/events`, and the details of events.

use serde_json::{Value, json};

use crate::openapi;
use crate::support::client::Frames;
use crate::support::server::{TestServer, start};

async fn history(server: &TestServer, query: &str) -> Value {
    let path = format!("/v1/history?{query}");
    let response = server.expect(200, "GET", &path, "").await;
    openapi::check("GET", &path, &response);
    let page: coracle_api::History = serde_json::from_slice(&response.body).unwrap();
    assert_eq!(serde_json::to_value(page).unwrap(), response.json());
    response.json()
}

/// Returns some fields of each event in a list.
fn columns(events: &Value, names: &[&str]) -> Value {
    let row = |event: &Value| names.iter().map(|name| event[name].clone()).collect::<Value>();
    events.as_array().unwrap().iter().map(row).collect()
}

#[tokio::test]
async fn a_lock_has_its_owners_and_break_reason_after_the_sessions_are_gone() {
    let server = start(|_| {}).await;
    let mut watch =
        Frames::open(server.address, "GET", "/v1/locks/deploy?watch=true&initial=false", &[]).await;
    let session = server.session().await;
    for lock in ["deploy", "deploy-eu"] {
        server
            .expect(200, "POST", &format!("/v1/locks/{lock}/acquire?session={session}&owner=ci-7"), "")
            .await;
    }
    server.expect(200, "DELETE", "/v1/locks/deploy?reason=stuck%20%22job%22", "").await;
    server.expect(200, "DELETE", &format!("/v1/sessions/{session}"), "").await;

    let fields = ["op", "name", "owner", "reason", "cause", "principal"];
    let broken = json!(["broken", "deploy", "ci-7", "stuck \"job\"", "broken", null]);
    let acquired = json!(["acquired", "deploy", "ci-7", null, null, null]);
    let page = history(&server, "family=locks&name=deploy").await;
    assert_eq!(columns(&page["items"], &fields), json!([broken, acquired]));
    assert_eq!((page.get("next_cursor"), &page["compact_revision"]), (None, &json!(0)));
    assert_eq!(watch.frame().await["type"], "synced");
    for expected in [acquired, broken] {
        assert_eq!(columns(&watch.next_non_progress().await["events"], &fields), json!([expected]));
    }

    let page = history(&server, "prefix=deploy&op=released,broken").await;
    assert_eq!(
        columns(&page["items"], &["name", "owner", "cause"]),
        json!([["deploy-eu", "ci-7", "session_closed"], ["deploy", "ci-7", "broken"]])
    );
    let page = history(&server, &format!("family=sessions&name={}", session.to_uppercase())).await;
    assert_eq!(columns(&page["items"], &["op"]), json!([["closed"], ["opened"]]));
    assert_eq!(page["since"], page["items"][1]["time"]);
}

#[tokio::test]
async fn an_instance_has_its_status() {
    let server = start(|_| {}).await;
    for id in ["web-1", "web-2"] {
        let path = format!("/v1/services/web/instances/{id}?ttl=1h");
        server.expect(201, "PUT", &path, r#"{"address":"10.0.0.7"}"#).await;
    }
    server.expect(200, "POST", "/v1/services/web/instances/web-1/renew?status=critical", "").await;
    let page = history(&server, "family=services&name=web&item=web-1&op=registered,updated").await;
    assert_eq!(
        columns(&page["items"], &["op", "status"]),
        json!([["updated", "critical"], ["registered", "passing"]])
    );
}

#[tokio::test]
async fn pages_split_revisions_without_losing_or_repeating_events() {
    let server = start(|_| {}).await;
    let mut expected = Vec::new();
    for round in 0..6 {
        let keys: Vec<_> = (0..7).map(|number| format!("app/{round}/{number}")).collect();
        let puts: Vec<_> =
            keys.iter().map(|key| json!({ "op": "put", "key": key, "value": "four" })).collect();
        server.expect(200, "POST", "/v1/txn", json!({ "then": puts }).to_string()).await;
        server.expect(200, "POST", "/v1/counters/other/add", "").await;
        expected.extend(keys.iter().map(|key| json!([key, 4, null])));
    }
    expected.reverse();
    let mut found = Vec::new();
    let mut cursor = String::new();
    loop {
        let page = history(&server, &format!("family=kv&limit=5{cursor}")).await;
        found.extend(columns(&page["items"], &["key", "size", "value"]).as_array().unwrap().clone());
        let Some(next) = page["next_cursor"].as_str() else { break };
        assert_eq!(found.len() % 5, 0);
        cursor = format!("&cursor={next}");
        server.expect(400, "GET", &format!("/v1/history?family=locks{cursor}"), "").await;
        // A later write must not appear in the following pages.
        server.expect(201, "PUT", &format!("/v1/kv/late/{}", found.len()), "x").await;
    }
    assert_eq!(found, expected);

    let revision = server.state().0.0;
    server.expect(200, "POST", &format!("/v1/maintenance/compact?revision={revision}"), "").await;
    let page = history(&server, &format!("family=kv{cursor}")).await;
    assert_eq!((&page["items"], &page["compact_revision"]), (&json!([]), &json!(revision)));
    assert_eq!((page.get("next_cursor"), page.get("since")), (None, None));
}

#[tokio::test]
async fn the_event_stream_selects_types_and_names_and_omits_values() {
    let server = start(|_| {}).await;
    server.expect(201, "PUT", "/v1/kv/a", "secret").await;
    server.expect(201, "PUT", "/v1/kv/ab", "other").await;
    server.expect(200, "POST", "/v1/locks/a/acquire?ttl=1h", "").await;
    server.expect(200, "POST", "/v1/counters/a/add", "").await;
    let path = "/v1/events?family=counters,kv&name=a&keys_only=true&after=0";
    let mut frames = Frames::open(server.address, "GET", path, &[]).await;
    for expected in [json!([["kv", 6, null]]), json!([["counters", null, 1]])] {
        assert_eq!(columns(&frames.frame().await["events"], &["family", "size", "value"]), expected);
    }
    assert_eq!(frames.frame().await["type"], "synced");
}

#[tokio::test]
async fn filters_that_could_match_nothing_are_rejected() {
    let server = start(|_| {}).await;
    for query in ["family=locks,flocks", "family=locks,", "op=aquired", "name=", "item=", "principal="] {
        let response = server.expect(400, "GET", &format!("/v1/history?{query}"), "").await;
        assert_eq!(response.code(), "invalid_argument", "{query}");
    }
}
