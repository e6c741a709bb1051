//! Streams a topic's messages to a watcher, with one frame per revision.

use std::time::Duration;

use bytes::Bytes;
use coracle_app::resources::topic::{self as app, TopicSource, TopicStart};
use coracle_app::stream::watch::{WatchFrame, WatchStream};
use coracle_recipes::topic::LocatedMessage;
use tokio::time::Instant;

use super::body;
use crate::handlers::prelude::*;
use crate::handlers::shared::watch::{FrameLimit, StreamParams};
use crate::response::frame::{self, FrameBuffer};
use crate::response::{json, wire};
use crate::state::HttpState;

/// The number of messages serialized before yielding to other tasks.
const YIELD_EVERY: usize = 64;

/// Opens the stream. Any error that prevents it from starting is returned before its first byte.
pub async fn open(
    call: Call,
    subject: String,
    begin: Option<TopicStart>,
    params: StreamParams,
) -> HandlerResult<UntypedReply> {
    let heartbeat = params.heartbeat();
    let sse = params.format.is_sse();
    let limit = params.frame_limit();
    let StreamParams { freshness, .. } = params;
    let (revision, stream) =
        app::watch_messages(&call.state, &call.plain_caller(), subject.clone(), begin, freshness).await?;

    let feed = TopicFeed {
        state: call.state.clone(),
        after: stream.resume_position(),
        stream,
        subject,
        frames: FrameBuffer::new(sse),
        heartbeat,
        heartbeat_due: Instant::now() + heartbeat,
        limit,
        ended: false,
    };
    let frames =
        futures::stream::unfold(feed, |mut feed| async move { feed.next().await.map(|bytes| (bytes, feed)) });
    Ok(frame::response(sse, revision, frames))
}

struct TopicFeed {
    state: HttpState,
    stream: WatchStream<TopicSource>,
    subject: String,
    frames: FrameBuffer,
    heartbeat: Duration,
    /// When a `progress` frame is due.
    heartbeat_due: Instant,
    limit: FrameLimit,
    /// The position from which a client resumes after reading all frames so far. Event IDs are also positions.
    after: u64,
    ended: bool,
}

impl TopicFeed {
    /// The next bytes to send; `None` ends the stream.
    async fn next(&mut self) -> Option<Bytes> {
        while self.frames.is_empty() {
            if self.ended {
                return None;
            }
            if self.limit.is_reached() {
                self.end("bye", Some("limit"), self.after);
                break;
            }

            match self.stream.next(self.heartbeat_due).await? {
                WatchFrame::Changes(found) => self.changes(&found).await,
                WatchFrame::Gap { from, to } => {
                    self.frames.gap(Revision(from), Revision(to));
                    self.count(self.after);
                }
                WatchFrame::Synced { revision, after } => self.mark("synced", revision, after),
                WatchFrame::Progress { revision, after } => self.mark("progress", revision, after),
                WatchFrame::Lagged { after } => {
                    self.state.metrics.lagged.inc();
                    self.end("lagged", None, after);
                }
                WatchFrame::Bye { why, after } => self.end("bye", Some(wire::bye_reason(why)), after),
            }
        }

        self.heartbeat_due = Instant::now() + self.heartbeat;
        self.state.metrics.frames_sent(1);
        let bytes = self.frames.take();
        self.limit.count_bytes(bytes.len());
        Some(bytes)
    }

    /// Writes one frame per revision.
    async fn changes(&mut self, found: &[LocatedMessage]) {
        for found in found.chunk_by(|one, next| one.position.revision == next.position.revision) {
            if self.limit.is_reached() {
                return;
            }
            let Some(last) = found.last() else { continue };
            let revision = last.position.revision;
            let after = app::position(&self.subject, last.position);

            let body = self.frames.begin("change", Some(Revision(after)));
            json::number_field(body, "revision", revision.0);
            json::number_field(body, "after", after);
            json::field(body, "events");
            messages(body, found).await;
            self.frames.end();

            self.state.metrics.events.inc_by(found.len() as u64);
            self.count(after);
        }

        // The stream may also have skipped revisions that do not concern this client.
        self.after = self.stream.resume_position();
    }

    fn mark(&mut self, kind: &'static str, revision: Revision, after: u64) {
        let body = self.frames.begin(kind, Some(Revision(after)));
        json::number_field(body, "revision", revision.0);
        json::number_field(body, "after", after);
        self.frames.end();
        self.limit.end_catch_up();
        self.count(after);
    }

    fn count(&mut self, after: u64) {
        self.limit.count_frame();
        self.after = after;
    }

    fn end(&mut self, kind: &'static str, reason: Option<&str>, after: u64) {
        let body = self.frames.begin(kind, Some(Revision(after)));
        if let Some(reason) = reason {
            json::field(body, "reason");
            json::string(body, reason);
        }
        json::number_field(body, "after", after);
        self.frames.end();
        self.ended = true;
    }
}

/// Appends the messages as a JSON list. It yields periodically, because a batch can have a thousand messages.
async fn messages(out: &mut Vec<u8>, found: &[LocatedMessage]) {
    for (i, found) in found.iter().enumerate() {
        if i % YIELD_EVERY == YIELD_EVERY - 1 {
            tokio::task::yield_now().await;
        }
        out.push(if i == 0 { b'[' } else { b',' });
        json::to_json(out, &body::message(found));
    }
    out.push(b']');
}
