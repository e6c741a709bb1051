//! Streams a topic's messages to a watcher, with one frame per revision.

use std::time::Duration;

use bytes::Bytes;
use coracle_app::follow::{Frame, Stream};
use coracle_app::topic::{self as app, Begin, Messages};
use coracle_recipes::topic::Found;
use coracle_store::Revision;
use tokio::time::Instant;

use super::body;
use crate::ask::call::Call;
use crate::door::edge::Edge;
use crate::forms::watch::Asked;
use crate::say::frame::{self, Frames};
use crate::say::problem::Answer;
use crate::say::{json, wire};

/// The number of messages serialized before yielding to other tasks.
const AT_ONCE: usize = 64;

/// Opens the stream. Any error that prevents it from starting is returned before its first byte.
pub async fn open(call: Call, subject: String, begin: Option<Begin>, asked: Asked) -> Answer {
    call.query.done()?;
    let Asked { heartbeat, limit, sse, freshness } = asked;
    let (revision, stream) =
        app::follow(&call.edge, &call.plain(), subject.clone(), begin, freshness).await?;
    let feed = Feed {
        edge: call.edge.clone(),
        after: stream.after(),
        stream,
        subject,
        frames: Frames::new(sse),
        heartbeat,
        quiet: Instant::now() + heartbeat,
        left: limit,
        ended: false,
    };
    let frames =
        futures::stream::unfold(feed, |mut feed| async move { feed.next().await.map(|bytes| (bytes, feed)) });
    Ok(frame::response(sse, revision, frames))
}

struct Feed {
    edge: Edge,
    stream: Stream<Messages>,
    subject: String,
    frames: Frames,
    heartbeat: Duration,
    /// When a `progress` frame is due.
    quiet: Instant,
    /// Frames left to send.
    left: Option<u64>,
    /// The position from which a client resumes after reading all frames so far. Event IDs are also positions.
    after: u64,
    ended: bool,
}

impl Feed {
    /// The next bytes to send; `None` ends the stream.
    async fn next(&mut self) -> Option<Bytes> {
        while self.frames.is_empty() {
            if self.ended {
                return None;
            }
            if self.left == Some(0) {
                self.end("bye", Some("limit"), self.after);
                break;
            }
            match self.stream.next(self.quiet).await? {
                Frame::Changes(found) => self.changes(&found).await,
                Frame::Gap { from, to } => {
                    self.frames.gap(Revision(from), Revision(to));
                    self.count(self.after);
                }
                Frame::Synced { revision, after } => self.mark("synced", revision, after),
                Frame::Progress { revision, after } => self.mark("progress", revision, after),
                Frame::Lagged { after } => {
                    self.edge.metrics.lagged.inc();
                    self.end("lagged", None, after);
                }
                Frame::Bye { why, after } => self.end("bye", Some(wire::leave(why)), after),
            }
        }
        self.quiet = Instant::now() + self.heartbeat;
        self.edge.metrics.frames_sent(1);
        Some(self.frames.take())
    }

    /// Writes one frame per revision.
    async fn changes(&mut self, found: &[Found]) {
        for found in found.chunk_by(|one, next| one.place.revision == next.place.revision) {
            if self.left == Some(0) {
                return;
            }
            let Some(last) = found.last() else { continue };
            let (revision, after) = (last.place.revision, app::position(&self.subject, last.place));
            let body = self.frames.begin("change", Some(Revision(after)));
            json::number_member(body, "revision", revision.0);
            json::number_member(body, "after", after);
            json::member(body, "events");
            messages(body, found).await;
            self.frames.end();
            self.edge.metrics.events.inc_by(found.len() as u64);
            self.count(after);
        }
        // The stream may also have skipped revisions that do not concern this client.
        self.after = self.stream.after();
    }

    fn mark(&mut self, kind: &'static str, revision: Revision, after: u64) {
        let body = self.frames.begin(kind, Some(Revision(after)));
        json::number_member(body, "revision", revision.0);
        json::number_member(body, "after", after);
        self.frames.end();
        self.count(after);
    }

    fn count(&mut self, after: u64) {
        (self.left, self.after) = (self.left.map(|left| left.saturating_sub(1)), after);
    }

    fn end(&mut self, kind: &'static str, reason: Option<&str>, after: u64) {
        let body = self.frames.begin(kind, Some(Revision(after)));
        if let Some(reason) = reason {
            json::member(body, "reason");
            json::string(body, reason);
        }
        json::number_member(body, "after", after);
        self.frames.end();
        self.ended = true;
    }
}

/// Appends the messages as a JSON list. It yields periodically, because a batch can have a thousand messages.
async fn messages(out: &mut Vec<u8>, found: &[Found]) {
    for (i, found) in found.iter().enumerate() {
        if i % AT_ONCE == AT_ONCE - 1 {
            tokio::task::yield_now().await;
        }
        out.push(if i == 0 { b'[' } else { b',' });
        json::to_json(out, &body::message(found));
    }
    out.push(b']');
}
