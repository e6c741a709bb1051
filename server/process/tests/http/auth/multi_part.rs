//! Tests of requests with several parts, each of which needs its own permission.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

use super::start_with_auth;

#[tokio::test(flavor = "multi_thread")]
async fn one_forbidden_part_denies_a_transaction() {
    let (_running, admin) = start_with_auth().await;
    let team = admin.token_with_rules("team", &["admin */a.*"]).await;
    let session = team.session("ttl=1h").await;
    admin.expect_ok("PUT /v1/kv/b.x", "PLANTED").await;
    let before = admin.expect_ok("GET /v1/maintenance/hash", "").await;
    let compares = [
        (json!({"key": "b.x", "exists": true}), "read kv/b.x"),
        (json!({"key": "b.x", "value": "v"}), "read kv/b.x"),
        (json!({"held": "locks/b.x", "token": 1}), "read locks/b.x"),
        (json!({"held": "semaphores/b.x", "token": 1}), "read semaphores/b.x"),
        (json!({"held": "elections/b.x", "token": 1}), "read elections/b.x"),
    ];
    let operations = [
        (json!({"op": "get", "key": "b.x"}), "read kv/b.x"),
        (json!({"op": "put", "key": "b.x", "value": "v"}), "write kv/b.x"),
        (json!({"op": "delete", "key": "b.x"}), "write kv/b.x"),
        (json!({"op": "delete", "prefix": "b"}), "write kv/b*"),
        (json!({"op": "release", "lock": "b.x", "session": session}), "write locks/b.x"),
        (json!({"op": "release", "semaphore": "b.x", "session": session}), "write semaphores/b.x"),
        (json!({"op": "release", "election": "b.x", "session": session}), "write elections/b.x"),
        (json!({"op": "add", "counter": "b.x", "delta": 1}), "write counters/b.x"),
        (json!({"op": "send", "queue": "b.x", "value": "v"}), "write queues/b.x"),
        (json!({"op": "publish", "topic": "b.x", "value": "v"}), "write topics/b.x"),
    ];
    let put = |key| json!({"op": "put", "key": key, "value": "v"});
    let own = json!({
        "if": [{"key": "a.1", "exists": false}, {"key": "a.2", "exists": false}],
        "then": [put("a.1"), put("a.2")],
        "else": [put("a.1"), put("a.2")],
    });
    let lists: [(&str, &[(Value, &str)]); 3] =
        [("if", &compares), ("then", &operations), ("else", &operations)];
    for (list, parts) in lists {
        for ((part, missing), place) in parts.iter().flat_map(|part| (0..3).map(move |place| (part, place))) {
            let mut txn = own.clone();
            txn[list].as_array_mut().unwrap().insert(place, part.clone());
            team.expect_denied(missing, "POST /v1/txn", &txn.to_string()).await;
        }
    }
    team.expect_denied("read locks/b.x", "POST /v1/txn?if_held=locks/b.x%3Btoken=1", &own.to_string()).await;
    team.expect_denied(
        "write locks/b.x",
        "POST /v1/locks?ttl=1m",
        r#"{"items":[{"name":"a.x"},{"name":"b.x"}]}"#,
    )
    .await;
    assert_eq!(admin.expect_ok("GET /v1/maintenance/hash", "").await, before);
    team.expect_ok("POST /v1/txn", &own.to_string()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn write_only_clients_see_no_data() {
    let (_running, admin) = start_with_auth().await;
    let writer = admin.token_with_rules("writer", &["write kv/*", "write queues/*", "write topics/*"]).await;
    for line in
        ["PUT /v1/kv/k", "DELETE /v1/kv/k", "POST /v1/queues/q/messages", "POST /v1/topics/t/messages"]
    {
        writer.expect_ok(line, "").await;
    }
    for line in [
        "PUT /v1/kv/k?return=previous",
        "DELETE /v1/kv/k?return=previous",
        "PUT /v1/kv/k?if_match=1",
        "PUT /v1/kv/k?keep_session=true",
    ] {
        writer.expect_denied("read kv/k", line, "").await;
    }
    writer.expect_denied("read kv/k*", "DELETE /v1/kv?prefix=k", "").await;
    writer.expect_denied("read queues/q", "POST /v1/queues/q/receive", "").await;
    writer.expect_denied("read topics/t", "POST /v1/topics/t/messages?expect_last_seq=0", "").await;

    // Nor by what is taken from its session.
    let session = writer.session("ttl=1h").await;
    writer.expect_ok(&format!("PUT /v1/kv/k?session={session}"), "own").await;
    let mut stream = writer.stream(&format!("GET /v1/sessions/{session}?watch=true")).await;
    admin.expect_ok("PUT /v1/kv/k", "PLANTED").await;
    writer.expect_ok(&format!("DELETE /v1/sessions/{session}"), "").await;
    while let frame = stream.frame().await
        && frame["events"][0]["family"] != "sessions"
    {
        assert!(!frame.to_string().contains("PLANTED"), "{frame}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_reply_is_not_replayed_after_read_is_revoked() {
    let (_running, admin) = start_with_auth().await;
    let team = admin.token_with_rules("team", &["read,write kv/*"]).await;
    let put = async || {
        team.call_with("PUT /v1/kv/k?return=previous", &[("Idempotency-Key", "1")], "v").await.status
    };
    assert_eq!(put().await, 201);
    admin.allow("team", &["write kv/*"]).await;
    assert_eq!(put().await, 403);
    admin.allow("team", &["read,write kv/*"]).await;
    assert_eq!(put().await, 201);
}

#[tokio::test(flavor = "multi_thread")]
async fn automatic_actions_need_the_permissions_of_the_configuring_client() {
    let (_running, admin) = start_with_auth().await;
    let team = admin.token_with_rules("team", &["admin */a.*", "configure queues/c"]).await;
    team.expect_denied("write queues/b.x", "PUT /v1/queues/a.q", r#"{"dead_letter":"b.x"}"#).await;
    team.expect_denied(
        "write queues/c",
        "PUT /v1/queues/c",
        r#"{"kind":"barrier","barrier":{"size":1,"finalizer":{}}}"#,
    )
    .await;
    team.expect_denied(
        "read locks/b.x",
        "PUT /v1/queues/a.q",
        r#"{"kind":"barrier","barrier":{"size":1,"guard":"locks/b.x"}}"#,
    )
    .await;
    team.expect_denied("write topics/b.x", "PUT /v1/topics/a.t/subscriptions/s", r#"{"dead_letter":"b.x"}"#)
        .await;
    team.expect_denied("write topics/b.dead", "PUT /v1/topics/a.*/subscriptions/b", "{}").await;
    team.expect_denied("write queues/b.x", "POST /v1/queues/a.q/redrive?to=b.x", "").await;

    // Dead letters that lie elsewhere, and some that have come from elsewhere.
    admin.expect_ok("PUT /v1/queues/a.away", r#"{"dead_letter":"b.x"}"#).await;
    team.expect_denied("read queues/b.x", "GET /v1/queues/a.away/messages?state=dead", "").await;
    team.expect_denied("read queues/b.x", "POST /v1/queues/a.away/redrive", "").await;
    admin.expect_ok("PUT /v1/queues/b.q", r#"{"dead_letter":"a.q.dead"}"#).await;
    admin.expect_ok("POST /v1/queues/b.q/messages", "v").await;
    let received = admin.expect_ok("POST /v1/queues/b.q/receive", "").await;
    let receipt = received["items"][0]["receipt"].as_str().unwrap();
    admin.expect_ok(&format!("POST /v1/queues/b.q/nack?fatal=true&receipt={receipt}"), "").await;
    team.expect_denied("write queues/b.q", "POST /v1/queues/a.q/redrive", "").await;
    let dead = team.expect_ok("GET /v1/queues/a.q/messages?state=dead", "").await;
    let by_id = format!("redrive?id={}", dead["items"][0]["id"].as_str().unwrap());
    team.expect_denied("write queues/b.q", &format!("POST /v1/queues/a.q/{by_id}"), "").await;
    team.expect_denied("write queues/b.x", &format!("POST /v1/queues/a.q/{by_id}&to=b.x"), "").await;
    team.expect_denied("write queues/b.x", &format!("POST /v1/queues/a.away/{by_id}"), "").await;
    team.expect_ok("POST /v1/queues/a.q/redrive?to=a.q", "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_is_consumed_without_the_right_to_publish() {
    let (_running, admin) = start_with_auth().await;
    let billing = admin
        .token_with_rules("billing", &["read topics/orders", "write subscriptions/orders/billing"])
        .await;
    billing.expect_ok("PUT /v1/topics/orders/subscriptions/billing", "{}").await;
    admin.expect_ok("POST /v1/topics/orders/messages", "v").await;
    let received = billing.expect_ok("POST /v1/topics/orders/subscriptions/billing/receive", "").await;
    assert_eq!(received["items"][0]["value"], "v");
    admin.expect_ok("PUT /v1/topics/orders/subscriptions/billing", r#"{"max_deliveries":2}"#).await;
    billing.expect_ok("PUT /v1/topics/orders/subscriptions/billing", "{}").await;
    for (verb, line) in
        [("configure", "PUT S?reset=all"), ("configure", "POST S/seek?to=new"), ("purge", "DELETE S")]
    {
        let line = line.replace(" S", " /v1/topics/orders/subscriptions/billing");
        billing.expect_denied(&format!("{verb} subscriptions/orders/billing"), &line, "{}").await;
    }
    billing.expect_denied("write topics/orders", "POST /v1/topics/orders/messages", "v").await;
    billing
        .expect_denied(
            "write subscriptions/orders/mail",
            "POST /v1/topics/orders/subscriptions/mail/receive",
            "",
        )
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deadlock_names_only_the_locks_that_one_may_read() {
    let (_running, admin) = start_with_auth().await;
    let team = admin.token_with_rules("team", &["write locks/a.*"]).await;
    let own = team.session("ttl=1h").await;
    let first = admin.session("ttl=1h").await;
    let second = admin.session("ttl=1h").await;
    team.expect_ok(&format!("POST /v1/locks/a.1/acquire?session={own}"), "").await;
    for (lock, session) in [("a.2", &first), ("PLANTED", &second), ("PLANTED", &first), ("a.1", &second)] {
        admin.expect_ok(&format!("POST /v1/locks/{lock}/acquire?keep=true&session={session}"), "").await;
    }
    let problem = team
        .expect_error("would_deadlock", &format!("POST /v1/locks/a.2/acquire?keep=true&session={own}"), "")
        .await;
    assert_eq!(problem["cycle"].as_array().unwrap().len(), 2, "{problem}");
    assert!(!problem.to_string().contains("PLANTED"), "{problem}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cursor_cannot_escape_its_list() {
    let (_running, admin) = start_with_auth().await;
    for key in ["a/PLANTED", "m/1", "m/2", "z/PLANTED"] {
        admin.expect_ok(&format!("PUT /v1/kv/{key}"), "v").await;
    }
    let team = admin.token_with_rules("team", &["read kv/m/*"]).await;
    for (more, last) in [
        ("", &b""[..]),
        ("&delimiter=/", b""),
        ("&order=desc", b"\xff"),
        ("&order=desc&delimiter=/", b"\xff"),
    ] {
        let line = format!("GET /v1/kv?prefix=m/{more}");
        let page = team.expect_ok(&format!("{line}&limit=1"), "").await;
        let mut cursor = URL_SAFE_NO_PAD.decode(page["next_cursor"].as_str().unwrap()).unwrap();
        // Format, revision and list; the last name; a checksum.
        cursor.splice(17.., last.iter().copied());
        cursor.extend_from_slice(&xxhash_rust::xxh3::xxh3_64(&cursor).to_be_bytes()[..4]);
        let page = team
            .expect_ok(&format!("{line}&cursor={}", URL_SAFE_NO_PAD.encode(cursor)), "")
            .await
            .to_string();
        assert!(page.contains("m/1"), "{page}");
        assert!(!page.contains("PLANTED"), "{page}");
        assert!(!page.contains("a/"), "{page}");
        assert!(!page.contains("z/"), "{page}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_send_only_client_cannot_take_another_item() {
    let (_running, admin) = start_with_auth().await;
    admin.expect_ok("PUT /v1/queues/q", r#"{"kind":"barrier","barrier":{"size":2}}"#).await;
    let sender = admin.token_with_rules("sender", &["write queues/q"]).await;
    sender.expect_ok("POST /v1/queues/q/messages?id=north", "v").await;
    sender.expect_denied("read queues/q", "POST /v1/queues/q/messages?id=north&ttl=5s", "v").await;
}

/// Regression test: the version, `deleted` and `seq` revealed the writes of others to a write-only client.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_only_response_is_independent_of_previous_state() {
    let (_running, admin) = start_with_auth().await;
    let rules = ["write kv/box/*", "write topics/box.*", "write queues/box", "read,write kv/own"];
    let blind = admin.token_with_rules("blind", &rules).await;
    let operation = |operation: Value| json!({"then": [{"op": "get", "key": "own"}, operation]}).to_string();
    for (line, body) in [
        ("PUT /v1/kv/box/NAME", "v".to_owned()),
        ("DELETE /v1/kv/box/NAME", String::new()),
        ("POST /v1/topics/box.NAME/messages", "v".into()),
        ("POST /v1/txn", operation(json!({"op": "put", "key": "box/NAME", "value": "v"}))),
        ("POST /v1/txn", operation(json!({"op": "delete", "key": "box/NAME"}))),
        ("POST /v1/txn", operation(json!({"op": "publish", "topic": "box.NAME", "value": "v"}))),
    ] {
        admin.expect_ok("PUT /v1/kv/box/there", "v").await;
        admin.expect_ok("POST /v1/topics/box.there/messages", "v").await;
        admin.expect_ok("DELETE /v1/kv/box/absent", "").await;
        let fetch = async |name| {
            let answer = blind.call(&line.replace("NAME", name), &body.replace("NAME", name)).await;
            let mut json = answer.json();
            json["revision"] = Value::Null;
            json["key"] = Value::Null;
            (answer.status, json)
        };
        let there = fetch("there").await;
        assert!(there.0 < 300, "{line}: {there:?}");
        assert_eq!(there, fetch("absent").await, "{line} {body}");
    }
    assert_eq!(blind.expect_ok("PUT /v1/kv/own", "v").await["version"], 1);

    admin.expect_ok("PUT /v1/queues/box", r#"{"max_length":1}"#).await;
    admin.expect_ok("PUT /v1/topics/box.full", r#"{"max_messages":1,"overflow":"reject"}"#).await;
    for (code, line, count) in [
        ("queue_full", "POST /v1/queues/box/messages", "length"),
        ("topic_full", "POST /v1/topics/box.full/messages", "messages"),
    ] {
        admin.expect_ok(line, "v").await;
        assert!(admin.expect_error(code, line, "v").await[count].is_u64());
        let problem = blind.expect_error(code, line, "v").await;
        assert!(problem[count].is_null(), "{problem}");
        assert!(!problem["detail"].to_string().contains('='), "{problem}");
    }
}
