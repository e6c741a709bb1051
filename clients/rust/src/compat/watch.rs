//! Keeps the superseded watch, whose events lack the later fields.

use std::pin::Pin;
use std::task::{Context, Poll};

use coracle_api::ByeReason;
use futures::stream::{BoxStream, Stream, StreamExt, TryStreamExt};
use serde::de::DeserializeOwned;

use crate::{Error, WatchBuilder, WatchUpdate, Watcher};

#[doc(hidden)]
impl<I: DeserializeOwned + Send + 'static> WatchBuilder<I> {
    /// Superseded by [`Self::start_now`].
    #[must_use]
    pub fn from_now(self) -> Watch<I> {
        Watch::new(self.start_now())
    }

    /// Renamed to [`Self::start_now`].
    #[must_use]
    pub fn from_now_v2(self) -> Watcher<I> {
        self.start_now()
    }

    /// Superseded by [`Self::start_after`].
    #[must_use]
    pub fn after(self, revision: u64) -> Watch<I> {
        Watch::new(self.start_after(revision))
    }

    /// Renamed to [`Self::start_after`].
    #[must_use]
    pub fn after_v2(self, revision: u64) -> Watcher<I> {
        self.start_after(revision)
    }

    /// Superseded by [`Self::start_with_snapshot`].
    #[must_use]
    pub fn from_snapshot(self) -> Watch<I> {
        Watch::new(self.start_with_snapshot())
    }

    /// Renamed to [`Self::start_with_snapshot`].
    #[must_use]
    pub fn from_snapshot_v2(self) -> Watcher<I> {
        self.start_with_snapshot()
    }
}

/// Superseded by `Watcher`.
pub struct Watch<I> {
    updates: BoxStream<'static, Result<Update<I>, Error>>,
}

impl<I: 'static> Watch<I> {
    fn new(watcher: Watcher<I>) -> Self {
        Self { updates: watcher.map_ok(Update::from).boxed() }
    }
}

impl<I> Stream for Watch<I> {
    type Item = Result<Update<I>, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.updates.poll_next_unpin(context)
    }
}

impl<I> std::fmt::Debug for Watch<I> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Watch")
    }
}

/// Superseded by `WatchUpdate`.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Update<I> {
    Snapshot { revision: u64, items: Vec<I>, first: bool, more: bool },
    Synced { revision: u64 },
    Change { revision: u64, time: coracle_api::Instant, events: Vec<coracle_api::Event> },
    Progress { revision: u64 },
    Gap { from: u64, to: u64 },
    Lagged { revision: u64 },
    Bye { reason: ByeReason },
    Reconnecting { detail: String },
}

impl<I> From<WatchUpdate<I>> for Update<I> {
    fn from(update: WatchUpdate<I>) -> Self {
        match update {
            WatchUpdate::Change { revision, time, events } => {
                Self::Change { revision, time, events: events.into_iter().map(Into::into).collect() }
            }
            WatchUpdate::Snapshot { revision, items, first, more } => {
                Self::Snapshot { revision, items, first, more }
            }
            WatchUpdate::Synced { revision } => Self::Synced { revision },
            WatchUpdate::Progress { revision } => Self::Progress { revision },
            WatchUpdate::Gap { from, to } => Self::Gap { from, to },
            WatchUpdate::Lagged { revision } => Self::Lagged { revision },
            WatchUpdate::Bye { reason } => Self::Bye { reason },
            WatchUpdate::Reconnecting { detail } => Self::Reconnecting { detail },
        }
    }
}
