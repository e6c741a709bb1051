//! Streams the names of the objects that change, for programs that read the state again instead of applying events.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use coracle_api::{ByeReason, ChangedNames, ChangesFrame, SessionId, Span};
use futures::stream::{BoxStream, Stream, StreamExt};

use crate::call::ApiCall;
use crate::resumable_stream::{FrameHandler, FrameOutcome, open_resumable};
use crate::{Coracle, Error};

/// The server's heartbeat interval. After 2.5 intervals without data, the stream fails over.
const HEARTBEAT: Duration = Duration::from_secs(5);

impl Coracle {
    /// Streams the names of the objects that change, at most once per interval.
    pub fn changes(&self) -> ChangesBuilder {
        ChangesBuilder { client: self.clone(), call: ApiCall::get("/v1/changes") }
    }
}

/// An update from a stream of changed names.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ChangesUpdate {
    /// The stream is connected, and reports the changes after `revision`.
    #[non_exhaustive]
    Synced { revision: u64 },
    /// These objects have changed, up to `revision`.
    #[non_exhaustive]
    Changed { revision: u64, changes: Vec<ChangedNames> },
    /// There are no further changes up to `revision`.
    #[non_exhaustive]
    Progress { revision: u64 },
    /// The changes after `from`, up to and including `to`, are unknown, so any object may have changed.
    #[non_exhaustive]
    Gap { from: u64, to: u64 },
    /// The connection ended. The stream resumes automatically without losing changes.
    #[non_exhaustive]
    Reconnecting { detail: String },
}

/// A builder for a stream of changed names.
#[derive(Debug)]
#[must_use = "the stream starts with from_now() or after()"]
pub struct ChangesBuilder {
    client: Coracle,
    call: ApiCall,
}

impl ChangesBuilder {
    /// Includes only these resource types, such as `locks` and `queues`. The default is all.
    pub fn families(mut self, families: &[&str]) -> Self {
        self.call = self.call.query_some("family", (!families.is_empty()).then(|| families.join(",")));
        self
    }

    /// Includes only names and keys that start with `prefix`.
    pub fn prefix(mut self, prefix: &str) -> Self {
        self.call = self.call.query("prefix", prefix);
        self
    }

    /// Includes only the object with exactly this name: the key for `kv`, or the ID for `sessions`.
    pub fn name(mut self, name: &str) -> Self {
        self.call = self.call.query("name", name);
        self
    }

    /// Includes only these sessions.
    pub(crate) fn sessions(mut self, sessions: &[SessionId]) -> Self {
        let ids: Vec<_> = sessions.iter().map(ToString::to_string).collect();
        self.call = self.call.header("coracle-sessions", ids.join(","));
        self
    }

    /// Sets the shortest time between two [`ChangesUpdate::Changed`], from 50 ms to 1 min. The default is 500 ms.
    pub fn interval(mut self, interval: Duration) -> Self {
        self.call = self.call.query("interval", Span::from(interval).to_string());
        self
    }

    /// Reports changes from now on.
    #[must_use]
    pub fn from_now(self) -> Changes {
        self.start(None)
    }

    /// Reports the changes after `revision`.
    #[must_use]
    pub fn after(self, revision: u64) -> Changes {
        self.start(Some(revision))
    }

    pub(crate) fn start(self, after: Option<u64>) -> Changes {
        Changes { updates: open_resumable(self.client, self.call, HEARTBEAT, ChangesFrameHandler { after }) }
    }
}

/// An open stream of changed names. It runs until it yields an error or is dropped.
pub struct Changes {
    updates: BoxStream<'static, Result<ChangesUpdate, Error>>,
}

impl Stream for Changes {
    type Item = Result<ChangesUpdate, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.updates.poll_next_unpin(context)
    }
}

impl std::fmt::Debug for Changes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Changes")
    }
}

struct ChangesFrameHandler {
    after: Option<u64>,
}

impl FrameHandler for ChangesFrameHandler {
    type Frame = ChangesFrame;
    type Update = ChangesUpdate;

    fn resume(&self, call: ApiCall) -> ApiCall {
        call.query_some("after", self.after)
    }

    fn start_over(&mut self) -> Result<Option<ChangesUpdate>, Error> {
        Ok(self.after.take().map(|from| ChangesUpdate::Gap { from, to: 0 }))
    }

    fn handle_frame(&mut self, frame: ChangesFrame) -> Result<FrameOutcome<ChangesUpdate>, Error> {
        let (after, update) = match frame {
            ChangesFrame::Synced { revision, .. } => (revision, ChangesUpdate::Synced { revision }),
            ChangesFrame::Changed { revision, changes, .. } => {
                (revision, ChangesUpdate::Changed { revision, changes })
            }
            ChangesFrame::Progress { revision, .. } => (revision, ChangesUpdate::Progress { revision }),
            ChangesFrame::Gap { from, to, .. } => (to, ChangesUpdate::Gap { from, to }),
            ChangesFrame::Bye { reason, revision, .. } => {
                self.after = Some(revision);
                let update = Self::reconnecting("the node closed the stream".to_owned());
                return Ok(FrameOutcome::Last { update, leave: reason != ByeReason::Limit });
            }
            ChangesFrame::Error { problem, .. } => return FrameOutcome::problem(problem, Self::reconnecting),
            _ => return Ok(FrameOutcome::Nothing),
        };
        self.after = Some(after);
        Ok(FrameOutcome::Update(update))
    }

    fn reconnecting(detail: String) -> ChangesUpdate {
        ChangesUpdate::Reconnecting { detail }
    }
}
