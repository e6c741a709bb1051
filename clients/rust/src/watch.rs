//! Watches: streams of changes that resume after a disconnect and report any gaps.

use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use coracle_api::{ByeReason, Frame};
use futures::stream::{BoxStream, Stream, StreamExt};
use serde::de::DeserializeOwned;

use crate::call::ApiCall;
use crate::client::Events;
use crate::resumable_stream::{FrameHandler, FrameOutcome, open_resumable};
use crate::{Coracle, Error};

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

/// A builder for a watch. Open it with [`WatchBuilder::from_now`], [`WatchBuilder::after`] or
/// [`WatchBuilder::from_snapshot`].
#[derive(Debug)]
#[must_use = "a watch starts with from_now(), after() or from_snapshot()"]
pub struct WatchBuilder<I> {
    client: Coracle,
    call: ApiCall,
    heartbeat: Duration,
    on_gap_error: bool,
    items: PhantomData<fn() -> I>,
}

/// An open watch. It runs until it yields an error or is dropped.
pub struct Watch<I> {
    updates: BoxStream<'static, Result<Update<I>, Error>>,
}

impl<I: DeserializeOwned + Send + 'static> WatchBuilder<I> {
    pub(crate) fn new(client: Coracle, call: ApiCall) -> Self {
        let heartbeat = Duration::from_secs(5);
        Self { client, call, heartbeat, on_gap_error: false, items: PhantomData }
    }

    /// Sets the server's heartbeat interval, 5 s by default. After 2.5 intervals without data, the watch fails over.
    pub fn heartbeat(mut self, heartbeat: Duration) -> Self {
        self.heartbeat = heartbeat;
        self
    }

    /// Ends the watch with `compacted` or `epoch_changed` if changes are missing, instead of sending a gap and a
    /// snapshot.
    pub fn error_on_gap(mut self) -> Self {
        self.on_gap_error = true;
        self
    }

    /// Narrows the watch with a query parameter of its resource type, such as `prefix`.
    pub fn filter(mut self, name: &str, value: impl AsRef<[u8]>) -> Self {
        self.call = self.call.query(name, value);
        self
    }

    /// Watches changes from now on. The first update is [`Update::Synced`].
    #[must_use]
    pub fn from_now(self) -> Watch<I> {
        self.start(ResumePosition::Now)
    }

    /// Watches changes after `revision`.
    #[must_use]
    pub fn after(self, revision: u64) -> Watch<I> {
        self.start(ResumePosition::After(revision))
    }

    /// Sends the current state, then watches its changes.
    #[must_use]
    pub fn from_snapshot(self) -> Watch<I> {
        self.start(ResumePosition::Snapshot)
    }

    fn start(self, position: ResumePosition) -> Watch<I> {
        let Self { client, mut call, heartbeat, on_gap_error, .. } = self;
        if on_gap_error {
            call = call.query("on_gap", "error");
        }
        let restore = if on_gap_error { RestoreHandling::EndWatch } else { RestoreHandling::NotDetected };
        let frames = WatchFrameHandler { position, restore, new_snapshot: true, items: PhantomData };
        Watch { updates: open_resumable(client, call, heartbeat, frames) }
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

/// Where the watch resumes after a disconnect.
#[derive(Debug, Clone, Copy)]
enum ResumePosition {
    Now,
    After(u64),
    Snapshot,
}

/// How the watch handles a restore of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RestoreHandling {
    NotDetected,
    /// A restore was detected, so the server is asked to report it as a gap.
    Detected,
    EndWatch,
}

/// Handles the frames of a watch and tracks its resume position.
struct WatchFrameHandler<I> {
    position: ResumePosition,
    restore: RestoreHandling,
    /// Whether the next snapshot chunk starts a new snapshot.
    new_snapshot: bool,
    items: PhantomData<fn() -> I>,
}

impl<I: DeserializeOwned + Send + 'static> FrameHandler for WatchFrameHandler<I> {
    type Frame = Frame<I>;
    type Update = Update<I>;

    fn resume(&self, call: ApiCall) -> ApiCall {
        let call =
            if self.restore == RestoreHandling::Detected { call.query("on_gap", "snapshot") } else { call };
        match self.position {
            ResumePosition::Now => call.query("initial", "false"),
            ResumePosition::After(revision) => call.query("after", revision.to_string()),
            ResumePosition::Snapshot => call,
        }
    }

    fn recover_from_restore(&mut self) -> bool {
        let is_news = self.restore == RestoreHandling::NotDetected;
        if is_news {
            self.restore = RestoreHandling::Detected;
        }
        is_news
    }

    fn on_connect(&mut self) {
        self.new_snapshot = true;
    }

    fn handle_frame(&mut self, frame: Frame<I>) -> Result<FrameOutcome<Update<I>>, Error> {
        let seen = match self.position {
            ResumePosition::After(revision) => Some(revision),
            ResumePosition::Now | ResumePosition::Snapshot => None,
        };
        // A repeated change would be a server bug. Do not pass it on to the application.
        if let Frame::Change { revision, .. } = &frame
            && seen.is_some_and(|seen| *revision <= seen)
        {
            return Ok(FrameOutcome::Nothing);
        }
        if let Some(revision) = frame.resume_after() {
            self.position = ResumePosition::After(revision.max(seen.unwrap_or(0)));
        }
        Ok(FrameOutcome::Update(match frame {
            Frame::Snapshot { revision, items, more } => {
                let first = std::mem::replace(&mut self.new_snapshot, !more);
                // A partial snapshot cannot be resumed, so restart it after a disconnect.
                if first && more {
                    self.position = ResumePosition::Snapshot;
                }
                Update::Snapshot { revision, items, first, more }
            }
            Frame::Synced { revision } => Update::Synced { revision },
            Frame::Change { revision, time, events } => Update::Change { revision, time, events },
            Frame::Progress { revision } => Update::Progress { revision },
            Frame::Gap { from, to } => {
                self.new_snapshot = true;
                self.position = ResumePosition::Snapshot;
                Update::Gap { from, to }
            }
            Frame::Lagged { revision } => {
                return Ok(FrameOutcome::Last { update: Update::Lagged { revision }, leave: false });
            }
            Frame::Bye { reason, .. } => {
                let leave = reason != ByeReason::Limit;
                return Ok(FrameOutcome::Last { update: Update::Bye { reason }, leave });
            }
            Frame::Error { problem } => return FrameOutcome::problem(problem, Self::reconnecting),
            Frame::Other { .. } => return Ok(FrameOutcome::Nothing),
        }))
    }

    fn reconnecting(detail: String) -> Update<I> {
        Update::Reconnecting { detail }
    }
}
