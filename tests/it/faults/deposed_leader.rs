//! Tests a leader that is paused just long enough to be replaced. Neither requests buffered in its sockets nor earlier
//! responses from its followers may make it return outdated data.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use coracle_tests::rounds::Rounds;
use coracle_tests::seed;

const WRITERS: usize = 64;
const SESSIONS: usize = 8;
const MAX_BUFFERED_READS: usize = 125;

/// The highest revision that any client has seen.
type Told = Arc<AtomicU64>;

async fn write(nodes: Vec<HttpClient>, writer: usize, acknowledged: Told, stop: Arc<AtomicBool>) {
    let path = format!("/v1/kv/w{writer}");
    let mut node = writer;
    while !stop.load(Ordering::Relaxed) {
        // With a short timeout, abandoned writes would pile up on a slow machine.
        match nodes[node % nodes.len()].put(&path, "x").send().await {
            Ok(reply) if reply.status < 300 => {
                acknowledged.fetch_max(reply.revision(), Ordering::SeqCst);
            }
            _ => {
                node += 1;
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Reads from a node, which must reflect every revision that a client has already seen.
async fn read(node: HttpClient, acknowledged: Told) -> Result<(), String> {
    let before = acknowledged.load(Ordering::SeqCst);
    match node.get("/v1/kv/w0").timeout(Duration::from_secs(10)).send().await {
        Ok(reply) if reply.status == 200 && reply.revision() < before => {
            Err(format!("read at revision {}, after {before} was acknowledged", reply.revision()))
        }
        _ => Ok(()),
    }
}

/// Ends a session on one node, then tries to renew it on another.
async fn end_and_renew(other: HttpClient, old: HttpClient, session: String) -> Result<(), String> {
    wait::until("a session is ended without the paused leader", || async {
        let reply = other.delete(&format!("/v1/sessions/{session}")).send().await?;
        anyhow::ensure!([200, 404, 410].contains(&reply.status), "{reply:?}");
        anyhow::Ok(())
    })
    .await;
    let renewal = old.post(&format!("/v1/sessions/{session}/renew"), "").timeout(Duration::from_secs(10));
    match renewal.send().await {
        Ok(reply) if reply.status == 200 => Err(format!("a session that has ended was renewed: {reply:?}")),
        _ => Ok(()),
    }
}

/// Breaks a session's lock on one node, then renews the session on another, which must not report the lock as held.
async fn break_and_renew(other: HttpClient, old: HttpClient, session: String) -> Result<(), String> {
    wait::until("a lock is broken without the paused leader", || async {
        let reply = other.delete(&format!("/v1/locks/{session}")).send().await?;
        anyhow::ensure!([200, 404].contains(&reply.status), "{reply:?}");
        anyhow::Ok(())
    })
    .await;
    let renewal = old.post(&format!("/v1/sessions/{session}/renew"), "").timeout(Duration::from_secs(10));
    match renewal.send().await {
        Ok(reply) if reply.status == 200 && reply.json()["holds"] != serde_json::json!([]) => {
            Err(format!("a broken lock was reported as held: {reply:?}"))
        }
        _ => Ok(()),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replaced_leader_returns_no_outdated_data() {
    let mut cluster = Cluster::start(3).await;
    let acknowledged = Told::default();
    let stop = Arc::new(AtomicBool::new(false));
    let writers: Vec<_> = (0..WRITERS)
        .map(|writer| tokio::spawn(write(cluster.clients(), writer, acknowledged.clone(), stop.clone())))
        .collect();
    let mut rounds = Rounds::of(3);
    while rounds.another() {
        let leader = cluster.leader().await;
        let old = cluster.nodes[leader].http();
        let other = cluster.nodes[(leader + 1) % 3].http();
        let mut requests = Vec::new();
        for _ in 0..SESSIONS {
            let session = other.post("/v1/sessions?ttl=1m", "").expect(201).await.string("id");
            other.post(&format!("/v1/locks/{session}/acquire?session={session}"), "").expect(200).await;
            requests.push((other.clone(), old.clone(), session));
        }
        let old = old.clone();
        cluster.nodes[leader].pause();
        let mut answers = Vec::new();
        for (n, (other, old, session)) in requests.into_iter().enumerate() {
            answers.push(if n % 2 == 0 {
                tokio::spawn(end_and_renew(other, old, session))
            } else {
                tokio::spawn(break_and_renew(other, old, session))
            });
        }
        // Reads keep arriving until the successor has acknowledged a write that the paused leader lacks.
        let replaced = async {
            cluster.leader_replaced(leader).await;
            let revision = wait::until("the successor acknowledges a write", || async {
                let reply = other.put("/v1/kv/w0", "x").send().await?;
                anyhow::ensure!(reply.status < 300, "{reply:?}");
                Ok(reply.revision())
            });
            acknowledged.fetch_max(revision.await, Ordering::SeqCst);
        };
        let reading = async {
            for _ in 0..MAX_BUFFERED_READS {
                answers.push(tokio::spawn(read(old.clone(), acknowledged.clone())));
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = replaced => {}
            () = reading => {}
        }
        answers.push(tokio::spawn(read(old.clone(), acknowledged.clone())));
        tokio::time::sleep(Duration::from_millis(seed::next_in(20..500))).await;
        cluster.nodes[leader].resume();
        for _ in 0..50 {
            answers.push(tokio::spawn(read(old.clone(), acknowledged.clone())));
            tokio::task::yield_now().await;
        }
        for answer in answers {
            assert_eq!(answer.await.expect("no panic"), Ok(()), "round {}", rounds.begun());
        }
    }
    stop.store(true, Ordering::Relaxed);
    for writer in writers {
        writer.await.expect("no panic");
    }
    cluster.converged().await;
}
