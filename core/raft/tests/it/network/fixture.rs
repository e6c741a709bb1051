//! Test fixtures: a fake node that implements only what the transport calls, and a TCP proxy that injects faults.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use coracle_raft::transport::tls::{Keyring, PeerTls, TlsCredentials};
use coracle_raft::transport::{
    AppendResponse, BoxFuture, Hello, LocalInfo, LocalNode, PeerClient, PeerServer, PeerServerLimits,
    PeerService, RaftService, RaftUnavailable, RejectReason, ReplySender, SnapshotSink, SnapshotSource,
};
use coracle_raft::types::{LogId, Member, NodeId, RaftTypes, SnapshotMeta, Vote};
use coracle_test_support::{clock, wait};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;

pub const CLUSTER: u128 = 0x00c0_ffee;

pub fn soon() -> Instant {
    Instant::now() + Duration::from_secs(30)
}

pub fn member(address: SocketAddr) -> Member {
    Member::new("n", address.to_string(), "")
}

/// Decides whether the fake node accepts a peer's hello.
pub type Judge = Box<dyn FnMut(&Hello) -> Result<(), RejectReason> + Send>;

pub struct Myself {
    pub cluster: u128,
    pub id: NodeId,
    pub last_log: AtomicU64,
    /// Added to `last_log` after each hello.
    pub grows: AtomicU64,
    /// The process ID. It is 0, as in an older version, unless the test sets it.
    pub process: AtomicU64,
    pub judge: Mutex<Judge>,
    pub refused: Mutex<Vec<(NodeId, RejectReason)>>,
}

impl Myself {
    pub fn new(id: NodeId) -> Arc<Self> {
        Self::of_cluster(id, CLUSTER)
    }

    pub fn of_cluster(id: NodeId, cluster: u128) -> Arc<Self> {
        Arc::new(Self {
            cluster,
            id,
            last_log: AtomicU64::new(0),
            grows: AtomicU64::new(0),
            process: AtomicU64::new(0),
            judge: Mutex::new(Box::new(|_| Ok(()))),
            refused: Mutex::default(),
        })
    }

    pub fn judging(
        id: NodeId,
        check_hello: impl FnMut(&Hello) -> Result<(), RejectReason> + Send + 'static,
    ) -> Arc<Self> {
        let node = Self::new(id);
        *node.judge.lock().unwrap() = Box::new(check_hello);
        node
    }

    pub fn refusals(&self) -> Vec<(NodeId, RejectReason)> {
        self.refused.lock().unwrap().clone()
    }
}

impl LocalNode for Myself {
    fn local_info(&self) -> LocalInfo {
        let last_log = self.last_log.fetch_add(self.grows.load(Ordering::SeqCst), Ordering::SeqCst);
        let process = self.process.load(Ordering::SeqCst);
        LocalInfo {
            version: 1,
            cluster: self.cluster,
            id: self.id,
            last_log,
            vote: Vote::new(1, 1),
            process,
            epoch: None,
        }
    }

    fn initial_cluster(&self) -> String {
        format!("initial_members of {}", self.cluster)
    }

    fn on_foreign_dial(&self, _: Option<u64>, _: std::net::IpAddr) {}

    fn validate_peer(&self, peer: &Hello) -> Result<(), RejectReason> {
        (self.judge.lock().unwrap())(peer)
    }

    fn on_rejected(&self, by: NodeId, reject: &RejectReason) {
        self.refused.lock().unwrap().push((by, reject.clone()));
    }
}

type Answer = Box<dyn Fn(u64) -> AppendResponse + Send + Sync>;

/// A fake Raft whose responses the test controls. The index of `prev_log_id` identifies a request.
pub struct FakeRaft {
    pub appended: Arc<Mutex<Vec<AppendEntriesRequest<RaftTypes>>>>,
    /// Appends up to this one are answered.
    pub released: tokio::sync::watch::Sender<u64>,
    pub answer: Mutex<Arc<Answer>>,
    pub votes: Mutex<Vec<(VoteRequest<RaftTypes>, bool)>>,
    pub transfers: Mutex<Vec<TransferLeaderRequest<RaftTypes>>>,
    pub installed: Mutex<Vec<(Vote, SnapshotMeta, Vec<u8>)>>,
    pub vote_there: Mutex<Vote>,
}

fn name(request: &AppendEntriesRequest<RaftTypes>) -> u64 {
    request.prev_log_id.map_or(0, |id| id.index)
}

impl RaftService for FakeRaft {
    type Snapshot = Vec<u8>;

    fn append_entries(
        &self,
        request: AppendEntriesRequest<RaftTypes>,
    ) -> BoxFuture<Result<AppendResponse, RaftUnavailable>> {
        let appended = self.appended.clone();
        let mut released = self.released.subscribe();
        let answer = self.answer.lock().unwrap().clone();
        Box::pin(async move {
            let name = name(&request);
            appended.lock().unwrap().push(request);
            released.wait_for(|up_to| *up_to >= name).await.map_err(|e| RaftUnavailable(e.to_string()))?;
            Ok(answer(name))
        })
    }

    fn vote(
        &self,
        request: VoteRequest<RaftTypes>,
        is_transfer: bool,
    ) -> BoxFuture<Result<VoteResponse<RaftTypes>, RaftUnavailable>> {
        let response = VoteResponse::new(request.vote, request.last_log_id, true);
        self.votes.lock().unwrap().push((request, is_transfer));
        Box::pin(async { Ok(response) })
    }

    fn pre_vote(
        &self,
        request: VoteRequest<RaftTypes>,
    ) -> BoxFuture<Result<VoteResponse<RaftTypes>, RaftUnavailable>> {
        let response = VoteResponse::new(request.vote, request.last_log_id, false);
        self.votes.lock().unwrap().push((request, false));
        Box::pin(async { Ok(response) })
    }

    fn transfer_leader(
        &self,
        request: TransferLeaderRequest<RaftTypes>,
    ) -> BoxFuture<Result<TransferLeaderResponse<RaftTypes>, RaftUnavailable>> {
        self.transfers.lock().unwrap().push(request);
        Box::pin(async { Err(RaftUnavailable("stopped".into())) })
    }

    fn install_snapshot(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        snapshot: Vec<u8>,
    ) -> BoxFuture<Result<SnapshotResponse<RaftTypes>, RaftUnavailable>> {
        self.installed.lock().unwrap().push((vote, meta, snapshot));
        let vote = *self.vote_there.lock().unwrap();
        Box::pin(async move { Ok(SnapshotResponse::new(vote)) })
    }
}

pub struct FakeNode {
    pub raft: FakeRaft,
    pub requests: Mutex<Vec<Bytes>>,
    pub held: Mutex<Vec<ReplySender>>,
    /// Snapshots begun, and those discarded unfinished.
    pub begun: Arc<AtomicUsize>,
    pub discarded: Arc<AtomicUsize>,
}

impl FakeNode {
    pub fn new() -> Arc<Self> {
        let always: Answer = Box::new(|_| AppendResponse::Success);
        Arc::new(Self {
            raft: FakeRaft {
                appended: Arc::default(),
                released: tokio::sync::watch::channel(u64::MAX).0,
                answer: Mutex::new(Arc::new(always)),
                votes: Mutex::default(),
                transfers: Mutex::default(),
                installed: Mutex::default(),
                vote_there: Mutex::new(Vote::new(1, 1)),
            },
            requests: Mutex::default(),
            held: Mutex::default(),
            begun: Arc::default(),
            discarded: Arc::default(),
        })
    }

    /// Waits until `done` returns `true`.
    pub async fn wait_for(&self, done: impl Fn(&Self) -> bool) {
        wait::until("the node reaches the expected state", async || done(self)).await;
    }
}

impl PeerService for FakeNode {
    type Raft = FakeRaft;
    type Incoming = FakeIncoming;

    fn raft(&self) -> &FakeRaft {
        &self.raft
    }

    fn incoming(&self, _: &SnapshotMeta, bytes: u64) -> io::Result<FakeIncoming> {
        if bytes == 13 {
            return Err(io::Error::other("no thirteen bytes today"));
        }
        self.begun.fetch_add(1, Ordering::SeqCst);
        Ok(FakeIncoming { bytes: Vec::new(), discarded: Some(self.discarded.clone()) })
    }

    /// Holds `hold…` requests for the test to answer, drops `drop…` requests, and echoes all others.
    fn forward(&self, _: NodeId, request: Bytes, reply: ReplySender) {
        self.requests.lock().unwrap().push(request.clone());
        if request.starts_with(b"hold") {
            self.held.lock().unwrap().push(reply);
        } else if request.starts_with(b"drop") {
            drop(reply);
        } else {
            reply.send(&request);
        }
    }
}

#[derive(Default)]
pub struct FakeIncoming {
    bytes: Vec<u8>,
    discarded: Option<Arc<AtomicUsize>>,
}

impl SnapshotSink for FakeIncoming {
    type Snapshot = Vec<u8>;

    fn write(&mut self, chunk: &[u8]) -> io::Result<()> {
        self.bytes.extend_from_slice(chunk);
        Ok(())
    }

    fn finish(mut self) -> io::Result<Vec<u8>> {
        self.discarded = None;
        Ok(std::mem::take(&mut self.bytes))
    }
}

impl Drop for FakeIncoming {
    fn drop(&mut self) {
        if let Some(discarded) = &self.discarded {
            discarded.fetch_add(1, Ordering::SeqCst);
        }
    }
}

pub struct FakeSnapshot(pub Vec<u8>);

impl SnapshotSource for FakeSnapshot {
    type Chunks = std::vec::IntoIter<io::Result<Bytes>>;

    fn bytes(&self) -> u64 {
        self.0.len() as u64
    }

    fn chunks(&self) -> io::Result<Self::Chunks> {
        let chunks: Vec<_> = self.0.chunks(100_000).map(|c| Ok(Bytes::copy_from_slice(c))).collect();
        Ok(chunks.into_iter())
    }
}

/// Listens on a reserved port, and switches the test to the stepped clock.
pub async fn listen() -> TcpListener {
    clock::start(1);
    TcpListener::bind(crate::node::addresses(1)[0]).await.unwrap()
}

/// A listening node 2, and node 1's connections to it.
pub struct Pair {
    pub server: PeerServer,
    pub node: Arc<FakeNode>,
    pub peers: PeerClient,
}

pub async fn pair() -> Pair {
    pair_of(Myself::new(1), Myself::new(2), None, None).await
}

pub async fn pair_of(
    dialler: Arc<Myself>,
    listener: Arc<Myself>,
    dialler_tls: Option<&PeerTls>,
    listener_tls: Option<&PeerTls>,
) -> Pair {
    let keyring = |tls| Keyring::new(TlsCredentials::for_peers(tls, None, false).unwrap());
    pair_with((dialler, keyring(dialler_tls)), (listener, keyring(listener_tls))).await
}

pub async fn pair_with(dialler: (Arc<Myself>, Keyring), listener: (Arc<Myself>, Keyring)) -> Pair {
    let node = FakeNode::new();
    let limits = PeerServerLimits { handshake: Duration::from_secs(2), ..PeerServerLimits::default() };
    let listener = PeerClient::new(listener.0, listener.1);
    let server = PeerServer::start(listen().await, limits, listener, node.clone());
    let peers = PeerClient::new(dialler.0, dialler.1);
    peers.set_member(2, &member(server.address()));
    Pair { server, node, peers }
}

impl Pair {
    pub async fn ask(&self, text: &str) -> Result<Bytes, coracle_raft::transport::CallError> {
        self.peers.forward_async(2, soon(), |out| out.extend_from_slice(text.as_bytes())).await
    }
}

/// What a [`Wire`] does with bytes on their way to the server.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Through,
    /// Closes the connection after this many more bytes.
    CutAfter(usize),
    /// Delays everything until the mode changes.
    Hold,
    /// Discards everything, in both directions.
    Hole,
}

/// A TCP proxy that injects faults between a client and a server.
pub struct Wire {
    pub address: SocketAddr,
    pub mode: Arc<Mutex<Mode>>,
}

impl Wire {
    pub async fn to(server: SocketAddr) -> Self {
        let listener = listen().await;
        let address = listener.local_addr().unwrap();
        let mode = Arc::new(Mutex::new(Mode::Through));
        let shared = mode.clone();
        tokio::spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                let far = TcpStream::connect(server).await.unwrap();
                let (mut near_in, mut near_out) = near.into_split();
                let (mut far_in, mut far_out) = far.into_split();
                let there = shared.clone();
                let back = shared.clone();
                tokio::spawn(async move {
                    let to_server = async { copy(&mut near_in, &mut far_out, &there).await };
                    let to_client = async { copy(&mut far_in, &mut near_out, &back).await };
                    tokio::select! { biased; () = to_server => {}, () = to_client => {} }
                });
            }
        });
        Self { address, mode }
    }

    pub fn set(&self, mode: Mode) {
        *self.mode.lock().unwrap() = mode;
    }
}

async fn copy(
    from: &mut tokio::net::tcp::OwnedReadHalf,
    to: &mut tokio::net::tcp::OwnedWriteHalf,
    mode: &Mutex<Mode>,
) {
    let mut buffer = vec![0; 4096];
    while let Ok(read @ 1..) = from.read(&mut buffer).await {
        while *mode.lock().unwrap() == Mode::Hold {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        let now = *mode.lock().unwrap();
        let pass = match now {
            Mode::Through | Mode::Hold => read,
            Mode::Hole => 0,
            Mode::CutAfter(left) => {
                *mode.lock().unwrap() = Mode::CutAfter(left.saturating_sub(read));
                read.min(left)
            }
        };
        if to.write_all(&buffer[..pass]).await.is_err() || (pass < read && now != Mode::Hole) {
            return;
        }
    }
}

pub fn log_id(index: u64) -> LogId {
    openraft::testing::log_id::<RaftTypes>(1, 1, index)
}
