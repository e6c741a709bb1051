//! Tests that events name their author, and that a client learns nothing from the events of objects it may not read.

use serde_json::{Value, json};

use super::start_with_auth;

fn authors(events: &Value) -> Value {
    events.as_array().unwrap().iter().map(|event| json!([event["op"], event["principal"]])).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_author_is_visible_only_with_the_change() {
    let (_running, admin) = start_with_auth().await;
    let ann = admin.token_with_rules("ann", &["admin */a.*"]).await;
    let bob = admin.token_with_rules("bob", &["admin */b.*"]).await;
    let mut events = ann.stream("GET /v1/events?family=locks").await;
    bob.expect_ok("PUT /v1/kv/b.key", "x").await;
    bob.expect_ok("POST /v1/locks/b.lock/acquire?ttl=1h", "").await;
    ann.expect_ok("POST /v1/locks/a.lock/acquire?ttl=1h", "").await;

    assert_eq!(events.frame().await["type"], "synced");
    assert_eq!(authors(&events.next_non_progress().await["events"]), json!([["acquired", "token:ann"]]));
    let own = ann.expect_ok("GET /v1/history", "").await;
    assert_eq!(authors(&own["items"]), json!([["acquired", "token:ann"], ["opened", "token:ann"]]));
    let of_bob = admin.expect_ok("GET /v1/history?family=kv,locks&principal=token:bob", "").await;
    assert_eq!(authors(&of_bob["items"]), json!([["acquired", "token:bob"], ["put", "token:bob"]]));

    for (existing, missing) in
        [("principal=token:bob", "principal=token:eve"), ("name=b.lock", "name=b.none")]
    {
        let page = ann.expect_ok(&format!("GET /v1/history?{existing}"), "").await;
        assert_eq!(page["items"], json!([]));
        assert_eq!(page, ann.expect_ok(&format!("GET /v1/history?{missing}"), "").await);
    }
    for route in ["events", "changes", "history"] {
        ann.expect_denied("read locks/b.lock", &format!("GET /v1/{route}?family=locks&name=b.lock"), "")
            .await;
        ann.expect_denied("read locks/b.*", &format!("GET /v1/{route}?family=locks&prefix=b."), "").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn changed_names_follow_the_current_permissions() {
    let (_running, admin) = start_with_auth().await;
    let ann = admin.token_with_rules("ann", &["read kv/a.*", "read kv/shared.*"]).await;
    // More hidden names than a frame lists must not turn into `many`.
    let puts: Vec<_> =
        (0..101).map(|number| json!({ "op": "put", "key": format!("b.{number}"), "value": "" })).collect();
    admin.expect_ok("POST /v1/txn", &json!({ "then": puts }).to_string()).await;
    admin.expect_ok("POST /v1/locks/a.lock/acquire?ttl=1h", "").await;
    admin.expect_ok("PUT /v1/kv/shared.1", "x").await;
    let mut frames = ann.stream("GET /v1/changes?after=0&interval=50ms").await;
    assert_eq!(frames.frame().await["type"], "synced");
    assert_eq!(
        frames.next_non_progress().await["changes"],
        json!([{ "family": "kv", "names": ["shared.1"] }])
    );

    admin.allow("ann", &["read kv/a.*"]).await;
    admin.expect_ok("PUT /v1/kv/shared.2", "x").await;
    admin.expect_ok("PUT /v1/kv/a.1", "x").await;
    assert_eq!(frames.next_non_progress().await["changes"], json!([{ "family": "kv", "names": ["a.1"] }]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grant_to_a_waiter_names_its_session_and_not_the_releaser() {
    let (_running, admin) = start_with_auth().await;
    let ann = admin.token_with_rules("ann", &["admin locks/*"]).await;
    let bob = admin.token_with_rules("bob", &["admin locks/*"]).await;
    let first = ann.session("ttl=1h&name=ci-7").await;
    let second = bob.session("ttl=1h&name=ci-9").await;
    ann.expect_ok(&format!("POST /v1/locks/deploy/acquire?session={first}&owner=job-1"), "").await;
    bob.expect_ok(&format!("POST /v1/locks/deploy/acquire?session={second}&wait=1ms&keep=true"), "").await;
    ann.expect_ok(&format!("DELETE /v1/sessions/{first}"), "").await;
    bob.expect_ok(&format!("DELETE /v1/sessions/{second}"), "").await;

    let page = admin.expect_ok("GET /v1/history?family=locks&op=acquired,waiting,released", "").await;
    let events = page["items"].as_array().unwrap().iter().rev();
    let events: Value =
        events.map(|event| json!([event["op"], event["owner"], event["principal"]])).collect();
    let expected = json!([
        ["acquired", "job-1", "token:ann"],
        ["waiting", "ci-9", "token:bob"],
        ["released", "job-1", "token:ann"],
        ["acquired", "ci-9", null],
        ["released", "ci-9", "token:bob"],
    ]);
    assert_eq!(events, expected);
    let of_ann = admin.expect_ok("GET /v1/history?family=locks&principal=token:ann", "").await;
    assert_eq!(authors(&of_ann["items"]), json!([["released", "token:ann"], ["acquired", "token:ann"]]));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_end_of_a_private_session_names_only_its_own_principal() {
    let (_running, admin) = start_with_auth().await;
    let ann = admin.token_with_rules("ann", &["admin locks/*"]).await;
    let grant = ann.expect_ok("POST /v1/locks/deploy/acquire?ttl=1h", "").await;
    let session = grant["session"].as_str().unwrap();
    ann.expect_ok(&format!("POST /v1/locks/deploy/release?session={session}"), "").await;
    ann.expect_ok("POST /v1/locks/deploy/acquire?ttl=1h", "").await;
    ann.expect_ok("POST /v1/locks/other/acquire?ttl=1h", "").await;
    admin.token_with_rules("bob", &["admin locks/*"]).await.expect_ok("DELETE /v1/locks/deploy", "").await;

    let page = admin.expect_ok("GET /v1/history?op=acquired,broken,closed", "").await;
    let expected = json!([
        ["closed", null],
        ["broken", "token:bob"],
        ["acquired", "token:ann"],
        ["acquired", "token:ann"],
        ["closed", "token:ann"],
        ["acquired", "token:ann"],
    ]);
    assert_eq!(authors(&page["items"]), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_message_has_no_author() {
    let (_running, admin) = start_with_auth().await;
    // A message does not expire while it is in flight, so it is the nack that drops it. On a stalled machine it may
    // expire before it is received, and is then sent again with a longer TTL.
    let mut ttl = 200;
    let receipt = loop {
        admin.expect_ok(&format!("POST /v1/queues/mail/messages?ttl={ttl}ms"), "x").await;
        let received = admin.call("POST /v1/queues/mail/receive?visibility=1h", "").await;
        let received: Value = serde_json::from_str(&received.text()).unwrap_or_default();
        match received["items"][0]["receipt"].as_str() {
            Some(receipt) => break receipt.to_owned(),
            None => ttl *= 2,
        }
        assert!(ttl < 60_000, "no message was received");
    };
    tokio::time::sleep(std::time::Duration::from_millis(ttl + 50)).await;
    admin.expect_ok(&format!("POST /v1/queues/mail/nack?receipt={receipt}"), "").await;

    let page = admin.expect_ok("GET /v1/history?family=queues&op=removed", "").await;
    let event = &page["items"][0];
    assert_eq!((&event["cause"], event.get("principal")), (&json!("expired"), None));
}

#[tokio::test(flavor = "multi_thread")]
async fn versions_name_their_author_and_need_read_permission() {
    let (_running, admin) = start_with_auth().await;
    let ann = admin.token_with_rules("ann", &["read,write kv/a/*"]).await;
    let blind = admin.token_with_rules("blind", &["write kv/a/*"]).await;
    admin.expect_ok("PUT /v1/versions/policies?prefix=a/", "").await;
    admin.expect_ok("PUT /v1/versions/policies?prefix=b/", "").await;
    let good = ann.expect_ok("PUT /v1/kv/a/k", "good").await["revision"].clone();
    // A comment does not bypass the redaction of the response.
    assert_eq!(blind.expect_ok("PUT /v1/kv/a/k?comment=why", "bad").await["version"], 0);
    blind.expect_denied("read kv/a/k", "GET /v1/versions?key=a/k", "").await;
    ann.expect_ok(&format!("POST /v1/versions/rollback?key=a/k&revision={good}"), "").await;

    let versions = ann.expect_ok("GET /v1/versions?key=a/k", "").await;
    let fields = |it: &Value| json!([it["principal"], it["comment"], it["entry"]["value"]]);
    assert_eq!(
        versions["items"].as_array().unwrap().iter().map(fields).collect::<Value>(),
        json!([["token:ann", null, "good"], ["token:blind", "why", "bad"], ["token:ann", null, "good"]])
    );
    let policies = ann.expect_ok("GET /v1/versions/policies", "").await;
    assert_eq!((&policies["items"][0]["prefix"], &policies["items"][1]), (&json!("a/"), &Value::Null));
}
