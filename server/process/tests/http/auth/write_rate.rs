//! Tests of a role's limit on the bytes written per second.

use coracle_test_support::wait;
use serde_json::{Value, json};

use super::{TestPrincipal, start_with_auth};

async fn set_role(admin: &TestPrincipal, write_rate: Value) -> Value {
    let role = json!({ "allow": ["admin *"], "write_rate": write_rate });
    admin.expect_ok("PUT /v1/auth/roles/r", &role.to_string()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn older_clients_read_and_rewrite_a_role_without_losing_its_write_rate() {
    let (_running, admin) = start_with_auth().await;
    let role = set_role(&admin, json!("2KiB")).await;
    assert_eq!(role["write_rate"], 2048);
    let coracle_api::auth::RoleInfo { allow, mut limits, .. } = serde_json::from_value(role).unwrap();
    limits.sessions = Some(3);
    let config = serde_json::json!({ "allow": allow, "limits": limits }).to_string();
    let role = admin.expect_ok("PUT /v1/auth/roles/r", &config).await;
    assert_eq!((&role["write_rate"], &role["limits"]), (&json!(2048), &json!({ "sessions": 3 })));
    assert_eq!(set_role(&admin, json!(0)).await.get("write_rate"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn write_rate_rejects_new_data_but_not_releases() {
    let (_running, admin) = start_with_auth().await;
    set_role(&admin, json!(0)).await;
    let one = admin.token("one", json!({ "roles": ["r"] })).await;
    let two = admin.token("two", json!({ "roles": ["r"] })).await;
    let session = two.session("ttl=1h").await;
    let acquire = format!("POST /v1/locks/held/acquire?session={session}");
    two.expect_ok(&acquire, "").await;
    two.expect_ok("POST /v1/queues/q/messages", "job").await;

    set_role(&admin, json!(10)).await;
    one.expect_ok("PUT /v1/kv/large", &"v".repeat(100_000)).await;
    let lines = [
        "PUT /v1/kv/small",
        "POST /v1/queues/q/messages",
        "POST /v1/topics/t/messages",
        "POST /v1/locks/free/acquire?ttl=1h",
    ];
    for line in lines {
        let answer = two.call(line, "").await;
        assert_eq!((answer.status, answer.code().as_str()), (429, "rate_limited"), "{line}");
        let problem = answer.json();
        let fields = ["limit", "role", "max", "retry", "effect"].map(|name| &problem[name]);
        assert_eq!(json!(fields), json!(["write_rate", "r", 10, "same_request", "none"]));
        let seconds: u64 = answer.header("retry-after").unwrap().parse().unwrap();
        assert_eq!(problem["retry_after"], seconds, "{problem}");
        assert!((2..10_020).contains(&seconds), "{problem}");
    }
    let metrics = admin.call("GET /metrics", "").await.text();
    assert!(metrics.contains("\ncoracle_access_write_rate_limited_total 4\n"), "{metrics}");
    admin.expect_ok("PUT /v1/kv/small", "").await;

    two.expect_ok(&acquire, "").await;
    let received = two.expect_ok("POST /v1/queues/q/receive?ttl=1m", "").await;
    for line in [
        format!("POST /v1/queues/q/ack?receipt={}", received["items"][0]["receipt"].as_str().unwrap()),
        format!("POST /v1/sessions/{session}/renew"),
        format!("POST /v1/locks/held/release?session={session}"),
        format!("DELETE /v1/sessions/{session}"),
        "POST /v1/sessions".to_owned(),
        "GET /v1/kv/large".to_owned(),
        "DELETE /v1/kv/large".to_owned(),
    ] {
        two.expect_ok(&line, "").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_larger_than_the_rate_are_accepted_in_turn() {
    let (_running, admin) = start_with_auth().await;
    set_role(&admin, json!(10_000)).await;
    let one = admin.token("one", json!({ "roles": ["r"] })).await;
    let value = "v".repeat(12_000);
    one.expect_ok("PUT /v1/kv/a", &value).await;
    let retry =
        async || one.call_with("PUT /v1/kv/b", &[("Idempotency-Key", "b")], &value).await.status == 201;
    wait::until("the second write is accepted", retry).await;
}

/// A refresh stores the value again, so small requests could fill the history.
#[tokio::test(flavor = "multi_thread")]
async fn a_v2_refresh_is_limited_only_if_the_value_is_large() {
    let (_running, admin) = start_with_auth().await;
    set_role(&admin, json!(10)).await;
    let one = admin.token("one", json!({ "roles": ["r"] })).await;
    let put = async |principal: &TestPrincipal, name: &str, form: &str| {
        let headers = [("Content-Type", "application/x-www-form-urlencoded")];
        principal.send(&format!("PUT /v2/keys/{name}"), &headers, form).await.response(false).await.status
    };
    for (name, bytes) in [("small", 4096), ("large", 4097)] {
        assert_eq!(put(&admin, name, &format!("ttl=600&value={}", "v".repeat(bytes))).await, 201);
    }
    one.expect_ok("PUT /v1/kv/ahead", &"v".repeat(100_000)).await;
    assert_eq!(put(&one, "small", "ttl=600&refresh=true").await, 200);
    assert_eq!(put(&one, "large", "ttl=600&refresh=true").await, 429);
}
