//! Tests requests and their responses, including late and lost ones.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use coracle_raft::transport::tls::Keyring;
use coracle_raft::transport::{CallError, PeerClient};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::fixture::{Mode, Myself, Wire, listen, member, pair, soon};

fn unreachable<T: std::fmt::Debug>(result: Result<T, CallError>) -> String {
    match result {
        Err(CallError::Unreachable(reason)) => reason.to_string(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn requests_arrive_in_order_and_a_slow_response_blocks_no_other() {
    let pair = pair().await;
    assert_eq!(pair.ask("before").await.unwrap(), "before");
    let slow =
        pair.peers.forward_async(2, Instant::now() + Duration::from_millis(900), |out| out.extend(b"hold"));
    let (done, mut answers) = mpsc::unbounded_channel();
    let mut answered = 0;
    for batch in 0..4 {
        for n in batch * 2500..(batch + 1) * 2500_u32 {
            let done = done.clone();
            let encode = |out: &mut Vec<u8>| out.extend_from_slice(&n.to_le_bytes());
            pair.peers.forward(2, soon(), encode, move |answer| done.send((n, answer)).unwrap());
        }
        for _ in 0..2500 {
            let (n, answer) = answers.recv().await.unwrap();
            assert_eq!(answer.unwrap(), n.to_le_bytes().as_slice());
            assert_eq!(n, answered);
            answered += 1;
        }
    }
    let received = pair.node.requests.lock().unwrap().clone();
    assert_eq!(received.len(), 10_002);
    for (n, request) in (0_u32..).zip(&received[2..]) {
        assert_eq!(request, n.to_le_bytes().as_slice());
    }
    assert_eq!(slow.await, Err(CallError::Timeout));
    // The late response is discarded, and the connection stays usable.
    pair.node.held.lock().unwrap().pop().unwrap().send(b"late");
    assert_eq!(pair.ask("after").await.unwrap(), "after");
    let traffic = pair.peers.traffic();
    assert_eq!(traffic.iter().map(|(_, _, t)| t.timeouts).sum::<u64>(), 1);
    assert_eq!(traffic.iter().map(|(_, _, t)| t.connects).sum::<u64>(), 1);
}

#[tokio::test]
async fn requests_above_the_pending_limit_are_rejected_immediately() {
    let pair = pair().await;
    let answers = Arc::new(Mutex::new(Vec::new()));
    for _ in 0..8192 {
        let answers = answers.clone();
        let done = move |answer| answers.lock().unwrap().push(answer);
        pair.peers.forward(2, soon(), |out| out.extend(b"hold"), done);
    }
    assert_eq!(pair.ask("one more").await, Err(CallError::Overloaded));
    pair.node.wait_for(|node| node.held.lock().unwrap().len() == 8192).await;
    pair.node.held.lock().unwrap().pop().unwrap().send(b"done");
    pair.node.wait_for(|_| !answers.lock().unwrap().is_empty()).await;
    assert_eq!(pair.ask("one more").await.unwrap(), "one more");
    pair.peers.close();
    pair.node.wait_for(|_| answers.lock().unwrap().len() == 8192).await;
    let answers = answers.lock().unwrap();
    assert_eq!(answers[0], Ok("done".into()));
    assert!(answers[1..].iter().all(|answer| *answer == Err(CallError::Lost)));
}

#[tokio::test]
async fn request_dropped_by_its_handler_still_gets_a_response() {
    let pair = pair().await;
    assert_eq!(pair.ask("drop").await, Err(CallError::Failed("the request was dropped".into())));
}

#[tokio::test]
async fn responses_can_be_sent_from_any_thread() {
    let pair = pair().await;
    let send_request = pair.ask("hold");
    let answer = async {
        pair.node.wait_for(|node| node.held.lock().unwrap().len() == 1).await;
        let reply = pair.node.held.lock().unwrap().pop().unwrap();
        std::thread::spawn(move || reply.send_with(|out| out.extend(b"from afar"))).join().unwrap();
    };
    assert_eq!(tokio::join!(send_request, answer).0.unwrap(), "from afar");
}

#[tokio::test]
async fn large_requests_and_responses_are_delivered() {
    let pair = pair().await;
    let large = "x".repeat(5_000_000);
    for _ in 0..3 {
        assert!(pair.ask(&large).await.unwrap() == large);
    }
    let oversize = pair.peers.forward_async(2, soon(), |out| out.resize(out.len() + (64 << 20), 0)).await;
    assert_eq!(unreachable(oversize), "the request is too large");
    assert_eq!(pair.ask("small").await.unwrap(), "small");
}

#[tokio::test]
async fn call_to_an_unreachable_peer_has_no_effect() {
    let closed = listen().await.local_addr().unwrap();
    let peers = PeerClient::new(Myself::new(1), Keyring::default());
    assert_eq!(unreachable(peers.forward_async(2, soon(), |_| {}).await), "not a known member");
    peers.set_member(2, &member(closed));
    assert!(unreachable(peers.forward_async(2, soon(), |_| {}).await).contains("refused"));
    assert_eq!(peers.reachable(2), Some(false));
}

/// A request that is still waiting for a connection has not been sent, however it fails.
#[tokio::test]
async fn a_deadline_before_the_connection_means_no_effect() {
    // The listen backlog accepts the connection, but no hello arrives.
    let mute = listen().await;
    let peers = PeerClient::new(Myself::new(1), Keyring::default());
    peers.set_member(2, &member(mute.local_addr().unwrap()));
    let early =
        peers.forward_async(2, Instant::now() + Duration::from_millis(100), |out| out.extend(b"early"));
    let late = peers.forward_async(2, soon(), |out| out.extend(b"late"));
    assert_eq!(unreachable(early.await), "no connection before the deadline");
    assert_eq!(unreachable(late.await), "the connection attempt timed out");
}

/// An expired request is removed from the buffer, so that it cannot take effect after its caller was told it had none.
#[tokio::test]
async fn request_that_expires_while_connecting_is_never_sent() {
    let pair = pair().await;
    let wire = Wire::to(pair.server.address()).await;
    wire.set(Mode::Hold);
    pair.peers.set_member(2, &member(wire.address));
    let send_request = |text: &'static str, millis| {
        let deadline = Instant::now() + Duration::from_millis(millis);
        pair.peers.forward_async(2, deadline, move |out| out.extend(text.as_bytes()))
    };
    let first = send_request("first", 30_000);
    let expired = send_request("expired", 80);
    let last = send_request("last", 30_000);
    assert_eq!(unreachable(expired.await), "no connection before the deadline");
    wire.set(Mode::Through);
    assert_eq!((first.await.unwrap(), last.await.unwrap()), ("first".into(), "last".into()));
    assert_eq!(*pair.node.requests.lock().unwrap(), ["first", "last"]);
}

#[tokio::test]
async fn peer_crash_within_a_frame_gives_an_unknown_effect_and_a_reconnect() {
    let pair = pair().await;
    let wire = Wire::to(pair.server.address()).await;
    pair.peers.set_member(2, &member(wire.address));
    assert_eq!(pair.ask("warm up").await.unwrap(), "warm up");
    let pending = pair.ask("hold");
    let cut = async {
        pair.node.wait_for(|node| node.requests.lock().unwrap().len() == 2).await;
        wire.set(Mode::CutAfter(10_000));
        pair.ask(&"y".repeat(100_000)).await
    };
    let (pending, cut) = tokio::join!(pending, cut);
    assert_eq!((pending, cut), (Err(CallError::Lost), Err(CallError::Lost)));
    // A partial frame is not handled as a request.
    assert_eq!(pair.node.requests.lock().unwrap().len(), 2);
    wire.set(Mode::Through);
    let found_again = async {
        loop {
            match pair.ask("again").await {
                Ok(answer) => return answer,
                Err(e) => assert!(!e.effect_unknown(), "{e}"),
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let answer = tokio::time::timeout(Duration::from_secs(30), found_again).await.unwrap();
    assert_eq!(answer, "again");
}

#[tokio::test]
async fn black_holed_connection_is_detected_by_its_silence() {
    let pair = pair().await;
    let wire = Wire::to(pair.server.address()).await;
    pair.peers.set_member(2, &member(wire.address));
    // A slow response does not close the connection, because pings are answered.
    let slow =
        pair.peers.forward_async(2, Instant::now() + Duration::from_millis(2600), |out| out.extend(b"hold"));
    assert_eq!(slow.await, Err(CallError::Timeout));
    wire.set(Mode::Hole);
    // The request fails when the connection is found dead, long before its deadline.
    assert_eq!(pair.ask("into the void").await, Err(CallError::Lost));
}

#[tokio::test]
async fn calls_follow_a_member_to_its_new_address() {
    let before = pair().await;
    let after = pair().await;
    assert_eq!(before.ask("here").await.unwrap(), "here");
    let pending = before.ask("hold");
    let moved = async {
        before.node.wait_for(|node| node.requests.lock().unwrap().len() == 2).await;
        before.peers.set_member(2, &member(after.server.address()));
    };
    assert_eq!(tokio::join!(pending, moved).0, Err(CallError::Lost));
    let arrived = async {
        while before.ask("there").await.is_err() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), arrived).await.unwrap();
    assert_eq!(*after.node.requests.lock().unwrap(), ["there"]);
}

#[tokio::test]
async fn closing_fails_pending_calls() {
    let pair = pair().await;
    let pending = pair.ask("hold");
    let close = async {
        pair.node.wait_for(|node| !node.requests.lock().unwrap().is_empty()).await;
        pair.peers.close();
    };
    assert_eq!(tokio::join!(pending, close).0, Err(CallError::Lost));
    assert_eq!(unreachable(pair.ask("more").await), "not a known member");
}

#[tokio::test]
async fn a_listener_that_closes_leaves_no_connection() {
    let pair = pair().await;
    let pending = pair.ask("hold");
    let close = async {
        pair.node.wait_for(|node| !node.requests.lock().unwrap().is_empty()).await;
        pair.server.close();
    };
    assert_eq!(tokio::join!(pending, close).0, Err(CallError::Lost));
    // A response on a closed connection is discarded.
    pair.node.held.lock().unwrap().pop().unwrap().send(b"late");
    let address = pair.server.address();
    let gone = async { while tokio::net::TcpStream::connect(address).await.is_ok() {} };
    tokio::time::timeout(Duration::from_secs(30), gone).await.unwrap();
}
