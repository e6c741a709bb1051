//! Tests linearizable reads on a leader whose only follower responds to requests sent before a read began, and to
//! nothing after that.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use coracle_raft::transport::tls::Keyring;
use coracle_raft::transport::{
    AppendResponse, BoxFuture, PeerClient, PeerServer, PeerServerLimits, PeerService, RaftService,
    RaftUnavailable, ReplySender,
};
use coracle_raft::types::{EntryPayload, Member, NodeId, RaftTypes, SnapshotMeta, Vote};
use coracle_raft::{Node, Options, StartMode, Unavailable, runtime};
use coracle_store::{FeatureLevel, SessionId};
use coracle_test_support::wait;
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::network::fixture::{FakeIncoming, Myself, listen};
use crate::node::{addresses, open, program, put, soon};

/// Returns a healthy follower's response in CBOR. The third byte of a query is the number of its variant.
fn respond_to(query: &[u8]) -> Vec<u8> {
    match query[2] {
        9 => vec![0x82, 9, 0x81, FeatureLevel::NEWEST.0],
        // It has voted in no later term.
        10 => vec![0x82, 10, 0x81, 0],
        11 => [&[0x82, 11, 0x81, 0x1b][..], &runtime::wall_clock().0.to_be_bytes()].concat(),
        // It has no flags for settings.
        12 => vec![0x82, 12, 0x81, 0x80],
        // `Failed(Unknown)`.
        _ => vec![0x82, 8, 0x81, 3],
    }
}

/// `VotedTerm(23)` in CBOR.
const LATER_TERM: [u8; 4] = [0x82, 10, 0x81, 23];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mood {
    /// Responds to everything.
    Talks,
    /// Holds back the response to the next client entry, and responds to nothing else.
    Listens,
    Keeps,
    /// Has responded to that entry.
    Silent,
    /// Still accepts entries, but reports a vote in a later term.
    HasVotedAgain,
}

/// A follower that grants every vote.
struct Follower {
    mood: Arc<watch::Sender<Mood>>,
    /// The number of requests that arrived after it stopped responding.
    ignored: Arc<AtomicUsize>,
    unanswered: Mutex<Vec<ReplySender>>,
}

impl RaftService for Follower {
    type Snapshot = Vec<u8>;

    fn append_entries(
        &self,
        request: AppendEntriesRequest<RaftTypes>,
    ) -> BoxFuture<Result<AppendResponse, RaftUnavailable>> {
        let mood = self.mood.clone();
        let ignored = self.ignored.clone();
        Box::pin(async move {
            let written = request.entries.iter().any(|e| matches!(e.payload, EntryPayload::Normal(_)));
            let before = *mood.borrow();
            if before == Mood::Listens && written {
                mood.send_replace(Mood::Keeps);
                let _ = mood.subscribe().wait_for(|mood| *mood == Mood::Silent).await;
            } else if !matches!(before, Mood::Talks | Mood::HasVotedAgain) {
                ignored.fetch_add(1, Ordering::SeqCst);
                std::future::pending::<()>().await;
            }
            Ok(AppendResponse::Success)
        })
    }

    fn vote(
        &self,
        request: VoteRequest<RaftTypes>,
        _: bool,
    ) -> BoxFuture<Result<VoteResponse<RaftTypes>, RaftUnavailable>> {
        Box::pin(async move { Ok(VoteResponse::new(request.vote, request.last_log_id, true)) })
    }

    fn pre_vote(
        &self,
        request: VoteRequest<RaftTypes>,
    ) -> BoxFuture<Result<VoteResponse<RaftTypes>, RaftUnavailable>> {
        self.vote(request, false)
    }

    fn transfer_leader(
        &self,
        _: TransferLeaderRequest<RaftTypes>,
    ) -> BoxFuture<Result<TransferLeaderResponse<RaftTypes>, RaftUnavailable>> {
        Box::pin(async { Err(RaftUnavailable("it leads nobody".into())) })
    }

    fn install_snapshot(
        &self,
        vote: Vote,
        _: SnapshotMeta,
        _: Vec<u8>,
    ) -> BoxFuture<Result<SnapshotResponse<RaftTypes>, RaftUnavailable>> {
        Box::pin(async move { Ok(SnapshotResponse::new(vote)) })
    }
}

impl PeerService for Follower {
    type Raft = Self;
    type Incoming = FakeIncoming;

    fn raft(&self) -> &Self {
        self
    }

    fn incoming(&self, _: &SnapshotMeta, _: u64) -> io::Result<FakeIncoming> {
        Err(io::Error::other("no snapshots"))
    }

    fn forward(&self, _: NodeId, query: Bytes, reply: ReplySender) {
        if *self.mood.borrow() == Mood::Talks {
            reply.send(&respond_to(&query));
        } else if *self.mood.borrow() == Mood::HasVotedAgain {
            reply.send(&LATER_TERM);
        } else {
            self.ignored.fetch_add(1, Ordering::SeqCst);
            self.unanswered.lock().unwrap().push(reply);
        }
    }
}

/// A node that leads such a follower.
struct Pair {
    node: Node,
    mood: Arc<watch::Sender<Mood>>,
    ignored: Arc<AtomicUsize>,
    _kept: (PeerServer, TempDir),
}

async fn pair() -> Pair {
    let address = addresses(1)[0];
    let theirs = listen().await;
    let member = |name: &str, peer: std::net::SocketAddr| Member::new(name, peer.to_string(), "");
    let members = vec![member("n1", address), member("n2", theirs.local_addr().unwrap())];
    let data = TempDir::new().unwrap();
    let start = StartMode::Bootstrap { members: members.clone(), token: "test".into() };
    let options = Options::new(data.path().to_owned(), members[0].clone(), address, start);
    let node = Node::start(options, program).await.unwrap();

    let mood = Arc::new(watch::Sender::new(Mood::Talks));
    let ignored = Arc::new(AtomicUsize::new(0));
    let follower = Follower { mood: mood.clone(), ignored: ignored.clone(), unanswered: Mutex::default() };
    let myself = Myself::of_cluster(2, node.status().cluster);
    myself.last_log.store(u64::MAX, Ordering::SeqCst);
    let server = PeerServer::start(
        theirs,
        PeerServerLimits::default(),
        PeerClient::new(myself, Keyring::default()),
        Arc::new(follower),
    );
    node.propose(&put("a", "1"), soon()).await.unwrap();
    node.read_barrier(soon()).await.unwrap();
    Pair { node, mood, ignored, _kept: (server, data) }
}

/// openraft counts the late response toward the read's round: it commits the entry, and the one-way commit
/// notification counts as acknowledged. But a successor may have been elected and have written in the meantime.
#[tokio::test]
async fn response_to_an_earlier_heartbeat_does_not_confirm_a_read() {
    let Pair { node, mood, ignored, .. } = &pair().await;
    mood.send_replace(Mood::Listens);
    let write = tokio::spawn({
        let node = node.clone();
        async move { node.propose(&put("a", "2"), soon()).await }
    });
    mood.subscribe().wait_for(|mood| *mood == Mood::Keeps).await.unwrap();
    let read = tokio::spawn({
        let node = node.clone();
        async move { node.read_barrier(Instant::now() + Duration::from_millis(1500)).await }
    });
    let before = ignored.load(Ordering::SeqCst);
    wait::until("three more requests are ignored", async || ignored.load(Ordering::SeqCst) >= before + 3)
        .await;
    mood.send_replace(Mood::Silent);
    write.await.unwrap().expect("a quorum has it");
    assert_eq!(read.await.unwrap(), Err(Unavailable::NoLeader));
    node.shutdown().await;
}

/// An unanswered round takes half a second, and a caller may arrive in the middle of the round before its own.
#[tokio::test]
async fn reads_and_renewals_do_not_wait_for_a_round_beyond_their_deadline() {
    let Pair { node, mood, .. } = &pair().await;
    mood.send_replace(Mood::Silent);
    let deadline = Instant::now() + Duration::from_millis(50);
    let time_limit = Duration::from_millis(400);
    let answers = tokio::join!(
        timeout(time_limit, node.read_barrier(deadline)),
        timeout(time_limit, node.renew(SessionId(1), deadline))
    );
    assert!(matches!(answers, (Ok(Err(Unavailable::NoLeader)), Ok(Err(_)))), "{answers:?}");
    node.shutdown().await;
}

#[tokio::test]
async fn a_leader_whose_follower_has_voted_in_a_later_term_neither_reads_nor_renews() {
    let Pair { node, mood, .. } = &pair().await;
    node.propose(&open(7, 600_000), soon()).await.unwrap();
    node.renew(SessionId(7), soon()).await.unwrap();
    mood.send_replace(Mood::HasVotedAgain);
    let deadline = Instant::now() + Duration::from_secs(1);
    let (read, renewal) = tokio::join!(node.read_barrier(deadline), node.renew(SessionId(7), deadline));
    assert_eq!(read, Err(Unavailable::NoLeader));
    assert!(renewal.is_err(), "{renewal:?}");
    node.shutdown().await;
}
