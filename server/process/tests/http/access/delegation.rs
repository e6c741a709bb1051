//! Parts of administration without `admin *`, and the warnings that help to write roles.

use serde_json::json;

use super::{Who, closed, closed_with};
use crate::document::{example, operations};

const MEMBER: &str = r#"{"name":"n2","peer":"127.0.0.1:1"}"#;

/// The administrative operations that a client is not denied.
async fn allowed(who: &Who) -> Vec<&'static str> {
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
    let (_running, admin) = closed().await;
    let wide = ["read,write,break,purge,configure *", "admin cluster", "admin */backup*", "admin */join"];
    let wide = admin.with("wide", &wide).await;
    assert_eq!(allowed(&wide).await, [""; 0]);
    wide.lacks("read backup", "GET /v1/snapshot", "").await;

    let backup = admin.with("backup", &["read backup"]).await;
    assert_eq!(allowed(&backup).await, ["snapshot"]);
    assert_eq!(backup.send("GET /v1/snapshot", &[], "").await.head().await.unwrap().status, 200);

    let auditor = admin.with("auditor", &["read access"]).await;
    let reads = "auth.check auth.dry-run auth.roles.get auth.roles.list auth.tokens.get auth.tokens.list \
        auth.users.get auth.users.list auth.users.logins";
    assert_eq!(allowed(&auditor).await, reads.split_whitespace().collect::<Vec<_>>());
    assert_eq!(auditor.may("GET /v1/auth/roles/backup", "").await["allow"], json!(["read backup"]));

    let joiner = admin.with("joiner", &["write join"]).await;
    assert_eq!(allowed(&joiner).await, ["members.create"]);
    let id = joiner.may("POST /v1/members", MEMBER).await["id"].as_str().unwrap().to_owned();
    joiner.lacks("admin *", &format!("DELETE /v1/members/{id}"), "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_permission_is_checked_without_the_token() {
    let (_running, admin) = closed().await;
    admin.with("team", &["admin */a.*"]).await;
    admin.may("PUT /v1/auth/users/ann", r#"{"roles":["team"]}"#).await;
    admin.token("of-ann", json!({"user": "ann"})).await;
    let check = async |subject: &str, rule: &str| {
        admin
            .may(&format!("GET /v1/auth/check?subject={subject}&rule={}", rule.replace(' ', "%20")), "")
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
    super::eventually("it expires", async || check("token:old", "read locks/a.x").await["expired"] == true)
        .await;
    admin.gets("user_not_found", "GET /v1/auth/check?subject=user:bob&rule=read%20*", "").await;
    admin.gets("invalid_argument", "GET /v1/auth/check?subject=ann&rule=read%20*", "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn likely_mistakes_in_roles_are_named() {
    let (_running, admin) = closed().await;
    let rules =
        ["read kv/app/", "read sessions/ci", "read kv/app/*", "read sessions/token:ci", "read sessions/*"];
    let role = admin.may("PUT /v1/auth/roles/r", &json!({"allow": rules}).to_string()).await;
    let [star, owner] = &role["warnings"].as_array().unwrap()[..] else { panic!("{role}") };
    assert!(star.as_str().unwrap().contains("`read kv/app/*`"), "{star}");
    assert!(owner.as_str().unwrap().contains("`read sessions/ci` matches no user or token"), "{owner}");

    admin.token("ci", json!({"roles": ["r"]})).await.lacks("read kv/*", "GET /v1/kv", "").await;
    admin.may("PUT /v1/auth/users/ann", r#"{"roles":["r"]}"#).await;
    let removed = admin.may("DELETE /v1/auth/roles/r", "").await;
    assert_eq!(removed["removed_from"], json!(["user:ann", "token:ci"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn password_length_and_login_lifetime_are_settings_and_logins_are_listed() {
    let (running, admin) = closed_with(|config| {
        (config.min_password_length, config.login_ttl) = (4, "30m".parse().unwrap());
    })
    .await;
    admin.gets("invalid_argument", "PUT /v1/auth/users/ann", r#"{"password":"äöü"}"#).await;
    admin.may("PUT /v1/auth/users/ann", r#"{"password":"four"}"#).await;
    let login = Who::nobody(&running).may("POST /v1/auth/login", r#"{"user":"ann","password":"four"}"#).await;
    assert_eq!(login["valid_for"], "30m");
    let me = admin.bearing(login["token"].as_str().unwrap()).may("GET /v1/auth/me", "").await;
    let logins = admin.may("GET /v1/auth/users/ann/logins", "").await["items"].take();
    assert_eq!(logins.as_array().unwrap().len(), 1);
    assert!(me["expires"].is_string() && logins[0]["expires"] == me["expires"], "{logins} {me}");
}
