//! Tests the detection of a replica whose state has diverged.

use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;
use futures::StreamExt;

/// Regression test: all three nodes became unready, which left a load balancer without backends.
#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_raise_the_alarm_and_only_the_diverged_one_is_unready() {
    let mut cluster = Cluster::prepare(3);
    let refused: Vec<_> = (200..210).map(|index| index.to_string()).collect();
    cluster.nodes[2].add_args(&["--refuse-entry", &refused.join(",")]);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.ready().await;
    // State hashes are recorded at every 1024th revision.
    let http = cluster.nodes[0].http();
    let put = |n| async move {
        wait::until("a put", || async {
            anyhow::ensure!(http.put(&format!("/v1/kv/{n}"), "x").send().await?.status < 300);
            Ok(())
        })
        .await;
    };
    futures::stream::iter(0..1100).for_each_concurrent(32, put).await;
    for (node, check) in cluster.nodes.iter().zip(["[+]hash ok", "[+]hash ok", "[-]hash failed"]) {
        wait::until("each node reports the expected state", || async {
            let hash = node.http().get("/v1/maintenance/hash").send().await?.json();
            let checks = node.http().get("/readyz?verbose").send().await?.text();
            anyhow::ensure!(hash["diverged"] == true && checks.contains(check), "{hash} {checks}");
            Ok(())
        })
        .await;
    }
}
