//! Token expiry, rotation, and the tokens that a user creates for itself.

use coracle_test_support::wait;
use serde_json::{Value, json};

use super::identity::basic;
use super::{TestPrincipal, start_with_auth};

const ME: &str = "GET /v1/auth/me";
const ROTATE: &str = "POST /v1/auth/rotate";
const EXPIRES: &str = "coracle-token-expires";

fn holder(who: &TestPrincipal, token: &Value) -> TestPrincipal {
    who.with_bearer(token["token"].as_str().unwrap())
}

fn unix_ms(time: &Value) -> u64 {
    time.as_str().unwrap().parse::<coracle_api::Instant>().unwrap().unix_ms()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotated_token_keeps_its_sessions_and_both_secrets_end_with_its_revocation() {
    let (_running, admin) = start_with_auth().await;
    let old = admin.token_with_rules("ci", &["write locks/a"]).await;
    let session = old.session("ttl=1h").await;
    let before = old.expect_ok(ME, "").await;
    let rotated = old.expect_ok(ROTATE, "").await;
    let new = holder(&old, &rotated);
    assert_eq!(new.expect_ok(ME, "").await, before);
    new.expect_ok(&format!("POST /v1/sessions/{session}/renew"), "").await;

    assert_eq!(old.call(ME, "").await.header(EXPIRES), Some(rotated["previous_expires"].as_str().unwrap()));
    assert_eq!(new.call(ME, "").await.header(EXPIRES), None);
    old.expect_error("permission_denied", ROTATE, "").await;
    let retry = old.expect_ok(ROTATE, &json!({"token": rotated["token"]}).to_string()).await;
    assert_eq!(retry["revision"], rotated["revision"]);
    new.expect_error("already_exists", ROTATE, &json!({"token": super::ADMIN}).to_string()).await;

    admin.expect_ok("DELETE /v1/auth/tokens/ci", "").await;
    for who in [old, new] {
        who.expect_error("unauthenticated", ME, "").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_old_secret_and_its_streams_end_with_the_overlap() {
    let (_running, admin) = start_with_auth().await;
    admin.allow("r", &["read kv/*"]).await;
    let first = admin.token("ci", json!({"roles": ["r"], "permanent": true})).await;
    let mut stream = first.stream("GET /v1/kv/k?watch=true").await;
    let second = holder(&first, &first.expect_ok(ROTATE, r#"{"overlap":"300ms"}"#).await);
    while !stream.line().await.unwrap().contains("unauthenticated") {}
    first.expect_error("unauthenticated", ME, "").await;
    let third = holder(&first, &second.expect_ok(ROTATE, r#"{"overlap":"0s"}"#).await);
    second.expect_error("unauthenticated", ME, "").await;
    assert_eq!(third.expect_ok(ME, "").await["expires"], Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn rotation_restarts_the_lifetime_only_with_its_rule() {
    let (_running, admin) = start_with_auth().await;
    admin.allow("r", &["read,write *"]).await;
    let created = admin.expect_ok("PUT /v1/auth/tokens/ci", r#"{"roles":["r"],"ttl":"1h"}"#).await;
    let same = holder(&admin, &created).expect_ok(ROTATE, r#"{"overlap":"30d"}"#).await;
    assert_eq!([&same["expires"], &same["previous_expires"]], [&created["expires"]; 2]);
    admin.allow("r", &["write own-token"]).await;
    tokio::time::sleep(std::time::Duration::from_millis(2)).await;
    let renewed = holder(&admin, &same).expect_ok(ROTATE, "").await;
    assert!(unix_ms(&renewed["expires"]) > unix_ms(&created["expires"]), "{renewed}");
    assert_eq!(unix_ms(&renewed["expires"]) - unix_ms(&renewed["made"]), 3_600_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_creates_tokens_that_cannot_outlive_a_revocation() {
    let (_running, admin) = start_with_auth().await;
    admin.allow("r", &["read kv/a"]).await;
    admin.expect_ok("PUT /v1/auth/users/ann", r#"{"roles":["r"],"password":"p"}"#).await;
    let ann = basic(&admin, "ann", "p");
    let given = admin.token("ann.given", json!({"user": "ann"})).await;
    let created = ann.expect_ok("PUT /v1/auth/own-tokens/admin", "").await;
    assert_eq!((&created["name"], &created["self_issued"]), (&json!("ann.admin"), &json!(true)));
    let own = holder(&ann, &created);
    assert_eq!(own.expect_ok(ME, "").await["principal"], "user:ann");
    own.expect_denied("read kv/b", "GET /v1/kv/b", "").await;

    for token in [&own, &given, &admin] {
        token.expect_error("permission_denied", "PUT /v1/auth/own-tokens/more", "").await;
    }
    ann.expect_error("invalid_argument", "PUT /v1/auth/own-tokens/long", r#"{"ttl":"91d"}"#).await;
    ann.expect_error("invalid_argument", ROTATE, "").await;
    ann.expect_error("already_exists", "PUT /v1/auth/own-tokens/given", "").await;
    ann.expect_error("token_not_found", "DELETE /v1/auth/own-tokens/given", "").await;

    for n in 1..100 {
        ann.expect_ok(&format!("PUT /v1/auth/own-tokens/{n}"), "").await;
    }
    ann.expect_error("limit_reached", "PUT /v1/auth/own-tokens/more", "").await;
    ann.expect_ok("DELETE /v1/auth/own-tokens/ann.1", "").await;
    assert_eq!(ann.expect_ok("GET /v1/auth/own-tokens", "").await["items"].as_array().unwrap().len(), 99);

    let rotated = holder(&own, &own.expect_ok(ROTATE, "").await);
    admin.expect_ok("PUT /v1/auth/users/ann", r#"{"password":"reset"}"#).await;
    for who in [own, rotated] {
        who.expect_error("unauthenticated", ME, "").await;
    }
    given.expect_ok(ME, "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn expiry_and_last_use_are_visible() {
    let (_running, admin) = start_with_auth().await;
    let metrics = async || admin.call("GET /metrics", "").await.text();
    assert!(!metrics().await.contains("\ncoracle_token_expiry_timestamp_seconds "));
    let created = admin.expect_ok("PUT /v1/auth/tokens/ci", r#"{"roles":["admin"],"ttl":"1h"}"#).await;
    let line = format!("\ncoracle_token_expiry_timestamp_seconds {}\n", unix_ms(&created["expires"]) / 1000);
    assert!(metrics().await.contains(&line));
    assert!(metrics().await.contains("\ncoracle_tokens_expiring 0\n"));

    assert_eq!(admin.expect_ok("GET /v1/auth/tokens/ci", "").await["last_used"], Value::Null);
    let me = holder(&admin, &created).call(ME, "").await;
    assert_eq!((&me.json()["expires"], me.header(EXPIRES)), (&created["expires"], None));
    assert!(admin.expect_ok("GET /v1/auth/tokens/ci", "").await["last_used"].is_string());

    // A busy machine may miss the last third of one token's lifetime.
    wait::until("a token in its last third is warned", async || {
        let short = admin
            .expect_ok("PUT /v1/auth/tokens/short?replace=true", r#"{"roles":["admin"],"ttl":"1500ms"}"#)
            .await;
        tokio::time::sleep(std::time::Duration::from_millis(1010)).await;
        holder(&admin, &short).call("GET /v1/limits", "").await.header(EXPIRES) == short["expires"].as_str()
    })
    .await;
}

#[tokio::test]
async fn a_repeated_idempotency_key_replaces_a_token_once() {
    let server = crate::support::server::start(|_| {}).await;
    server.expect(201, "PUT", "/v1/auth/roles/r", r#"{"allow":["read *"]}"#).await;
    let given = format!(r#"{{"roles":["r"],"token":"cor_{}"}}"#, "5a17c3e9".repeat(8));

    for (name, body, repeated) in [("generated", r#"{"roles":["r"]}"#, 410), ("given", &given, 201)] {
        let mut client = crate::support::client::Client::connect(server.address).await;
        let path = format!("/v1/auth/tokens/{name}?replace=true");
        let key = [("Idempotency-Key", name)];
        assert_eq!(client.call("PUT", &path, &key, body.as_bytes()).await.status, 201);

        let before = server.state();
        assert_eq!(client.call("PUT", &path, &key, body.as_bytes()).await.status, repeated);
        assert_eq!(server.state().0, before.0);
    }
}
