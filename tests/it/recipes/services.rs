//! Tests service discovery. A renewed instance stays listed across leader failures, an abandoned one is removed on
//! time, and lists, watches and picks agree.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use serde_json::Value;

const TTL: Duration = Duration::from_secs(4);
const DEREGISTER: Duration = Duration::from_secs(2);
const INSTANCES: usize = 12;

fn path(id: &str) -> String {
    format!("/v1/services/web/instances/{id}")
}

fn body(n: usize) -> String {
    format!(r#"{{"address":"10.0.0.{n}","port":80,"zone":"z{}"}}"#, n % 3)
}

/// Renews until stopped, and returns when the last successful renewal was sent. Panics if the instance is reported gone
/// while that renewal is still valid.
async fn keep(
    nodes: Vec<HttpClient>,
    mut node: usize,
    id: String,
    mut sent: Instant,
    stop: Arc<AtomicBool>,
) -> Instant {
    while !stop.load(Ordering::Relaxed) {
        let requested_at = Instant::now();
        let call = nodes[node].post(&(path(&id) + "/renew"), "").timeout(Duration::from_secs(1));
        match call.send().await {
            Ok(reply) if reply.status == 200 => sent = requested_at,
            Ok(reply) if matches!(reply.status, 404 | 409 | 410) => {
                let since = sent.elapsed();
                assert!(since > TTL, "{id}: {} only {since:?} after the last renewal", reply.text());
                panic!("{id}: no renewal was answered for {since:?}: this machine is too slow for the test");
            }
            _ => node = (node + 1) % nodes.len(),
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    sent
}

/// Watches the service with failover between nodes, until it has seen as many removals as there are instances. Returns
/// each instance's states and when they were reported.
async fn observe(nodes: Vec<HttpClient>) -> Vec<(Instant, String, String)> {
    let mut seen_events = Vec::new();
    let mut after = None::<u64>;
    let mut node = 0;
    let mut removals = 0;
    while removals < INSTANCES {
        node = (node + 1) % nodes.len();
        let from = after.map_or("initial=false".to_owned(), |after| format!("after={after}"));
        let watch = format!("/v1/services/web?watch=true&heartbeat=1s&{from}");
        let Ok(mut frames) = nodes[node].stream(reqwest::Method::GET, &watch).await else { continue };
        while frames.status == 200 && removals < INSTANCES {
            // A paused or stalled node sends no heartbeat for seconds.
            let Some(frame) = frames.next_within(wait::TIMEOUT).await else { break };
            after = frame["revision"].as_u64().or(after);
            for event in frame["events"].as_array().into_iter().flatten() {
                let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
                let status = event.get("value").map_or("gone".to_owned(), |value| text(&value["status"]));
                removals += usize::from(status == "gone");
                seen_events.push((Instant::now(), text(&event["item"]), status));
            }
        }
    }
    seen_events
}

#[tokio::test(flavor = "multi_thread")]
async fn instances_stay_listed_only_while_renewed() {
    let mut cluster = Cluster::start(3).await;
    let settings = cluster.nodes[0].http().put("/v1/services/web", r#"{"deregister_after":"2s"}"#);
    settings.expect(201).await;
    let stop = Arc::new(AtomicBool::new(false));
    let mut keepers = Vec::new();
    for n in 0..INSTANCES {
        let id = format!("i{n:02}");
        let sent = Instant::now();
        cluster.nodes[n % 3].http().put(&(path(&id) + "?ttl=4s"), body(n)).expect(201).await;
        keepers.push(tokio::spawn(keep(cluster.clients(), n % 3, id, sent, stop.clone())));
    }
    let observer = tokio::spawn(observe(cluster.clients()));

    // Kill one leader and pause the next. No instance may change its status.
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill9();
    cluster.leader_replaced(leader).await;
    cluster.nodes[leader].restart().await;
    let leader = cluster.leader().await;
    cluster.nodes[leader].pause();
    cluster.leader_replaced(leader).await;
    cluster.nodes[leader].resume();
    cluster.ready().await;
    let seen = cluster.nodes[0].http().get("/v1/services/web?healthy=true").expect(200).await.json();
    assert_eq!(seen["items"].as_array().map(Vec::len), Some(INSTANCES), "{seen}");

    // Stop all renewals. Instances become critical after the ttl, and are removed two seconds later.
    stop.store(true, Ordering::Relaxed);
    let mut last = BTreeMap::new();
    for (n, keeper) in keepers.into_iter().enumerate() {
        last.insert(format!("i{n:02}"), keeper.await.expect("no instance was lost while it was renewed"));
    }
    let http = cluster.nodes[1].http().clone();
    wait::until("all are gone", || {
        let http = http.clone();
        async move {
            let seen = http.get("/v1/services/web").send().await?.json();
            anyhow::ensure!(seen["items"].as_array().is_some_and(Vec::is_empty), "still there: {seen}");
            Ok::<_, anyhow::Error>(())
        }
    })
    .await;
    let finished = tokio::time::timeout(wait::TIMEOUT, observer).await.expect("every removal is reported");
    let seen_events = finished.expect("an observer");
    for (id, sent) in last {
        let when = |status: &str| {
            let mut of = seen_events.iter().filter(|(_, who, what)| *who == id && what == status);
            let (at, ..) = of.next().unwrap_or_else(|| panic!("{id} was never {status}"));
            assert_eq!(of.count(), 0, "{id} was {status} more than once");
            at.duration_since(sent)
        };
        // Check only that nothing is early. Lateness depends on the machine, and the removal was awaited above.
        let critical = when("critical");
        let gone = when("gone");
        assert!(critical >= TTL, "{id} critical {critical:?} after the last renewal");
        assert!(gone >= TTL + DEREGISTER, "{id} gone {gone:?} after the last renewal");
        assert!(gone > critical, "{id} gone before it was critical");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_watches_and_picks_agree() {
    let mut cluster = Cluster::start_stable(3).await;
    let nodes = cluster.clients();
    let mut frames = nodes[1].watch("/v1/services/web?watch=true&healthy=true&heartbeat=1s").await;
    for n in 0..40_usize {
        let http = &nodes[n % 3];
        let id = format!("i{:02}", n % 10);
        http.put(&path(&id), body(n)).expect_success().await;
        match n % 4 {
            1 => drop(http.post(&(path(&id) + "/renew?status=critical"), "").expect(200).await),
            2 => drop(http.post(&(path(&id) + "/drain?deadline=1h"), "").expect(200).await),
            3 => drop(http.delete(&path(&id)).expect(200).await),
            _ => {}
        }
        // An immediate read on another node reflects this response.
        let other = &nodes[(n + 1) % 3];
        let picked = other.get("/v1/services/web/pick?n=20").send().await.expect("an answer");
        let listed = other.get("/v1/services/web?healthy=true").expect(200).await.array("items");
        let ids = |items: &[Value]| {
            let mut ids: Vec<String> = items.iter().map(|it| it["id"].to_string()).collect();
            ids.sort();
            ids
        };
        assert_eq!(ids(&picked.array("items")), ids(&listed), "after {n}: {}", picked.text());
    }
    // Replaying the watch events must give the list at the same revision.
    let last = nodes[0].get("/v1/services/web?healthy=true").expect(200).await.json();
    let revision = last["revision"].as_u64().expect("a revision");
    let mut seen: BTreeMap<String, Value> = BTreeMap::new();
    loop {
        let frame = frames.next_within(Duration::from_secs(20)).await.expect("a frame");
        for item in frame["items"].as_array().into_iter().flatten() {
            seen.insert(item["id"].to_string(), item.clone());
        }
        for event in frame["events"].as_array().into_iter().flatten() {
            match event.get("value") {
                Some(value) => drop(seen.insert(event["item"].to_string(), value.clone())),
                None => drop(seen.remove(&event["item"].to_string())),
            }
        }
        if frame["revision"].as_u64().is_some_and(|at| at >= revision) {
            break;
        }
    }
    assert_eq!(Value::Array(seen.into_values().collect()), last["items"]);
    // Deregistering a previous generation does not affect its successor, on any node.
    let first = nodes[0].put(&path("twice"), body(1)).expect(201).await.number("generation");
    let second = nodes[1].put(&path("twice"), body(2)).expect(200).await.number("generation");
    assert!(second > first);
    for http in &nodes {
        http.delete(&format!("{}?generation={first}", path("twice")))
            .expect_error(409, "instance_replaced")
            .await;
        http.post(&format!("{}/renew?generation={first}", path("twice")), "")
            .expect_error(409, "instance_replaced")
            .await;
    }
    nodes[2].post(&format!("{}/renew?generation={second}", path("twice")), "").expect(200).await;
    cluster.converged().await;
}

/// Regression test: a lagging node renewed removed instances, and accepted reports and renewals of a previous
/// generation.
#[tokio::test(flavor = "multi_thread")]
async fn renewal_sees_changes_just_made_through_another_node() {
    let cluster = Cluster::start(3).await;
    let nodes = cluster.clients();
    for round in 0..150_usize {
        let here = &nodes[round % 3];
        let there = &nodes[(round + 1 + round / 3 % 2) % 3];
        let instance = path(&format!("i{round}"));
        let register = || here.put(&format!("{instance}?ttl=1m"), body(1));
        let first = register().expect(201).await.number("generation");
        let second = register().expect(200).await.number("generation");
        let renew = |generation| there.post(&format!("{instance}/renew?generation={generation}"), "");
        renew(first).expect_error(409, "instance_replaced").await;
        assert_eq!(renew(second).expect(200).await.number("generation"), second);
        let report = format!("{instance}/report?result=ok&generation={first}");
        there.post(&report, "").expect_error(409, "instance_replaced").await;
        here.delete(&instance).expect(200).await;
        there.post(&format!("{instance}/renew"), "").expect_error(404, "instance_not_found").await;
    }
}
