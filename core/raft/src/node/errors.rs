//! The errors that a node returns to the server.

use std::net::SocketAddr;
use std::sync::Arc;

use super::Wishes;
use crate::types::NodeId;

/// Why a node cannot start. `Display` says what to do next.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("{0}")]
    Data(String),
    #[error("cannot listen for peers on {address}: {reason}")]
    Listen { address: SocketAddr, reason: std::io::Error },
    #[error("{0}")]
    Refused(String),
}

/// A local no: not part of history, another node or a later try may say yes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Circumstance {
    /// No leader is known or reachable before the deadline; nothing was proposed.
    #[error("no leader")]
    NoLeader,
    /// Too much is queued already; nothing was proposed.
    #[error("overloaded")]
    Overloaded,
    /// Proposed, but the answer did not come before the deadline: it may still happen.
    #[error("commit timeout")]
    CommitTimeout,
    /// Forwarded, and the connection or leadership was lost: it may have happened.
    #[error("outcome lost")]
    Lost,
    /// It was decided, and this node has not caught up with the decision before the deadline; or with what a read has to
    /// know.
    #[error("behind")]
    Behind,
    /// No space on the disk; only what frees space is taken.
    #[error("disk full")]
    Full,
    /// The node is stopping.
    #[error("shutting down")]
    ShuttingDown,
    /// The node has stopped after a broken invariant or a failing disk.
    #[error("stopped reason={0}")]
    Stopped(Arc<str>),
}

impl Circumstance {
    /// False: certainly not applied. True: it may have been.
    #[must_use]
    pub fn effect_unknown(&self) -> bool {
        matches!(self, Self::CommitTimeout | Self::Lost | Self::Behind)
    }
}

/// Why a renewal was not acknowledged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RenewError {
    /// The session has ended, or never was.
    Expired,
    Circumstance(Circumstance),
}

/// Why a membership change was not made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberError {
    Unknown(NodeId),
    /// A member with that name or peer address exists.
    Exists(NodeId),
    /// The voters that answer would no longer be a majority.
    WouldLoseQuorum,
    /// The learner lags too far behind: its last log index, and the leader's.
    NotCaughtUp {
        matched: u64,
        last: u64,
    },
    /// Another change is under way.
    Busy,
    /// It does not answer, so it can neither vote nor lead.
    Silent(NodeId),
    /// A learner cannot lead.
    NoVoter(NodeId),
    /// Peers are told to find this member at an address that is their own: a loopback address, in a cluster of several
    /// machines.
    Loopback(NodeId),
    /// Its name or its address belongs to a member that was here with another data directory.
    Replaced(NodeId),
    Circumstance(Circumstance),
}

/// Why settings of the cluster were not changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SettingsError {
    /// All voters that answer are started with these, which are others.
    Flags(Wishes),
    /// The leader is of a version that cannot.
    OldLeader,
    Circumstance(Circumstance),
}
