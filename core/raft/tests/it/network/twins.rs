//! Tests several processes that connect as the same member, one after the other or at the same time.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use coracle_raft::transport::tls::Keyring;
use coracle_raft::transport::{CallError, PeerClient, PeerServer, PeerServerLimits, RejectReason};
use tokio::net::TcpListener;

use super::fixture::{FakeNode, Myself, listen, member, soon};

/// One process of a member.
struct Process {
    myself: Arc<Myself>,
    peers: PeerClient,
    server: PeerServer,
    node: Arc<FakeNode>,
}

impl Process {
    fn start(id: u64, number: u64, listener: TcpListener) -> Self {
        let myself = Myself::new(id);
        let node = FakeNode::new();
        myself.process.store(number, Ordering::SeqCst);
        let peers = PeerClient::new(myself.clone(), Keyring::default());
        let server = PeerServer::start(listener, PeerServerLimits::default(), peers.clone(), node.clone());
        Self { myself, peers, server, node }
    }

    fn knows(&self, id: u64, other: &Process) {
        self.peers.set_member(id, &member(other.server.address()));
    }

    async fn ask(&self, text: &'static str) -> Result<Bytes, CallError> {
        self.peers.forward_async(2, soon(), |out| out.extend(text.as_bytes())).await
    }

    /// Retries a request until it gets a response or a rejection.
    async fn insist(&self, text: &'static str) -> Result<Bytes, CallError> {
        let querying = async {
            loop {
                match self.ask(text).await {
                    Err(CallError::Lost | CallError::Unreachable(_)) => {}
                    end => return end,
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), querying).await.expect("neither answer nor refusal")
    }
}

fn twin_of(original: &Process) -> RejectReason {
    RejectReason::DuplicateProcess { at: original.server.address().to_string() }
}

/// Starts members 1 and 2. Member 2 knows the address of member 1.
async fn two() -> (Process, Process) {
    let one = Process::start(1, 10, listen().await);
    let two = Process::start(2, 20, listen().await);
    one.knows(2, &two);
    two.knows(1, &one);
    (one, two)
}

#[tokio::test]
async fn cloned_node_is_rejected_before_its_requests_are_handled() {
    for met_before in [true, false] {
        let (original, two) = two().await;
        if met_before {
            assert_eq!(original.ask("original").await.unwrap(), "original");
        }
        let copy = Process::start(1, 11, listen().await);
        copy.knows(2, &two);
        assert_eq!(copy.ask("copy").await, Err(CallError::Refused(twin_of(&original))));
        assert_eq!(copy.myself.refusals(), [(2, twin_of(&original))]);
        assert_eq!(original.ask("original").await.unwrap(), "original");
        assert!(two.node.requests.lock().unwrap().iter().all(|received| received == "original"));
        assert_eq!(original.myself.refusals(), []);
    }
}

#[tokio::test]
async fn restarted_or_moved_member_is_not_rejected_as_a_clone() {
    let (mut one, two) = two().await;
    let address = one.server.address();
    assert_eq!(one.ask("first").await.unwrap(), "first");
    for number in 11..15 {
        // A power failure does not close its connections.
        let previous = one;
        previous.server.close();
        let again = async {
            loop {
                match TcpListener::bind(address).await {
                    Ok(listener) => return listener,
                    Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
                }
            }
        };
        let listener = tokio::time::timeout(Duration::from_secs(30), again).await.expect("the port is free");
        one = Process::start(1, number, listener);
        one.knows(2, &two);
        assert_eq!(one.ask("restarted").await.unwrap(), "restarted");
    }
    one.server.close();
    let moved = Process::start(1, 15, listen().await);
    moved.knows(2, &two);
    assert_eq!(moved.ask("moved").await.unwrap(), "moved");
    let _stranger = Process::start(3, 30, TcpListener::bind(address).await.unwrap());
    let moved = Process::start(1, 16, listen().await);
    moved.knows(2, &two);
    assert_eq!(moved.ask("moved again").await.unwrap(), "moved again");
}

#[tokio::test]
async fn accepted_clone_is_rejected_when_its_original_returns() {
    let two = Process::start(2, 20, listen().await);
    // The original does not answer yet.
    let place = listen().await;
    two.peers.set_member(1, &member(place.local_addr().unwrap()));
    let copy = Process::start(1, 11, listen().await);
    copy.knows(2, &two);
    assert_eq!(copy.insist("copy").await.unwrap(), "copy");
    let original = Process::start(1, 10, place);
    original.knows(2, &two);
    assert_eq!(original.ask("original").await.unwrap(), "original");
    assert_eq!(copy.insist("copy").await, Err(CallError::Refused(twin_of(&original))));
    assert_eq!(original.ask("still here").await.unwrap(), "still here");
}
