//! Tests an election while Raft leaders are killed. Each fencing token has one leader, and observers see every change.

use coracle_tests::cluster::Cluster;
use coracle_tests::load::elections::{ELECTION, ElectionLoad};
use coracle_tests::rounds::Rounds;

#[tokio::test(flavor = "multi_thread")]
async fn raft_leader_crash_never_elects_two_leaders() {
    let mut cluster = Cluster::start(3).await;
    let load = ElectionLoad::start(cluster.clients());
    let mut rounds = Rounds::of(3);
    while rounds.another() {
        load.wait_for_terms(10).await;
        let leader = cluster.leader().await;
        cluster.nodes[leader].kill9();
        load.wait_for_terms(10).await;
        cluster.nodes[leader].restart().await;
    }
    load.wait_for_terms(10).await;
    let history = load.stop().await;
    let log = cluster.agreed_event_log().await;
    let wrong = history.violations(&log, ELECTION);
    assert!(wrong.is_empty(), "{} violations:\n{}", wrong.len(), wrong.join("\n"));
    assert!(history.terms.len() >= 60, "{}", history.summary());
    assert!(history.guarded_writes.len() >= 60, "{}", history.summary());
    assert!(history.stale_writes >= 20, "{}", history.summary());
    assert!(history.observers.iter().all(|seen| seen.len() >= 30), "{}", history.summary());
    let of = |op: &str| log.events("elections").filter(|(_, event)| event.op == op).count();
    assert!(of("expired") >= 3, "expected both lost terms and resignations");
    assert!(of("resigned") >= 10, "expected both lost terms and resignations");
    cluster.converged().await;
}
