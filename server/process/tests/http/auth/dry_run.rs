//! With authentication disabled, a node reports the clients that it would reject, and rejects none.

use coracle_test_support::wait;
use serde_json::{Value, json};

use super::identity::basic;
use super::{ADMIN, TestPrincipal};
use crate::support::server::start;

/// `principal: reason: missing rules: count` for each entry, sorted.
async fn report(who: &TestPrincipal) -> Vec<String> {
    let line = |it: &Value| {
        assert_eq!(it["from"], "127.0.0.1");
        let text = |name: &str| it[name].as_str().unwrap().to_owned();
        format!("{}: {}: {}: {}", text("principal"), text("reason"), it["missing"], it["count"])
    };
    let report = who.expect_ok("GET /v1/auth/dry-run", "").await;
    let mut lines: Vec<_> = report["rejections"].as_array().unwrap().iter().map(line).collect();
    lines.sort();
    lines
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_credentials_and_permissions_are_recorded_once_per_request() {
    let server = start(|_| {}).await;
    let nobody = TestPrincipal::anonymous(&server);
    nobody.expect_ok("PUT /v1/kv/a.x", "1").await;
    assert_eq!(nobody.expect_ok("GET /v1/auth/dry-run", "").await["active"], false);
    let team = nobody.token_with_rules("team", &["admin */a.*"]).await;
    let other = nobody.token_with_rules("other", &[]).await;
    nobody.expect_ok("PUT /v1/auth/users/ann", r#"{"password":"p"}"#).await;
    team.expect_ok("PUT /v1/kv/a.x", "1").await;
    nobody.expect_ok("GET /readyz", "").await;
    assert_eq!(report(&nobody).await, [""; 0]);

    for who in [&nobody, &nobody.with_bearer(ADMIN), &basic(&nobody, "ann", "wrong"), &team] {
        who.expect_ok("PUT /v1/kv/b.x", "1").await;
    }
    team.expect_ok("GET /v1/kv/b.x", "").await;
    team.expect_ok("POST /v1/locks/b.l/acquire?ttl=1h", "").await;
    // Only the log knows the names in a body.
    team.expect_ok("POST /v1/txn", &json!({"then": [{"op": "put", "key": "b.y", "value": "1"}]}).to_string())
        .await;
    other.expect_ok(&format!("POST /v1/sessions/{}/renew", team.session("ttl=1h").await), "").await;
    let expected = [
        "anonymous: no credentials: []: 1",
        "anonymous: unknown or revoked token: []: 1",
        "token:other: session of another principal: []: 1",
        r#"token:team: missing permission: ["write kv/b.x","read kv/b.x","write locks/b.l","write kv/b.y"]: 4"#,
        "user:ann: wrong user name or password: []: 1",
    ];
    assert_eq!(report(&nobody).await, expected);

    nobody.allow("team", &["admin */a.*", "admin */b.*"]).await;
    assert!(!report(&nobody).await.iter().any(|line| line.starts_with("token:team")));
    let metrics = nobody.call("GET /metrics", "").await.text();
    assert!(metrics.contains("coracle_access_would_reject_total 9\n"), "{metrics}");
    assert!(metrics.contains("coracle_access_denied_total 0\n"), "{metrics}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_is_older_than_the_first_role_is_recorded() {
    let server = start(|_| {}).await;
    let nobody = TestPrincipal::anonymous(&server);
    let mut stream = nobody.stream("GET /v1/kv/k?watch=true").await;
    stream.line().await.unwrap();
    nobody.allow("r", &[]).await;
    wait::until("it is recorded", async || report(&nobody).await == ["anonymous: no credentials: []: 1"])
        .await;
}
