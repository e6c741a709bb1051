//! Tests snapshot transfers between peers.

use std::sync::atomic::Ordering;
use std::time::Duration;

use coracle_raft::transport::{RaftClient, RaftClientFactory};
use coracle_raft::types::{CommittedLeaderId, Membership, SnapshotMeta, StoredMembership, Vote};
use coracle_test_support::wait;
use openraft::errors::{ReplicationClosed, StreamingError};
use openraft::network::RPCOption;
use openraft::{RaftNetworkFactory, RaftNetworkV2, Snapshot};
use tokio::time::Instant;

use super::fixture::{FakeSnapshot, Mode, Pair, Wire, log_id, member, pair};

fn meta() -> SnapshotMeta {
    let member = member("127.0.0.1:1".parse().unwrap());
    let membership =
        Membership::new(vec![[1].into()], std::collections::BTreeMap::from([(1, member)])).unwrap();
    SnapshotMeta {
        last_log_id: Some(log_id(9)),
        last_membership: StoredMembership::new(Some(log_id(3)), membership),
    }
}

/// Creates a snapshot of `bytes` bytes in which adjacent bytes differ.
fn snapshot(bytes: usize) -> Snapshot<CommittedLeaderId, Membership, FakeSnapshot> {
    let content = (0..bytes).map(|n| u8::try_from(n * 31 % 251).unwrap()).collect();
    Snapshot { meta: meta(), snapshot: FakeSnapshot(content) }
}

async fn client(pair: &Pair, rate: Option<u64>) -> RaftClient<FakeSnapshot> {
    let dialer = RaftClientFactory::new(pair.peers.clone());
    let mut dialer = match rate {
        Some(rate) => dialer.with_snapshot_rate(rate),
        None => dialer,
    };
    dialer.new_snapshot_client(2, &member(pair.server.address())).await
}

fn option() -> RPCOption {
    RPCOption::new(Duration::from_mins(1))
}

#[tokio::test]
async fn a_snapshot_arrives_whole() {
    let pair = pair().await;
    let vote = Vote::new_committed(4, 1);
    for bytes in [0, 1, 99_999, 100_000, 3_000_001] {
        let sent = snapshot(bytes);
        let content = sent.snapshot.0.clone();
        let answer =
            client(&pair, None).await.full_snapshot(vote, sent, futures::future::pending(), option()).await;
        // The vote in the peer's response is returned unchanged.
        assert_eq!(answer.unwrap().vote, Vote::new(1, 1));
        let installed = pair.node.raft.installed.lock().unwrap().pop().unwrap();
        assert!(installed == (vote, meta(), content), "{bytes}");
    }
    assert_eq!(pair.node.discarded.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn a_cancelled_transfer_leaves_nothing_behind() {
    let pair = pair().await;
    let mut client = client(&pair, Some(1_000_000)).await;
    let begun = pair.node.begun.clone();
    let cancel = async move {
        wait::until("the transfer begins", async || begun.load(Ordering::SeqCst) > 0).await;
        ReplicationClosed::new("enough")
    };
    let answer = client.full_snapshot(Vote::new(1, 1), snapshot(10_000_000), cancel, option()).await;
    assert!(matches!(answer, Err(StreamingError::Closed(_))), "{answer:?}");
    pair.node.wait_for(|node| node.discarded.load(Ordering::SeqCst) == 1).await;
    assert!(pair.node.raft.installed.lock().unwrap().is_empty());
}

#[tokio::test]
async fn snapshot_transfer_respects_its_rate_limit() {
    let pair = pair().await;
    let mut client = client(&pair, Some(1_000_000)).await;
    let started = Instant::now();
    client
        .full_snapshot(Vote::new(1, 1), snapshot(400_000), futures::future::pending(), option())
        .await
        .unwrap();
    assert!(started.elapsed() >= Duration::from_millis(390), "{:?}", started.elapsed());
}

#[tokio::test]
async fn rejected_snapshot_reports_the_reason() {
    let pair = pair().await;
    let mut client = client(&pair, None).await;
    let answer =
        client.full_snapshot(Vote::new(1, 1), snapshot(13), futures::future::pending(), option()).await;
    let Err(StreamingError::Unreachable(e)) = answer else { panic!("{answer:?}") };
    assert!(e.to_string().contains("no thirteen bytes today"), "{e}");
}

#[tokio::test]
async fn a_transfer_cut_off_is_discarded() {
    let pair = pair().await;
    let wire = Wire::to(pair.server.address()).await;
    wire.set(Mode::CutAfter(500_000));
    let mut client: RaftClient<FakeSnapshot> =
        RaftClientFactory::new(pair.peers.clone()).new_snapshot_client(2, &member(wire.address)).await;
    let answer = client
        .full_snapshot(Vote::new(1, 1), snapshot(2_000_000), futures::future::pending(), option())
        .await;
    assert!(matches!(answer, Err(StreamingError::Network(_))), "{answer:?}");
    pair.node.wait_for(|node| node.discarded.load(Ordering::SeqCst) == 1).await;
    assert!(pair.node.raft.installed.lock().unwrap().is_empty());
}
