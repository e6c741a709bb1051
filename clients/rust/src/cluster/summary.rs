//! The stream of cluster summaries, which reconnects to any node after a failure.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use coracle_api::{Summary, SummaryFrame};
use futures::stream::{BoxStream, Stream, StreamExt};

use crate::call::ApiCall;
use crate::resumable_stream::{FrameHandler, FrameOutcome, open_resumable};
use crate::{Coracle, Error};

/// Summaries arrive more often than this, but each takes a few seconds longer while a member does not respond.
const HEARTBEAT: Duration = Duration::from_secs(5);

/// An update from [`ClusterApi::watch_summary`](crate::ClusterApi::watch_summary).
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum SummaryUpdate {
    /// The current summary. It has no `samples` if they are those of the previous summary.
    Summary(Box<Summary>),
    /// The connection has ended, so the previous summary is out of date. The stream reconnects automatically.
    #[non_exhaustive]
    Reconnecting { detail: String },
}

/// An open stream of summaries. It runs until it yields an error or is dropped.
pub struct SummaryWatch(BoxStream<'static, Result<SummaryUpdate, Error>>);

impl SummaryWatch {
    pub(crate) fn open(client: Coracle) -> Self {
        Self(open_resumable(client, ApiCall::get("/v1/summary"), HEARTBEAT, SummaryFrameHandler))
    }
}

impl Stream for SummaryWatch {
    type Item = Result<SummaryUpdate, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
    }
}

impl std::fmt::Debug for SummaryWatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SummaryWatch")
    }
}

struct SummaryFrameHandler;

impl FrameHandler for SummaryFrameHandler {
    type Frame = SummaryFrame;
    type Update = SummaryUpdate;

    /// Every summary is complete, so there is no position to resume from.
    fn resume(&self, call: ApiCall) -> ApiCall {
        call
    }

    fn handle_frame(&mut self, frame: SummaryFrame) -> Result<FrameOutcome<SummaryUpdate>, Error> {
        match frame {
            SummaryFrame::Summary { summary, .. } => {
                Ok(FrameOutcome::Update(SummaryUpdate::Summary(summary)))
            }
            SummaryFrame::Bye { .. } => {
                let update = Self::reconnecting("the node closed the stream".to_owned());
                Ok(FrameOutcome::Last { update, leave: true })
            }
            SummaryFrame::Error { problem, .. } => FrameOutcome::problem(*problem, Self::reconnecting),
            _ => Ok(FrameOutcome::Nothing),
        }
    }

    fn reconnecting(detail: String) -> SummaryUpdate {
        SummaryUpdate::Reconnecting { detail }
    }
}
