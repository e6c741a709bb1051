//! Watches: streams of changes that resume after a disconnect and report any gaps.

mod update;

use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use coracle_api::{ByeReason, FrameV2};
use futures::stream::{BoxStream, Stream, StreamExt, TryStreamExt};
use serde::de::DeserializeOwned;

pub use self::update::{Update, UpdateV2};
use crate::call::ApiCall;
use crate::resumable_stream::{FrameHandler, FrameOutcome, open_resumable};
use crate::{Coracle, Error};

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

/// Like [`Watch`], with events that have all fields, such as the author of a change.
pub struct WatchV2<I> {
    updates: BoxStream<'static, Result<UpdateV2<I>, Error>>,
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
    ///
    /// Superseded by [`Self::from_now_v2`].
    #[must_use]
    pub fn from_now(self) -> Watch<I> {
        self.start(ResumePosition::Now)
    }

    /// Watches changes after `revision`.
    ///
    /// Superseded by [`Self::after_v2`].
    #[must_use]
    pub fn after(self, revision: u64) -> Watch<I> {
        self.start(ResumePosition::After(revision))
    }

    /// Sends the current state, then watches its changes.
    ///
    /// Superseded by [`Self::from_snapshot_v2`].
    #[must_use]
    pub fn from_snapshot(self) -> Watch<I> {
        self.start(ResumePosition::Snapshot)
    }

    /// Like [`Self::from_now`], with events that have all fields.
    #[must_use]
    pub fn from_now_v2(self) -> WatchV2<I> {
        self.start_v2(ResumePosition::Now)
    }

    /// Like [`Self::after`], with events that have all fields.
    #[must_use]
    pub fn after_v2(self, revision: u64) -> WatchV2<I> {
        self.start_v2(ResumePosition::After(revision))
    }

    /// Like [`Self::from_snapshot`], with events that have all fields.
    #[must_use]
    pub fn from_snapshot_v2(self) -> WatchV2<I> {
        self.start_v2(ResumePosition::Snapshot)
    }

    fn start(self, position: ResumePosition) -> Watch<I> {
        Watch { updates: self.start_v2(position).map_ok(Update::from).boxed() }
    }

    fn start_v2(self, position: ResumePosition) -> WatchV2<I> {
        let Self { client, mut call, heartbeat, on_gap_error, .. } = self;
        if on_gap_error {
            call = call.query("on_gap", "error");
        }
        let restore = if on_gap_error { RestoreHandling::EndWatch } else { RestoreHandling::NotDetected };
        let frames = WatchFrameHandler { position, restore, new_snapshot: true, items: PhantomData };
        WatchV2 { updates: open_resumable(client, call, heartbeat, frames) }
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

impl<I> Stream for WatchV2<I> {
    type Item = Result<UpdateV2<I>, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.updates.poll_next_unpin(context)
    }
}

impl<I> std::fmt::Debug for WatchV2<I> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("WatchV2")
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
    type Frame = FrameV2<I>;
    type Update = UpdateV2<I>;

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

    fn start_over(&mut self) -> Result<Option<UpdateV2<I>>, Error> {
        let ResumePosition::After(from) = self.position else { return Ok(None) };
        if self.restore == RestoreHandling::EndWatch {
            let detail = "the cluster was replaced, so the watch cannot continue from its revision";
            return Err(coracle_api::Problem::new(coracle_api::Code::EpochChanged, detail).into());
        }
        self.position = ResumePosition::Snapshot;
        Ok(Some(UpdateV2::Gap { from, to: 0 }))
    }

    fn on_connect(&mut self) {
        self.new_snapshot = true;
    }

    fn handle_frame(&mut self, frame: FrameV2<I>) -> Result<FrameOutcome<UpdateV2<I>>, Error> {
        let seen = match self.position {
            ResumePosition::After(revision) => Some(revision),
            ResumePosition::Now | ResumePosition::Snapshot => None,
        };
        // A repeated change would be a server bug. Do not pass it on to the application.
        if let FrameV2::Change { revision, .. } = &frame
            && seen.is_some_and(|seen| *revision <= seen)
        {
            return Ok(FrameOutcome::Nothing);
        }
        if let Some(revision) = frame.resume_after() {
            self.position = ResumePosition::After(revision.max(seen.unwrap_or(0)));
        }
        Ok(FrameOutcome::Update(match frame {
            FrameV2::Snapshot { revision, items, more, .. } => {
                let first = std::mem::replace(&mut self.new_snapshot, !more);
                // A partial snapshot cannot be resumed, so restart it after a disconnect.
                if first && more {
                    self.position = ResumePosition::Snapshot;
                }
                UpdateV2::Snapshot { revision, items, first, more }
            }
            FrameV2::Synced { revision, .. } => UpdateV2::Synced { revision },
            FrameV2::Change { revision, time, events, .. } => UpdateV2::Change { revision, time, events },
            FrameV2::Progress { revision, .. } => UpdateV2::Progress { revision },
            FrameV2::Gap { from, to, .. } => {
                self.new_snapshot = true;
                self.position = ResumePosition::Snapshot;
                UpdateV2::Gap { from, to }
            }
            FrameV2::Lagged { revision, .. } => {
                return Ok(FrameOutcome::Last { update: UpdateV2::Lagged { revision }, leave: false });
            }
            FrameV2::Bye { reason, .. } => {
                let leave = reason != ByeReason::Limit;
                return Ok(FrameOutcome::Last { update: UpdateV2::Bye { reason }, leave });
            }
            FrameV2::Error { problem, .. } => return FrameOutcome::problem(problem, Self::reconnecting),
            _ => return Ok(FrameOutcome::Nothing),
        }))
    }

    fn reconnecting(detail: String) -> UpdateV2<I> {
        UpdateV2::Reconnecting { detail }
    }
}
