//! Tests of the resource limits that roles set for each principal.

use coracle_test_support::wait;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{TestPrincipal, start_with_auth};

/// Creates two tokens that share a role with these limits.
async fn limited(admin: &TestPrincipal, limits: Value) -> [TestPrincipal; 2] {
    admin
        .expect_ok("PUT /v1/auth/roles/r", &json!({ "allow": ["admin */a.*"], "limits": limits }).to_string())
        .await;
    [admin.token("one", json!({ "roles": ["r"] })).await, admin.token("two", json!({ "roles": ["r"] })).await]
}

async fn reaches(who: &TestPrincipal, limit: &str, line: &str) {
    let answer = who.call(line, "").await;
    assert_eq!((answer.status, answer.header("retry-after")), (429, Some("1")), "{line}: {}", answer.text());
    assert_eq!(answer.json()["limit"], limit);
}

#[tokio::test]
async fn rate_limits_are_per_principal_and_exempt_releases() {
    let (_running, admin) = start_with_auth().await;
    let [one, two] = limited(&admin, json!({ "rate": 2 })).await;
    let begun = Instant::now();
    let mut taken = 1;
    let id = one.session("ttl=1h").await;
    let mut refused = 0;
    while refused < 20 {
        // A key may be called as a verb that frees is.
        let answer = one.call("PUT /v1/kv/a./renew", "").await;
        if answer.status == 429 {
            assert_eq!((answer.code().as_str(), answer.header("retry-after")), ("rate_limited", Some("1")));
            one.expect_ok(&format!("POST /v1/sessions/{id}/renew"), "").await;
            one.expect_ok("DELETE /v1/kv/a.x", "").await;
            refused += 1;
        } else {
            taken += 1;
        }
    }
    assert!(f64::from(taken) <= 2.0 + 2.0 * begun.elapsed().as_secs_f64(), "{taken}");
    wait::until("what is forbidden frees nothing", async || {
        one.call("DELETE /v1/kv/b.x", "").await.status == 429
    })
    .await;
    two.expect_ok("PUT /v1/kv/a.x", "").await;
    wait::until("it may again", async || one.call("PUT /v1/kv/a.x", "").await.status == 200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn open_streams_and_waits_count_toward_limits() {
    let (_running, admin) = start_with_auth().await;
    let [one, two] = limited(&admin, json!({ "streams": 1, "waits": 1 })).await;
    admin.expect_ok("POST /v1/locks/a.busy/acquire?ttl=1h", "").await;
    let first =
        (one.stream("PUT /v1/kv/a.k?hold=true").await, one.send("GET /v1/kv/a.x?wait=10m", &[], "").await);
    admin.until_parked(1).await;
    for line in ["GET /v1/kv/a.x?watch=true", "POST /v1/locks/a.free/acquire?hold=true"] {
        reaches(&one, "streams", line).await;
    }
    for line in [
        "GET /v1/kv/a.x?wait=1m",
        "GET /v1/locks/a.x?wait=1m",
        "POST /v1/locks/a.busy/acquire?ttl=1h&wait=1m",
    ] {
        reaches(&one, "waits", line).await;
    }
    assert!(!admin.expect_ok("GET /v1/locks", "").await.to_string().contains("a.free"));
    wait::until("the line is empty", async || {
        admin.expect_ok("GET /v1/locks/a.busy", "").await["waiters"] == json!([])
    })
    .await;
    one.expect_ok("POST /v1/locks/a.free/acquire?ttl=1h&wait=1m", "").await;
    two.stream("GET /v1/kv/a.x?watch=true").await;
    drop(first);
    for (line, status) in [("GET /v1/kv/a.x?watch=true", 200), ("GET /v1/kv/a.x?wait=1ms", 304)] {
        wait::until(line, async || one.send(line, &[], "").await.head().await.unwrap().status == status)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn polls_of_sessions_leave_the_waits_of_a_role_to_its_waiters() {
    let (_running, admin) = start_with_auth().await;
    let [one, _] = limited(&admin, json!({ "waits": 1 })).await;
    let poll = format!("GET /v1/sessions/{}?wait=10m", one.session("ttl=1h").await);
    let _polling = one.send(&poll, &[], "").await;
    admin.until_parked(1).await;
    reaches(&one, "waits", &poll).await;
    assert_eq!(one.call("GET /v1/kv/a.x?wait=1ms", "").await.status, 304);
}

#[tokio::test(flavor = "multi_thread")]
async fn session_limits_include_implicit_sessions() {
    let (_running, admin) = start_with_auth().await;
    let [one, two] = limited(&admin, json!({ "sessions": 2 })).await;
    let id = one.session("ttl=1h").await;
    one.expect_ok("PUT /v1/kv/a.1?ttl=1h", "").await;
    for line in ["POST /v1/sessions", "PUT /v1/kv/a.2?ttl=1h", "POST /v1/locks/a.x/acquire?ttl=1h"] {
        reaches(&one, "sessions", line).await;
    }
    two.session("ttl=1h").await;
    one.expect_ok(&format!("DELETE /v1/sessions/{id}"), "").await;
    one.session("ttl=1h").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn byte_limits_count_the_names_of_the_role() {
    let (_running, admin) = start_with_auth().await;
    let value = "v".repeat(4_000);
    for line in ["PUT /v1/kv/a.before", "PUT /v1/kv/b.other", "POST /v1/queues/a.q/messages"] {
        admin.expect_ok(line, &value).await;
    }
    let [one, two] = limited(&admin, json!({ "bytes": "10KB" })).await;
    let bytes = admin.expect_ok("GET /v1/auth/roles/r", "").await["bytes"].as_u64().unwrap();
    assert!((8_000..10_000).contains(&bytes), "{bytes}");
    for (who, line) in [
        (&one, "PUT /v1/kv/a.x"),
        (&two, "POST /v1/queues/a.q/messages"),
        (&two, "POST /v1/topics/a.t/messages"),
    ] {
        assert_eq!(who.expect_error("limit_reached", line, &value).await["limit"], "bytes");
    }
    // Also far beyond it, what is there can be worked off.
    admin.expect_ok("PUT /v1/kv/a.more", &value).await;
    let rename = |to: &str| {
        json!({ "then": [{ "op": "put", "key": to, "value": value }, { "op": "delete", "key": "a.before" }] })
            .to_string()
    };
    one.expect_error("limit_reached", "POST /v1/txn", &rename("a.much-longer")).await;
    one.expect_ok("POST /v1/txn", &rename("a.after")).await;
    let received = one.expect_ok("POST /v1/queues/a.q/receive?ttl=1m", "").await;
    one.expect_ok(
        &format!("POST /v1/queues/a.q/ack?receipt={}", received["items"][0]["receipt"].as_str().unwrap()),
        "",
    )
    .await;
    one.expect_ok("DELETE /v1/kv/a.more", "").await;
    one.expect_ok("PUT /v1/kv/a.x", &value).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_count_toward_their_source_queue() {
    let (_running, admin) = start_with_auth().await;
    admin
        .expect_ok("PUT /v1/auth/roles/r", r#"{"allow":["read,write queues/jobs"],"limits":{"bytes":6000}}"#)
        .await;
    let worker = admin.token("worker", json!({ "roles": ["r"] })).await;
    let value = "v".repeat(4_000);
    worker.expect_ok("POST /v1/queues/jobs/messages", &value).await;
    let receipt = worker.expect_ok("POST /v1/queues/jobs/receive", "").await["items"][0]["receipt"].take();
    worker
        .expect_ok(&format!("POST /v1/queues/jobs/nack?fatal=true&receipt={}", receipt.as_str().unwrap()), "")
        .await;
    worker.expect_error("limit_reached", "POST /v1/queues/jobs/messages", &value).await;
}

/// Regression test: rejected deletes were appended to the log without any limit.
#[tokio::test(flavor = "multi_thread")]
async fn rejected_deletes_are_counted_once() {
    let (_running, admin) = start_with_auth().await;
    let role = json!({ "allow": ["write kv/blind"], "limits": { "rate": 1 } });
    admin.expect_ok("PUT /v1/auth/roles/r", &role.to_string()).await;
    let foreign = format!("DELETE /v1/sessions/{}", admin.session("ttl=1h").await);
    for (n, (line, status)) in [
        ("DELETE /v1/kv?prefix=y", 403),
        ("DELETE /v1/kv/blind?return=previous", 403),
        ("GET /v1/kv/blind", 403),
        (&foreign, 404),
        ("DELETE /v1/sessions/00000000000000ab", 404),
    ]
    .into_iter()
    .enumerate()
    {
        let who = admin.token(&n.to_string(), json!({ "roles": ["r"] })).await;
        assert_eq!(who.call(line, "").await.status, status, "{line}");
        wait::until(line, async || who.call(line, "").await.status == 429).await;
    }
}

#[tokio::test]
async fn a_forbidden_key_is_denied_before_its_value_is_uploaded() {
    let (server, admin) = start_with_auth().await;
    let token = admin.token_with_rules("reader", &["read kv/*"]).await.authorization.unwrap();
    for line in ["PUT /v1/kv/a", "PUT /v1/kv?key=a", "POST /v1/kv/a/", "POST /v1/kv?key=a/"] {
        let mut client = crate::support::client::Client::connect(server.address).await;
        let headers = "Host: localhost\r\nContent-Length: 1000\r\nExpect: 100-continue";
        client
            .send(format!("{line} HTTP/1.1\r\nAuthorization: {token}\r\n{headers}\r\n\r\n").as_bytes())
            .await;
        assert_eq!(client.head().await.unwrap().status, 403, "{line}");
    }
}
