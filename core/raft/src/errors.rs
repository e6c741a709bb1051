//! The errors that a node returns to the server.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::options::PartialSettings;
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

/// An error that is local to this node and not part of the replicated history. A retry or another node may succeed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    /// No leader was known or reachable before the deadline. Nothing was proposed.
    #[error("no leader")]
    NoLeader,
    /// Too much is already queued, or the leader cannot commit it. Nothing was proposed.
    #[error("overloaded")]
    Overloaded,
    /// The command was proposed, but no result arrived before the deadline. It may still be applied.
    #[error("commit timeout")]
    CommitTimeout,
    /// The command was forwarded, and then the connection or the leadership was lost. It may have been applied.
    #[error("outcome lost")]
    Lost,
    /// This node did not catch up, before the deadline, with a committed write or with the index that a read requires.
    #[error("behind")]
    Behind,
    /// The disk is full. Only commands that free space are accepted.
    #[error("disk full")]
    Full,
    /// The node is stopping.
    #[error("shutting down")]
    ShuttingDown,
    /// The node has stopped after a broken invariant or a failing disk.
    #[error("stopped reason={0}")]
    Stopped(Arc<str>),
}

impl Unavailable {
    /// Returns `true` if the command may have been applied, and `false` if it certainly was not.
    #[must_use]
    pub fn effect_unknown(&self) -> bool {
        matches!(self, Self::CommitTimeout | Self::Lost | Self::Behind)
    }
}

/// Why a renewal was not acknowledged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RenewError {
    /// The session has ended or never existed.
    Expired,
    Unavailable(Unavailable),
}

/// Why a membership change was not made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberError {
    Unknown(NodeId),
    /// A member with that name or peer address exists.
    Exists(NodeId),
    /// The responsive voters would no longer be a majority.
    WouldLoseQuorum,
    /// The learner is too far behind. `matched` is its last log index, and `last` is the leader's.
    NotCaughtUp {
        matched: u64,
        last: u64,
    },
    /// Another membership change is in progress.
    Busy,
    /// The member does not respond, so it cannot become a voter or the leader.
    Silent(NodeId),
    /// The member is a learner, so it cannot become the leader.
    NoVoter(NodeId),
    /// This member has a loopback peer address, which members on other machines cannot reach.
    Loopback(NodeId),
    /// The name or address belongs to this existing member, which had a different data directory.
    Replaced(NodeId),
    /// The cluster cannot process the change now.
    Unavailable(Unavailable),
}

/// Why the cluster settings were not changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SettingsError {
    /// All responsive voters were started with flags that set these other values.
    Flags(PartialSettings),
    Unavailable(Unavailable),
}
