//! Members of a replaced cluster stop when they meet its successor, and a trial stops nothing.

use std::fs;

use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;

use super::{coracle, founders, logs, lose, put, restore, result, save, text};

const REPLACED: &str = "this cluster was replaced";

/// Replaces the directory of a stopped node with a recovered one, and starts that. Returns the command's warnings.
async fn recover(node: &mut Node, extension: &str, more: &[&str]) -> String {
    let old = node.data().with_extension(extension);
    fs::rename(node.data(), &old).unwrap();
    let line = ["recover", "--from", text(&old), "--data", text(node.data())];
    let (_, output) = result(&coracle(line.iter().chain(more)));
    node.clear_arguments();
    node.restart().await;
    output
}

async fn started_with_a_key(mut cluster: Cluster) -> Cluster {
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.ready().await;
    put(&cluster.nodes[0], "kept").await;
    cluster.converged().await;
    cluster
}

async fn stops_as_replaced(node: &mut Node) {
    assert!(!node.wait_for_exit(TIMEOUT).await.success());
    assert!(node.log_since_start().contains(REPLACED), "{}", node.log_since_start());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lost_majority_stops_for_good_after_repeated_recoveries() {
    let mut cluster = started_with_a_key(Cluster::prepare(3)).await;
    cluster.nodes.iter_mut().for_each(Node::kill9);
    let [old @ .., survivor] = &mut cluster.nodes[..] else { unreachable!() };
    let output = recover(survivor, "first", &[]).await;
    assert!(output.contains("disable n1 and n2"), "{output}");
    assert!(output.contains("they can form a majority"), "{output}");
    survivor.kill9();
    recover(survivor, "second", &[]).await;

    old.iter_mut().for_each(Node::start);
    wait::until_mut("the replaced nodes stop", async || {
        for node in &*old {
            let reply = node.http().post("/v1/locks/deploy/acquire?ttl=1m", "").send().await;
            assert!(!reply.is_ok_and(|reply| reply.status == 200), "{} granted the lock", node.name);
        }
        !old.iter_mut().any(Node::is_running)
    })
    .await;
    for node in &mut *old {
        stops_as_replaced(node).await;
    }
    logs(survivor, "a member of the cluster that this one replaces is running").await;
    put(survivor, "new").await;

    survivor.kill9();
    for node in &mut *old {
        let output = node.expect_start_failure().await;
        let marker = node.data().join("REPLACED");
        assert!(output.contains(REPLACED), "{output}");
        assert!(output.contains(text(&marker)), "{output}");
        // The recovery was a mistake.
        fs::remove_file(marker).unwrap();
        node.start();
    }
    put(&old[0], "undone").await;
    old[0].http().get("/v1/kv/kept").expect(200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_serving_majority_stops_when_one_member_meets_the_successor() {
    let mut cluster = started_with_a_key(Cluster::prepare(3)).await;
    let survivor = &mut cluster.nodes[2];
    survivor.kill9();
    survivor.move_to("127.0.0.1");
    recover(survivor, "old", &[]).await;
    put(&cluster.nodes[0], "nobody-dials-the-new-address").await;

    // Only n1 is given the new address.
    let list = founders(&cluster.nodes);
    let informed = &mut cluster.nodes[0];
    informed.kill9();
    informed.clear_arguments();
    informed.add_args(&["--initial-cluster", &list]);
    informed.start();
    for node in &mut cluster.nodes[..2] {
        stops_as_replaced(node).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_majority_that_was_down_during_a_restore_stops() {
    let mut cluster = started_with_a_key(Cluster::prepare(3)).await;
    let file = save(&cluster.nodes[0], "real.snapshot");
    cluster.nodes.iter_mut().for_each(Node::kill9);
    let [old @ .., new] = &mut cluster.nodes[..] else { unreachable!() };
    // The member at the old address only joins the restored cluster.
    let mut first = Node::new("first", file.parent().unwrap());
    let (_, output) = result(&restore(&file, &first, &[]));
    assert!(output.contains("disable the old members"), "{output}");
    first.restart().await;
    lose(new);
    new.clear_arguments();
    new.add_args(&["--join", &first.url()]);
    new.restart().await;

    old.iter_mut().for_each(Node::start);
    for node in old {
        stops_as_replaced(node).await;
    }
    put(new, "new").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trial_at_the_address_of_a_stopped_member_does_not_stop_a_live_cluster() {
    let mut cluster = started_with_a_key(Cluster::prepare(3)).await;
    let file = save(&cluster.nodes[0], "trial.snapshot");
    let [live @ .., trial] = &mut cluster.nodes[..] else { unreachable!() };
    trial.kill9();
    recover(trial, "old", &["--trial"]).await;
    for node in &*live {
        logs(node, "it was created by a restore or recovery").await;
    }

    lose(trial);
    let undecided = coracle(["snapshot", "restore", text(&file), "--data", text(trial.data())]);
    let error = String::from_utf8_lossy(&undecided.stderr);
    for flag in ["--replace", "--trial"] {
        assert!(error.contains(&format!("--data {} {flag}", text(trial.data()))), "{error}");
    }
    assert!(!trial.data().exists());

    result(&restore(&file, trial, &["--trial"]));
    trial.restart().await;
    live.iter_mut().for_each(Node::kill9);
    live.iter_mut().for_each(Node::start);
    put(&live[0], "restarted").await;

    lose(trial);
    result(&restore(&file, trial, &[]));
    trial.restart().await;
    for node in live {
        stops_as_replaced(node).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_declared_replacement_stops_only_restores_that_began_before_it() {
    let mut cluster = started_with_a_key(Cluster::prepare(3)).await;
    let file = save(&cluster.nodes[0], "sibling.snapshot");
    cluster.nodes.iter_mut().for_each(Node::kill9);
    let [first, joined, last] = &mut cluster.nodes[..] else { unreachable!() };
    let unchosen = last.data().with_extension("unchosen");
    result(&coracle(["recover", "--from", text(last.data()), "--data", text(&unchosen)]));
    recover(first, "old", &[]).await;
    for node in [&mut *joined, &mut *last] {
        lose(node);
        node.clear_arguments();
        node.add_args(&["--join", &first.url()]);
        node.restart().await;
    }

    lose(last);
    put(first, "without-the-last").await;
    fs::rename(unchosen, last.data()).unwrap();
    last.clear_arguments();
    last.restart().await;
    for node in [&*first, &*joined] {
        logs(node, "This cluster was serving, so it continues").await;
    }

    // The backup is of the original cluster, so it does not name the recovered one.
    lose(last);
    result(&restore(&file, last, &[]));
    last.restart().await;
    for node in [first, joined] {
        stops_as_replaced(node).await;
    }
}

/// Regression test: the recovered directory named only the cluster ID, which the new cluster shares.
#[tokio::test(flavor = "multi_thread")]
async fn an_abandoned_recovery_does_not_stop_a_cluster_that_was_bootstrapped_again() {
    const IGNORED: &str = "it was created by a restore or recovery";
    let mut cluster = started_with_a_key(Cluster::prepare(3)).await;
    cluster.nodes.iter_mut().for_each(Node::kill9);
    let source = cluster.nodes[2].data();
    let abandoned = source.with_extension("abandoned");
    result(&coracle(["recover", "--from", text(source), "--data", text(&abandoned)]));
    for node in &cluster.nodes {
        fs::remove_dir_all(node.data()).unwrap();
    }

    let mut cluster = started_with_a_key(cluster).await;
    let [live @ .., last] = &mut cluster.nodes[..] else { unreachable!() };
    last.kill9();
    let current = last.data().with_extension("current");
    fs::rename(last.data(), &current).unwrap();
    fs::rename(abandoned, last.data()).unwrap();
    last.clear_arguments();
    last.restart().await;
    for node in &*live {
        logs(node, IGNORED).await;
    }
    put(&live[0], "running").await;

    // A member that restarts alone has no leader and no checkpoint, so only its identity file has the incarnation.
    live.iter_mut().for_each(Node::kill9);
    for node in &mut *live {
        node.start();
        logs(node, IGNORED).await;
    }
    put(&live[0], "restarted").await;

    // A recovery of the current incarnation still stops it.
    lose(last);
    result(&coracle(["recover", "--from", text(&current), "--data", text(last.data())]));
    last.restart().await;
    for node in live {
        stops_as_replaced(node).await;
    }
}
