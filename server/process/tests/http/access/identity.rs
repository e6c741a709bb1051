//! Tests of passwords, logins and tokens, and of the rule that an administrator must remain.

use base64::Engine as _;
use serde_json::json;

use super::{ADMIN, Who, closed, eventually};
use crate::server::start;

pub fn basic(who: &Who, user: &str, password: &str) -> Who {
    who.showing(format!(
        "Basic {}",
        base64::engine::general_purpose::STANDARD.encode(format!("{user}:{password}"))
    ))
}

async fn login(who: &Who, user: &str, password: &str) -> Who {
    let done =
        who.may("POST /v1/auth/login", &json!({ "user": user, "password": password }).to_string()).await;
    who.bearing(done["token"].as_str().unwrap())
}

async fn principal(who: &Who) -> String {
    let answer = who.call("GET /v1/auth/me", "").await;
    answer.json()["principal"].as_str().map_or_else(|| answer.code(), str::to_owned)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_is_known_by_password_login_and_token_until_each_ends() {
    let (running, admin) = closed().await;
    let nobody = Who::nobody(&running);
    admin.allow("readers", &["read kv/*"]).await;
    admin.may("PUT /v1/auth/users/ann", r#"{"roles":["readers"],"password":"pä:ss"}"#).await;
    let (first, second) = (login(&nobody, "ann", "pä:ss").await, login(&nobody, "ann", "pä:ss").await);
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
    assert_eq!(all[3].may("GET /v1/auth/me", "").await["allow"], json!(["read kv/*"]));
    all[3].gets("invalid_argument", "POST /v1/auth/logout", "").await;
    all[1].may("POST /v1/auth/logout", "").await;
    admin.may("PUT /v1/auth/users/ann", r#"{"roles":[]}"#).await;
    assert_eq!(known().await, [true, false, true, true]);
    nobody
        .gets(
            "unauthenticated",
            "PUT /v1/auth/password",
            r#"{"user":"ann","password":"no","new_password":"x"}"#,
        )
        .await;
    nobody.may("PUT /v1/auth/password", r#"{"user":"ann","password":"pä:ss","new_password":"new"}"#).await;
    assert_eq!(known().await, [false, false, false, true]);
    assert_eq!(principal(&basic(&nobody, "ann", "new")).await, "user:ann");
    admin.may("DELETE /v1/auth/users/ann", "").await;
    admin.may("PUT /v1/auth/users/ann", "").await;
    assert_eq!(known().await, [false; 4]);
    assert_eq!(principal(&basic(&nobody, "ann", "")).await, "unauthenticated");
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_passwords_are_answered_alike_and_ever_more_slowly() {
    let (running, admin) = closed().await;
    let nobody = Who::nobody(&running);
    for user in ["ann", "bob"] {
        admin.may(&format!("PUT /v1/auth/users/{user}"), r#"{"password":"right"}"#).await;
        assert_eq!(principal(&basic(&nobody, user, "right")).await, format!("user:{user}"));
    }
    let mut details = Vec::new();
    for user in ["ann", "nobody"] {
        let wrong = basic(&nobody, user, "wrong");
        for _ in 0..5 {
            details.push(wrong.gets("unauthenticated", "GET /v1/auth/me", "").await["detail"].take());
        }
        eventually("it has to wait", async || {
            let answer = wrong.call("GET /v1/auth/me", "").await;
            answer.code() == "rate_limited" && answer.header("retry-after").is_some()
        })
        .await;
    }
    assert!(details.iter().all(|it| *it == details[0]), "{details:?}");
    assert_eq!(principal(&basic(&nobody, "bob", "right")).await, "user:bob");
    eventually("the wait ends", async || principal(&basic(&nobody, "ann", "right")).await == "user:ann")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_cluster_takes_whatever_a_proxy_sends() {
    let running = start(|_| {}).await;
    let nobody = Who::nobody(&running);
    for round in 0..2 {
        for who in [
            basic(&nobody, "proxy", "x"),
            nobody.bearing("eyJhbGciOi"),
            nobody.bearing(ADMIN),
            nobody.showing("Basic ?".into()),
        ] {
            assert_eq!(principal(&who).await, "anonymous");
            who.may("PUT /v1/kv/k", "v").await;
        }
        nobody.may(&format!("PUT /v1/auth/users/user{round}"), "").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn somebody_stays_who_can_administer() {
    let running = start(|_| {}).await;
    let nobody = Who::nobody(&running);
    nobody.gets("last_admin", "PUT /v1/auth/status", r#"{"closed":true}"#).await;
    let admin = nobody.close().await;
    admin.close().await;
    admin
        .gets(
            "already_exists",
            "POST /v1/auth/init",
            &json!({ "token": ADMIN.replace('1', "2") }).to_string(),
        )
        .await;
    admin.token("expires", json!({ "roles": ["admin"] })).await;
    admin.may("PUT /v1/auth/users/cannot-get-in", r#"{"roles":["admin"]}"#).await;
    admin.gets("last_admin", "DELETE /v1/auth/tokens/admin", "").await;
    admin.gets("last_admin", "DELETE /v1/auth/roles/admin", "").await;
    admin.gets("last_admin", "PUT /v1/auth/roles/admin", r#"{"allow":["admin */a*"]}"#).await;
    let next = admin.token("next", json!({ "roles": ["admin"], "permanent": true })).await;
    admin.may("DELETE /v1/auth/tokens/admin", "").await;
    next.may("PUT /v1/auth/status", r#"{"closed":false}"#).await;
    nobody.may("PUT /v1/kv/k", "v").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_replaced_or_left_dangling_in_silence() {
    let (_running, admin) = closed().await;
    let first = admin.with("ci", &["read kv/*"]).await;
    admin.gets("already_exists", "PUT /v1/auth/tokens/ci", r#"{"roles":["ci"]}"#).await;
    admin.gets("role_not_found", "PUT /v1/auth/users/ann", r#"{"roles":["cj"]}"#).await;
    admin.gets("user_not_found", "PUT /v1/auth/tokens/t", r#"{"user":"ann"}"#).await;
    admin.gets("already_exists", "PUT /v1/auth/roles/ci?if_none_match=*", "{}").await;
    admin.gets("revision_mismatch", "PUT /v1/auth/roles/ci?if_match=1", "{}").await;
    admin.gets("invalid_argument", "PUT /v1/auth/roles/ci", r#"{"allow":["read lock/a"]}"#).await;
    admin.gets("invalid_argument", "PUT /v1/auth/tokens/t", r#"{"roles":["ci"],"token":"cor_short"}"#).await;
    let drawn = json!({ "roles": ["ci"], "token": ADMIN.replace('1', "2") });
    let second = admin.token("ci?replace=true", drawn.clone()).await;
    admin.token("ci", drawn.clone()).await;
    admin.gets("already_exists", "PUT /v1/auth/tokens/other", &drawn.to_string()).await;
    assert_eq!([principal(&first).await, principal(&second).await], ["unauthenticated", "token:ci"]);

    admin.allow("other", &[]).await;
    let lowered = json!({ "roles": ["other"], "token": drawn["token"] });
    admin.gets("already_exists", "PUT /v1/auth/tokens/ci", &lowered.to_string()).await;
    admin.token("ci?replace=true", lowered).await.lacks("read kv/k", "GET /v1/kv/k", "").await;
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
    admin.may("DELETE /v1/auth/roles/ci", "").await;
    admin.allow("ci", &["read kv/*"]).await;
    second.lacks("read kv/k", "GET /v1/kv/k", "").await;
    let page = admin.may("GET /v1/auth/tokens?limit=1", "").await;
    let next =
        admin.may(&format!("GET /v1/auth/tokens?cursor={}", page["next_cursor"].as_str().unwrap()), "").await;
    assert_eq!([&page["items"][0]["name"], &next["items"][0]["name"]], ["admin", "ci"]);
    assert!(!format!("{page}{next}").contains("cor_"));
}

/// Regression test: each run of a provisioning script ended the user's logins and requests in progress.
#[tokio::test(flavor = "multi_thread")]
async fn the_same_password_set_again_ends_nothing() {
    let (_running, admin) = closed().await;
    let set = async |password| {
        admin.may("PUT /v1/auth/users/ann", &json!({ "password": password }).to_string()).await
    };
    set("one").await;
    let login = admin.may("POST /v1/auth/login", r#"{"user":"ann","password":"one"}"#).await;
    let ann = admin.bearing(login["token"].as_str().unwrap());
    set("one").await;
    ann.may("PUT /v1/auth/password", r#"{"user":"ann","password":"one","new_password":"one"}"#).await;
    ann.may("GET /v1/auth/me", "").await;
    set("two").await;
    ann.gets("unauthenticated", "GET /v1/auth/me", "").await;
}

#[tokio::test]
async fn with_authentication_any_host_name_is_accepted() {
    let (running, admin) = closed().await;
    let page = [("Host", "alias.example"), ("Origin", "http://alias.example")];
    assert_eq!(admin.call_with("PUT /v1/kv/a", &page, "x").await.status, 201);
    assert_eq!(Who::nobody(&running).call_with("PUT /v1/kv/a", &page, "x").await.status, 401);
}
