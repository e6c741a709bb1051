//! Watch streams: typed frames of changes, produced at the pace of the client.
//!
//! A stream stores only a position. It reads the state and the history when the next frame is requested, so a slow
//! client costs no memory. If unread changes are no longer retained, the client gets a `lagged` frame and the stream
//! ends. If only this node lacks them, it gets a `bye` frame. A stream reads from a [`WatchSource`]: keys
//! ([`KeySource`]) or topic messages ([`crate::resources::topic::TopicSource`]).

mod history_scan;
mod keys;
mod protection;
mod resource_filter;

use std::future::Future;
use std::time::Duration;

use coracle_raft::node::Watch;
use coracle_store::Revision;
use tokio::time::Instant;

use crate::request::read::{Freshness, first_change};
use crate::wait::wakeup::{EvictionReason, WakeReason};
use crate::{AdmissionSlot, App};

pub(crate) use history_scan::check_readable;
pub use keys::{
    KeySource, OnGap, ReadObjectFn, SavedWatchPosition, SerializeFn, SnapshotItems, WatchScope,
    WatchSnapshotKind, WatchStart,
};
pub use protection::ServiceProtection;
pub use resource_filter::{ResourceFilter, resource_types};

/// The delay before retrying a progress check that failed.
const PROGRESS_RETRY: Duration = Duration::from_secs(1);

/// One frame of a watch stream. `after` is the position from which a client can resume on any node: a revision, or the
/// seq of a topic.
#[derive(Debug)]
pub enum WatchFrame<I, C> {
    /// A part of the state at a revision. If `more` is set, the next frame continues it.
    Snapshot { revision: Revision, items: I, more: bool },
    /// Changes, in order.
    Changes(C),
    /// The changes between these positions are no longer retained. If `from` is greater than `to`, this cluster never
    /// had them.
    Gap { from: u64, to: u64 },
    /// The stream has caught up: all later frames are new changes.
    Synced { revision: Revision, after: u64 },
    /// There were no further changes up to this revision.
    Progress { revision: Revision, after: u64 },
    /// The last frame for a client that is too slow. If `after` is 0, the client must start over.
    Lagged { after: u64 },
    /// The last frame from this node. The client resumes on another node.
    Bye { why: EvictionReason, after: u64 },
}

/// The result of one read from a [`WatchSource`].
#[derive(Debug)]
pub enum SourceStep<I, C> {
    Frame(WatchFrame<I, C>),
    /// There is nothing to send yet, but more to scan.
    More,
    /// Like `More`, in a scan of the archive, which can take longer than the client waits for a frame. There were no
    /// relevant changes up to this revision.
    Scanned(Revision),
    /// The source has nothing more at this revision.
    End(Revision),
    /// The next changes are no longer retained. The client can resume after this position, or must start over if it is
    /// 0.
    Lost(u64),
    /// This node cannot read the next changes, but another node may.
    Missing,
}

/// The data that a watch stream reads, and the stream's position in it.
pub trait WatchSource: Send + 'static {
    /// The contents of a snapshot frame.
    type Items: Send;
    /// The contents of a changes frame.
    type Changes: Send;
    /// Whether the source scans the history, so that it gains from skipping the revisions before a notification.
    const SCANS_HISTORY: bool = false;

    /// Reads the next step and advances past it. `is_live` means that the stream has caught up before.
    fn read_next(
        &mut self,
        app: &App,
        is_live: bool,
    ) -> impl Future<Output = SourceStep<Self::Items, Self::Changes>> + Send;

    /// Advances to a revision up to which there were no relevant changes.
    fn skip_to(&mut self, revision: Revision);

    /// The position from which a client that has read all frames so far resumes.
    fn resume_position(&self) -> u64;
}

/// An open watch stream.
pub struct WatchStream<S> {
    app: App,
    source: S,
    /// Covers everything that the source reads.
    watch: Watch,
    stage: WatchStage,
    /// See [`App::tolerates_partition`].
    tolerates_partition: bool,
    _slot: AdmissionSlot,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WatchStage {
    /// The client wants only changes after this revision.
    New(Revision),
    /// Sending what existed before the stream was opened.
    CatchingUp,
    Live,
    Ended,
}

impl<S: WatchSource> WatchStream<S> {
    /// Creates a stream in an admitted slot. `watch` must have been registered before the source's position was read.
    pub(crate) fn new(app: &App, source: S, watch: Watch, slot: AdmissionSlot, freshness: Freshness) -> Self {
        Self {
            app: app.clone(),
            source,
            watch,
            stage: WatchStage::CatchingUp,
            tolerates_partition: app.tolerates_partition(freshness),
            _slot: slot,
        }
    }

    /// The position from which a client that has read all frames so far resumes.
    #[must_use]
    pub fn resume_position(&self) -> u64 {
        self.source.resume_position()
    }

    /// Returns the next frame, or `None` at the end. If nothing changes until `quiet`, which may be now, it returns
    /// [`WatchFrame::Progress`]. Cancel-safe: dropping the future loses no frame.
    pub async fn next(&mut self, mut quiet: Instant) -> Option<WatchFrame<S::Items, S::Changes>> {
        // Otherwise a fast client would occupy this thread for as long as there is data.
        tokio::task::yield_now().await;

        if let WatchStage::New(revision) = self.stage {
            return Some(self.synced(revision));
        }

        while self.stage != WatchStage::Ended {
            let read_up_to = match self.source.read_next(&self.app, self.stage == WatchStage::Live).await {
                SourceStep::Frame(frame) => return Some(frame),
                SourceStep::Scanned(revision) if Instant::now() >= quiet && !self.app.is_lagging() => {
                    return Some(self.progress(revision));
                }
                SourceStep::More | SourceStep::Scanned(_) => {
                    tokio::task::yield_now().await;
                    continue;
                }
                SourceStep::End(revision) if self.stage == WatchStage::CatchingUp => {
                    return Some(self.synced(revision));
                }
                SourceStep::End(revision) => revision,
                SourceStep::Lost(after) => {
                    self.stage = WatchStage::Ended;
                    return Some(WatchFrame::Lagged { after });
                }
                SourceStep::Missing => return Some(self.bye(EvictionReason::HistoryMissing)),
            };

            self.tolerates_partition &= self.app.is_cut_off();
            match self.app.wait_for_wakeup(self.watch.changed(), Some(quiet)).await {
                WakeReason::Changed(first) => self.skip_before(first, read_up_to),
                WakeReason::Evicted(EvictionReason::CutOff) if self.tolerates_partition => {}
                WakeReason::Evicted(why) => return Some(self.bye(why)),
                // A progress frame would make the stream look healthy.
                WakeReason::Timeout if self.app.is_lagging() => quiet = Instant::now() + PROGRESS_RETRY,
                WakeReason::Timeout => {
                    match Box::pin(first_change(&self.app.node, &mut self.watch, self.app.deadline())).await {
                        Ok((None, revision)) => {
                            self.source.skip_to(revision);
                            return Some(self.progress(revision));
                        }
                        Ok((Some(first), _)) => self.skip_before(first, read_up_to),
                        Err(_) => {}
                    }
                    quiet = Instant::now() + PROGRESS_RETRY;
                }
            }
        }
        None
    }

    /// Skips the revisions before `first`, the first notification since the source was read up to `read_up_to`. They do
    /// not concern this stream, and may have left the tail while it slept.
    fn skip_before(&mut self, first: Revision, read_up_to: Revision) {
        if S::SCANS_HISTORY && self.watch.imprecise_up_to() <= read_up_to {
            self.source.skip_to(Revision(first.0.saturating_sub(1)));
        }
    }

    /// Makes the stream live, and returns the frame that reports this.
    fn synced(&mut self, revision: Revision) -> WatchFrame<S::Items, S::Changes> {
        self.stage = WatchStage::Live;
        WatchFrame::Synced { revision, after: self.source.resume_position() }
    }

    fn progress(&self, revision: Revision) -> WatchFrame<S::Items, S::Changes> {
        WatchFrame::Progress { revision, after: self.source.resume_position() }
    }

    fn bye(&mut self, why: EvictionReason) -> WatchFrame<S::Items, S::Changes> {
        self.stage = WatchStage::Ended;
        WatchFrame::Bye { why, after: self.source.resume_position() }
    }
}
