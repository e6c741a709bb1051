//! Watch streams: typed frames of changes, produced at the pace of the client.
//!
//! A stream stores only a position. It reads the state and the history when the next frame is requested, so a slow
//! client costs no memory. If unread changes are no longer retained, the client gets a `lagged` frame and the stream
//! ends. A stream reads from a [`WatchSource`]: keys ([`KeySource`]) or topic messages
//! ([`crate::resources::topic::TopicSource`]).

mod families;
mod keys;

use std::future::Future;
use std::time::Duration;

use coracle_raft::node::Watch;
use coracle_store::Revision;
use tokio::time::Instant;

use crate::read::{Freshness, quiet_up_to};
use crate::rest::{Leave, Woken};
use crate::{Admitted, App};

pub use families::{Families, families};
pub use keys::{Begin, Items, Keys, OnGap, Position, Scope, Show, Snapshot, Write};

/// The delay before retrying a progress check that failed.
const AGAIN: Duration = Duration::from_secs(1);

/// One frame of a watch stream. `after` is the position from which a client can resume on any node: a revision, or the
/// seq of a topic.
#[derive(Debug)]
pub enum Frame<I, C> {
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
    Bye { why: Leave, after: u64 },
}

/// The result of one read from a [`WatchSource`].
#[derive(Debug)]
pub enum Next<I, C> {
    Frame(Frame<I, C>),
    /// There is nothing to send yet, but more to scan.
    More,
    /// The source has nothing more at this revision.
    End(Revision),
    /// The next changes are no longer retained. The client can resume after this position, or must start over if it is
    /// 0.
    Lost(u64),
}

/// The data that a watch stream reads, and the stream's position in it.
pub trait Source: Send + 'static {
    /// The contents of a snapshot frame.
    type Items: Send;
    /// The contents of a changes frame.
    type Changes: Send;

    /// Reads the next step and advances past it. `is_live` means that the stream has caught up before.
    fn look(
        &mut self,
        app: &App,
        is_live: bool,
    ) -> impl Future<Output = Next<Self::Items, Self::Changes>> + Send;

    /// Advances to a revision up to which there were no relevant changes.
    fn pass(&mut self, revision: Revision);

    /// The position from which a client that has read all frames so far resumes.
    fn after(&self) -> u64;
}

/// An open watch stream.
pub struct Stream<S> {
    app: App,
    source: S,
    /// Covers everything that the source reads.
    watch: Watch,
    stage: Stage,
    /// See [`App::tolerates_partition`].
    stays: bool,
    _place: Admitted,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The client wants only changes after this revision.
    New(Revision),
    /// Sending what existed before the stream was opened.
    Catching,
    Live,
    Ended,
}

impl<S: Source> Stream<S> {
    /// Creates a stream in an admitted slot. `watch` must have been registered before the source's position was read.
    pub(crate) fn new(app: &App, source: S, watch: Watch, place: Admitted, freshness: Freshness) -> Self {
        Self {
            app: app.clone(),
            source,
            watch,
            stage: Stage::Catching,
            stays: app.stays(freshness),
            _place: place,
        }
    }

    /// The position from which a client that has read all frames so far resumes.
    #[must_use]
    pub fn after(&self) -> u64 {
        self.source.after()
    }

    /// Returns the next frame, or `None` at the end. If nothing changes until `quiet`, which may be now, it returns
    /// [`WatchFrame::Progress`]. Cancel-safe: dropping the future loses no frame.
    pub async fn next(&mut self, mut quiet: Instant) -> Option<Frame<S::Items, S::Changes>> {
        // Otherwise a fast client would occupy this thread for as long as there is data.
        tokio::task::yield_now().await;
        if let Stage::New(revision) = self.stage {
            self.stage = Stage::Live;
            return Some(Frame::Synced { revision, after: self.source.after() });
        }
        while self.stage != Stage::Ended {
            match self.source.look(&self.app, self.stage == Stage::Live).await {
                Next::Frame(frame) => return Some(frame),
                Next::More => {
                    tokio::task::yield_now().await;
                    continue;
                }
                Next::End(revision) if self.stage == Stage::Catching => {
                    self.stage = Stage::Live;
                    return Some(Frame::Synced { revision, after: self.source.after() });
                }
                Next::End(_) => {}
                Next::Lost(after) => {
                    self.stage = Stage::Ended;
                    return Some(Frame::Lagged { after });
                }
            }
            self.stays &= self.app.is_cut_off();
            match self.app.rest(self.watch.changed(), Some(quiet)).await {
                Woken::Changed(_) => {}
                Woken::Leave(Leave::CutOff) if self.stays => {}
                Woken::Leave(why) => {
                    self.stage = Stage::Ended;
                    return Some(Frame::Bye { why, after: self.source.after() });
                }
                Woken::Time => match Box::pin(self.quiet()).await {
                    Some(revision) => {
                        self.source.pass(revision);
                        return Some(Frame::Progress { revision, after: self.source.after() });
                    }
                    None => quiet = Instant::now() + AGAIN,
                },
            }
        }
        None
    }

    /// The revision up to which all changes have been sent. `None` if there are unsent changes, or if that is unknown.
    async fn quiet(&mut self) -> Option<Revision> {
        let found = quiet_up_to(&self.app.node, &mut self.watch, self.app.deadline()).await;
        found.ok().filter(|(is_quiet, _)| *is_quiet).map(|(_, revision)| revision)
    }
}
