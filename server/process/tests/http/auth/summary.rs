//! Tests that the summary needs `read cluster`, and names only what the caller may read.

use coracle_test_support::wait;
use serde_json::{Value, json};

use super::{TestPrincipal, start_with_auth};
use crate::summary::{find, object_items};
use crate::support::client::Client;

/// Makes `a.open` and `b.hidden` wait for each other's holders, up to the request that would complete the deadlock.
async fn deadlock(admin: &TestPrincipal) -> Client {
    let first = admin.session("ttl=1h").await;
    let second = admin.session("ttl=1h").await;
    admin.expect_ok(&format!("POST /v1/locks/a.open/acquire?session={first}"), "").await;
    admin.expect_ok(&format!("POST /v1/locks/b.hidden/acquire?session={second}"), "").await;
    let wait = format!("POST /v1/locks/b.hidden/acquire?session={first}&owner=hidden-owner&wait=5m");
    let waiting = admin.send(&wait, &[], "").await;
    admin.until_parked(1).await;
    let closing = format!("POST /v1/locks/a.open/acquire?session={second}&owner=ci-9&wait=1m");
    admin.expect_error("would_deadlock", &closing, "").await;
    waiting
}

async fn counted_summary(who: &TestPrincipal) -> Value {
    let is_counted = async || who.expect_ok("GET /v1/summary", "").await["counted_at"].is_string();
    wait::until("all objects are counted", is_counted).await;
    who.expect_ok("GET /v1/summary", "").await
}

#[tokio::test]
async fn names_are_hidden_but_counted() {
    let (_running, admin) = start_with_auth().await;
    let _waiting = deadlock(&admin).await;
    for service in ["a.web", "b.hidden"] {
        admin.expect_ok(&format!("PUT /v1/services/{service}"), "{}").await;
    }
    admin.token("hidden-token", json!({ "roles": ["admin"], "ttl": "1h" })).await;
    let team = admin.token_with_rules("team", &["admin */a.*"]).await;
    team.expect_denied("read cluster", "GET /v1/summary", "").await;
    admin.allow("team", &["admin */a.*", "read cluster"]).await;

    // The administrator reads first, so that the team gets the shared results of that request.
    let all = counted_summary(&admin).await;
    assert_eq!(
        object_items(&all),
        ["critical no_healthy_instance services/a.web", "critical no_healthy_instance services/b.hidden",]
    );
    assert_eq!(all["deadlocks"][0]["locks"], json!(["a.open", "b.hidden"]));
    assert_eq!(all["token_expiry"]["name"], "hidden-token");

    for (missing, query) in [("read services/*", ""), ("read services/b.hidden", "&name=b.hidden")] {
        team.expect_denied(missing, &format!("GET /v1/attention?family=services{query}"), "").await;
    }
    for query in ["prefix=a.", "name=a.web"] {
        let problems = team.expect_ok(&format!("GET /v1/attention?family=services&{query}"), "").await;
        assert_eq!((&problems["items"][0]["name"], &problems["total"]), (&json!("a.web"), &json!(1)));
    }
    assert_eq!(team.expect_ok("GET /v1/attention?family=sessions", "").await["scanned"], 0);

    let mut stream = team.stream("GET /v1/summary?watch=true").await;
    for some in [counted_summary(&team).await, stream.frame().await["summary"].take()] {
        assert!(!some.to_string().contains("hidden"), "{some:#}");
        assert_eq!(
            object_items(&some),
            ["critical no_healthy_instance services/a.web", "critical objects services/"]
        );
        assert_eq!(find(&some["counts"], "family", "services")["attention"], 2);
        assert_eq!(some["deadlocks"][0]["locks"], json!(["a.open"]));
        assert!(some["token_expiry"].is_null());
        assert!(!some.to_string().contains("ls --attention"), "that command would be denied");
    }

    admin.allow("team", &["admin */a.*"]).await;
    let mut last = stream.frame().await;
    while last["type"] == "summary" {
        last = stream.frame().await;
    }
    assert_eq!(last["problem"]["missing"], "read cluster");
}

#[tokio::test]
async fn a_dead_letter_queue_does_not_reveal_whether_its_origin_exists() {
    let (_running, admin) = start_with_auth().await;
    admin.expect_ok("PUT /v1/queues/kept", "{}").await;
    let team =
        admin.token_with_rules("team", &["read queues/kept.*", "read queues/gone.*", "read cluster"]).await;
    for origin in ["kept", "gone"] {
        admin.expect_ok(&format!("POST /v1/queues/{origin}.dead/messages"), "x").await;
    }
    for origin in ["kept", "gone"] {
        let page = team.expect_ok(&format!("GET /v1/queues?prefix={origin}.&attention=true"), "").await;
        assert_eq!(page["items"][0]["name"], format!("{origin}.dead"));
    }
    assert_eq!(object_items(&counted_summary(&team).await), ["warning objects queues/"]);
}
