//! Tests that a request for a claim writes nothing while it merely continues from a kept position.

use serde_json::{Value, json};

use crate::auth::{TestPrincipal, start_with_auth};

/// Each request has to wait once [`occupy`] has run. `S` is the session.
const WAITS: &[(&str, &str)] = &[
    ("POST /v1/locks/lock/acquire?session=S", ""),
    ("POST /v1/locks?session=S", r#"{"items":[{"name":"one"},{"name":"two"}]}"#),
    ("POST /v1/semaphores/permits/acquire?limit=1&session=S", ""),
    ("POST /v1/elections/leader/campaign?session=S", "value"),
    ("POST /v1/barriers/double/enter?session=S", ""),
    ("POST /v1/barriers/cyclic/enter?session=S&generation=G", ""),
];

/// Returns the session that holds everything, and the cyclic barrier's generation.
async fn occupy(admin: &TestPrincipal) -> (String, String) {
    let holder = admin.session("ttl=1h").await;
    for target in [
        "locks/lock/acquire?",
        "locks/one/acquire?",
        "semaphores/permits/acquire?limit=1&",
        "elections/leader/campaign?",
    ] {
        admin.expect_ok(&format!("POST /v1/{target}session={holder}"), "").await;
    }
    admin.expect_ok("PUT /v1/barriers/double", r#"{"kind":"double","parties":30}"#).await;
    let cyclic = admin.expect_ok("PUT /v1/barriers/cyclic", r#"{"kind":"cyclic","parties":30}"#).await;
    (holder, cyclic["generation"].to_string())
}

/// Sends a request that keeps its position. Returns that, and whether the request entered the log.
async fn keep(who: &TestPrincipal, line: &str, body: &str, key: &str) -> (Value, bool) {
    let kept = who.call(&format!("{line}&keep=true&wait=1ms&idempotency_key={key}"), body).await;
    assert_eq!(kept.status, 202, "{line}: {}", kept.text());
    // A log entry uses up the idempotency key, even if it changes nothing.
    let put = who.call(&format!("PUT /v1/kv/{key}?idempotency_key={key}"), "x").await;
    (kept.json()["position"].clone(), put.status != 201)
}

#[tokio::test(flavor = "multi_thread")]
async fn continued_waits_write_nothing_and_keep_their_order() {
    for waiters in [2, 20] {
        let (_running, admin) = start_with_auth().await;
        let (_, generation) = occupy(&admin).await;
        let mut sessions = Vec::new();
        for _ in 0..waiters {
            sessions.push(admin.session("ttl=1h").await);
        }
        for (round, must_write) in [("first", true), ("second", false)] {
            for (arrival, session) in sessions.iter().enumerate() {
                for (kind, (line, body)) in WAITS.iter().enumerate() {
                    let line =
                        line.replace("=S", &format!("={session}")).replace("=G", &format!("={generation}"));
                    let key = format!("{round}-{arrival}-{kind}");
                    let kept = keep(&admin, &format!("{line}&claim=mine"), body, &key).await;
                    assert_eq!(kept, (json!(arrival + 1), must_write), "{round} {line}");
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_needs_a_stored_reply_still_writes() {
    let (_running, admin) = start_with_auth().await;
    occupy(&admin).await;
    for (case, line) in
        ["POST /v1/locks/lock/acquire?session=S", "POST /v1/barriers/cyclic/enter?session=S&claim=mine"]
            .into_iter()
            .enumerate()
    {
        let line = line.replace("=S", &format!("={}", admin.session("ttl=1h").await));
        for round in 0..2 {
            assert!(keep(&admin, &line, "", &format!("{case}-{round}")).await.1, "{line}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_continued_wait_is_granted_and_its_retry_gets_the_same_grant() {
    let (_running, admin) = start_with_auth().await;
    let (holder, _) = occupy(&admin).await;
    let line = format!("POST /v1/locks/lock/acquire?claim=mine&session={}", admin.session("ttl=1h").await);
    keep(&admin, &line, "", "first").await;
    let line = format!("{line}&keep=true&wait=1m&idempotency_key=second");
    let (granted, ()) = tokio::join!(admin.expect_ok(&line, ""), async {
        admin.until_parked(1).await;
        admin.expect_ok(&format!("DELETE /v1/sessions/{holder}"), "").await;
    });
    assert!(granted["token"].is_u64(), "{granted}");
    assert_eq!(admin.expect_ok(&line, "").await["token"], granted["token"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_position_follows_the_token_of_its_latest_request() {
    let (_running, admin) = start_with_auth().await;
    occupy(&admin).await;
    admin.allow("team", &["admin */*"]).await;
    admin.expect_ok("PUT /v1/auth/users/ann", r#"{"roles":["team"]}"#).await;
    let old = admin.token("old", json!({ "user": "ann" })).await;
    let new = admin.token("new", json!({ "user": "ann" })).await;
    let line = format!("POST /v1/locks/lock/acquire?claim=mine&session={}", old.session("ttl=1h").await);
    keep(&old, &line, "", "first").await;
    assert_eq!(keep(&new, &line, "", "second").await, (json!(1), true));
    admin.expect_ok("DELETE /v1/auth/tokens/old", "").await;
    assert_eq!(keep(&new, &line, "", "third").await, (json!(1), false));

    let other = admin.token_with_rules("other", &["read,write locks/*"]).await;
    other.expect_error("session_expired", &format!("{line}&keep=true&wait=1ms"), "").await;
}
