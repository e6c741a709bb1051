//! Tests that schedules and reported times follow corrected clocks, and that timers do not.

#![cfg(target_os = "linux")]

use std::collections::BTreeSet;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::ensure;
use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;
use serde_json::json;

use super::schedules::{sent_times, shows, unix_ms};

const HOUR: i64 = 3_600;

/// Starts a cluster whose clocks are `ahead` seconds ahead, with a schedule and a delivery that lasts for half an hour.
async fn start(count: usize, ahead: i64) -> Cluster {
    let mut cluster = Cluster::prepare(count);
    let [source, library] = ["clock.c", "clock.so"].map(|it| cluster.folder().join(it));
    std::fs::write(&source, include_str!("wrong_clock.c")).unwrap();
    assert!(
        Command::new("cc")
            .args(["-shared", "-fPIC", "-o"])
            .args([&library, &source])
            .status()
            .unwrap()
            .success()
    );
    for node in &mut cluster.nodes {
        node.set_variable("LD_PRELOAD", library.to_str().unwrap());
        node.set_variable("CLOCK_AHEAD", node.data().with_extension("clock").to_str().unwrap());
        set_clock(node, ahead);
        node.start();
    }
    cluster.ready().await;
    let http = cluster.nodes[0].http();
    wait::until("the schedule exists", || async {
        ensure!(
            http.put("/v1/schedules/tick", r#"{"every":"1s","on_overlap":"allow","grace":"5s"}"#)
                .send()
                .await?
                .status
                < 300
        );
        Ok(())
    })
    .await;
    http.post("/v1/queues/jobs/messages", "job").expect(201).await;
    http.post("/v1/queues/jobs/receive?visibility=30m", "").expect(200).await;
    follows(&cluster.nodes[0], ahead).await;
    cluster
}

fn set_clock(node: &Node, ahead: i64) {
    let [next, link] = ["next", "clock"].map(|it| node.data().with_extension(it));
    std::os::unix::fs::symlink(ahead.to_string(), &next).unwrap();
    std::fs::rename(next, link).unwrap();
}

/// Waits until the schedule fires a new time of clocks that are `ahead` seconds ahead, and checks what must hold then.
async fn follows(node: &Node, ahead: i64) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs().saturating_add_signed(ahead);
    let is_current =
        |time: &serde_json::Value| (now..now + 1_200).contains(&(unix_ms(time.as_str().unwrap()) / 1000));
    shows(node, "tick", |it| {
        it["runs"].as_array().unwrap().iter().any(|run| run["state"] == "active" && is_current(&run["time"]))
    })
    .await;
    let sent = sent_times(node, "tick").await;
    assert_eq!(sent.iter().collect::<BTreeSet<_>>().len(), sent.len(), "a time fired twice: {sent:?}");
    let session = node.http().post("/v1/sessions?ttl=1h", "").expect(201).await.string("id");
    let session = node.http().get(&format!("/v1/sessions/{session}")).expect(200).await.json();
    assert!(is_current(&session["created"]), "{session}");
    assert_eq!(node.http().get("/v1/queues/jobs").expect(200).await.number("in_flight"), 1);
}

async fn reports_clocks(node: &Node, names: &[&str]) {
    wait::until("the summary names the wrong clocks", || async {
        let items = node.http().get("/v1/summary").send().await?.json()["attention"].take();
        let found: Vec<_> = items
            .as_array()
            .into_iter()
            .flatten()
            .filter(|it| it["kind"] == "clock")
            .map(|it| &it["name"])
            .collect();
        ensure!(json!(found) == json!(names), "{items}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_start_with_a_fast_clock_does_not_shift_schedules() {
    let mut cluster = start(1, 2 * HOUR).await;
    let node = &mut cluster.nodes[0];
    set_clock(node, 0);
    for _ in 0..2 {
        node.kill9();
        node.restart().await;
        follows(node, 0).await;
    }
    reports_clocks(node, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_correction_survives_a_crash_and_ends_no_delivery() {
    let mut cluster = start(1, -2 * HOUR).await;
    let node = &mut cluster.nodes[0];
    set_clock(node, 0);
    follows(node, 0).await;
    node.kill9();
    node.restart().await;
    follows(node, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn schedules_follow_a_majority_of_the_clocks_across_restarts() {
    let mut cluster = start(3, 0).await;
    let leader = cluster.leader().await;
    set_clock(&cluster.nodes[leader], -2 * HOUR);
    reports_clocks(&cluster.nodes[0], &[&cluster.nodes[leader].name]).await;
    follows(&cluster.nodes[0], 0).await;
    for ahead in [2 * HOUR, -2 * HOUR, 0] {
        for node in &mut cluster.nodes {
            node.terminate().await;
            set_clock(node, ahead);
            node.restart().await;
        }
        follows(&cluster.nodes[0], ahead).await;
        reports_clocks(&cluster.nodes[0], &[]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_start_with_a_slow_clock_ends_no_delivery_and_runs_no_job_of_the_past() {
    let mut cluster = start(1, 0).await;
    let node = &mut cluster.nodes[0];
    let minute = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() / 60 - 60;
    let daily = json!({ "cron": format!("{} {} * * *", minute % 60, minute / 60 % 24) });
    node.http().put("/v1/schedules/daily", daily.to_string()).expect(201).await;
    for ahead in [-2 * HOUR, 0] {
        node.kill9();
        set_clock(node, ahead);
        node.restart().await;
        follows(node, ahead).await;
    }
    let daily = shows(node, "daily", |it| unix_ms(it["next"][0].as_str().unwrap()) > minute * 60_000).await;
    assert_eq!(daily["totals"]["fired"], 0);
}
