//! Tests log retention for a member that is slow to install a snapshot while clients keep writing.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use coracle_raft::transport::tls::Keyring;
use coracle_raft::transport::{
    AppendResponse, BoxFuture, PeerClient, PeerServer, PeerServerLimits, PeerService, RaftService,
    RaftUnavailable, ReplySender,
};
use coracle_raft::types::{Member, NodeId, RaftTypes, SnapshotMeta, Vote};
use coracle_raft::{Node, StartMode};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use tempfile::TempDir;
use tokio::sync::{mpsc, watch};

use crate::network::fixture::{FakeIncoming, Myself, listen};
use crate::node::{options, program, put, soon};

/// The kinds of data that the member receives.
#[derive(Debug, PartialEq, Eq)]
enum Came {
    Snapshot,
    /// Entries that follow its last one.
    Entries,
}

/// A fake learner that starts empty, so it needs a snapshot before it accepts entries.
struct Learner {
    /// Index of its last entry.
    has: Arc<AtomicU64>,
    came: mpsc::UnboundedSender<Came>,
    /// Whether snapshots may be finished.
    awake: watch::Receiver<bool>,
}

impl RaftService for Learner {
    type Snapshot = Vec<u8>;

    fn append_entries(
        &self,
        request: AppendEntriesRequest<RaftTypes>,
    ) -> BoxFuture<Result<AppendResponse, RaftUnavailable>> {
        let follows = request.prev_log_id.map_or(0, |id| id.index) <= self.has.load(Ordering::SeqCst);
        if let Some(last) = request.entries.last()
            && follows
        {
            self.has.fetch_max(last.log_id.index, Ordering::SeqCst);
            let _ = self.came.send(Came::Entries);
        }
        let answer = if follows { AppendResponse::Success } else { AppendResponse::Conflict };
        Box::pin(async move { Ok(answer) })
    }

    fn vote(
        &self,
        _: VoteRequest<RaftTypes>,
        _: bool,
    ) -> BoxFuture<Result<VoteResponse<RaftTypes>, RaftUnavailable>> {
        Box::pin(async { Err(RaftUnavailable("it does not vote".into())) })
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
        meta: SnapshotMeta,
        _: Vec<u8>,
    ) -> BoxFuture<Result<SnapshotResponse<RaftTypes>, RaftUnavailable>> {
        let has = self.has.clone();
        let mut awake = self.awake.clone();
        let _ = self.came.send(Came::Snapshot);
        Box::pin(async move {
            let _ = awake.wait_for(|awake| *awake).await;
            has.fetch_max(meta.last_log_id.map_or(0, |id| id.index), Ordering::SeqCst);
            Ok(SnapshotResponse::new(vote))
        })
    }
}

impl PeerService for Learner {
    type Raft = Self;
    type Incoming = FakeIncoming;

    fn raft(&self) -> &Self {
        self
    }

    fn incoming(&self, _: &SnapshotMeta, _: u64) -> io::Result<FakeIncoming> {
        Ok(FakeIncoming::default())
    }

    fn forward(&self, _: NodeId, _: Bytes, _: ReplySender) {}
}

/// Writes until the leader has made this many more checkpoints, each of which may purge the log.
async fn write(node: &Node, checkpoints: u64) {
    let written = || node.metrics().checkpoint.written.load(Ordering::Relaxed);
    let before = written();
    while written() < before + checkpoints {
        node.propose(&put("a", "1"), soon()).await.unwrap();
    }
}

/// Regression test: the log was purged past a snapshot in transit, so the member needed one snapshot after another.
#[tokio::test]
async fn log_is_retained_for_a_member_that_is_receiving_a_snapshot() {
    let ours = listen().await;
    let theirs = listen().await;
    let member = |name: &str, at: &tokio::net::TcpListener| {
        let peer = at.local_addr().unwrap().to_string();
        Member::new(name, peer, "")
    };
    let leader = member("n1", &ours);
    let learner = member("n2", &theirs);
    drop(ours);
    let data = TempDir::new().unwrap();
    let start = StartMode::Bootstrap { members: vec![leader.clone()], token: "test".into() };
    let node = Node::start(options(data.path(), &leader, start), program).await.unwrap();
    write(&node, 3).await;
    assert!(node.status().purged > 0);

    let id = node.add_learner(learner, soon()).await.unwrap();
    let (sender, mut came) = mpsc::unbounded_channel();
    let (waker, awake) = watch::channel(false);
    let learner = Learner { has: Arc::default(), came: sender, awake };
    let myself = Myself::of_cluster(id, node.status().cluster);
    let myself = PeerClient::new(myself, Keyring::default());
    let _server = PeerServer::start(theirs, PeerServerLimits::default(), myself, Arc::new(learner));
    assert_eq!(came.recv().await, Some(Came::Snapshot));
    write(&node, 5).await;
    waker.send_replace(true);
    assert_eq!(came.recv().await, Some(Came::Entries));

    // The member has caught up, so purging resumes.
    let purged = node.status().purged;
    while node.status().purged <= purged {
        write(&node, 1).await;
    }
    node.shutdown().await;
}
