//! A waiter that loses its credentials or a permission loses its position, even while it has no open request.

use coracle_test_support::wait;
use serde_json::{Value, json};

use super::identity::basic;
use super::{TestPrincipal, start_with_auth};
use crate::support::server::start;

/// Each request leaves a position behind a 202. `S` is the session.
const WAITS: &[(&str, &str)] = &[
    ("POST /v1/locks/a.lock/acquire?session=S", ""),
    ("POST /v1/locks?session=S", r#"{"items":[{"name":"a.free"},{"name":"a.set"}]}"#),
    ("POST /v1/semaphores/a.permits/acquire?limit=1&session=S", ""),
    ("POST /v1/elections/a.leader/campaign?session=S", "revoked"),
    ("POST /v1/barriers/a.meeting/enter?id=revoked&session=S", ""),
];

async fn keep(who: &TestPrincipal, line: &str, body: &str) {
    let answer = who.call(&format!("{line}&keep=true&wait=1ms"), body).await;
    assert_eq!(answer.status, 202, "{line}: {}", answer.text());
}

/// `waiter` holds one lock and waits everywhere, ahead of `holder`'s second session. `revoke` returns an administrator.
async fn is_passed_over(
    holder: &TestPrincipal,
    waiter: &TestPrincipal,
    revoke: impl AsyncFnOnce() -> TestPrincipal,
) {
    let held = holder.session("ttl=1h").await;
    let next = holder.session("ttl=1h").await;
    let revoked = waiter.session("ttl=1h").await;
    holder.expect_ok("PUT /v1/barriers/a.meeting", r#"{"kind":"double","parties":3}"#).await;
    for target in [
        "locks/a.lock/acquire?",
        "locks/a.set/acquire?",
        "semaphores/a.permits/acquire?limit=1&",
        "elections/a.leader/campaign?",
    ] {
        holder.expect_ok(&format!("POST /v1/{target}session={held}"), "").await;
    }
    waiter.expect_ok(&format!("POST /v1/locks/a.kept/acquire?session={revoked}"), "").await;
    for (line, body) in WAITS {
        keep(waiter, &line.replace("=S", &format!("={revoked}")), body).await;
    }
    for (line, body) in WAITS {
        let line = line.replace("=S", &format!("={next}")).replace("revoked", "next");
        keep(holder, &line, &body.replace("revoked", "next")).await;
    }

    let admin = revoke().await;
    admin.expect_ok(&format!("DELETE /v1/sessions/{held}"), "").await;
    for object in
        ["locks/a.lock", "locks/a.free", "locks/a.set", "semaphores/a.permits", "elections/a.leader"]
    {
        let state_json = admin.expect_ok(&format!("GET /v1/{object}"), "").await.to_string();
        assert!(state_json.contains(&next), "{object}: {state_json}");
        assert!(!state_json.contains(&revoked), "{object}: {state_json}");
    }
    keep(&admin, "POST /v1/barriers/a.meeting/enter?id=third&ttl=1h", "").await;
    assert_eq!(admin.expect_ok("GET /v1/locks/a.kept", "").await["holders"][0]["session"], *revoked);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_waiter_is_never_granted_anything() {
    let rules = r#"{"allow":["read */a.*"]}"#;
    for (credential, line, body) in [
        ("token", "DELETE /v1/auth/tokens/team", ""),
        ("token", "PUT /v1/auth/tokens/team", r#"{"roles":["team"]}"#),
        ("token", "PUT /v1/auth/roles/team", rules),
        ("token", "DELETE /v1/auth/roles/team", ""),
        ("user token", "DELETE /v1/auth/tokens/of-ann", ""),
        ("user token", "PUT /v1/auth/users/ann", r#"{"roles":[]}"#),
        ("user token", "DELETE /v1/auth/users/ann", ""),
        ("password", "PUT /v1/auth/users/ann", r#"{"password":"the second one"}"#),
        ("login", "POST /v1/auth/logout", ""),
    ] {
        let (_running, admin) = start_with_auth().await;
        let team = admin.token_with_rules("team", &["admin */a.*"]).await;
        let password = matches!(credential, "password" | "login").then_some("the first one");
        admin
            .expect_ok(
                "PUT /v1/auth/users/ann",
                &json!({"roles": ["team"], "password": password}).to_string(),
            )
            .await;
        let waiter = match credential {
            "token" => team,
            "user token" => admin.token("of-ann", json!({"user": "ann"})).await,
            "password" => basic(&admin, "ann", "the first one"),
            _ => {
                let login = admin
                    .expect_ok("POST /v1/auth/login", r#"{"user":"ann","password":"the first one"}"#)
                    .await;
                admin.with_bearer(login["token"].as_str().unwrap())
            }
        };
        let revoke = async || {
            if body.contains("team") {
                admin.expect_ok("DELETE /v1/auth/tokens/team", "").await;
            }
            if credential == "login" { &waiter } else { &admin }.expect_ok(line, body).await;
            admin.clone()
        };
        println!("{credential}: {line}");
        is_passed_over(&admin, &waiter, revoke).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn enabling_authentication_removes_only_anonymous_waiters() {
    let server = start(|_| {}).await;
    let nobody = TestPrincipal::anonymous(&server);
    let team = nobody.token_with_rules("team", &["admin */a.*"]).await;
    nobody.expect_ok("PUT /v1/barriers/a.other", r#"{"kind":"double","parties":2}"#).await;
    keep(&nobody, "POST /v1/barriers/a.other/enter?id=without-session", "").await;
    is_passed_over(&team, &nobody, async || nobody.enable_auth().await).await;
    keep(&team, "POST /v1/barriers/a.other/enter?id=second", "").await;
}

async fn sessions(admin: &TestPrincipal, lock: &str, list: &str) -> Vec<Value> {
    let state_json = admin.expect_ok(&format!("GET /v1/locks/{lock}"), "").await;
    state_json[list].as_array().unwrap().iter().map(|it| it["session"].clone()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn waiters_behind_a_revoked_set_of_locks_proceed_at_once() {
    let (_running, admin) = start_with_auth().await;
    let team = admin.token_with_rules("team", &["write locks/*"]).await;
    let revoked = team.session("ttl=1h").await;
    let next = admin.session("ttl=1h").await;
    for lock in ["busy", "other"] {
        admin.expect_ok(&format!("POST /v1/locks/{lock}/acquire?ttl=1h"), "").await;
    }
    keep(
        &team,
        &format!("POST /v1/locks?session={revoked}"),
        r#"{"items":[{"name":"busy"},{"name":"free"}]}"#,
    )
    .await;
    keep(&team, &format!("POST /v1/locks/other/acquire?session={revoked}"), "").await;
    keep(&admin, &format!("POST /v1/locks/free/acquire?session={next}"), "").await;
    admin.allow("team", &["write locks/free", "write locks/other"]).await;
    assert_eq!(sessions(&admin, "free", "holders").await, [json!(next)]);
    assert_eq!(sessions(&admin, "other", "waiters").await, [json!(revoked)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_position_follows_the_latest_request_and_can_be_requested_again() {
    let (_running, admin) = start_with_auth().await;
    admin.allow("team", &["write locks/*"]).await;
    admin.expect_ok("PUT /v1/auth/users/ann", r#"{"roles":["team"]}"#).await;
    let token = async |name| admin.token(name, json!({"user": "ann"})).await;
    let first = token("first").await;
    let second = token("second").await;
    let third = token("third").await;
    let id = first.session("ttl=1h").await;
    let line = format!("POST /v1/locks/busy/acquire?session={id}&claim=c");
    admin.expect_ok("POST /v1/locks/busy/acquire?ttl=1h", "").await;
    keep(&first, &line, "").await;
    keep(&second, &line, "").await;
    admin.expect_ok("DELETE /v1/auth/tokens/first", "").await;
    assert_eq!(sessions(&admin, "busy", "waiters").await, [json!(id)]);
    admin.expect_ok("DELETE /v1/auth/tokens/second", "").await;
    assert!(sessions(&admin, "busy", "waiters").await.is_empty());
    keep(&third, &line, "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_position_ends_when_its_token_expires() {
    let (_running, admin) = start_with_auth().await;
    admin.expect_ok("POST /v1/locks/busy/acquire?ttl=1h", "").await;
    // On a loaded machine a token may expire before it is used.
    for ttl in [1, 4, 16] {
        let short =
            admin.token(&ttl.to_string(), json!({"roles": ["admin"], "ttl": format!("{ttl}s")})).await;
        if short.call("POST /v1/locks/busy/acquire?ttl=1h&keep=true&wait=1ms", "").await.status == 202 {
            let is_gone = async || sessions(&admin, "busy", "waiters").await.is_empty();
            return wait::until("the waiter is removed", is_gone).await;
        }
    }
    panic!("no token was used in time");
}
