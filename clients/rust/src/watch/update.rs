//! The updates that a watch yields.

use coracle_api::{ByeReason, EventV2};

use crate::client::Events;

/// An update from a watch. Each change appears exactly once and in order, unless an [`Update::Gap`] reports it as
/// missing.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Update<I> {
    /// One chunk of the state at `revision`. If `first` is set, a new snapshot starts: discard all earlier state.
    Snapshot { revision: u64, items: Vec<I>, first: bool, more: bool },
    /// The watch has caught up. Later updates are live changes.
    Synced { revision: u64 },
    /// All changes of one revision.
    Change { revision: u64, time: coracle_api::Instant, events: Events },
    /// There are no further changes up to `revision`.
    Progress { revision: u64 },
    /// The changes after `from`, up to and including `to`, are no longer retained, and a snapshot follows. If `from` is
    /// greater than `to`, the cluster was recreated and never had that revision.
    Gap { from: u64, to: u64 },
    /// The client read too slowly and was disconnected. The watch resumes automatically without losing changes.
    Lagged { revision: u64 },
    /// The node ended the connection. The watch resumes automatically without losing changes.
    Bye { reason: ByeReason },
    /// The connection failed. The watch resumes automatically without losing changes.
    Reconnecting { detail: String },
}

/// An update from a watch. The successor of [`Update`], whose events have all fields.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum UpdateV2<I> {
    /// One chunk of the state at `revision`. If `first` is set, a new snapshot starts: discard all earlier state.
    #[non_exhaustive]
    Snapshot { revision: u64, items: Vec<I>, first: bool, more: bool },
    /// The watch has caught up. Later updates are live changes.
    #[non_exhaustive]
    Synced { revision: u64 },
    /// All changes of one revision.
    #[non_exhaustive]
    Change { revision: u64, time: coracle_api::Instant, events: Vec<EventV2> },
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

impl<I> From<UpdateV2<I>> for Update<I> {
    fn from(update: UpdateV2<I>) -> Self {
        match update {
            UpdateV2::Change { revision, time, events } => {
                Self::Change { revision, time, events: events.into_iter().map(Into::into).collect() }
            }
            UpdateV2::Snapshot { revision, items, first, more } => {
                Self::Snapshot { revision, items, first, more }
            }
            UpdateV2::Synced { revision } => Self::Synced { revision },
            UpdateV2::Progress { revision } => Self::Progress { revision },
            UpdateV2::Gap { from, to } => Self::Gap { from, to },
            UpdateV2::Lagged { revision } => Self::Lagged { revision },
            UpdateV2::Bye { reason } => Self::Bye { reason },
            UpdateV2::Reconnecting { detail } => Self::Reconnecting { detail },
        }
    }
}
