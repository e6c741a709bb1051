//! Parts of administration without `admin *`, and the warnings that help to write roles.

use coracle_test_support::wait;
use serde_json::json;

use super::{TestPrincipal, start_with_auth, start_with_auth_config};
use crate::openapi::{example, operations};

const MEMBER: &str = r#"{"name":"n2","peer":"127.0.0.1:1"}"#;

/// The administrative operations that a client is not denied.
async fn allowed(who: &TestPrincipal) -> Vec<&'static str> {
    let mut allowed = Vec::new();
    for (method, path, operation) in operations() {
        let right = operation["x-right"].as_str().unwrap();
        if matches!(right, "admin *" | "read backup" | "write join" | "read access") {
            let target = example(path, operation, None, "", "7000000000000001").target;
            // Without a body, an allowed change fails later.
            let mut client = who.send(&format!("{method} {target}"), &[], "").await;
            if client.head().await.unwrap().status != 403 {
                allowed.push(operation["operationId"].as_str().unwrap());
            }
        }
    }
    allowed.sort_unstable();
    allowed
}

#[tokio::test(flavor = "multi_thread")]
async fn each_privilege_allows_its_task_and_no_wildcard_includes_it() {
    let (_running, admin) = start_with_auth().await;
    let wide = ["read,write,break,purge,configure *", "admin cluster", "admin */backup*", "admin */join"];
    let wide = admin.token_with_rules("wide", &wide).await;
    assert_eq!(allowed(&wide).await, [""; 0]);
    wide.expect_denied("read backup", "GET /v1/snapshot", "").await;

    let backup = admin.token_with_rules("backup", &["read backup"]).await;
    assert_eq!(allowed(&backup).await, ["snapshot"]);
    assert_eq!(backup.send("GET /v1/snapshot", &[], "").await.head().await.unwrap().status, 200);

    let auditor = admin.token_with_rules("auditor", &["read access"]).await;
    let reads = "auth.check auth.dry-run auth.roles.get auth.roles.list auth.tokens.get auth.tokens.list \
        auth.users.get auth.users.list auth.users.logins";
    assert_eq!(allowed(&auditor).await, reads.split_whitespace().collect::<Vec<_>>());
    assert_eq!(auditor.expect_ok("GET /v1/auth/roles/backup", "").await["allow"], json!(["read backup"]));

    let joiner = admin.token_with_rules("joiner", &["write join"]).await;
    assert_eq!(allowed(&joiner).await, ["members.create"]);
    let id = joiner.expect_ok("POST /v1/members", MEMBER).await["id"].as_str().unwrap().to_owned();
    joiner.expect_denied("admin *", &format!("DELETE /v1/members/{id}"), "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_permission_is_checked_without_the_token() {
    let (_running, admin) = start_with_auth().await;
    admin.token_with_rules("team", &["admin */a.*"]).await;
    admin.expect_ok("PUT /v1/auth/users/ann", r#"{"roles":["team"]}"#).await;
    admin.token("of-ann", json!({"user": "ann"})).await;
    let check = async |subject: &str, rule: &str| {
        admin
            .expect_ok(&format!("GET /v1/auth/check?subject={subject}&rule={}", rule.replace(' ', "%20")), "")
            .await
    };
    for subject in ["role:team", "token:team", "user:ann", "token:of-ann"] {
        for rule in ["write locks/a.x", "purge */a.b*"] {
            assert_eq!(check(subject, rule).await["allowed"], true, "{subject} {rule}");
        }
        for rule in ["write kv/a/x", "read kv/a*", "read backup", "admin *"] {
            let expected = json!({"allowed": false, "missing": [rule], "expired": false});
            assert_eq!(check(subject, rule).await, expected, "{subject}");
        }
    }
    assert_eq!(check("token:admin", "admin *").await["allowed"], true);
    admin.token("old", json!({"roles": ["team"], "ttl": "1ms"})).await;
    wait::until("it expires", async || check("token:old", "read locks/a.x").await["expired"] == true).await;
    admin.expect_error("user_not_found", "GET /v1/auth/check?subject=user:bob&rule=read%20*", "").await;
    admin.expect_error("invalid_argument", "GET /v1/auth/check?subject=ann&rule=read%20*", "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn likely_mistakes_in_roles_are_named() {
    let (_running, admin) = start_with_auth().await;
    let rules =
        ["read kv/app/", "read sessions/ci", "read kv/app/*", "read sessions/token:ci", "read sessions/*"];
    let role = admin.expect_ok("PUT /v1/auth/roles/r", &json!({"allow": rules}).to_string()).await;
    let [star, owner] = &role["warnings"].as_array().unwrap()[..] else { panic!("{role}") };
    assert!(star.as_str().unwrap().contains("`read kv/app/*`"), "{star}");
    assert!(owner.as_str().unwrap().contains("`read sessions/ci` matches no user or token"), "{owner}");

    admin.token("ci", json!({"roles": ["r"]})).await.expect_denied("read kv/*", "GET /v1/kv", "").await;
    admin.expect_ok("PUT /v1/auth/users/ann", r#"{"roles":["r"]}"#).await;
    let removed = admin.expect_ok("DELETE /v1/auth/roles/r", "").await;
    assert_eq!(removed["removed_from"], json!(["user:ann", "token:ci"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn password_length_and_login_lifetime_are_settings_and_logins_are_listed() {
    let (server, admin) = start_with_auth_config(|config| {
        config.min_password_length = 4;
        config.login_ttl = "30m".parse().unwrap();
    })
    .await;
    admin.expect_error("invalid_argument", "PUT /v1/auth/users/ann", r#"{"password":"äöü"}"#).await;
    admin.expect_ok("PUT /v1/auth/users/ann", r#"{"password":"four"}"#).await;
    let login = TestPrincipal::anonymous(&server)
        .expect_ok("POST /v1/auth/login", r#"{"user":"ann","password":"four"}"#)
        .await;
    assert_eq!(login["valid_for"], "30m");
    let me = admin.with_bearer(login["token"].as_str().unwrap()).expect_ok("GET /v1/auth/me", "").await;
    let logins = admin.expect_ok("GET /v1/auth/users/ann/logins", "").await["items"].take();
    assert_eq!(logins.as_array().unwrap().len(), 1);
    assert!(me["expires"].is_string(), "{logins} {me}");
    assert_eq!(logins[0]["expires"], me["expires"], "{logins} {me}");
}
