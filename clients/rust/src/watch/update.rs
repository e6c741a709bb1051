//! The updates that a watch yields.

use coracle_api::{ByeReason, EventInfo};

/// An update from a watch. Each change appears exactly once and in order, unless a [`WatchUpdate::Gap`] reports it as
/// missing.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum WatchUpdate<I> {
    /// One chunk of the state at `revision`. If `first` is set, a new snapshot starts: discard all earlier state.
    #[non_exhaustive]
    Snapshot { revision: u64, items: Vec<I>, first: bool, more: bool },
    /// The watch has caught up. Later updates are live changes.
    #[non_exhaustive]
    Synced { revision: u64 },
    /// All changes of one revision.
    #[non_exhaustive]
    Change { revision: u64, time: coracle_api::Instant, events: Vec<EventInfo> },
    /// There are no further changes up to `revision`.
    #[non_exhaustive]
    Progress { revision: u64 },
    /// The changes after `from`, up to and including `to`, are no longer retained, and a snapshot follows. If `from` is
    /// greater than `to`, the cluster was recreated and never had that revision.
    #[non_exhaustive]
    Gap { from: u64, to: u64 },
    /// The client read too slowly and was disconnected. The watch resumes automatically without losing changes.
    #[non_exhaustive]
    Lagged { revision: u64 },
    /// The node ended the connection. The watch resumes automatically without losing changes.
    #[non_exhaustive]
    Bye { reason: ByeReason },
    /// The connection failed. The watch resumes automatically without losing changes.
    #[non_exhaustive]
    Reconnecting { detail: String },
}
