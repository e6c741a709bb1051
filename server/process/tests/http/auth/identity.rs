//! Tests of passwords, logins and tokens, and of the rule that an administrator must remain.

use base64::Engine as _;
use coracle_test_support::wait;
use serde_json::json;

use super::{ADMIN, TestPrincipal, start_with_auth};
use crate::support::server::start;

pub fn basic(who: &TestPrincipal, user: &str, password: &str) -> TestPrincipal {
    who.with_authorization(format!(
        "Basic {}",
        base64::engine::general_purpose::STANDARD.encode(format!("{user}:{password}"))
    ))
}

async fn login(who: &TestPrincipal, user: &str, password: &str) -> TestPrincipal {
    let done = who
        .expect_ok("POST /v1/auth/login", &json!({ "user": user, "password": password }).to_string())
        .await;
    who.with_bearer(done["token"].as_str().unwrap())
}

async fn principal(who: &TestPrincipal) -> String {
    let answer = who.call("GET /v1/auth/me", "").await;
    answer.json()["principal"].as_str().map_or_else(|| answer.code(), str::to_owned)
}

#[tokio::test(flavor = "multi_thread")]
async fn passwords_logins_and_tokens_authenticate_until_revoked() {
    let (server, admin) = start_with_auth().await;
    let nobody = TestPrincipal::anonymous(&server);
    admin.allow("readers", &["read kv/*"]).await;
    admin.expect_ok("PUT /v1/auth/users/ann", r#"{"roles":["readers"],"password":"pä:ss"}"#).await;
    let first = login(&nobody, "ann", "pä:ss").await;
    let second = login(&nobody, "ann", "pä:ss").await;
    let all = [
        basic(&nobody, "ann", "pä:ss"),
        first,
        second,
        admin.token("of-ann", json!({ "user": "ann" })).await,
    ];
    let known = async || {
        let mut known = Vec::new();
        for who in &all {
            known.push(principal(who).await == "user:ann");
        }
        known
    };
    assert_eq!(known().await, [true; 4]);
    assert_eq!(all[3].expect_ok("GET /v1/auth/me", "").await["allow"], json!(["read kv/*"]));
    all[3].expect_error("invalid_argument", "POST /v1/auth/logout", "").await;
    all[1].expect_ok("POST /v1/auth/logout", "").await;
    admin.expect_ok("PUT /v1/auth/users/ann", r#"{"roles":[]}"#).await;
    assert_eq!(known().await, [true, false, true, true]);
    nobody
        .expect_error(
            "unauthenticated",
            "PUT /v1/auth/password",
            r#"{"user":"ann","password":"no","new_password":"x"}"#,
        )
        .await;
    nobody
        .expect_ok("PUT /v1/auth/password", r#"{"user":"ann","password":"pä:ss","new_password":"new"}"#)
        .await;
    assert_eq!(known().await, [false, false, false, true]);
    assert_eq!(principal(&basic(&nobody, "ann", "new")).await, "user:ann");
    admin.expect_ok("DELETE /v1/auth/users/ann", "").await;
    admin.expect_ok("PUT /v1/auth/users/ann", "").await;
    assert_eq!(known().await, [false; 4]);
    assert_eq!(principal(&basic(&nobody, "ann", "")).await, "unauthenticated");
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_passwords_get_identical_errors_with_growing_delays() {
    let (server, admin) = start_with_auth().await;
    let nobody = TestPrincipal::anonymous(&server);
    for user in ["ann", "bob"] {
        admin.expect_ok(&format!("PUT /v1/auth/users/{user}"), r#"{"password":"right"}"#).await;
        assert_eq!(principal(&basic(&nobody, user, "right")).await, format!("user:{user}"));
    }
    let mut details = Vec::new();
    for user in ["ann", "nobody"] {
        let wrong = basic(&nobody, user, "wrong");
        for _ in 0..5 {
            details.push(wrong.expect_error("unauthenticated", "GET /v1/auth/me", "").await["detail"].take());
        }
        wait::until("it has to wait", async || {
            let answer = wrong.call("GET /v1/auth/me", "").await;
            answer.code() == "rate_limited" && answer.header("retry-after").is_some()
        })
        .await;
    }
    assert!(details.iter().all(|it| *it == details[0]), "{details:?}");
    assert_eq!(principal(&basic(&nobody, "bob", "right")).await, "user:bob");
    wait::until("the wait ends", async || principal(&basic(&nobody, "ann", "right")).await == "user:ann")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn any_credentials_are_accepted_with_authentication_disabled() {
    let server = start(|_| {}).await;
    let nobody = TestPrincipal::anonymous(&server);
    for round in 0..2 {
        for who in [
            basic(&nobody, "proxy", "x"),
            nobody.with_bearer("eyJhbGciOi"),
            nobody.with_bearer(ADMIN),
            nobody.with_authorization("Basic ?".into()),
        ] {
            assert_eq!(principal(&who).await, "anonymous");
            who.expect_ok("PUT /v1/kv/k", "v").await;
        }
        nobody.expect_ok(&format!("PUT /v1/auth/users/user{round}"), "").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_administrator_cannot_be_removed() {
    let server = start(|_| {}).await;
    let nobody = TestPrincipal::anonymous(&server);
    nobody.expect_error("last_admin", "PUT /v1/auth/status", r#"{"closed":true}"#).await;
    let admin = nobody.enable_auth().await;
    admin.enable_auth().await;
    admin
        .expect_error(
            "already_exists",
            "POST /v1/auth/init",
            &json!({ "token": ADMIN.replace('1', "2") }).to_string(),
        )
        .await;
    admin.token("expires", json!({ "roles": ["admin"] })).await;
    admin.expect_ok("PUT /v1/auth/users/cannot-get-in", r#"{"roles":["admin"]}"#).await;
    admin.expect_error("last_admin", "DELETE /v1/auth/tokens/admin", "").await;
    admin.expect_error("last_admin", "DELETE /v1/auth/roles/admin", "").await;
    admin.expect_error("last_admin", "PUT /v1/auth/roles/admin", r#"{"allow":["admin */a*"]}"#).await;
    let next = admin.token("next", json!({ "roles": ["admin"], "permanent": true })).await;
    admin.expect_ok("DELETE /v1/auth/tokens/admin", "").await;
    next.expect_ok("PUT /v1/auth/status", r#"{"closed":false}"#).await;
    nobody.expect_ok("PUT /v1/kv/k", "v").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_silently_replaced_or_left_dangling() {
    let (_running, admin) = start_with_auth().await;
    let first = admin.token_with_rules("ci", &["read kv/*"]).await;
    admin.expect_error("already_exists", "PUT /v1/auth/tokens/ci", r#"{"roles":["ci"]}"#).await;
    admin.expect_error("role_not_found", "PUT /v1/auth/users/ann", r#"{"roles":["cj"]}"#).await;
    admin.expect_error("user_not_found", "PUT /v1/auth/tokens/t", r#"{"user":"ann"}"#).await;
    admin.expect_error("already_exists", "PUT /v1/auth/roles/ci?if_none_match=*", "{}").await;
    admin.expect_error("revision_mismatch", "PUT /v1/auth/roles/ci?if_match=1", "{}").await;
    admin.expect_error("invalid_argument", "PUT /v1/auth/roles/ci", r#"{"allow":["read lock/a"]}"#).await;
    admin
        .expect_error("invalid_argument", "PUT /v1/auth/tokens/t", r#"{"roles":["ci"],"token":"cor_short"}"#)
        .await;
    let drawn = json!({ "roles": ["ci"], "token": ADMIN.replace('1', "2") });
    let second = admin.token("ci?replace=true", drawn.clone()).await;
    admin.token("ci", drawn.clone()).await;
    admin.expect_error("already_exists", "PUT /v1/auth/tokens/other", &drawn.to_string()).await;
    assert_eq!([principal(&first).await, principal(&second).await], ["unauthenticated", "token:ci"]);

    admin.allow("other", &[]).await;
    let lowered = json!({ "roles": ["other"], "token": drawn["token"] });
    admin.expect_error("already_exists", "PUT /v1/auth/tokens/ci", &lowered.to_string()).await;
    admin.token("ci?replace=true", lowered).await.expect_denied("read kv/k", "GET /v1/kv/k", "").await;
    admin.token("ci?replace=true", drawn).await;
    for (password, status) in [("one", 201), ("one", 200), ("two", 422)] {
        let body = json!({ "password": password }).to_string();
        assert_eq!(
            admin
                .call_with("PUT /v1/auth/users/bob?if_none_match=*", &[("Idempotency-Key", "1")], &body)
                .await
                .status,
            status
        );
    }

    // A role that is made again is nobody's.
    admin.expect_ok("DELETE /v1/auth/roles/ci", "").await;
    admin.allow("ci", &["read kv/*"]).await;
    second.expect_denied("read kv/k", "GET /v1/kv/k", "").await;
    let page = admin.expect_ok("GET /v1/auth/tokens?limit=1", "").await;
    let next = admin
        .expect_ok(&format!("GET /v1/auth/tokens?cursor={}", page["next_cursor"].as_str().unwrap()), "")
        .await;
    assert_eq!([&page["items"][0]["name"], &next["items"][0]["name"]], ["admin", "ci"]);
    assert!(!format!("{page}{next}").contains("cor_"));
}

/// Regression test: each run of a provisioning script ended the user's logins and requests in progress.
#[tokio::test(flavor = "multi_thread")]
async fn setting_the_same_password_revokes_nothing() {
    let (_running, admin) = start_with_auth().await;
    let set = async |password| {
        admin.expect_ok("PUT /v1/auth/users/ann", &json!({ "password": password }).to_string()).await
    };
    set("one").await;
    let login = admin.expect_ok("POST /v1/auth/login", r#"{"user":"ann","password":"one"}"#).await;
    let ann = admin.with_bearer(login["token"].as_str().unwrap());
    set("one").await;
    ann.expect_ok("PUT /v1/auth/password", r#"{"user":"ann","password":"one","new_password":"one"}"#).await;
    ann.expect_ok("GET /v1/auth/me", "").await;
    set("two").await;
    ann.expect_error("unauthenticated", "GET /v1/auth/me", "").await;
}

#[tokio::test]
async fn with_authentication_any_host_name_is_accepted() {
    let (server, admin) = start_with_auth().await;
    let page = [("Host", "alias.example"), ("Origin", "http://alias.example")];
    assert_eq!(admin.call_with("PUT /v1/kv/a", &page, "x").await.status, 201);
    assert_eq!(TestPrincipal::anonymous(&server).call_with("PUT /v1/kv/a", &page, "x").await.status, 401);
}
