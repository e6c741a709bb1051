//! Tests dialing a member that has several known addresses.

use std::time::Duration;

use coracle_raft::transport::PeerClient;
use coracle_raft::transport::tls::Keyring;

use super::fixture::{Mode, Myself, Wire, listen, member, pair, pair_of, soon};

/// Retries a request until it gets a response.
async fn found(peers: &PeerClient) {
    let found = async {
        while peers.forward_async(2, soon(), |out| out.extend(b"there?")).await.is_err() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), found).await.expect("it is not found");
}

#[tokio::test]
async fn member_is_reached_at_an_announced_address() {
    let pair = pair().await;
    let there = pair.server.address().to_string();
    let peers = PeerClient::new(Myself::new(1), Keyring::default());
    peers.add_address(2, &there);
    assert!(peers.forward_async(2, soon(), |_| {}).await.is_err(), "who is no member is not looked for");

    // A closed port, a listener that never responds, and another member.
    let closed = listen().await.local_addr().unwrap();
    let mute = listen().await;
    let other = pair_of(Myself::new(1), Myself::new(3), None, None).await;
    peers.set_member(2, &member(closed));
    assert!(peers.forward_async(2, soon(), |_| {}).await.is_err());
    peers.add_address(2, &there);
    peers.add_address(2, &mute.local_addr().unwrap().to_string());
    peers.add_address(2, &other.server.address().to_string());
    assert_eq!(peers.connected_address(2), None);
    found(&peers).await;
    assert_eq!(peers.connected_address(2), Some(there));
    assert!(other.node.requests.lock().unwrap().is_empty());

    // Regression test: a moved member was reported as reachable at its old address, so it never announced the new one.
    pair.server.close();
    while peers.forward_async(2, soon(), |_| {}).await.is_ok() {}
    assert_eq!(peers.connected_address(2), None);
}

#[tokio::test]
async fn foreign_node_at_one_address_is_ignored_if_the_member_is_at_another() {
    let (pair, myself) = (pair().await, Myself::new(1));
    let foreign_node = pair_of(Myself::new(1), Myself::of_cluster(2, 7), None, None).await;
    let peers = PeerClient::new(myself.clone(), Keyring::default());
    peers.set_member(2, &member(foreign_node.server.address()));
    peers.add_address(2, &pair.server.address().to_string());
    found(&peers).await;
    assert_eq!(myself.refusals(), []);
}

#[tokio::test]
async fn open_connection_is_kept_until_the_member_leaves_that_address() {
    let (pair, elsewhere) = (pair().await, pair().await);
    let wire = Wire::to(pair.server.address()).await;
    pair.peers.set_member(2, &member(wire.address));
    found(&pair.peers).await;
    pair.peers.add_address(2, &elsewhere.server.address().to_string());
    assert_eq!(pair.ask("still here").await.unwrap(), "still here");
    assert!(elsewhere.node.requests.lock().unwrap().is_empty());
    wire.set(Mode::Hole);
    found(&pair.peers).await;
    assert!(!elsewhere.node.requests.lock().unwrap().is_empty());
    // The membership now records the new address.
    pair.peers.set_member(2, &member(elsewhere.server.address()));
    assert_eq!(pair.ask("and stays").await.unwrap(), "and stays");
}

/// `localhost` also resolves to `::1`, where nothing listens.
#[tokio::test]
async fn all_addresses_of_a_name_are_tried() {
    let pair = pair().await;
    let peers = PeerClient::new(Myself::new(1), Keyring::default());
    let address = format!("localhost:{}", pair.server.address().port());
    let peer = coracle_raft::types::Member { peer: address.clone(), ..member(pair.server.address()) };
    peers.set_member(2, &peer);
    found(&peers).await;
    assert_eq!(peers.connected_address(2), Some(address));
}
