//! Handler for `/v1/summary`, which reports the cluster's health once or as a stream.

use bytes::Bytes;
use coracle_api::SummaryFrame;
use coracle_app::cluster::summary::{self, SummaryStream};
use coracle_app::wait::wakeup::EvictionReason;
use coracle_store::Revision;
use http::StatusCode;

use crate::handlers::shared::watch::{self, StreamParams};
use crate::request::call::HttpCall;
use crate::request::read::ResponseFormat;
use crate::response::frame::{self, FrameBuffer};
use crate::response::problem::{HandlerResult, HttpError};
use crate::response::{respond, wire};

/// `GET /v1/summary`
pub async fn show(mut call: HttpCall) -> HandlerResult {
    if watch::is_requested(&mut call)? {
        return stream(call);
    }
    // As in `/v1/cluster`, the consistency parameters have no effect, because the summary must work without a leader.
    call.freshness()?;
    call.format(&[("json", ResponseFormat::Json)])?;
    call.query.finish()?;
    let summary = summary::read(&call.state, &call.auth).await?;
    Ok(respond::json(StatusCode::OK, Revision(summary.revision), &summary))
}

fn stream(mut call: HttpCall) -> HandlerResult {
    let StreamParams { heartbeat, limit: left, sse, .. } = StreamParams::parse(&mut call)?;
    call.query.finish()?;
    let summaries = SummaryStream::open(&call.state, call.auth.clone(), heartbeat)?;
    let feed = SummaryFeed { summaries, frames: FrameBuffer::new(sse), left };
    let frames = futures::stream::unfold(Some(feed), async |feed| Some(feed?.next().await));
    Ok(frame::response(sse, call.state.revision(), frames))
}

struct SummaryFeed {
    summaries: SummaryStream,
    frames: FrameBuffer,
    /// Summaries left to send.
    left: Option<u64>,
}

impl SummaryFeed {
    /// Returns the next frame, and the feed unless that frame is the last.
    async fn next(mut self) -> (Bytes, Option<Self>) {
        if self.left == Some(0) {
            self.frames.bye("limit", None);
            return (self.frames.take(), None);
        }
        match self.summaries.next().await {
            Ok(Some(summary)) => {
                self.frames.object("summary", &SummaryFrame::from(summary));
                self.left = self.left.map(|left| left - 1);
                return (self.frames.take(), Some(self));
            }
            Ok(None) => self.frames.bye(wire::bye_reason(EvictionReason::Draining), None),
            Err(error) => self.frames.error(&HttpError::from(error).0),
        }
        (self.frames.take(), None)
    }
}
