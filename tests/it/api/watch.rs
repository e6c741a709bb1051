//! Tests that watches deliver every change once, complete and in order, from any node and across restarts.

use std::time::Duration;

use coracle_tests::cluster::Cluster;
use coracle_tests::event_log::Change;
use coracle_tests::http::HttpClient;
use coracle_tests::load::{Workload, WorkloadConfig};
use serde_json::Value;

const SOON: Duration = Duration::from_secs(10);

/// Watches a prefix indefinitely with failover between nodes, and records the events.
pub async fn follow(
    nodes: Vec<HttpClient>,
    prefix: &str,
    until: tokio::sync::watch::Receiver<u64>,
) -> Vec<Change> {
    let mut changes: Vec<Change> = Vec::new();
    let mut after = 0;
    let mut node = 0;
    let mut streams = 0;
    loop {
        node = (node + 1) % nodes.len();
        let path = format!(
            "/v1/kv?prefix={prefix}&watch=true&after={after}&initial=false&heartbeat=1s&on_gap=error"
        );
        let Ok(mut frames) = nodes[node].stream(reqwest::Method::GET, &path).await else {
            tokio::time::sleep(Duration::from_millis(20)).await;
            continue;
        };
        if frames.status != 200 {
            assert!(frames.status >= 500, "{path}: {}", frames.status);
            continue;
        }
        streams += 1;
        loop {
            let goal = *until.borrow();
            if goal > 0 && after >= goal {
                println!("{} changes over {streams} streams", changes.len());
                return changes;
            }
            let line =
                tokio::time::timeout(Duration::from_secs(5), frames.line_within(Duration::from_mins(1)))
                    .await;
            // Fail over if the stream ends, the node is paused, or a line is truncated.
            let Ok(Some(line)) = line else { break };
            let Ok(frame) = serde_json::from_str::<Value>(&line) else { break };
            match frame["type"].as_str() {
                Some("change") => {
                    let change = Change::parse(&frame);
                    assert!(change.revision > after, "{frame} after {after}");
                    after = change.revision;
                    changes.push(change);
                }
                Some("progress" | "synced") => {
                    let revision = frame["revision"].as_u64().expect("a revision");
                    assert!(revision >= after, "{frame} after {after}");
                    after = revision;
                }
                Some("bye") => break,
                _ => panic!("{frame}"),
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_resumed_across_crashes_delivers_every_change_once() {
    let mut cluster = Cluster::start(3).await;
    let (done, until) = tokio::sync::watch::channel(0);
    let all = tokio::spawn(follow(cluster.clients(), "load/", until.clone()));
    let some = tokio::spawn(follow(cluster.clients().split_off(1), "load/0", until));
    let load = Workload::start(cluster.clients(), WorkloadConfig { lockers: 0, ..WorkloadConfig::default() });
    for node in &mut cluster.nodes {
        load.wait_for_writes(80).await;
        node.kill9();
        load.wait_for_writes(40).await;
        node.restart().await;
    }
    load.stop().await;
    let log = cluster.agreed_event_log().await;
    done.send(log.revision()).expect("somebody listens");
    let expected = |prefix: &str| -> Vec<Change> {
        let within = |change: &Change| {
            let events: Vec<_> = change
                .events
                .iter()
                .filter(|e| e.family == "kv" && e.name.starts_with(prefix))
                .cloned()
                .collect();
            (!events.is_empty()).then_some(Change { revision: change.revision, events })
        };
        log.changes.iter().filter_map(within).collect()
    };
    assert!(expected("load/0").len() > 20);
    assert_eq!(all.await.expect("no panic"), expected("load/"));
    assert_eq!(some.await.expect("no panic"), expected("load/0"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quiet_prefix_has_progress_also_on_followers() {
    let cluster = Cluster::start(3).await;
    for node in &cluster.nodes {
        let mut frames =
            node.http().watch("/v1/kv?prefix=quiet/&watch=true&initial=false&heartbeat=1s").await;
        frames.until("synced", SOON).await;
        let revision = cluster.nodes[0].http().put("/v1/kv/loud", "x").expect_success().await.revision();
        loop {
            let progress = frames.until("progress", SOON).await;
            if progress["revision"].as_u64() >= Some(revision) {
                break;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn long_poll_returns_the_change_or_304() {
    let cluster = Cluster::start(3).await;
    let http = cluster.nodes[0].http().clone();
    let revision = http.put("/v1/kv/p", "one").expect(201).await.revision();
    for node in &cluster.nodes {
        let quiet = node.http().get(&format!("/v1/kv/p?wait=200ms&after={revision}")).expect(304).await;
        assert!(quiet.revision() >= revision);
    }
    // A poll for a change that has already happened returns immediately.
    let reply =
        cluster.nodes[2].http().get(&format!("/v1/kv/p?wait=1m&after={}", revision - 1)).expect(200).await;
    assert_eq!(reply.text(), "one");
    let polls: Vec<_> = cluster
        .nodes
        .iter()
        .map(|node| {
            tokio::spawn(node.http().get(&format!("/v1/kv/p?wait=30s&after={revision}")).timeout(SOON).send())
        })
        .collect();
    let list =
        tokio::spawn(http.get(&format!("/v1/kv?prefix=p&wait=30s&after={revision}")).timeout(SOON).send());
    http.put("/v1/kv/other", "x").expect(201).await;
    let changed = http.put("/v1/kv/p", "two").expect(200).await.revision();
    for poll in polls {
        let reply = poll.await.expect("no panic").expect("an answer");
        assert_eq!((reply.status, reply.text().as_str()), (200, "two"));
        assert!(reply.revision() >= changed);
    }
    let list = list.await.expect("no panic").expect("an answer");
    assert_eq!(list.json()["items"][0]["value"], "two", "{list:?}");
    // A deletion is a change too.
    let poll = tokio::spawn(http.get(&format!("/v1/kv/p?wait=30s&after={changed}")).timeout(SOON).send());
    http.delete("/v1/kv/p").expect(200).await;
    assert_eq!(poll.await.expect("no panic").expect("an answer").code(), "key_not_found");
}
