//! Tests that a problem ends by recovery or dismissal, and not because its evidence has expired.

use std::time::Duration;

use tokio::time::sleep;

use super::problems::{ATTENTION_AFTER, expect_problems, start_impatient};
use crate::auth::start_with_auth;
use crate::reads::attention::run;
use crate::support::server::{TestServer, start};

async fn dismiss(server: &TestServer, query: &str) -> u64 {
    let path = format!("/v1/attention/dismiss?{query}");
    server.expect(200, "POST", &path, "").await.json()["deleted"].as_u64().unwrap()
}

#[tokio::test]
async fn a_queue_that_lost_messages_is_reported_until_that_is_dismissed() {
    let server = start_impatient().await;
    run(&server, &["POST queues/q/messages?ttl=1s x", "POST queues/q/messages?ttl=1s y"]).await;
    sleep(ATTENTION_AFTER * 3).await;

    let problems = expect_problems(&server, "queues", &["dropped_messages q"]).await;
    assert_eq!(problems[0]["lost"], 2);
    assert_eq!(problems[0]["dismissible"], true);

    assert_eq!(dismiss(&server, "family=queues&name=q").await, 1);
    expect_problems(&server, "queues", &[]).await;
    server.expect(404, "GET", "/v1/queues/q", "").await;
}

#[tokio::test]
async fn a_dismissal_clears_no_loss_that_was_not_shown() {
    dismiss_with_bounds(start_impatient().await).await;
}

#[tokio::test]
async fn a_dismissal_clears_no_loss_that_was_not_shown_during_an_upgrade() {
    dismiss_with_bounds(start(|config| config.hold_level = true).await).await;
}

async fn dismiss_with_bounds(server: TestServer) {
    run(&server, &[r#"PUT topics/t {"max_age":"1s"}"#, "PUT topics/t/subscriptions/s {}"]).await;
    for _ in 0..2 {
        run(&server, &["POST queues/q/messages?ttl=1s x", "POST topics/t/messages x"]).await;
        sleep(ATTENTION_AFTER * 3).await;
    }

    for (family, name, more) in [("queues", "q", ""), ("topics", "t", "&subscription=s")] {
        let object = format!("family={family}&name={name}{more}");
        assert_eq!(dismiss(&server, &format!("{object}&lost=1")).await, 0);
        let problems = expect_problems(&server, family, &[&format!("dropped_messages {name}")]).await;
        assert_eq!(problems[0]["lost"], 2);
        assert!(problems[0]["message"].as_str().unwrap().contains("dismiss --lost=2 "), "{problems}");

        assert_eq!(dismiss(&server, &format!("{object}&lost=2")).await, 1);
        expect_problems(&server, family, &[]).await;
    }
}

#[tokio::test]
async fn each_subscription_that_lost_messages_is_reported_also_after_its_consumer_returns() {
    let server = start_impatient().await;
    run(&server, &[r#"PUT topics/t {"max_age":"1s"}"#, "PUT topics/t/subscriptions/a {}"]).await;
    run(
        &server,
        &["POST topics/t/messages x", "PUT topics/t/subscriptions/b {}", "POST topics/t/messages y"],
    )
    .await;
    sleep(ATTENTION_AFTER * 2).await;
    run(&server, &["POST topics/t/subscriptions/a/receive"]).await;

    let problems = expect_problems(&server, "topics", &["dropped_messages t"; 2]).await;
    let counts: Vec<_> = (0..2)
        .map(|index| format!("{} {}", problems[index]["subscription"], problems[index]["lost"]))
        .collect();
    assert_eq!(counts, [r#""a" 2"#, r#""b" 1"#]);

    assert_eq!(server.expect(200, "GET", "/v1/topics/t/subscriptions/b", "").await.json()["lost"], 1);

    server.expect(400, "POST", "/v1/attention/dismiss?family=topics&name=t", "").await;
    assert_eq!(dismiss(&server, "family=topics&name=t&subscription=a").await, 1);
    assert_eq!(dismiss(&server, "family=topics&prefix=").await, 1);
    expect_problems(&server, "topics", &[]).await;
}

#[tokio::test]
async fn a_subscription_whose_consumer_crashed_with_all_messages_has_no_consumer() {
    let server = start_impatient().await;
    run(&server, &["PUT topics/t/subscriptions/s {}", "POST topics/t/messages x"]).await;
    run(&server, &["POST topics/t/subscriptions/s/receive?visibility=1s"]).await;

    sleep(ATTENTION_AFTER * 3 / 2).await;
    expect_problems(&server, "topics", &["no_consumer t"]).await;
}

#[tokio::test]
async fn a_crashed_service_stays_critical_until_it_returns() {
    let server = start_impatient().await;
    let register = r#"PUT services/web/instances/a?ttl=1s {"address":"10.0.0.7"}"#;
    run(&server, &[r#"PUT services/web {"deregister_after":"1s"}"#, register]).await;
    sleep(ATTENTION_AFTER * 2).await;
    run(&server, &["DELETE services/web"]).await;

    let problems = expect_problems(&server, "services", &["no_healthy_instance web"]).await;
    assert_eq!(problems[0]["severity"], "critical");
    assert_eq!(problems[0]["dismissible"], true, "{problems}");

    run(&server, &[register, "DELETE services/web/instances/a"]).await;
    expect_problems(&server, "services", &[]).await;
}

#[tokio::test]
async fn a_late_fan_in_names_what_it_waits_for() {
    let server = start_impatient().await;
    for (queue, barrier) in [
        ("named", r#"{"contains":["a","b","c"],"signals":["go"]}"#),
        ("counted", r#"{"size":3}"#),
        ("patient", r#"{"size":3,"deadline":"1h"}"#),
    ] {
        let configure = format!(r#"PUT queues/{queue} {{"kind":"barrier","barrier":{barrier}}}"#);
        run(&server, &[&configure, &format!("POST queues/{queue}/messages?id=b x")]).await;
        sleep(Duration::from_millis(10)).await;
    }
    expect_problems(&server, "queues", &[]).await;

    sleep(ATTENTION_AFTER).await;
    let problems =
        expect_problems(&server, "queues", &["late_generation named", "late_generation counted"]).await;
    let message = |index: usize| problems[index]["message"].as_str().unwrap();
    assert!(message(0).contains("waits for the items `a`, `c` and the signal `go`."), "{}", message(0));
    assert!(message(1).contains("waits for 2 more items."), "{}", message(1));
}

#[tokio::test]
async fn a_dismissal_needs_the_permission_to_configure_its_objects() {
    let (server, admin) = start_with_auth().await;
    let rules =
        ["read,write,purge queues/*", "read topics/*", "read,write services/*", "write subscriptions/*"];
    let worker = admin.token_with_rules("worker", &rules).await;
    let rules = [
        "read,configure queues/q",
        "read topics/t",
        "configure subscriptions/t/s",
        "read,configure services/web",
    ];
    let owner = admin.token_with_rules("owner", &rules).await;

    for query in ["family=queues&name=q", "family=topics&name=t&subscription=s", "family=services&name=web"] {
        let request = format!("POST /v1/attention/dismiss?{query}");
        worker.expect_error("permission_denied", &request, "").await;
        owner.expect_ok(&request, "").await;
    }
    for query in ["family=queues&prefix=q", "family=topics&prefix=t", "family=services&unlisted=true"] {
        let request = format!("POST /v1/attention/dismiss?{query}");
        owner.expect_error("permission_denied", &request, "").await;
        admin.expect_ok(&request, "").await;
    }
    server.stop().await;
}
