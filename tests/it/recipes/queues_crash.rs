//! Tests a queue while leaders are killed. Every message is acknowledged once, and has one receiver at a time.

use coracle_tests::check::queues::SettleKind;
use coracle_tests::cluster::Cluster;
use coracle_tests::load::queues::{QUEUE, QueueLoad};
use coracle_tests::rounds::Rounds;

#[tokio::test(flavor = "multi_thread")]
async fn leader_crash_loses_no_message() {
    let mut cluster = Cluster::start(3).await;
    let load = QueueLoad::start(cluster.clients()).await;
    let mut rounds = Rounds::of(3);
    while rounds.another() {
        load.wait_for_acks(60).await;
        let leader = cluster.leader().await;
        cluster.nodes[leader].kill9();
        load.wait_for_acks(60).await;
        cluster.nodes[leader].restart().await;
    }
    let history = load.drain().await;
    let log = cluster.agreed_event_log().await;
    let mut wrong = history.violations();
    wrong.extend(history.log_mismatches(&log, QUEUE));
    assert!(wrong.is_empty(), "{} violations:\n{}", wrong.len(), wrong.join("\n"));
    assert!(history.count(SettleKind::Ack, Some(true)) >= 300, "{}", history.summary());
    assert!(
        history.lengths.len() >= 100,
        "the queue's length was sampled only {} times",
        history.lengths.len()
    );
    assert!(history.count(SettleKind::Nack, Some(true)) >= 10, "{}", history.summary());
    assert!(history.deliveries.iter().any(|delivery| delivery.number > 1), "{}", history.summary());
    cluster.converged().await;
}
