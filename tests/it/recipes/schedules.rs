//! Tests that each due time of a schedule fires once, although workers and nodes die or the quota is full.

use std::collections::{BTreeMap, BTreeSet};
use std::process::{Command, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::ensure;
use coracle_client::api::Instant;
use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;
use coracle_tests::program;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::supervisor::fixture::Process;

/// Logs its start and end. If the file `hang` exists, it takes that file and never ends.
const JOB: &str = r#"echo "$CORACLE_SCHEDULE_RUN $CORACLE_MESSAGE_ID" >>started
    if rm hang 2>/dev/null; then echo "$WORKER $CORACLE_SCHEDULE_RUN" >hung; exec sleep 120; fi
    echo "$CORACLE_SCHEDULE_RUN" >>ended"#;

pub fn unix_ms(time: &str) -> u64 {
    time.parse::<Instant>().unwrap().unix_ms()
}

fn assert_every_second(times: &[u64]) {
    assert!(times.len() > 1, "{times:?}");
    assert!(times.windows(2).all(|pair| pair[1] == pair[0] + 1000), "{times:?}");
}

/// Waits until the schedule satisfies `condition`, and returns it.
pub async fn shows(node: &Node, name: &str, condition: impl Fn(&Value) -> bool) -> Value {
    wait::until(&format!("the schedule {name} changes"), || async {
        let schedule = node.http().get(&format!("/v1/schedules/{name}")).send().await?.json();
        ensure!(condition(&schedule), "{schedule}");
        Ok(schedule)
    })
    .await
}

/// Waits until the schedule has dealt with all times up to `time`.
async fn passes(node: &Node, name: &str, time: u64) -> Value {
    shows(node, name, |it| it["next"][0].as_str().is_some_and(|next| unix_ms(next) > time)).await
}

/// Returns the due times of the messages in the schedule's default queue.
pub async fn sent_times(node: &Node, name: &str) -> Vec<u64> {
    let page =
        node.http().get(&format!("/v1/queues/{name}.runs/messages?limit=1000")).expect(200).await.json();
    let time = |message: &Value| unix_ms(message["headers"]["schedule-time"].as_str().unwrap());
    page["items"].as_array().unwrap().iter().map(time).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn three_workers_run_each_time_despite_a_killed_worker_and_leader() {
    let mut cluster = Cluster::start(3).await;
    let folder = cluster.folder().to_owned();
    let read = |name: &str| std::fs::read_to_string(folder.join(name)).unwrap_or_default();
    let urls = cluster.nodes.iter().map(Node::url).collect::<Vec<_>>().join(",");
    std::fs::write(folder.join("hang"), "").unwrap();
    let workers = ["0", "1", "2"].map(|worker| {
        let mut command = Command::new(program::path().canonicalize().unwrap());
        command.args("schedule run tick --every 1s --on-overlap queue --visibility 3s -- sh -c".split(' '));
        command.arg(JOB).env("CORACLE_URL", &urls).env("WORKER", worker);
        Process::of(command.current_dir(&folder).stdin(Stdio::null()))
    });

    wait::until("a run hangs", async || read("hung").ends_with('\n')).await;
    let hung = read("hung");
    let (worker, run) = hung.split_once(' ').unwrap();
    workers[worker.parse::<usize>().unwrap()].signal(Signal::KILL);
    wait::until("another worker takes the run over", async || read("ended").contains(run)).await;

    let leader = cluster.leader().await;
    cluster.nodes[leader].kill9();
    let leader = cluster.leader().await;
    let node = &cluster.nodes[leader];
    let before = shows(node, "tick", |it| it["totals"].is_object()).await["totals"]["fired"].as_u64();
    shows(node, "tick", |it| it["totals"]["fired"].as_u64() > before).await;
    node.http().post("/v1/schedules/tick/pause", "").expect(200).await;
    let done =
        shows(node, "tick", |it| it["paused"] == true && it["totals"]["succeeded"] == it["totals"]["fired"])
            .await;

    // A run may start several times, but always from the same message.
    let started = read("started");
    let ended = read("ended");
    let mut messages = BTreeMap::new();
    for (run, message) in started.lines().map(|line| line.split_once(' ').unwrap()) {
        assert_eq!(*messages.entry(run).or_insert(message), message, "{run} was sent twice");
    }
    assert_eq!(ended.lines().collect::<BTreeSet<_>>(), messages.keys().copied().collect());
    assert_eq!(done["totals"]["fired"], messages.len());
    assert_every_second(&messages.keys().map(|run| unix_ms(&run["tick@".len()..])).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
async fn times_of_a_downtime_are_caught_up_or_missed_as_configured() {
    let mut cluster = Cluster::start(1).await;
    let node = &mut cluster.nodes[0];
    for catch_up in ["all", "none"] {
        let mut config = json!({"every": "1s", "grace": "1s", "on_overlap": "allow", "catch_up": catch_up});
        if catch_up == "all" {
            config["catch_up_limit"] = json!(100);
        }
        node.http().put(&format!("/v1/schedules/{catch_up}"), config.to_string()).expect(201).await;
    }
    let running = shows(node, "none", |it| it["totals"]["fired"].as_u64() > Some(0)).await;
    let once = running["next"][1].as_str().unwrap();
    let config = json!({"at": once, "grace": "1s"}).to_string();
    let created = node.http().put("/v1/schedules/last", config).send().await.unwrap();
    assert!(matches!(created.status, 201 | 400), "{created:?}");
    let has_once = created.status == 201;
    node.kill9();
    let now = || u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap();
    let back = now() + 4000;
    wait::until("several times are later than the grace", async || now() > back).await;
    node.restart().await;

    assert_eq!(passes(node, "all", back + 1000).await["totals"]["missed"], 0);
    assert_every_second(&sent_times(node, "all").await);

    passes(node, "none", back + 1000).await;
    let paused = node.http().post("/v1/schedules/none/pause", "").expect(200).await.json();
    let sent = sent_times(node, "none").await;
    let missed = paused["totals"]["missed"].as_u64().unwrap();
    assert!(missed >= 2, "{paused} {sent:?}");
    assert!(sent.is_sorted_by(|earlier, later| earlier < later), "{paused} {sent:?}");
    assert!(!sent.contains(&(back / 1000 * 1000 - 2000)), "a time of the downtime was sent: {sent:?}");

    // On a very slow machine, the single time had passed before its schedule was created.
    if has_once {
        shows(node, "last", |it| it["next"] == json!([])).await;
        assert_eq!(sent_times(node, "last").await, [unix_ms(once)]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_waits_for_a_full_quota_and_then_fires_once() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    node.http()
        .put("/v1/schedules/tick", r#"{"every":"1s","on_overlap":"allow","grace":"1h"}"#)
        .expect(201)
        .await;
    node.http().put("/v1/kv/ballast", vec![b'x'; 200_000]).expect(201).await;
    node.http().post("/v1/settings", r#"{"quota_bytes":100000}"#).expect(200).await;
    let blocked = shows(node, "tick", |it| it["blocked"].is_string()).await;
    assert!(blocked["blocked"].as_str().unwrap().contains("quota"), "{blocked}");
    let listed = node.http().get("/v1/schedules?attention=true").expect(200).await.json();
    assert_eq!(listed["items"][0]["name"], "tick");

    node.http().delete("/v1/kv/ballast").expect(200).await;
    let due = unix_ms(blocked["next"][0].as_str().unwrap());
    let resumed = passes(node, "tick", due + 1000).await;
    assert!(resumed["blocked"].is_null(), "{resumed}");
    let sent = sent_times(node, "tick").await;
    assert!(sent.contains(&due), "{due} {sent:?}");
    assert_every_second(&sent);
}
