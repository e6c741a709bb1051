//! ③ One node of the cluster: all that a server may ask of replication.

mod errors;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use coracle_store::{Command, Program, Reply, Revision, Selection, SessionId, Settings, Store};
use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

pub use self::errors::{Circumstance, MemberError, RenewError, SettingsError, StartError};
pub use crate::figures::{Figures, MemberFigures};
use crate::forward::{Answer, Ask};
use crate::inner::Inner;
pub use crate::leader::settings::{SettingsChange, Wishes};
pub use crate::looks::Longest;
use crate::network::tls::Keyring;
use crate::timing::Timing;
use crate::traced::{self, Stage};
use crate::types::{Member, NodeId};
pub use crate::wake::Watch;

/// How a node is started.
#[derive(Debug, Clone)]
pub struct Options {
    /// Holds the log, the checkpoints and the identity; created if absent.
    pub data: PathBuf,
    /// This node as others shall know it. `member.peer` may name port 0 only in tests.
    pub member: Member,
    /// Somebody has said that others find this node at `member.peer`; otherwise it is only where it listens.
    pub is_advertised: bool,
    /// Where peers connect.
    pub peer_listen: SocketAddr,
    /// How peers prove themselves to each other; the default is plain TCP.
    pub keyring: Keyring,
    /// How the cluster is found if the data directory is empty; ignored otherwise.
    pub start: Start,
    /// Settings of the cluster that this node was given. They come into force when all voters were given the same.
    pub wishes: Wishes,
    /// The quota of a cluster that is new when this node leads it, if its members were given none.
    pub founding_quota: u64,
    /// Checkpoint after about so many bytes of log (the nodes take turns), or `checkpoint_interval` if anything changed.
    pub checkpoint_bytes: u64,
    pub checkpoint_interval: Duration,
    /// Size of a log segment file in bytes; `None`: what fits the disk.
    pub segment_bytes: Option<u64>,
    /// Log kept behind the checkpoint for members that lag, in entries and in bytes, whichever is less: a member that
    /// was away for longer gets a snapshot.
    pub keep_entries: u64,
    pub keep_bytes: u64,
    /// Log entries, by their indexes, that are refused instead of applied: the same on all nodes (ADR 0016).
    pub refuse_entries: Vec<u64>,
    /// The level of the log does not rise while this node is a member, so that older builds can come back (ADR 0015).
    pub holds_level: bool,
    /// Heartbeat interval and election timeout.
    pub timing: Timing,
}

impl Options {
    /// Defaults for everything that is not asked for.
    #[must_use]
    pub fn new(data: PathBuf, member: Member, peer_listen: SocketAddr, start: Start) -> Self {
        Self {
            data,
            member,
            is_advertised: false,
            peer_listen,
            keyring: Keyring::default(),
            start,
            wishes: Wishes::default(),
            founding_quota: Settings::default().quota_bytes,
            checkpoint_bytes: 64 << 20,
            checkpoint_interval: Duration::from_secs(30),
            segment_bytes: None,
            keep_entries: 100_000,
            keep_bytes: 128 << 20,
            refuse_entries: Vec::new(),
            holds_level: false,
            timing: Timing::DEFAULT,
        }
    }
}

/// How an empty data directory becomes a member.
#[derive(Debug, Clone)]
pub enum Start {
    /// Founding member of a new cluster. All founders are given the same list and token, and the cluster's id is
    /// derived from them. A cluster of one lists only itself and draws a random id.
    Found { members: Vec<Member>, token: String },
    /// Admitted by a running cluster (`POST /v1/members` answered these).
    Join {
        id: NodeId,
        cluster: u128,
        members: Vec<(NodeId, Member)>,
        /// Ask for a vote as soon as it has caught up.
        votes: bool,
    },
}

/// A node's view of itself and its cluster; cheap.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "each is an alarm of its own")]
pub struct Status {
    pub id: NodeId,
    pub cluster: u128,
    pub term: u64,
    pub leader: Option<NodeId>,
    pub last_log: u64,
    pub committed: u64,
    pub applied: u64,
    /// Log index up to which the checkpoint is durable.
    pub checkpointed: u64,
    /// Log index up to which the log has been forgotten.
    pub purged: u64,
    pub revision: Revision,
    pub compact_revision: Revision,
    pub epoch: u64,
    pub incarnation: Option<coracle_store::Incarnation>,
    /// State hash at `revision`.
    pub hash: u128,
    pub live_bytes: u64,
    pub settings: Settings,
    /// A replica has reported another hash for the same revision.
    pub diverged: bool,
    /// And no majority of the voters is known to have this one.
    pub doubted: bool,
    /// The log has no space.
    pub full: bool,
    /// Checkpoints, or a snapshot on its way in, have no space.
    pub state_full: bool,
    /// Set when the node has stopped by itself.
    pub stopped: Option<Arc<str>>,
}

/// One member, as this node knows it. Replication figures are known on the leader only.
#[derive(Debug, Clone)]
pub struct MemberStatus {
    pub id: NodeId,
    pub member: Member,
    pub voter: bool,
    pub leader: bool,
    /// Last log index known to be stored there.
    pub matched: Option<u64>,
    /// A connection to it works.
    pub reachable: Option<bool>,
    /// What is under way with it.
    pub change: Option<Change>,
}

/// A change of a member that has begun. The leader brings it to its end, whoever asked for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// It becomes a voter.
    Promotion,
    /// It is taken out.
    Removal,
}

/// Handle to a running node; clones are cheap and share it.
#[derive(Clone)]
pub struct Node(pub(crate) Arc<Inner>);

impl Node {
    /// Open the data directory, replay, listen for peers, take part.
    ///
    /// # Errors
    /// See [`StartError`]; nothing is left running.
    // A box that is not inlined, or each crate that starts a node compiles all of Raft again.
    #[inline(never)]
    pub fn start(
        options: Options,
        program: fn() -> Box<dyn Program>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move { Inner::start(options, program).await.map(Self) })
    }

    /// Put a command into the log (forwarding it to the leader if that is another node) and answer what applying it
    /// answered. Dropping the future does not take the command back.
    ///
    /// # Errors
    /// A circumstance; see [`Circumstance::effect_unknown`].
    pub async fn propose(&self, command: &Command, deadline: Instant) -> Result<Reply, Circumstance> {
        self.0.propose(traced::entry(command), deadline).await
    }

    /// Wait until this node's state reflects everything acknowledged anywhere before the call (read index, shared
    /// with all other waiting reads).
    ///
    /// # Errors
    /// A circumstance, before the deadline.
    pub async fn read_barrier(&self, deadline: Instant) -> Result<(), Circumstance> {
        self.0.read_barrier(deadline).await
    }

    /// Look at the state as this node has it. Short, never across an await.
    pub fn read<T>(&self, look: impl FnOnce(&Store) -> T) -> T {
        let applied = self.0.shared.read();
        let _counted = self.0.shared.looks.begin();
        look(&applied.store)
    }

    /// What the longest look has cost since the last call; known only with the feature `steps`.
    #[must_use]
    pub fn longest_look(&self) -> Longest {
        self.0.shared.looks.take()
    }

    /// Wait until this node has applied a revision that some reply has named.
    ///
    /// # Errors
    /// [`Circumstance::Behind`] if it has not by the deadline.
    pub async fn wait_revision(&self, revision: Revision, deadline: Instant) -> Result<(), Circumstance> {
        let _timer = (self.0.shared.revision.reached() < revision.0).then(|| traced::during(Stage::CatchUp));
        self.0.shared.revision.wait(revision.0, deadline).await.map_err(|_| Circumstance::Behind)
    }

    /// The revision up to which every [`Watch`] has been told.
    #[must_use]
    pub fn announced(&self) -> Revision {
        Revision(self.0.shared.revision.reached())
    }

    /// The cluster's id and the term, without the rest of a [`Status`].
    #[must_use]
    pub fn cluster_and_term(&self) -> (u128, u64) {
        (self.0.cluster, self.0.raft.metrics().borrow_watched().current_term)
    }

    /// Time since this node last knew that it was up to date (for `max_stale`).
    #[must_use]
    pub fn staleness(&self) -> Duration {
        self.0.contact.staleness()
    }

    /// A read barrier that was asked for at this moment has been passed: staleness counts from there.
    pub fn was_fresh(&self, at: Instant) {
        self.0.contact.was_fresh(at);
    }

    /// Whether this node has been without a leader for longer than an election explains.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        self.0.contact.is_cut_off()
    }

    /// Resolves the next time that this node is found to be cut off: about once a second for as long as it is.
    pub fn cut_off(&self) -> impl Future<Output = ()> {
        self.0.contact.cut_off.notified()
    }

    /// Give up a step of a renewal when this node is found to be cut off: the time that the session has left is better spent
    /// at another node. Not for a step that writes, whose effect would be unknown.
    ///
    /// # Errors
    /// [`Circumstance::NoLeader`], or that of the step.
    pub async fn unless_cut_off<T, E: From<Circumstance>>(
        &self,
        step: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        tokio::select! {
            biased;
            done = step => done,
            () = self.cut_off() => Err(Circumstance::NoLeader.into()),
        }
    }

    /// Renew a session: answers the time it is good for, counted from when the renewal arrived here.
    ///
    /// # Errors
    /// [`RenewError::Expired`] for good; a circumstance if nobody could be asked.
    pub async fn renew(&self, session: SessionId, deadline: Instant) -> Result<Duration, RenewError> {
        let _timer = traced::during(Stage::Confirm);
        match self.unless_cut_off(self.0.ask_leader(Ask::Renew(session), deadline)).await {
            Ok(Answer::Renewed(ttl)) => Ok(Duration::from_millis(ttl.0)),
            Ok(Answer::SessionExpired) => Err(RenewError::Expired),
            Ok(_) => Err(RenewError::Circumstance(Circumstance::NoLeader)),
            Err(circumstance) => Err(RenewError::Circumstance(circumstance)),
        }
    }

    /// Remaining validity of sessions as the leader counts it; `None` for those unknown to it or if no leader can be
    /// asked. For people, not for decisions.
    pub async fn validity(&self, sessions: &[SessionId], deadline: Instant) -> Vec<Option<Duration>> {
        match self.0.ask_leader(Ask::Validity(sessions.to_vec()), deadline).await {
            Ok(Answer::Validity(left)) if left.len() == sessions.len() => {
                left.into_iter().map(|left| left.map(|left| Duration::from_millis(left.0))).collect()
            }
            _ => vec![None; sessions.len()],
        }
    }

    /// Be woken by changes of a selection. Register first, then read, then wait: nothing is missed.
    #[must_use]
    pub fn watch(&self, selection: Selection) -> Watch {
        self.0.shared.hub.watch(selection)
    }

    #[must_use]
    pub fn id(&self) -> NodeId {
        self.0.id
    }

    /// The leader this node follows, read from an atomic; `None` if it has not been heard of for a while.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.0.leader()
    }

    /// Which voters are missing, for people; `None` while there is a leader.
    #[must_use]
    pub fn why_no_leader(&self) -> Option<String> {
        self.0.why_no_leader()
    }

    /// What this node must still complete after its start before another member may be restarted.
    #[must_use]
    pub fn why_not_rejoined(&self) -> Option<String> {
        self.0.why_not_rejoined()
    }

    #[must_use]
    pub fn status(&self) -> Status {
        self.0.status()
    }

    #[must_use]
    pub fn members(&self) -> Vec<MemberStatus> {
        self.0.members()
    }

    /// Whether a member has spoken with this node since its start.
    #[must_use]
    pub fn has_met(&self, member: NodeId) -> bool {
        self.0.peers_seen.knows(member)
    }

    /// Figures for metrics.
    #[must_use]
    pub fn figures(&self) -> Figures {
        self.0.figures()
    }

    /// Admit a member as a learner (any node may be asked): its new id.
    ///
    /// # Errors
    /// See [`MemberError`].
    pub async fn admit(&self, member: Member, deadline: Instant) -> Result<NodeId, MemberError> {
        self.0.change_members(Ask::Admit(member), deadline).await
    }

    /// Make a learner a voter.
    ///
    /// # Errors
    /// See [`MemberError`].
    pub async fn promote(&self, id: NodeId, deadline: Instant) -> Result<(), MemberError> {
        self.0.change_members(Ask::Promote(id), deadline).await.map(drop)
    }

    /// Remove a member for good; its id and data are never accepted again.
    ///
    /// # Errors
    /// See [`MemberError`].
    pub async fn remove(&self, id: NodeId, deadline: Instant) -> Result<(), MemberError> {
        self.0.change_members(Ask::Remove(id), deadline).await.map(drop)
    }

    /// Make a voter the leader.
    ///
    /// # Errors
    /// See [`MemberError`].
    pub async fn transfer(&self, id: NodeId, deadline: Instant) -> Result<(), MemberError> {
        self.0.change_members(Ask::Transfer(id), deadline).await.map(drop)
    }

    /// This node is found at another address than it was started with: by peers, by clients, or by both.
    pub fn here(&self, peer: Option<String>, client: Option<String>) {
        self.0.move_to(peer, client);
    }

    /// If this node leads, let the voter lead that answers and has most of the log. False: there is none, or it does not.
    ///
    /// # Errors
    /// See [`MemberError`].
    pub async fn let_another_lead(&self, deadline: Instant) -> Result<bool, MemberError> {
        self.0.let_another_lead(deadline).await
    }

    /// Change settings of the cluster.
    ///
    /// # Errors
    /// See [`SettingsError`].
    pub async fn configure(&self, change: SettingsChange, deadline: Instant) -> Result<Reply, SettingsError> {
        self.0.configure(change, deadline).await
    }

    /// Resolves with the reason when the node has stopped by itself (failing disk, broken invariant, removed).
    pub async fn stopped(&self) -> Arc<str> {
        self.0.shared.failed().await
    }

    /// Hand over leadership, stop taking part, write a last checkpoint, close. The data directory can be opened again
    /// when the last handle is dropped.
    pub async fn shutdown(&self) {
        self.0.shutdown().await;
    }
}
