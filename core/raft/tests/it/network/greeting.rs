//! Tests the peer handshake: which peers are accepted, and which reasons the rejected ones receive.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use coracle_raft::transport::tls::Keyring;
use coracle_raft::transport::{
    CallError, ConnectionClass, PeerClient, PeerServer, PeerServerLimits, RejectReason,
};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use super::fixture::{CLUSTER, FakeNode, Myself, listen, member, pair, pair_of};

#[tokio::test]
async fn peers_of_one_cluster_connect() {
    let pair = pair().await;
    assert_eq!(pair.peers.reachable(2), None);
    assert_eq!(pair.ask("hello").await.unwrap(), "hello");
    assert_eq!(pair.peers.reachable(2), Some(true));
    let traffic = pair.peers.traffic();
    let (_, _, forward) = *traffic.iter().find(|(_, class, _)| *class == ConnectionClass::Forward).unwrap();
    assert_eq!((forward.connects, forward.frames_out, forward.frames_in), (1, 1, 1));
    assert_eq!((forward.bytes_out, forward.bytes_in), (18, 18));
    assert_eq!(pair.peers.round_trip(2), None, "only pings are measured");
    pair.peers.ping(2, false);
    tokio::time::advance(Duration::from_millis(1)).await;
    pair.ask("after the pong").await.unwrap();
    assert!(pair.peers.round_trip(2) >= Some(Duration::from_millis(1)));
    // The listener has its own counters, which exclude the handshake's frames.
    assert_eq!(pair.server.traffic().connects, 1);
}

#[tokio::test]
async fn node_of_another_cluster_is_rejected_with_the_reason() {
    let foreign_node = Myself::of_cluster(1, 7);
    let pair = pair_of(foreign_node.clone(), Myself::new(2), None, None).await;
    let reject = RejectReason::ForeignCluster { theirs: CLUSTER, initial_members: None };
    assert_eq!(pair.ask("hello").await, Err(CallError::Refused(reject.clone())));
    assert_eq!(foreign_node.refusals(), [(2, reject)]);
    assert!(pair.node.requests.lock().unwrap().is_empty());
    assert_eq!(pair.peers.reachable(2), Some(false));

    // Versions that can parse it also receive the other cluster's `--initial-cluster`.
    let foreign_node = Myself::of_cluster(1, 7);
    foreign_node.process.store(1, Ordering::SeqCst);
    let pair = pair_of(foreign_node.clone(), Myself::new(2), None, None).await;
    let initial_members = Some(format!("initial_members of {CLUSTER}"));
    let reject = RejectReason::ForeignCluster { theirs: CLUSTER, initial_members };
    assert_eq!(pair.ask("hello").await, Err(CallError::Refused(reject.clone())));
    assert_eq!(foreign_node.refusals(), [(2, reject)]);
}

#[tokio::test]
async fn another_node_at_the_address_is_noticed() {
    let dialler = Myself::new(1);
    let pair = pair_of(dialler.clone(), Myself::new(3), None, None).await;
    let reject = RejectReason::WrongNode { theirs: 3 };
    assert_eq!(pair.ask("hello").await, Err(CallError::Refused(reject.clone())));
    assert_eq!(dialler.refusals(), [(2, reject)]);
}

#[tokio::test]
async fn removed_member_is_notified_on_an_outgoing_connection() {
    let removed = Myself::new(1);
    let acceptor =
        Myself::judging(2, |peer| if peer.from == 1 { Err(RejectReason::Removed) } else { Ok(()) });
    let pair = pair_of(removed.clone(), acceptor, None, None).await;
    assert_eq!(pair.ask("hello").await, Err(CallError::Refused(RejectReason::Removed)));
    assert_eq!(removed.refusals(), [(2, RejectReason::Removed)]);
    // During the backoff, calls fail without dialing.
    assert_eq!(pair.ask("hello").await, Err(CallError::Refused(RejectReason::Removed)));
    assert_eq!(removed.refusals().len(), 1);
}

#[tokio::test]
async fn removed_member_is_notified_on_an_incoming_connection() {
    let acceptor = Myself::judging(1, |_| Err(RejectReason::Removed));
    let removed = Myself::new(2);
    let pair = pair_of(acceptor, removed.clone(), None, None).await;
    assert_eq!(pair.ask("hello").await, Err(CallError::Refused(RejectReason::Removed)));
    pair.node.wait_for(|_| !removed.refusals().is_empty()).await;
    assert_eq!(removed.refusals(), [(1, RejectReason::Removed)]);
}

/// Returns a node that has seen index 5 from its peer, and counts its validations in `judged`.
fn has_seen_five(id: u64, hello_count: &Arc<AtomicUsize>) -> Arc<Myself> {
    let hello_count = hello_count.clone();
    Myself::judging(id, move |peer| {
        hello_count.fetch_add(1, Ordering::SeqCst);
        if peer.last_log < 5 { Err(RejectReason::RolledBack { seen: 5 }) } else { Ok(()) }
    })
}

#[tokio::test]
async fn rolled_back_data_is_refused_on_either_side() {
    let hello_count = Arc::default();
    let old = Myself::new(1);
    let seen = has_seen_five(2, &hello_count);
    let pair = pair_of(old.clone(), seen, None, None).await;
    let reject = RejectReason::RolledBack { seen: 5 };
    assert_eq!(pair.ask("hello").await, Err(CallError::Refused(reject.clone())));
    assert_eq!(old.refusals(), [(2, reject.clone())]);

    let seen = has_seen_five(1, &hello_count);
    let old = Myself::new(2);
    let pair = pair_of(seen, old.clone(), None, None).await;
    assert_eq!(pair.ask("hello").await, Err(CallError::Refused(reject.clone())));
    pair.node.wait_for(|_| !old.refusals().is_empty()).await;
    assert_eq!(old.refusals(), [(1, reject)]);
    assert_eq!(hello_count.load(Ordering::SeqCst), 2);
}

/// A hello reports the log as of when it was sent. A node that stores entries afterwards has not lost them.
#[tokio::test]
async fn outdated_hello_is_requested_again() {
    let hello_count = Arc::default();
    let growing = Myself::new(1);
    let seen = has_seen_five(2, &hello_count);
    growing.grows.store(5, Ordering::SeqCst);
    let pair = pair_of(growing.clone(), seen, None, None).await;
    assert_eq!(pair.ask("hello").await.unwrap(), "hello");
    assert_eq!(growing.refusals(), []);

    let seen = has_seen_five(1, &hello_count);
    let growing = Myself::new(2);
    growing.grows.store(5, Ordering::SeqCst);
    let pair = pair_of(seen, growing.clone(), None, None).await;
    assert_eq!(pair.ask("hello").await.unwrap(), "hello");
    assert_eq!(growing.refusals(), []);
    assert_eq!(hello_count.load(Ordering::SeqCst), 2);
}

#[tokio::test]
async fn silent_and_surplus_connections_are_closed() {
    let limits =
        PeerServerLimits { connections: 2, handshake: Duration::from_secs(3), ..PeerServerLimits::default() };
    let local = PeerClient::new(Myself::new(2), Keyring::default());
    let server = PeerServer::start(listen().await, limits, local, FakeNode::new());
    let mut silent = Vec::new();
    for _ in 0..2 {
        silent.push(TcpStream::connect(server.address()).await.unwrap());
    }
    let mut surplus = TcpStream::connect(server.address()).await.unwrap();
    assert_eq!(surplus.read(&mut [0]).await.unwrap_or(0), 0);
    for connection in &silent {
        let read = connection.try_read(&mut [0]).expect_err("the surplus one is not kept waiting");
        assert_eq!(read.kind(), std::io::ErrorKind::WouldBlock);
    }
    for mut connection in silent {
        assert_eq!(connection.read(&mut [0]).await.unwrap_or(0), 0);
    }
    let peers = PeerClient::new(Myself::new(1), Keyring::default());
    peers.set_member(2, &member(server.address()));
    let answer = peers.forward_async(2, super::fixture::soon(), |out| out.push(b'x')).await;
    assert_eq!(answer.unwrap(), "x");
}
