//! Tests `SIGSTOP` and `SIGCONT`. A resumed node does not know that it was paused, but must never return outdated data.

use std::time::Duration;

use coracle_test_support::wait;
use coracle_tests::check;
use coracle_tests::cluster::Cluster;
use coracle_tests::http::TestRequest;
use coracle_tests::load::{Workload, WorkloadConfig};
use coracle_tests::rounds::Rounds;

/// The shortest pause. It also lasts until the leader is replaced.
const AWAY: Duration = Duration::from_secs(5);

#[tokio::test(flavor = "multi_thread")]
async fn paused_leader_under_load_violates_no_guarantee() {
    let mut cluster = Cluster::start(3).await;
    let load = Workload::start(cluster.clients(), WorkloadConfig::default());
    let mut rounds = Rounds::of(2);
    while rounds.another() {
        load.wait_for_writes(100).await;
        let leader = cluster.leader().await;
        cluster.nodes[leader].pause();
        // The delay itself is the injected fault.
        tokio::join!(tokio::time::sleep(AWAY), cluster.leader_replaced(leader));
        cluster.nodes[leader].resume();
        load.wait_for_writes(100).await;
    }
    let history = load.stop().await;
    let log = cluster.agreed_event_log().await;
    check::assert_valid(&history, &log);
    check::assert_enough_work(&history, 5);
}

/// Sends reads that wait in the paused leader's sockets until it resumes.
#[tokio::test(flavor = "multi_thread")]
async fn paused_leader_serves_no_stale_read() {
    let mut cluster = Cluster::start(3).await;
    let mut rounds = Rounds::of(2);
    while rounds.another() {
        let leader = cluster.leader().await;
        let old = cluster.nodes[leader].http().clone();
        let other = cluster.nodes[(leader + 1) % 3].http().clone();
        let before = other.put("/v1/kv/register", "before").expect_success().await.revision();
        old.get("/v1/kv/register").expect(200).await;
        cluster.nodes[leader].pause();
        let newest = wait::until("a write without the paused leader", || async {
            let reply = other.put("/v1/kv/register", "after").send().await?;
            anyhow::ensure!(reply.status == 200, "{reply:?}");
            anyhow::Ok(reply.revision())
        })
        .await;
        assert!(newest > before);
        let reads: Vec<_> = (0..8)
            .map(|_| {
                let old = old.clone();
                tokio::spawn(async move { old.get("/v1/kv/register").send().await })
            })
            .collect();
        // Let the reads start. It does not matter how far they get.
        tokio::task::yield_now().await;
        cluster.nodes[leader].resume();
        for read in reads {
            let Ok(reply) = read.await.expect("no panic") else { continue };
            if reply.status == 200 {
                assert_eq!(reply.text(), "after", "a stale read: {reply:?}");
                assert!(reply.revision() >= newest, "{reply:?}");
            } else {
                assert!(reply.status >= 500, "{reply:?}");
                reply.check_problem();
            }
        }
        let seen = wait::until("the resumed node serves again", || async {
            let reply = old.get("/v1/kv/register").send().await?;
            anyhow::ensure!(reply.status == 200, "{reply:?}");
            anyhow::Ok(reply.text())
        })
        .await;
        assert_eq!(seen, "after");
    }
    cluster.converged().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_follower_does_not_affect_clients() {
    let mut cluster = Cluster::start(3).await;
    let follower = cluster.follower().await;
    cluster.nodes[follower].pause();
    for n in 0..50 {
        let node = &cluster.nodes[(follower + 1 + n % 2) % 3];
        node.http().put(&format!("/v1/kv/n{n}"), "x").expect(201).await;
    }
    cluster.nodes[follower].resume();
    let reply = cluster.nodes[follower].http().get("/v1/kv?prefix=n&count_only=true").expect(200).await;
    assert_eq!(reply.number("count"), 50);
    cluster.converged().await;
}

/// With three voters, a follower's request is enough to confirm the leader. With five, it is not.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_serves_reads_only_if_it_and_the_leader_are_a_majority() {
    for voters in [3, 5] {
        let mut cluster = Cluster::start(voters).await;
        until_served(|| cluster.nodes[0].http().put("/v1/kv/register", "value")).await;
        let leader = cluster.leader().await;
        let follower = cluster.nodes[(leader + 1) % voters].http();
        let read = || follower.get("/v1/kv/register").timeout(wait::TIMEOUT);
        assert_eq!(until_served(read).await, "value");
        for offset in 2..voters {
            cluster.nodes[(leader + offset) % voters].pause();
        }
        if voters == 3 {
            assert_eq!(until_served(read).await, "value");
        } else {
            read().expect(503).await;
        }
    }
}

/// Repeats a request until it succeeds, because a stalled node can fail one. Returns the response's body.
async fn until_served(request: impl Fn() -> TestRequest) -> String {
    wait::until("the request succeeds", || async {
        let reply = request().send().await?;
        anyhow::ensure!(reply.status < 300, "{reply:?}");
        Ok(reply.text())
    })
    .await
}
