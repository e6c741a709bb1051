//! Tests that metrics reflect changes in the cluster.

use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use serde_json::json;

use super::Samples;

async fn send(http: &HttpClient, queue: &str, query: &str) {
    let reply =
        http.post(&format!("/v1/queues/{queue}/messages{query}"), "x").send().await.expect("an answer");
    assert!(reply.status < 300, "{reply:?}");
}

#[tokio::test]
async fn metrics_show_an_unreachable_member_as_down_and_lagging() {
    let mut cluster = Cluster::start(3).await;
    let away = cluster.follower().await;
    let name = cluster.nodes[away].name.clone();
    let [up, voter, lag, silence] = ["up", "voter", "lag_entries", "last_contact_seconds"]
        .map(|what| format!("member_{what}{{member=\"{}\",name=\"{name}\"}}", away + 1));
    cluster.nodes[away].kill9();
    let others = [1, 2].map(|step| cluster.nodes[(away + step) % 3].http().clone());
    for _ in 0..20 {
        wait::until("a put", || async {
            let reply = others[0].put("/v1/kv/a", "x").send().await?;
            anyhow::ensure!(reply.status < 300, "{reply:?}");
            Ok(())
        })
        .await;
    }
    for http in &others {
        Samples::wait_for(http, "it is missed", |it| {
            it.is(&up, 0) && it.is(&voter, 1) && it.value(&silence) > 3.0
        })
        .await;
    }
    lags(&others, &lag, |entries| entries >= 20.0).await;

    cluster.nodes[away].restart().await;
    Samples::wait_for(&others[0], "it is back", |it| it.is(&up, 1) && it.value(&silence) < 2.0).await;
    lags(&cluster.clients(), &lag, |entries| entries < 1.0).await;
}

/// Waits until only the leader reports a lag, and the lag satisfies `is_so`.
async fn lags(nodes: &[HttpClient], lag: &str, is_so: impl Fn(f64) -> bool) {
    wait::until(lag, || async {
        let mut reported = Vec::new();
        for http in nodes {
            let samples = Samples::of(http).await;
            reported.extend(samples.0.get(lag).map(|entries| (samples.is("is_leader", 1), *entries)));
        }
        if matches!(reported[..], [(true, entries)] if is_so(entries)) {
            Ok(())
        } else {
            Err(format!("{reported:?}"))
        }
    })
    .await;
}

#[tokio::test]
async fn a_checkpoint_is_old_only_while_changes_wait_for_it() {
    let mut cluster = Cluster::start_with(1, &["--checkpoint-interval", "1h"]).await;
    let node = &mut cluster.nodes[0];
    let before = Samples::of(node.http()).await;
    for n in 0..10 {
        node.http().put(&format!("/v1/kv/{n}"), "x").expect(201).await;
    }
    let after =
        Samples::wait_for(node.http(), "it ages", |it| it.value("checkpoint_age_seconds") > 2.0).await;
    after.expect(&[("checkpoint_duration_seconds_count", 0)]);
    for name in
        ["raft_proposals_committed_total", "raft_proposals_applied_total", "apply_duration_seconds_count"]
    {
        assert!(after.value(name) - before.value(name) >= 10.0, "{name}");
    }
    let disk = rustix::fs::statvfs(node.data()).expect("a disk");
    assert_eq!(after.value("disk_size_bytes").to_string(), (disk.f_blocks * disk.f_frsize).to_string());
    assert!((1.0..after.value("disk_size_bytes")).contains(&after.value("disk_free_bytes")));

    node.terminate().await;
    node.clear_arguments();
    node.add_args(&["--checkpoint-interval", "100ms"]);
    node.restart().await;
    node.http().put("/v1/kv/more", "x").expect(201).await;
    let is_written = |it: &Samples| it.value("checkpoint_duration_seconds_count") >= 1.0;
    let written = Samples::wait_for(node.http(), "one is written", is_written).await.value("uptime_seconds");
    let is_young =
        |it: &Samples| it.value("uptime_seconds") > written + 2.0 && it.value("checkpoint_age_seconds") < 1.0;
    let idle = Samples::wait_for(node.http(), "it stays young", is_young).await;
    assert!(
        idle.value("raft_proposals_applied_total") + 10.0 <= idle.value("raft_applied_index"),
        "{idle:?}"
    );
}

#[tokio::test]
async fn the_oldest_queues_are_named_and_the_others_counted() {
    let cluster = Cluster::start_with(1, &["--metrics-queues", "2"]).await;
    let http = cluster.nodes[0].http();
    send(http, "gone.dead", "").await;
    send(http, "z%22%7D%5C%20%C3%A9", "").await;
    // The age increases even though nothing is written.
    Samples::wait_for(http, "a message ages", |it| it.value("queue_oldest_seconds") > 1.0).await;
    for (queue, query) in [("b", ""), ("b", ""), ("b", ""), ("c", "?delay=1h")] {
        send(http, queue, query).await;
    }
    http.post("/v1/queues/b/receive?visibility=1h", "").expect(200).await;
    http.put("/v1/queues/empty", "{}").expect_success().await;

    let samples = Samples::of(http).await;
    let odd = r#"{queue="z\"}\\ é"}"#;
    assert_eq!(samples.starting_with("named_queue_oldest_seconds"), [r#"{queue="b"}"#, odd]);
    let [old, young] =
        [odd, r#"{queue="b"}"#].map(|it| samples.value(&format!("named_queue_oldest_seconds{it}")));
    assert!(old > young + 0.9, "{samples:?}");
    assert!((old - samples.value("queue_oldest_seconds")).abs() < 1e-9, "{samples:?}");
    samples.expect(&[
        ("queues", 5),
        ("unnamed_queues", 2),
        (r#"queue_messages{state="ready"}"#, 3),
        (r#"queue_messages{state="in_flight"}"#, 1),
        (r#"queue_messages{state="delayed"}"#, 1),
        (r#"queue_messages{state="dead"}"#, 1),
        (r#"named_queue_messages{queue="b",state="ready"}"#, 2),
        (r#"named_queue_messages{queue="b",state="in_flight"}"#, 1),
    ]);
}

#[tokio::test]
async fn queue_names_can_be_disabled() {
    let cluster = Cluster::start_with(1, &["--metrics-queues", "0"]).await;
    let http = cluster.nodes[0].http();
    send(http, "secret", "").await;
    let samples = Samples::of(http).await;
    samples.expect(&[("unnamed_queues", 1), (r#"queue_messages{state="ready"}"#, 1)]);
    assert!(!format!("{samples:?}").contains("secret"));
}

#[tokio::test]
async fn large_lock_count_is_spread_over_two_scrapes() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    for batch in 0..320 {
        let items: Vec<_> = (0..32).map(|n| json!({ "name": format!("{batch:03}-{n:02}") })).collect();
        http.post("/v1/locks?ttl=30m", json!({ "items": items }).to_string()).expect(200).await;
    }
    for lock in ["000-00", "319-31", "319-31"] {
        http.post(&format!("/v1/locks/{lock}/acquire?ttl=30m&wait=1ms&keep=true"), "").expect(202).await;
    }
    let first = Samples::of(http).await;
    assert!(first.starting_with("lock").is_empty(), "a partial count was reported as the total: {first:?}");
    assert_eq!(
        first.starting_with("census_age_seconds"),
        ["queues", "rates", "schedules", "services", "subscriptions"]
            .map(|family| format!(r#"{{family="{family}"}}"#))
    );
    // The third scrape starts a new count, and reports the one that the second scrape finished.
    let second = Samples::of(http).await;
    let third = Samples::of(http).await;
    for samples in [&second, &third] {
        samples.expect(&[("locks", 10_240), ("lock_waiters", 3)]);
    }
    let age = r#"census_age_seconds{family="locks"}"#;
    assert!(third.value(age) > second.value(age));
}

#[tokio::test]
async fn events_are_counted_for_each_stream_that_gets_them() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    let mut streams = Vec::new();
    for _ in 0..2 {
        let mut frames = http.watch("/v1/kv?prefix=a/&watch=true").await;
        frames.until("synced", TIMEOUT).await;
        streams.push(frames);
    }
    // The frame for a large value is built once and shared by both streams.
    for (key, bytes) in [("b", 1), ("a/small", 1), ("a/large", 500_000)] {
        http.put(&format!("/v1/kv/{key}"), vec![b'x'; bytes]).expect(201).await;
    }
    for frames in &mut streams {
        frames.until("change", TIMEOUT).await;
        frames.until("change", TIMEOUT).await;
    }
    Samples::of(http).await.expect(&[("events_total", 4), ("watch_streams", 2)]);
}

#[tokio::test]
async fn a_wait_is_counted_apart_from_its_request() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    let revision = http.put("/v1/kv/a", "x").expect(201).await.revision();
    Samples::of(http).await.expect(&[("http_wait_seconds_count", 0)]);
    http.get(&format!("/v1/kv/a?wait=100ms&after={revision}")).expect(304).await;
    let counts =
        [("http_wait_seconds_count", 1), ("http_request_duration_seconds_count{route=\"/v1/kv\"}", 2)];
    Samples::of(http).await.expect(&counts);
}

#[tokio::test]
async fn cluster_health_fails_and_names_a_full_quota() {
    let cluster = Cluster::start_with(1, &["--quota", "1MiB"]).await;
    let node = &cluster.nodes[0];
    Samples::wait_for(node.http(), "the quota is set", |it| it.is("quota_bytes", 1 << 20)).await;
    let health = || {
        let mut command = std::process::Command::new(coracle_tests::program::path());
        let output = command.args(["-u", &node.url(), "cluster", "health"]).output().expect("the program");
        (output.status.code(), String::from_utf8_lossy(&output.stdout).contains("quota full"))
    };
    node.http().put("/v1/kv/first", "x".repeat(600_000)).expect(201).await;
    assert_eq!(health(), (Some(0), false));
    node.http().put("/v1/kv/second", "x".repeat(600_000)).expect(507).await;
    assert_eq!(health(), (Some(5), true));
}
