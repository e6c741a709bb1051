//! Tests dialing a member that has several known addresses.

use std::sync::atomic::Ordering;
use std::time::Duration;

use coracle_raft::transport::tls::{Keyring, TlsCredentials};
use coracle_raft::transport::{PeerClient, PeerServer, PeerServerLimits};
use coracle_raft::types::Member;
use coracle_test_support::{clock, ports};
use tokio::net::TcpListener;

use super::fixture::{FakeNode, Mode, Myself, Wire, listen, member, pair, pair_of, soon};
use super::tls::Authority;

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
    let pair = pair().await;
    let myself = Myself::new(1);
    let foreign_node = pair_of(Myself::new(1), Myself::of_cluster(2, 7), None, None).await;
    let peers = PeerClient::new(myself.clone(), Keyring::default());
    peers.set_member(2, &member(foreign_node.server.address()));
    peers.add_address(2, &pair.server.address().to_string());
    found(&peers).await;
    assert_eq!(myself.refusals(), []);
}

#[tokio::test]
async fn open_connection_is_kept_until_the_member_leaves_that_address() {
    let elsewhere = pair().await;
    let pair = pair().await;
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
    let peer = Member { peer: address.clone(), ..member(pair.server.address()) };
    peers.set_member(2, &peer);
    found(&peers).await;
    assert_eq!(peers.connected_address(2), Some(address));
}

/// The resolver reads this name as 127.0.0.2 without asking a DNS server. Nothing listens there.
const OUTDATED_NAME: &str = "0x7f000002";

fn with_outdated_name(server: &PeerServer) -> Member {
    Member::new("n", format!("{OUTDATED_NAME}:{}", server.address().port()), "")
}

#[tokio::test]
async fn member_is_reached_where_it_connects_from() {
    let moved = pair().await;
    let myself = Myself::new(2);
    let peers = PeerClient::new(Myself::new(1), Keyring::default());
    let server =
        PeerServer::start(listen().await, PeerServerLimits::default(), peers.clone(), FakeNode::new());
    peers.set_member(2, &with_outdated_name(&moved.server));
    assert!(peers.forward_async(2, soon(), |_| {}).await.is_err());

    myself.process.store(7, Ordering::SeqCst);
    let theirs = PeerClient::new(myself, Keyring::default());
    theirs.set_member(1, &member(server.address()));
    theirs.forward_async(1, soon(), |_| {}).await.unwrap();
    found(&peers).await;
}

#[tokio::test]
async fn a_hint_needs_the_member_and_a_certificate_for_its_name() {
    clock::start(1);
    let authority = Authority::new();
    let own = authority.certify("own", "localhost");
    for (listener, host, is_accepted) in [
        (Myself::new(2), "localhost", true),
        (Myself::new(2), "127.0.0.2", false),
        (Myself::of_cluster(2, 7), "localhost", false),
    ] {
        // Nothing listens at this port of the name's own address.
        let port = ports::reserve();
        let socket = TcpListener::bind(("127.0.0.2", port)).await.unwrap();
        let theirs = TlsCredentials::for_peers(Some(&authority.certify("other", host)), None, false).unwrap();
        let listener = PeerClient::new(listener, Keyring::new(theirs));
        let other = PeerServer::start(socket, PeerServerLimits::default(), listener, FakeNode::new());

        let myself = Myself::new(1);
        let credentials = TlsCredentials::for_peers(Some(&own), None, false).unwrap();
        let peers = PeerClient::new(myself.clone(), Keyring::new(credentials));
        peers.set_member(2, &Member::new("n", format!("localhost:{port}"), ""));
        peers.add_hint(2, other.address().ip());
        assert_eq!(peers.forward_async(2, soon(), |_| {}).await.is_ok(), is_accepted, "{host}");
        assert_eq!(myself.refusals(), []);
    }
}
