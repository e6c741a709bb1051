//! Leadership transfer between a release and this build, in both directions: on request, and on `SIGTERM`.
//!
//! A failed transfer also ends with a new leader, after an election timeout. The vote request tells the two apart: a
//! candidate flags it only if it has received a transfer message. So a transfer counts if the previous leader logged a
//! flagged request, and the candidate won in the very next term. Each version has then decoded a message of the other.

use anyhow::{Result, ensure};
use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;
use coracle_tests::program::Release;

use super::{Version, let_lead, start_release, stop};

/// Makes openraft log the vote requests that a node receives.
const LOG_VOTES: &str = "--log-level=info,openraft=error,openraft::engine::engine_impl=info";
/// How a release and this build log each kind of request.
const TRANSFER_VOTE: [&str; 2] = ["leadership_transfer:true", "leadership_transfer_from:<"];
const ORDINARY_VOTE: [&str; 2] = ["leadership_transfer:false", "leadership_transfer_from:None"];
/// On a busy machine an election timeout can come before the transfer. A broken transfer fails every attempt.
const ATTEMPTS: usize = 8;

#[derive(Clone, Copy, Debug)]
enum Trigger {
    /// `POST /v1/members/{id}/transfer`, to the node with this index.
    Request(usize),
    /// The leader chooses its successor, so all other members must run the other version.
    Sigterm,
}

fn votes(node: &Node, kind: [&str; 2]) -> usize {
    let log = node.log();
    kind.iter().map(|text| log.matches(text).count()).sum()
}

async fn term(node: &Node) -> u64 {
    node.http().get("/v1/cluster").expect(200).await.number("term")
}

async fn attempt(cluster: &mut Cluster, from: usize, trigger: Trigger) -> Result<()> {
    let_lead(&cluster.nodes[from]).await;
    cluster.converged().await;
    ensure!(cluster.leader().await == from, "leadership moved before the transfer");
    let term_before = term(&cluster.nodes[from]).await;
    let votes_before = votes(&cluster.nodes[from], TRANSFER_VOTE);
    match trigger {
        Trigger::Request(to) => {
            let id = cluster.nodes[to].http().get("/v1/cluster").expect(200).await.string("member_id");
            let reply =
                cluster.nodes[from].http().post(&format!("/v1/members/{id}/transfer"), "").send().await?;
            ensure!(reply.status == 200, "{reply:?}");
            ensure!(cluster.leader().await == to, "another member became the leader");
        }
        Trigger::Sigterm => stop(&mut cluster.nodes[from]).await,
    }
    let leader = cluster.leader().await;
    let leader = &cluster.nodes[leader];
    ensure!(
        votes(&cluster.nodes[from], TRANSFER_VOTE) > votes_before,
        "no vote request was flagged as a transfer"
    );
    let term_after = term(leader).await;
    ensure!(term_after == term_before + 1, "the term went from {term_before} to {term_after}");
    let reply = leader.http().post("/v1/counters/transfers/add", "").send().await?;
    ensure!(reply.status == 200, "{reply:?}");
    Ok(())
}

async fn transfers(cluster: &mut Cluster, from: usize, trigger: Trigger, direction: &str) {
    let mut failures = Vec::new();
    while failures.len() < ATTEMPTS {
        let result = attempt(cluster, from, trigger).await;
        if !cluster.nodes[from].is_running() {
            cluster.nodes[from].restart().await;
        }
        let Err(error) = result else { return };
        println!("{direction}, {trigger:?}: {error}");
        failures.push(error.to_string());
    }
    panic!("no transfer from {direction} by {trigger:?}: {failures:#?}");
}

with_last_release!(leadership_is_transferred_in_both_directions);
async fn leadership_is_transferred_in_both_directions(release: Release, old: Version<'_>) {
    let mut cluster = start_release(release, old, 3, &[LOG_VOTES]).await;
    Version::Holding.replace(&mut cluster.nodes[0]).await;
    transfers(&mut cluster, 0, Trigger::Request(2), "new to old").await;
    transfers(&mut cluster, 2, Trigger::Request(0), "old to new").await;
    transfers(&mut cluster, 0, Trigger::Sigterm, "new to old").await;
    Version::Holding.replace(&mut cluster.nodes[1]).await;
    transfers(&mut cluster, 2, Trigger::Sigterm, "old to new").await;

    // The control: an election after a crash must not look like a transfer.
    cluster.converged().await;
    let count = |cluster: &Cluster, kind| cluster.nodes.iter().map(|node| votes(node, kind)).sum::<usize>();
    let leader = cluster.leader().await;
    let flagged = count(&cluster, TRANSFER_VOTE);
    let ordinary = count(&cluster, ORDINARY_VOTE);
    cluster.nodes[leader].kill9();
    cluster.leader().await;
    assert_eq!(count(&cluster, TRANSFER_VOTE), flagged);
    assert!(count(&cluster, ORDINARY_VOTE) > ordinary);
}
