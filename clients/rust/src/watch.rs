//! Watches: streams of changes that resume after a disconnect and report any gaps.

mod update;

use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use coracle_api::{ByeReason, WatchFrame};
use futures::stream::{BoxStream, Stream, StreamExt};
use serde::de::DeserializeOwned;

pub use self::update::WatchUpdate;
use crate::call::ApiCall;
use crate::resumable_stream::{FrameHandler, FrameOutcome, open_resumable};
use crate::{Coracle, Error};

/// A builder for a watch. Open it with [`WatchBuilder::start_now`], [`WatchBuilder::start_after`] or
/// [`WatchBuilder::start_with_snapshot`].
#[derive(Debug)]
#[must_use = "a watch starts with start_now(), start_after() or start_with_snapshot()"]
pub struct WatchBuilder<I> {
    client: Coracle,
    call: ApiCall,
    heartbeat: Duration,
    on_gap_error: bool,
    items: PhantomData<fn() -> I>,
}

/// An open watch. It runs until it yields an error or is dropped.
pub struct Watcher<I> {
    updates: BoxStream<'static, Result<WatchUpdate<I>, Error>>,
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

    /// Watches changes from now on. The first update is [`WatchUpdate::Synced`].
    #[doc(alias = "from_now")]
    #[must_use]
    pub fn start_now(self) -> Watcher<I> {
        self.start(ResumePosition::Now)
    }

    /// Watches changes after `revision`.
    #[must_use]
    pub fn start_after(self, revision: u64) -> Watcher<I> {
        self.start(ResumePosition::After(revision))
    }

    /// Sends the current state, then watches its changes.
    #[doc(alias = "from_snapshot")]
    #[must_use]
    pub fn start_with_snapshot(self) -> Watcher<I> {
        self.start(ResumePosition::Snapshot)
    }

    fn start(self, position: ResumePosition) -> Watcher<I> {
        let Self { client, mut call, heartbeat, on_gap_error, .. } = self;
        if on_gap_error {
            call = call.query("on_gap", "error");
        }
        let restore = if on_gap_error { RestoreHandling::EndWatch } else { RestoreHandling::NotDetected };
        let frames = WatchFrameHandler { position, restore, ..WatchFrameHandler::from_snapshot() };
        Watcher { updates: open_resumable(client, call, heartbeat, frames) }
    }
}

impl<I> Stream for Watcher<I> {
    type Item = Result<WatchUpdate<I>, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.updates.poll_next_unpin(context)
    }
}

impl<I> std::fmt::Debug for Watcher<I> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Watcher")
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
pub(crate) struct WatchFrameHandler<I> {
    position: ResumePosition,
    restore: RestoreHandling,
    /// Whether the next snapshot chunk starts a new snapshot.
    new_snapshot: bool,
    items: PhantomData<fn() -> I>,
}

impl<I> WatchFrameHandler<I> {
    pub(crate) fn from_snapshot() -> Self {
        let position = ResumePosition::Snapshot;
        let restore = RestoreHandling::NotDetected;
        Self { position, restore, new_snapshot: true, items: PhantomData }
    }
}

impl<I: DeserializeOwned + Send + 'static> FrameHandler for WatchFrameHandler<I> {
    type Frame = WatchFrame<I>;
    type Update = WatchUpdate<I>;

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

    fn start_over(&mut self) -> Result<Option<WatchUpdate<I>>, Error> {
        let ResumePosition::After(from) = self.position else { return Ok(None) };
        if self.restore == RestoreHandling::EndWatch {
            let detail = "the cluster was replaced, so the watch cannot continue from its revision";
            return Err(coracle_api::Problem::from_code(coracle_api::ErrorCode::EpochChanged, detail).into());
        }
        self.position = ResumePosition::Snapshot;
        Ok(Some(WatchUpdate::Gap { from, to: 0 }))
    }

    fn on_connect(&mut self) {
        self.new_snapshot = true;
    }

    fn handle_frame(&mut self, frame: WatchFrame<I>) -> Result<FrameOutcome<WatchUpdate<I>>, Error> {
        let seen = match self.position {
            ResumePosition::After(revision) => Some(revision),
            ResumePosition::Now | ResumePosition::Snapshot => None,
        };
        // A repeated change would be a server bug. Do not pass it on to the application.
        if let WatchFrame::Change { revision, .. } = &frame
            && seen.is_some_and(|seen| *revision <= seen)
        {
            return Ok(FrameOutcome::Nothing);
        }

        if let Some(revision) = frame.resume_after() {
            self.position = ResumePosition::After(revision.max(seen.unwrap_or(0)));
        }

        Ok(FrameOutcome::Update(match frame {
            WatchFrame::Snapshot { revision, items, more, .. } => {
                let first = std::mem::replace(&mut self.new_snapshot, !more);
                // A partial snapshot cannot be resumed, so restart it after a disconnect.
                if first && more {
                    self.position = ResumePosition::Snapshot;
                }
                WatchUpdate::Snapshot { revision, items, first, more }
            }
            WatchFrame::Synced { revision, .. } => WatchUpdate::Synced { revision },
            WatchFrame::Change { revision, time, events, .. } => {
                WatchUpdate::Change { revision, time, events }
            }
            WatchFrame::Progress { revision, .. } => WatchUpdate::Progress { revision },
            WatchFrame::Gap { from, to, .. } => {
                self.new_snapshot = true;
                self.position = ResumePosition::Snapshot;
                WatchUpdate::Gap { from, to }
            }
            WatchFrame::Lagged { revision, .. } => {
                return Ok(FrameOutcome::Last { update: WatchUpdate::Lagged { revision }, leave: false });
            }
            WatchFrame::Bye { reason, .. } => {
                let leave = reason != ByeReason::Limit;
                return Ok(FrameOutcome::Last { update: WatchUpdate::Bye { reason }, leave });
            }
            WatchFrame::Error { problem, .. } => return FrameOutcome::problem(problem, Self::reconnecting),
            _ => return Ok(FrameOutcome::Nothing),
        }))
    }

    fn reconnecting(detail: String) -> WatchUpdate<I> {
        WatchUpdate::Reconnecting { detail }
    }
}
