use coracle_test_support::wait;
use tokio::time::advance;

use super::*;
use crate::fixture::Cluster;

#[tokio::test]
async fn a_rehearsal_counts_only_for_its_term_its_rate_and_its_lifetime() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let term = own_term(node).unwrap();
    let stalls = Stalls::default();
    let round = Round::new(node, term, stalls);
    assert!(round.applies_to(node, stalls));
    assert!(!Round::new(node, term + 1, stalls).applies_to(node, stalls));
    assert!(!round.applies_to(node, Stalls { rate: 1 << 20, ..stalls }));
    advance(REHEARSAL_LIFETIME).await;
    assert!(!round.applies_to(node, stalls));
    cluster.stop().await;
}

#[tokio::test]
async fn a_lasting_stall_does_not_fill_the_links_with_rehearsals() {
    let cluster = Cluster::start(1).await;

    for (rate, seconds) in [(0, 1), (80 << 10, 10), (1 << 20, 60)] {
        let stalls = Stalls { rate, ..Stalls::default() };
        let round = Round::new(&cluster.nodes[0], 1, stalls);
        let half_interval = Duration::from_secs(seconds) / 2;

        advance(half_interval).await;
        assert!(!round.is_next_due(stalls), "rate {rate}");

        advance(half_interval).await;
        assert!(round.is_next_due(stalls), "rate {rate}");
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_stalled_leader_resigns_after_a_rehearsal() {
    let cluster = Cluster::start(3).await;
    let leader = &cluster.nodes[0];
    assert_eq!(own_term(&cluster.nodes[1]), None, "a follower must not resign in the leader's name");
    wait::until("the leader resigns", async || {
        // The monitor replaces this at each of its ticks.
        leader
            .availability
            .stalls
            .send_replace(Some(Stalls { disk: Duration::from_hours(1), ..Stalls::default() }));
        leader.availability.resigned_within(RESIGNATION_MEMORY) == Some(Stall::Disk)
    })
    .await;
    wait::until("another node leads", async || cluster.nodes[1..].iter().any(|node| node.is_leader())).await;
    cluster.stop().await;
}

/// The leader keeps sending heartbeats to the third node, so an election timeout cannot cause this change.
#[tokio::test]
async fn a_successor_takes_over_only_from_the_leader_that_it_follows() {
    let cluster = Cluster::start(3).await;
    let term = own_term(&cluster.nodes[0]).unwrap();
    let follower = &cluster.nodes[1];
    let rehearse = |term| follower.rehearse(RehearsalRequest { term, bytes: 0 });
    assert!(rehearse(term).await.is_some());
    assert!(rehearse(term - 1).await.is_none());

    let successors: Vec<_> = cluster.nodes[1..].iter().map(|node| node.id).collect();
    follower.on_resignation(Resignation { term, successors }).await;
    wait::until("a successor leads", async || cluster.nodes[1..].iter().any(|node| node.is_leader())).await;
    cluster.stop().await;
}
