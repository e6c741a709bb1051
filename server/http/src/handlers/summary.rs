//! Handler for `/v1/summary`, which reports the cluster's health once or as a stream.

use bytes::Bytes;
use coracle_api::SummaryFrame;
use coracle_app::cluster::summary::{self, SummaryStream};
use coracle_app::wait::wakeup::EvictionReason;

use crate::handlers::prelude::*;
use crate::handlers::shared::watch::{self, StreamParams};
use crate::response::frame::{self, FrameBuffer};
use crate::response::wire;

pub fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/summary", show, Permission::Cluster(Verb::Read))
            .summary("Get how many voters may fail and what needs attention, even without a leader.")
            .description(
                "The node queries all members for each request. The consistency parameters have no effect. \
                 With `watch=true`, it sends a summary at once and then about every 2 seconds.",
            )
            .operation_id("summary")
            .streams::<api::SummaryFrame>("watch=true")
            .urgency(Urgency::Exempt)
            .param_description(
                "heartbeat",
                "The longest pause between two summaries. The pause is never longer than 2 seconds.",
            ),
    ]
}

params! {
    /// The consistency parameters have no effect, because the summary must work without a leader.
    struct SummaryParams {
        _freshness: Freshness,
        _format: Format = JSON.when(|input| !input.is_watch),
        _watch: bool = watch::WATCH,
        stream: Option<StreamParams> = watch::IF_WATCH,
    }
}

async fn show(QueryParams(params): QueryParams<SummaryParams>, call: Call) -> ApiResult<api::Summary> {
    if let Some(params) = params.stream {
        return stream(&call, &params).map(Reply::from);
    }
    let summary = summary::read(&call.state, &call.auth).await?;
    Ok(Reply::read(Revision(summary.revision), &summary))
}

fn stream(call: &Context, params: &StreamParams) -> HandlerResult<UntypedReply> {
    let heartbeat = params.heartbeat();
    let left = params.limit;
    let sse = params.format.is_sse();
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
