//! `--heartbeat-interval` and `--election-timeout` on real processes. The simulator checks their effect on failover time.

use anyhow::ensure;
use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_with_short_timeouts_survives_the_loss_of_its_leader() {
    let mut cluster = Cluster::prepare(3);
    let file = cluster.folder().join("coracle.toml");
    std::fs::write(&file, "heartbeat_interval = '50ms'\nelection_timeout = '200ms'\n").unwrap();
    cluster.nodes[0].add_args(&["--heartbeat-interval", "50ms", "--election-timeout", "200ms"]);
    cluster.nodes[1].set_variable("CORACLE_HEARTBEAT_INTERVAL", "50ms");
    cluster.nodes[1].set_variable("CORACLE_ELECTION_TIMEOUT", "200ms");
    cluster.nodes[2].add_args(&["--config", file.to_str().unwrap()]);
    for node in &mut cluster.nodes {
        node.start();
    }
    cluster.ready().await;
    for node in &cluster.nodes {
        wait::until("the node logs the timing that it runs with", || async {
            let log = node.log();
            ensure!(log.contains("heartbeat_interval=50ms election_timeout=200ms"), "{log}");
            Ok(())
        })
        .await;
    }

    put(&cluster, 0, "before").await;
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill9();
    put(&cluster, (leader + 1) % 3, "after").await;

    cluster.nodes[leader].restart().await;
    cluster.converged().await;
    for key in ["before", "after"] {
        let path = format!("/v1/kv/{key}?consistency=stale");
        assert_eq!(cluster.nodes[leader].http().get(&path).expect(200).await.text(), "value");
    }
}

/// Retries, because short timeouts can cause additional elections on a busy machine.
async fn put(cluster: &Cluster, node: usize, key: &str) {
    wait::until("the write succeeds", || async {
        let reply = cluster.nodes[node].http().put(&format!("/v1/kv/{key}"), "value").send().await?;
        ensure!(matches!(reply.status, 200 | 201), "{reply:?}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn milliseconds_without_a_unit_are_rejected_before_any_data_is_written() {
    let mut cluster = Cluster::prepare(1);
    let node = &mut cluster.nodes[0];
    node.add_args(&["--election-timeout", "1000"]);
    let error = node.expect_start_failure().await;
    assert!(error.contains("write 1000ms"), "{error}");
    assert!(!node.data().join("IDENTITY").exists());
}
