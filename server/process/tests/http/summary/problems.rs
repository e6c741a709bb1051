//! Tests the rules for problems. Each test also checks that the summary, the lists and the metrics agree on them.

use std::time::Duration;

use serde_json::Value;
use tokio::time::sleep;

use super::{find, object_items, read, wait_for_summary};
use crate::reads::attention::{fail_one, run};
use crate::support::client::Client;
use crate::support::pages::{pages, texts};
use crate::support::server::{TestServer, start, start_in_real_time};

/// `--attention-after`, which is short so that the stepped clock passes it quickly.
pub(super) const ATTENTION_AFTER: Duration = Duration::from_secs(4);
const WAIT: &str = "ttl=1h&wait=1ms&keep=true";

pub(super) async fn start_impatient() -> TestServer {
    start(|config| config.attention_after = ATTENTION_AFTER.into()).await
}

/// Checks the problems of a resource type, given as `KIND NAME` in the order of their rank, and returns them.
pub(super) async fn expect_problems(server: &TestServer, family: &str, expected: &[&str]) -> Value {
    let listed = server.expect(200, "GET", &format!("/v1/attention?family={family}"), "").await.json();
    let items = listed["items"].as_array().unwrap();
    let text = |item: &Value, field: &str| item[field].as_str().unwrap().to_owned();
    let lines: Vec<_> = items.iter().map(|it| format!("{} {}", text(it, "kind"), text(it, "name"))).collect();
    assert_eq!(lines, expected, "{listed:#}");

    let of_family = |summary: &Value| -> Vec<Value> {
        summary["attention"].as_array().unwrap().iter().filter(|it| it["family"] == family).cloned().collect()
    };
    wait_for_summary(server.address, |summary| of_family(summary) == *items).await;
    let selected = texts(&pages(server, &format!("/v1/{family}?attention=true")).await, "items", "name");
    let metrics = Client::connect(server.address).await.get("/metrics").await.text();
    for item in items {
        assert!(selected.contains(&text(item, "name")), "{selected:?}");
        let series = format!("coracle_problems{{family=\"{family}\",kind=\"{}\"}}", text(item, "kind"));
        assert!(metrics.contains(&series), "{series}");
    }
    listed["items"].clone()
}

#[tokio::test]
#[ignore = "slow tier: waits for real deadlines"]
async fn a_busy_cluster_that_makes_progress_has_no_problems() {
    // The rules use log time, which would outrun the stepped clock on a busy machine.
    let server = start_in_real_time(|config| config.attention_after = ATTENTION_AFTER.into()).await;
    // This lock has a waiter but no holder.
    let holder = server.session().await;
    run(
        &server,
        &[r#"PUT locks/once {"min_hold":"1h"}"#, &format!("POST locks/once/acquire?session={holder}")],
    )
    .await;
    run(&server, &[&format!("DELETE sessions/{holder}"), &format!("POST locks/once/acquire?{WAIT}")]).await;
    run(
        &server,
        &[
            r#"PUT queues/long {"visibility":"1s"}"#,
            "POST queues/long/messages x",
            "POST queues/long/receive?visibility=13s",
        ],
    )
    .await;
    sleep(Duration::from_secs(5)).await;
    let mut sessions = Vec::new();
    for _ in 0..5 {
        let session = server.session().await;
        run(&server, &[&format!("POST locks/busy/acquire?session={session}&wait=1ms&keep=true")]).await;
        sessions.push(session);
    }
    run(&server, &[r#"PUT locks/slow {"max_hold":"1h"}"#, "PUT topics/news/subscriptions/s {}"]).await;
    for _ in 0..2 {
        run(
            &server,
            &[&format!("POST locks/slow/acquire?{WAIT}"), &format!("POST elections/e/campaign?{WAIT}")],
        )
        .await;
    }
    for (id, status) in [("a", "passing"), ("b", "maintenance"), ("c", "passing")] {
        let body = format!(r#"{{"address":"10.0.0.7","status":"{status}"}}"#);
        run(&server, &[&format!("PUT services/web/instances/{id}?ttl=1h {body}")]).await;
    }
    let sends = ["POST queues/later/messages?delay=1h x", "POST queues/due/messages?delay=5s x"];
    run(
        &server,
        &[&sends[..], &["POST queues/idle/close", "POST services/web/instances/c/drain?deadline=1h"]]
            .concat(),
    )
    .await;
    // The last waiters have waited for longer than the limit, but the lock keeps changing hands.
    for session in &sessions[..3] {
        sleep(ATTENTION_AFTER / 2).await;
        run(&server, &[&format!("DELETE sessions/{session}")]).await;
    }
    run(&server, &["POST queues/later/messages y", "POST topics/news/messages x"]).await;
    assert_eq!(server.expect(200, "GET", "/v1/queues/due", "").await.json()["ready"], 1);
    let summary = wait_for_summary(server.address, |summary| summary["counted_at"].is_string()).await;
    assert_eq!(object_items(&summary), [""; 0]);
}

#[tokio::test]
#[ignore = "slow tier: waits for real deadlines"]
async fn stuck_queues_are_reported_with_their_causes_and_the_oldest_first() {
    let server = start_impatient().await;
    for queue in ["unread", "paused", "slow", "slow"] {
        run(&server, &[&format!("POST queues/{queue}/messages x")]).await;
        sleep(Duration::from_millis(10)).await;
    }
    run(&server, &["POST queues/paused/close", "POST queues/slow/receive?visibility=1h"]).await;
    run(&server, &[r#"PUT queues/full {"max_length":1}"#, "POST queues/full/messages?delay=1h x"]).await;
    expect_problems(&server, "queues", &["full full"]).await;
    sleep(ATTENTION_AFTER).await;
    expect_problems(&server, "queues", &["full full", "no_consumer unread", "paused paused"]).await;
    sleep(ATTENTION_AFTER * 2).await;
    let expected = ["full full", "no_consumer unread", "paused paused", "backlog slow"];
    let problems = expect_problems(&server, "queues", &expected).await;
    assert_eq!(problems[0]["severity"], "critical", "{problems:#}");
    assert!(problems[1]["since"].is_string(), "{problems:#}");
    let metrics = Client::connect(server.address).await.get("/metrics").await.text();
    assert!(metrics.contains(r#"coracle_named_queue_problem{queue="unread",kind="no_consumer"} 1"#));

    for (query, total) in [("name=paused", 1), ("name=pause", 0), ("prefix=pause", 1)] {
        let found =
            server.expect(200, "GET", &format!("/v1/attention?family=queues&{query}"), "").await.json();
        assert_eq!(found["total"], total, "{query}");
    }
}

#[tokio::test]
#[ignore = "slow tier: waits for real deadlines"]
async fn a_hung_delivery_is_reported_without_any_write_and_can_be_requeued() {
    let server = start_impatient().await;
    let configure = r#"PUT queues/q {"visibility":"1s"}"#;
    run(&server, &[configure, "POST queues/q/messages x", "POST queues/q/receive?ttl=1h"]).await;
    run(&server, &["POST queues/q/messages y"]).await;
    expect_problems(&server, "queues", &[]).await;
    sleep(ATTENTION_AFTER * 4).await;
    expect_problems(&server, "queues", &["hung_delivery q"]).await;

    let listed = server.expect(200, "GET", "/v1/queues/q/messages", "").await.json();
    let path = format!("/v1/queues/q/messages/{}", listed["items"][0]["id"].as_str().unwrap());
    assert!(server.expect(200, "GET", &path, "").await.json()["receipt"].is_null());
    let message = server.expect(200, "GET", &format!("{path}?with_receipt=true"), "").await.json();
    let receipt = message["receipt"].as_str().unwrap();
    run(&server, &[&format!("POST queues/q/nack?count=false&receipt={receipt}")]).await;
    assert_eq!(server.expect(200, "GET", "/v1/queues/q", "").await.json()["ready"], 2);
}

#[tokio::test]
async fn a_deadlock_with_a_semaphore_is_distinguished_from_a_long_wait() {
    let server = start_impatient().await;
    // With one permit, each session holds what the other waits for. With two, a third session can still release one.
    for (name, limit) in [("cycle", 1), ("open", 2)] {
        let first = server.session().await;
        let second = server.session().await;
        let lock = format!("POST locks/{name}/acquire?");
        let semaphore = format!("POST semaphores/{name}/acquire?limit={limit}&");
        if limit == 2 {
            run(&server, &[&format!("{semaphore}ttl=1h")]).await;
        }
        for (claim, session) in
            [(&lock, &first), (&semaphore, &second), (&lock, &second), (&semaphore, &first)]
        {
            run(&server, &[&format!("{claim}session={session}&wait=1ms&keep=true")]).await;
        }
    }
    expect_problems(&server, "locks", &[]).await;
    sleep(ATTENTION_AFTER).await;
    for family in ["locks", "semaphores"] {
        expect_problems(&server, family, &["deadlock cycle", "waiters open"]).await;
    }
}

#[tokio::test]
async fn a_service_is_reported_if_it_cannot_be_picked_or_has_failed_instances() {
    let server = start_impatient().await;
    for (instance, field) in [
        ("weightless/instances/a", r#""weight":0"#),
        ("degraded/instances/a", r#""status":"critical""#),
        ("starting/instances/a", r#""status":"passing""#),
        ("starting/instances/b", r#""status":"critical","unverified":true"#),
        ("degraded/instances/b", r#""status":"passing""#),
    ] {
        run(&server, &[&format!(r#"PUT services/{instance}?ttl=1h {{"address":"10.0.0.7",{field}}}"#)]).await;
    }
    let expected =
        ["no_healthy_instance weightless", "unhealthy_instances degraded", "unhealthy_instances starting"];
    expect_problems(&server, "services", &expected[..2]).await;
    sleep(ATTENTION_AFTER).await;
    expect_problems(&server, "services", &expected).await;
}

#[tokio::test]
async fn a_shared_dead_letter_queue_is_blamed_only_on_the_queue_that_failed() {
    let server = start_impatient().await;
    for queue in ["orders", "innocent"] {
        run(&server, &[&format!(r#"PUT queues/{queue} {{"dead_letter":"failed"}}"#)]).await;
    }
    run(&server, &["POST queues/orders/messages x"]).await;
    fail_one(&server, "queues/orders").await;
    sleep(ATTENTION_AFTER).await;
    let problems = expect_problems(&server, "queues", &["dead_letters orders"]).await;
    assert!(!problems.to_string().contains("redrive"), "{problems}");
}

#[tokio::test]
async fn topics_are_reported_if_they_are_full_unread_or_have_dead_letters() {
    let server = start_impatient().await;
    run(&server, &[r#"PUT topics/full {"max_messages":1,"overflow":"reject"}"#]).await;
    run(&server, &["PUT topics/unread/subscriptions/s {}", "PUT topics/failed/subscriptions/s {}"]).await;
    for topic in ["full", "unread", "failed"] {
        run(&server, &[&format!("POST topics/{topic}/messages x")]).await;
    }
    fail_one(&server, "topics/failed/subscriptions/s").await;
    expect_problems(&server, "topics", &["full full", "dead_letters failed"]).await;
    sleep(ATTENTION_AFTER).await;
    expect_problems(&server, "topics", &["full full", "no_consumer unread", "dead_letters failed"]).await;
}

#[tokio::test]
async fn rejected_requests_are_reported_with_their_code_and_count() {
    let server = start(|_| {}).await;
    run(&server, &[r#"PUT services/web/instances/a?ttl=1h {"address":"10.0.0.7"}"#]).await;
    assert!(find(&read(server.address).await["attention"], "kind", "rejected_requests").is_null());
    for _ in 0..2 {
        server.expect(503, "GET", "/v1/services/web/pick?tag=absent", "").await;
    }
    let summary = read(server.address).await;
    let item = find(&summary["attention"], "kind", "rejected_requests");
    let message = item["message"].as_str().unwrap();
    assert!(message.contains("`no_healthy_instance`"), "{message}");
    assert!(message.contains("2 requests"), "{message}");
    assert_eq!(item["severity"], "critical");
}

#[tokio::test]
async fn the_warning_about_dead_letters_names_a_subscription_that_has_some() {
    let server = start_impatient().await;
    run(&server, &["PUT topics/t/subscriptions/a {}", "PUT topics/t/subscriptions/b%60 {}"]).await;
    run(&server, &["POST topics/t/messages x"]).await;
    fail_one(&server, "topics/t/subscriptions/a").await;
    run(&server, &["DELETE topics/t.dead"]).await;
    fail_one(&server, "topics/t/subscriptions/b%60").await;

    let items = expect_problems(&server, "topics", &["dead_letters t"]).await;
    let message = items[0]["message"].as_str().unwrap();
    assert!(message.contains(r"the subscription `$'b\x60'`."), "{message}");
}
