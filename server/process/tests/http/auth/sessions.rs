//! Tests of session ownership.

use coracle_test_support::wait;
use serde_json::json;

use super::{TestPrincipal, start_with_auth};
use crate::support::server::start;

const NONE: &str = "7000000000000001";

#[tokio::test(flavor = "multi_thread")]
async fn another_principals_session_appears_expired() {
    let (_running, admin) = start_with_auth().await;
    let ann = admin.token_with_rules("ann", &["admin */a.*"]).await;
    let bob = admin.token_with_rules("bob", &["admin */a.*"]).await;
    let living = ann.session("ttl=1h").await;
    let ended = ann.session("ttl=1h").await;
    ann.expect_ok(&format!("DELETE /v1/sessions/{ended}"), "").await;
    ann.expect_ok(&format!("POST /v1/locks/a.x/acquire?session={living}"), "").await;
    for (line, body) in [
        ("GET /v1/sessions/ID", ""),
        ("GET /v1/sessions/ID?watch=true", ""),
        ("GET /v1/sessions/ID?wait=1m", ""),
        ("DELETE /v1/sessions/ID", ""),
        ("POST /v1/sessions/ID/renew", ""),
        ("POST /v1/sessions/ID/renew", r#"{"progress":{"percent":1}}"#),
        ("POST /v1/sessions/ID/hold", ""),
        ("PUT /v1/kv/a.x?session=ID", ""),
        ("POST /v1/locks/a.y/acquire?session=ID", ""),
        ("POST /v1/locks/a.x/renew?session=ID", ""),
        ("POST /v1/queues/a.x/receive?session=ID", ""),
        ("GET /v1/queues/a.x/receipts?session=ID", ""),
        ("GET /v1/topics/a.x/subscriptions/s/receipts?session=ID", ""),
        ("PUT /v1/groups/a.x/members/m?session=ID", ""),
        ("POST /v1/txn", r#"{"if":[{"session":"ID"}]}"#),
    ] {
        let mut answers = Vec::new();
        for id in [NONE, &living, &ended] {
            let answer = bob.call(&line.replace("ID", id), &body.replace("ID", id)).await;
            answers.push((answer.status, answer.code(), answer.json()["succeeded"].clone()));
        }
        assert!(answers.iter().all(|it| *it == answers[0]), "{line}: {answers:?}");
    }
    for verb in ["release?", "release?claim=c&", "transfer?to=7000000000000002&"] {
        bob.expect_error("session_expired", &format!("POST /v1/locks/a.x/{verb}session={living}"), "").await;
    }
    assert_eq!(bob.expect_ok("GET /v1/sessions", "").await["items"], json!([]));
    assert_eq!(ann.expect_ok("GET /v1/sessions", "").await["items"][0]["holds"][0]["name"], "a.x");
    ann.expect_error("session_expired", &format!("GET /v1/sessions/{ended}"), "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_rule_does_not_extend_other_permissions() {
    let (_running, admin) = start_with_auth().await;
    let ann = admin.token_with_rules("ann", &["write locks/*"]).await;
    let bob = admin.token_with_rules("bob", &["write,break sessions/token:ann", "write locks/a.*"]).await;
    let id = ann.session("ttl=1h").await;
    let own = bob.session("ttl=1h").await;
    ann.expect_ok(&format!("POST /v1/locks/a.x/acquire?session={id}"), "").await;
    bob.expect_ok(&format!("GET /v1/sessions/{id}"), "").await;
    bob.expect_ok(&format!("POST /v1/sessions/{id}/renew"), "").await;

    ann.expect_ok(&format!("POST /v1/locks/PLANTED/acquire?session={id}"), "").await;
    ann.expect_error(
        "session_expired",
        &format!("POST /v1/locks/PLANTED/transfer?session={id}&to={own}"),
        "",
    )
    .await;
    bob.expect_error("session_not_found", &format!("GET /v1/sessions/{id}"), "").await;
    bob.expect_error("session_expired", &format!("POST /v1/sessions/{id}/renew"), "").await;
    let released = bob.expect_ok(&format!("DELETE /v1/sessions/{id}"), "").await["released"].to_string();
    assert!(released.contains("a.x"), "{released}");
    assert!(!released.contains("PLANTED"), "{released}");
}

#[tokio::test(flavor = "multi_thread")]
async fn holds_from_before_authentication_continue_for_permitted_clients() {
    let server = start(|_| {}).await;
    let nobody = TestPrincipal::anonymous(&server);
    let id = nobody.session("ttl=1h").await;
    nobody.expect_ok(&format!("POST /v1/locks/a.x/acquire?session={id}"), "").await;
    let admin = nobody.enable_auth().await;
    let ann = admin.token_with_rules("ann", &["write locks/a.*"]).await;
    let bob = admin.token_with_rules("bob", &["write locks/b.*"]).await;
    bob.expect_error("session_expired", &format!("POST /v1/sessions/{id}/renew"), "").await;
    bob.expect_error("session_not_found", &format!("DELETE /v1/sessions/{id}"), "").await;
    ann.expect_ok(&format!("POST /v1/sessions/{id}/renew"), "").await;
    ann.expect_ok(&format!("POST /v1/locks/a.x/release?session={id}"), "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_on_another_session_does_not_reveal_its_holds() {
    let (_running, admin) = start_with_auth().await;
    let ann = admin.token_with_rules("ann", &["write locks/*"]).await;
    let monitor = admin.token_with_rules("monitor", &["write sessions/*"]).await;
    let id = ann.session("ttl=1h").await;
    monitor
        .expect_error("session_expired", &format!("POST /v1/sessions/{id}/hold?on_disconnect=expire"), "")
        .await;
    let mut wait = monitor.send(&format!("GET /v1/sessions/{id}?wait=10m"), &[], "").await;
    admin.until_parked(1).await;
    ann.expect_ok(&format!("POST /v1/locks/PLANTED/acquire?session={id}"), "").await;
    assert_eq!(wait.response(false).await.code(), "session_not_found");
    admin.expect_ok("DELETE /v1/locks/PLANTED", "").await;
    for (who, is_visible) in [(ann, true), (monitor, false)] {
        let renewed = who.expect_ok(&format!("POST /v1/sessions/{id}/renew"), "").await;
        assert_eq!(renewed.to_string().contains("PLANTED"), is_visible, "{renewed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_session_from_before_authentication_is_hidden_until_its_client_renews_it() {
    let server = start(|_| {}).await;
    let nobody = TestPrincipal::anonymous(&server);
    let id = nobody.session("ttl=1h").await;
    let admin = nobody.enable_auth().await;
    let ann = admin.token_with_rules("ann", &["write locks/a.*"]).await;
    let bob = admin.token_with_rules("bob", &["write locks/b.*"]).await;
    let is_hidden_from_bob = async || {
        assert_eq!(bob.expect_ok("GET /v1/sessions", "").await["items"], json!([]));
        bob.expect_error("session_not_found", &format!("GET /v1/sessions/{id}"), "").await;
        bob.expect_error("session_not_found", &format!("DELETE /v1/sessions/{id}"), "").await;
    };
    is_hidden_from_bob().await;
    // An administrator's renewal does not make it the owner.
    admin.expect_ok(&format!("POST /v1/sessions/{id}/renew"), r#"{"progress":{"percent":1}}"#).await;
    wait::until("the session has an owner", async || {
        ann.expect_ok(&format!("POST /v1/sessions/{id}/renew"), "").await;
        ann.call(&format!("GET /v1/sessions/{id}"), "").await.status == 200
    })
    .await;
    is_hidden_from_bob().await;
    bob.expect_error("session_expired", &format!("POST /v1/locks/b.x/acquire?session={id}"), "").await;
    bob.expect_error("session_expired", &format!("POST /v1/sessions/{id}/renew"), "").await;
    ann.expect_ok(&format!("DELETE /v1/sessions/{id}"), "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn filters_and_counts_reveal_nothing_of_another_team() {
    let (_running, admin) = start_with_auth().await;
    let ann = admin.token_with_rules("ann", &["write locks/a.*"]).await;
    let bob = admin.token_with_rules("bob", &["write locks/b.*"]).await;
    let own = ann.session("ttl=1h&name=worker").await;
    ann.expect_ok(&format!("POST /v1/locks/a.x/acquire?session={own}"), "").await;
    for number in 0..8 {
        let id = bob.session("ttl=1h&name=worker").await;
        bob.expect_ok(&format!("POST /v1/locks/b.{number}/acquire?session={id}"), "").await;
    }
    for list in ["sessions?contains=worker", "locks?prefix=a.&contains=."] {
        let page = ann.expect_ok(&format!("GET /v1/{list}&limit=1"), "").await;
        assert_eq!((&page["scanned"], &page["next_cursor"]), (&json!(1), &json!(null)), "{list}");
        let counted = ann.expect_ok(&format!("GET /v1/{list}&count_only=true"), "").await;
        assert_eq!((&counted["count"], &counted["scanned"]), (&json!(1), &json!(1)), "{list}");
    }
    assert_eq!(ann.call("GET /v1/locks?count_only=true", "").await.status, 403);
    assert_eq!(admin.expect_ok("GET /v1/sessions?count_only=true", "").await["count"], 9);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hold_is_transferred_only_to_a_session_whose_owner_may_hold_it() {
    let (_running, admin) = start_with_auth().await;
    let ann = admin.token_with_rules("ann", &["read,write locks/*"]).await;
    let bob = admin.token_with_rules("bob", &["read locks/*"]).await;
    let from = ann.session("ttl=1h").await;
    let to = bob.session("ttl=1h").await;
    ann.expect_ok(&format!("POST /v1/locks/x/acquire?session={from}"), "").await;
    let transfer = format!("POST /v1/locks/x/transfer?session={from}&to={to}");
    ann.expect_error("session_expired", &transfer, "").await;
    admin.allow("bob", &["read,write locks/*"]).await;
    ann.expect_ok(&transfer, "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_of_several_renewals_has_its_own_access_check() {
    let (_running, admin) = start_with_auth().await;
    let ann = admin.token_with_rules("ann", &["admin */a.*"]).await;
    let bob = admin.token_with_rules("bob", &["admin */b.*"]).await;
    ann.expect_ok("PUT /v1/services/a.web/instances/i?ttl=1h", r#"{"address":"h"}"#).await;
    bob.expect_ok("PUT /v1/services/b.web/instances/i?ttl=1h", r#"{"address":"h"}"#).await;

    let body = json!({
        "sessions": [{ "id": ann.session("ttl=1h").await }, { "id": bob.session("ttl=1h").await }],
        "instances": [{ "service": "a.web", "id": "i" }, { "service": "b.web", "id": "i" }],
    });
    let results = bob.expect_ok("POST /v1/renewals", &body.to_string()).await;
    assert_eq!(results["sessions"][0]["body"]["code"], "session_expired");
    assert_eq!(results["sessions"][1]["status"], 200);
    assert_eq!(results["instances"][0]["body"]["code"], "permission_denied");
    assert_eq!(results["instances"][1]["status"], 200);
}
