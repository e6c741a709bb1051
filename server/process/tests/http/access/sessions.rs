//! Tests of session ownership.

use serde_json::json;

use super::{Who, closed};
use crate::server::start;

const NONE: &str = "7000000000000001";

#[tokio::test(flavor = "multi_thread")]
async fn the_session_of_another_is_as_one_that_has_ended() {
    let (_running, admin) = closed().await;
    let (ann, bob) = (admin.with("ann", &["admin */a.*"]).await, admin.with("bob", &["admin */a.*"]).await);
    let (living, ended) = (ann.session("ttl=1h").await, ann.session("ttl=1h").await);
    ann.may(&format!("DELETE /v1/sessions/{ended}"), "").await;
    ann.may(&format!("POST /v1/locks/a.x/acquire?session={living}"), "").await;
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
        bob.gets("session_expired", &format!("POST /v1/locks/a.x/{verb}session={living}"), "").await;
    }
    assert_eq!(bob.may("GET /v1/sessions", "").await["items"], json!([]));
    assert_eq!(ann.may("GET /v1/sessions", "").await["items"][0]["holds"][0]["name"], "a.x");
    ann.gets("session_expired", &format!("GET /v1/sessions/{ended}"), "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_on_sessions_reaches_no_further_than_the_others() {
    let (_running, admin) = closed().await;
    let ann = admin.with("ann", &["write locks/*"]).await;
    let bob = admin.with("bob", &["write,break sessions/token:ann", "write locks/a.*"]).await;
    let (id, own) = (ann.session("ttl=1h").await, bob.session("ttl=1h").await);
    ann.may(&format!("POST /v1/locks/a.x/acquire?session={id}"), "").await;
    bob.may(&format!("GET /v1/sessions/{id}"), "").await;
    bob.may(&format!("POST /v1/sessions/{id}/renew"), "").await;

    ann.may(&format!("POST /v1/locks/PLANTED/acquire?session={id}"), "").await;
    ann.gets("session_expired", &format!("POST /v1/locks/PLANTED/transfer?session={id}&to={own}"), "").await;
    bob.gets("session_not_found", &format!("GET /v1/sessions/{id}"), "").await;
    bob.gets("session_expired", &format!("POST /v1/sessions/{id}/renew"), "").await;
    let released = bob.may(&format!("DELETE /v1/sessions/{id}"), "").await["released"].to_string();
    assert!(released.contains("a.x") && !released.contains("PLANTED"), "{released}");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_held_while_the_cluster_was_open_goes_on_with_who_may_hold_it() {
    let running = start(|_| {}).await;
    let nobody = Who::nobody(&running);
    let id = nobody.session("ttl=1h").await;
    nobody.may(&format!("POST /v1/locks/a.x/acquire?session={id}"), "").await;
    let admin = nobody.close().await;
    let (ann, bob) =
        (admin.with("ann", &["write locks/a.*"]).await, admin.with("bob", &["write locks/b.*"]).await);
    bob.gets("session_expired", &format!("POST /v1/sessions/{id}/renew"), "").await;
    bob.gets("session_not_found", &format!("DELETE /v1/sessions/{id}"), "").await;
    ann.may(&format!("POST /v1/sessions/{id}/renew"), "").await;
    ann.may(&format!("POST /v1/locks/a.x/release?session={id}"), "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_waits_for_the_session_of_another_is_not_told_what_that_takes_or_loses() {
    let (_running, admin) = closed().await;
    let (ann, monitor) =
        (admin.with("ann", &["write locks/*"]).await, admin.with("monitor", &["write sessions/*"]).await);
    let id = ann.session("ttl=1h").await;
    monitor.gets("session_expired", &format!("POST /v1/sessions/{id}/hold?on_disconnect=expire"), "").await;
    let mut wait = monitor.send(&format!("GET /v1/sessions/{id}?wait=10m"), &[], "").await;
    admin.until_parked(1).await;
    ann.may(&format!("POST /v1/locks/PLANTED/acquire?session={id}"), "").await;
    assert_eq!(wait.answer(false).await.code(), "session_not_found");
    admin.may("DELETE /v1/locks/PLANTED", "").await;
    for (who, is_told) in [(ann, true), (monitor, false)] {
        let renewed = who.may(&format!("POST /v1/sessions/{id}/renew"), "").await;
        assert_eq!(renewed.to_string().contains("PLANTED"), is_told, "{renewed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_session_from_before_authentication_is_hidden_until_its_client_renews_it() {
    let running = start(|_| {}).await;
    let nobody = Who::nobody(&running);
    let id = nobody.session("ttl=1h").await;
    let admin = nobody.close().await;
    let (ann, bob) =
        (admin.with("ann", &["write locks/a.*"]).await, admin.with("bob", &["write locks/b.*"]).await);
    let is_hidden_from_bob = async || {
        assert_eq!(bob.may("GET /v1/sessions", "").await["items"], json!([]));
        bob.gets("session_not_found", &format!("GET /v1/sessions/{id}"), "").await;
        bob.gets("session_not_found", &format!("DELETE /v1/sessions/{id}"), "").await;
    };
    is_hidden_from_bob().await;
    // An administrator's renewal does not make it the owner.
    admin.may(&format!("POST /v1/sessions/{id}/renew"), r#"{"progress":{"percent":1}}"#).await;
    super::eventually("the session has an owner", async || {
        ann.may(&format!("POST /v1/sessions/{id}/renew"), "").await;
        ann.call(&format!("GET /v1/sessions/{id}"), "").await.status == 200
    })
    .await;
    is_hidden_from_bob().await;
    bob.gets("session_expired", &format!("POST /v1/locks/b.x/acquire?session={id}"), "").await;
    bob.gets("session_expired", &format!("POST /v1/sessions/{id}/renew"), "").await;
    ann.may(&format!("DELETE /v1/sessions/{id}"), "").await;
}
