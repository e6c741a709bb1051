//! Serializes stream frames, as newline-delimited JSON or as server-sent events.

use std::borrow::Cow;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use coracle_api::{Problem, escape_line_separators};
use coracle_app::calendar::instant;
use coracle_app::request::body_budget::{TooSlow, pack};
use coracle_store::{Change, Event, Revision, Timestamp};
use futures::{Stream, StreamExt};
use http::{HeaderValue, header};

pub use crate::response::event::{any_event, kv_event, named_event};
use crate::response::reply::UntypedReply;
use crate::response::{json, respond};

/// A buffer of finished frames in either of the two formats.
pub struct FrameBuffer {
    sse: bool,
    out: Vec<u8>,
    /// Frames shared with other streams, sent instead of `out`.
    shared: Option<Bytes>,
    /// The type, resume revision and JSON of the frame being written.
    kind: &'static str,
    revision: Option<Revision>,
    body: Vec<u8>,
}

impl FrameBuffer {
    pub fn new(sse: bool) -> Self {
        let out = if sse { b"retry: 1000\n\n".to_vec() } else { Vec::new() };
        Self { sse, out, shared: None, kind: "", revision: None, body: Vec::new() }
    }

    /// Starts a frame and returns its open JSON object. `revision` is where a client can resume after this frame, if it
    /// can.
    pub fn begin(&mut self, kind: &'static str, revision: Option<Revision>) -> &mut Vec<u8> {
        self.kind = kind;
        self.revision = revision;
        self.body.clear();
        self.body.extend_from_slice(b"{\"type\":\"");
        self.body.extend_from_slice(kind.as_bytes());
        self.body.push(b'"');
        &mut self.body
    }

    /// Closes the frame's JSON object and appends the frame to the buffer.
    pub fn end(&mut self) {
        self.body.push(b'}');
        if let Cow::Owned(escaped) = escape_line_separators(&self.body) {
            self.body = escaped;
        }

        // Incremental growth would double the memory of a large frame.
        self.out.reserve(self.body.len() + 80);
        if self.sse {
            self.out.extend_from_slice(b"event: ");
            self.out.extend_from_slice(self.kind.as_bytes());
            if let Some(revision) = self.revision {
                self.out.extend_from_slice(b"\nid: ");
                json::number(&mut self.out, revision.0);
            }
            self.out.extend_from_slice(b"\ndata: ");
            self.out.append(&mut self.body);
            self.out.extend_from_slice(b"\n\n");
        } else {
            self.out.append(&mut self.body);
            self.out.push(b'\n');
        }
    }

    /// Writes a frame that has only a revision: `synced`, `progress` or `lagged`.
    pub fn mark(&mut self, kind: &'static str, revision: Revision) {
        json::number_field(self.begin(kind, Some(revision)), "revision", revision.0);
        self.end();
    }

    pub fn gap(&mut self, from: Revision, to: Revision) {
        let body = self.begin("gap", None);
        json::number_field(body, "from", from.0);
        json::number_field(body, "to", to.0);
        self.end();
    }

    pub fn bye(&mut self, reason: &str, revision: Option<Revision>) {
        let body = self.begin("bye", revision);
        if let Some(revision) = revision {
            json::number_field(body, "revision", revision.0);
        }
        json::string_field(body, "reason", reason);
        self.end();
    }

    pub fn error(&mut self, problem: &Problem) {
        let body = self.begin("error", None);
        json::field(body, "problem");
        json::to_json(body, problem);
        self.end();
    }

    /// Writes a frame from a serializable object that has its own `type` field.
    pub fn object(&mut self, kind: &'static str, object: &impl serde::Serialize) {
        self.kind = kind;
        self.revision = None;
        self.body.clear();
        json::to_json(&mut self.body, object);
        // `end` closes the object.
        self.body.pop();
        self.end();
    }

    /// A `change` frame with the events that `write` accepts, given each with its index; no frame if it accepts none. A large frame is
    /// [packed](coracle_app::request::body_budget::Packed). `extra` is further fields, each with a leading comma.
    pub fn change(
        &mut self,
        change: &Change,
        extra: &[u8],
        mut write: impl FnMut(&mut Vec<u8>, &Event, usize) -> bool,
    ) -> bool {
        let body = self.begin("change", Some(change.revision));
        json::number_field(body, "revision", change.revision.0);
        json::field(body, "time");
        time(body, change.time);
        body.extend_from_slice(extra);

        json::field(body, "events");
        body.push(b'[');
        let empty = body.len();
        for (index, event) in change.events.iter().enumerate() {
            let before = body.len();
            if before > empty {
                body.push(b',');
            }
            if !write(body, event, index) {
                body.truncate(before);
            }
            pack(body, before);
        }

        if body.len() == empty {
            return false;
        }
        body.push(b']');
        self.end();
        true
    }

    pub fn len(&self) -> usize {
        self.out.len() + self.shared.as_ref().map_or(0, Bytes::len)
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn sse(&self) -> bool {
        self.sse
    }

    /// Uses frames that were built for another stream. The buffer must be empty.
    pub fn put_shared(&mut self, frames: Bytes) {
        self.shared = Some(frames);
    }

    /// Returns the finished frames, while keeping them, so that other streams can [`put_shared`](Self::put_shared)
    /// them.
    pub fn share(&mut self) -> Bytes {
        let frames = self.take();
        self.put_shared(frames.clone());
        frames
    }

    /// Removes and returns the finished frames.
    pub fn take(&mut self) -> Bytes {
        // Free a large buffer, because the stream may now be idle for a long time.
        if self.body.capacity() > 4096 {
            self.body = Vec::new();
        }
        self.shared.take().unwrap_or_else(|| std::mem::take(&mut self.out).into())
    }
}

pub fn time(out: &mut Vec<u8>, time: Timestamp) {
    json::to_json(out, &instant(time));
}

/// Builds a streaming response.
pub fn response(
    sse: bool,
    revision: Revision,
    frames: impl Stream<Item = Bytes> + Send + 'static,
) -> UntypedReply {
    interruptible(sse, revision, frames.map(Ok))
}

/// Builds a streaming response that can be aborted in the middle of a frame.
pub fn interruptible(
    sse: bool,
    revision: Revision,
    frames: impl Stream<Item = Result<Bytes, TooSlow>> + Send + 'static,
) -> UntypedReply {
    let mut response = Response::new(Body::from_stream(frames));
    let headers = response.headers_mut();
    let kind = if sse { "text/event-stream" } else { "application/x-ndjson" };
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(respond::ACCEL_BUFFERING, HeaderValue::from_static("no"));
    headers.insert(respond::REVISION, respond::number(revision.0));
    UntypedReply(response)
}

/// Returns a `warning` frame, which explains why a stream is probably not the one that the client meant.
pub fn warning(sse: bool, detail: &str) -> Bytes {
    let mut frames = FrameBuffer::new(sse);
    json::string_field(frames.begin("warning", None), "detail", detail);
    frames.end();
    frames.take()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use coracle_store::{Cause, ContentType, Key, Record, ResourceType};

    use super::*;

    fn record(revision: u64, value: &str) -> Arc<Record> {
        Arc::new(Record {
            value: value.as_bytes().into(),
            content_type: ContentType::Text,
            create_revision: Revision(41),
            mod_revision: Revision(revision),
            version: revision - 40,
            lifetime: coracle_store::KeyLifetime::Permanent,
        })
    }

    fn change() -> Change {
        let event = |key: &str, record, previous, cause| Event {
            key: Key::new(ResourceType::KV, key.as_bytes()),
            record,
            previous,
            cause,
        };
        let events = Box::new([
            event("app/color", Some(record(43, "red")), Some(record(41, "blue")), Cause::Command),
            event("gone", None, Some(record(42, "x")), Cause::SessionExpired),
            event("new\n", Some(record(41, "")), None, Cause::Command),
        ]);
        Change::new(Revision(43), Timestamp(1_795_326_011_000), events, None)
    }

    fn text(frames: &mut FrameBuffer) -> String {
        String::from_utf8(frames.take().to_vec()).unwrap()
    }

    #[test]
    fn a_change_is_one_line_that_the_wire_type_reads() {
        let mut frames = FrameBuffer::new(false);
        assert!(frames.change(&change(), b"", |out, event, _| {
            kv_event(out, event);
            true
        }));
        let line = text(&mut frames);
        assert_eq!(
            line,
            concat!(
                r#"{"type":"change","revision":43,"time":"2026-11-22T05:40:11Z","events":["#,
                r#"{"family":"kv","op":"put","key":"app/color","value":"red","content_type":"text/plain; charset=utf-8","version":3,"previous_revision":41},"#,
                r#"{"family":"kv","op":"delete","key":"gone","previous_revision":42,"cause":"session_expired"},"#,
                r#"{"family":"kv","op":"put","key":"new\n","value":"","content_type":"text/plain; charset=utf-8","version":1,"create":true}]}"#,
                "\n"
            )
        );
        let frame: coracle_api::WatchFrame = serde_json::from_str(&line).unwrap();
        assert_eq!(serde_json::to_string(&frame).unwrap() + "\n", line);
    }

    #[test]
    fn filtered_events_are_omitted() {
        let mut frames = FrameBuffer::new(false);
        assert!(!frames.change(&change(), b"", |_, _, _| false));
        assert!(frames.is_empty());
        frames.change(&change(), b"", |out, event, _| {
            kv_event(out, event);
            event.key.name() == b"gone"
        });
        let frame: coracle_api::WatchFrame = serde_json::from_str(&text(&mut frames)).unwrap();
        let coracle_api::WatchFrame::Change { events, .. } = frame else { panic!("{frame:?}") };
        assert_eq!(events.len(), 1);
    }

    #[test]
    fn control_frames_are_serialized_in_both_formats() {
        let mut lines = FrameBuffer::new(false);
        lines.mark("synced", Revision(7));
        lines.gap(Revision(1), Revision(5));
        lines.bye("limit", Some(Revision(9)));
        assert_eq!(
            text(&mut lines),
            "{\"type\":\"synced\",\"revision\":7}\n{\"type\":\"gap\",\"from\":1,\"to\":5}\n{\"type\":\"bye\",\"revision\":9,\"reason\":\"limit\"}\n"
        );
        let mut events = FrameBuffer::new(true);
        events.mark("progress", Revision(7));
        events.gap(Revision(1), Revision(5));
        assert_eq!(
            text(&mut events),
            concat!(
                "retry: 1000\n\n",
                "event: progress\nid: 7\ndata: {\"type\":\"progress\",\"revision\":7}\n\n",
                "event: gap\ndata: {\"type\":\"gap\",\"from\":1,\"to\":5}\n\n",
            )
        );
    }
}
