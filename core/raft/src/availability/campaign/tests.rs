use tokio::time::advance;

use super::*;
use crate::availability::sample::fixture::healthy;
use crate::fixture::Cluster;
use crate::state::availability::Stall;

#[tokio::test]
async fn a_node_that_has_voted_waits_for_slow_disks_before_it_campaigns() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let mut sample = healthy(1);
    // This gate has not seen the node's vote yet.
    let mut gate = CampaignGate { vote: None, ..CampaignGate::new(node) };
    gate.update(node, &sample);
    assert!(gate.is_open, "fast disks delay no election");

    sample.own.delay = Duration::from_millis(800);
    advance(2 * node.timing.election_timeout_max()).await;
    gate.update(node, &sample);
    assert!(!gate.is_open);

    advance(2 * election_time(node.timing, sample.own.delay)).await;
    gate.update(node, &sample);
    assert!(gate.is_open);
    cluster.stop().await;
}

#[tokio::test]
async fn a_node_that_has_resigned_lets_the_others_go_first() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let mut gate = CampaignGate::new(node);
    node.availability.record_resignation(Stall::Commits);
    gate.update(node, &healthy(1));
    assert!(!gate.is_open);
    assert!(!node.may_lead());

    advance(RESIGNATION_MEMORY).await;
    gate.update(node, &healthy(1));
    assert!(gate.is_open);
    assert!(node.may_lead());
    cluster.stop().await;
}
