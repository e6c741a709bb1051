//! Serializes an open watch into frames, and sends large frames in pieces.
//!
//! A large frame is held in [`coracle_app::unsent`], and watches with the same selection share it through
//! [`crate::response::frame_cache`]. If it is evicted because the client stopped reading, it is rebuilt when the client
//! resumes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coracle_app::follow::{Frame, Items, Keys, Position, Stream};
use coracle_app::unsent::{Rest, SMALL, TooSlow};
use coracle_store::{Change, Revision};
use tokio::time::Instant;

use super::{Asked, Told};
use crate::door::edge::Edge;
use crate::say::frame::Frames;
use crate::say::made::{Kind, What};
use crate::say::{json, wire};

/// Produces the response bytes of one watch.
pub struct Feed {
    edge: Edge,
    stream: Stream<Keys>,
    told: Told,
    /// Whether frames can be shared with other watches of the same selection.
    shares: bool,
    frames: Frames,
    heartbeat: Duration,
    /// When a `progress` frame is due.
    quiet: Instant,
    at: At,
    begun: Option<Begun>,
    /// The first traced change among the most recently built frames.
    traced: Option<Revision>,
    ended: bool,
}

/// The watch's progress after the frames built so far.
#[derive(Clone, Copy)]
struct At {
    /// Frames left to send.
    left: Option<u64>,
    /// The revision from which a client resumes after reading all of those frames.
    after: Revision,
}

/// Large frames that the client has partly received.
struct Begun {
    rest: Rest,
    /// The stream's position before it built the frames, if they can be rebuilt.
    before: Option<(Position, At)>,
}

impl Feed {
    pub fn new(edge: Edge, stream: Stream<Keys>, asked: &Asked, told: Told, shares: bool) -> Self {
        let Asked { heartbeat, limit, sse, .. } = *asked;
        let (quiet, at) = (Instant::now() + heartbeat, At { left: limit, after: Revision(stream.after()) });
        let frames = Frames::new(sse);
        Self {
            edge,
            stream,
            told,
            shares,
            frames,
            heartbeat,
            quiet,
            at,
            begun: None,
            traced: None,
            ended: false,
        }
    }

    /// The next bytes to send; `None` ends the stream.
    pub async fn next(&mut self) -> Option<Result<Bytes, TooSlow>> {
        // How many bytes of the rebuilt frames the client has already received.
        let mut known = 0;
        loop {
            if let Some(mut begun) = self.begun.take() {
                match begun.rest.piece() {
                    Some(Ok(piece)) => {
                        self.begun = Some(begun);
                        return Some(Ok(piece));
                    }
                    Some(Err(TooSlow)) => {
                        known = begun.rest.taken();
                        let Some((position, at)) = begun.before else { return Some(Err(self.cut())) };
                        self.stream.go_back(position);
                        self.at = at;
                    }
                    None => {}
                }
            }
            let before = self.stream.position().map(|position| (position, self.at));
            let traced = self.traced.take();
            let Some(bytes) = self.make().await else {
                // The rest of the partly sent frames has been compacted.
                return (known > 0).then(|| Err(self.cut()));
            };
            // History that was replaced by a snapshot in the meantime has no traces, so the rebuilt bytes differ.
            if known > 0 && traced.is_some() && self.traced != traced {
                return Some(Err(self.cut()));
            }
            if known >= bytes.len() {
                known -= bytes.len();
            } else if bytes.len() <= SMALL {
                return Some(Ok(bytes.slice(known..)));
            } else {
                self.begun = Some(Begun { rest: self.edge.unsent.keep_packed(bytes, known), before });
                known = 0;
            }
        }
    }

    /// Ends the stream in the middle of a frame, like a lost connection. The client resumes after the last complete
    /// frame.
    fn cut(&mut self) -> TooSlow {
        if !std::mem::replace(&mut self.ended, true) {
            self.edge.metrics.lagged.inc();
        }
        TooSlow
    }

    /// Waits for and builds one or more complete frames. Returns `None` at the end of the stream.
    async fn make(&mut self) -> Option<Bytes> {
        while self.frames.is_empty() {
            if self.ended {
                return None;
            }
            if self.at.left == Some(0) {
                self.frames.bye("limit", Some(self.at.after));
                self.ended = true;
                break;
            }
            let frame = self.stream.next(self.quiet).await;
            self.ended = matches!(frame, None | Some(Frame::Lagged { .. } | Frame::Bye { .. }));
            self.write(frame?);
        }
        self.quiet = Instant::now() + self.heartbeat;
        self.edge.metrics.frames_sent(1);
        Some(self.frames.take())
    }

    fn write(&mut self, frame: Frame<Items, Vec<Arc<Change>>>) {
        match frame {
            Frame::Changes(changes) => self.changes(&changes),
            Frame::Snapshot { revision, items, more } => {
                self.snapshot(revision, &items, more);
                self.count(Revision(self.stream.after()));
            }
            Frame::Gap { from, to } => {
                self.frames.gap(Revision(from), Revision(to));
                self.count(Revision(self.stream.after()));
            }
            Frame::Synced { after, .. } => self.mark("synced", Revision(after)),
            Frame::Progress { after, .. } => self.mark("progress", Revision(after)),
            Frame::Lagged { after } => {
                self.edge.metrics.lagged.inc();
                self.mark("lagged", Revision(after));
            }
            Frame::Bye { why, after } => self.frames.bye(wire::leave(why), Some(Revision(after))),
        }
    }

    fn mark(&mut self, kind: &'static str, revision: Revision) {
        self.frames.mark(kind, revision);
        self.count(revision);
    }

    fn count(&mut self, after: Revision) {
        self.at = At { left: self.at.left.map(|left| left.saturating_sub(1)), after };
    }

    /// Writes one frame for each revision that has an event within the scope.
    fn changes(&mut self, changes: &[Arc<Change>]) {
        for change in changes {
            if self.at.left == Some(0) {
                return;
            }
            // The stream delivers a large change on its own, so its frame can be shared.
            let is_large = change.bytes() > SMALL;
            let is_traced = change.trace.is_some();
            let mut written = None;
            let is_told =
                self.made(is_large.then_some((change.revision, Kind::Change { is_traced })), |feed| {
                    let (selection, told) = (feed.stream.selection(), &feed.told);
                    let written = written.insert(0);
                    feed.frames.change(change, |out, event| {
                        let is_told = selection.concerns(event) && told(out, event);
                        *written += usize::from(is_told);
                        is_told
                    })
                });
            if is_told {
                let shared =
                    || change.events.iter().filter(|event| self.stream.selection().concerns(event)).count();
                self.edge.metrics.events.inc_by(written.unwrap_or_else(shared) as u64);
                self.traced = self.traced.or(is_traced.then_some(change.revision));
                self.count(change.revision);
            }
        }
        // The stream may also have skipped revisions that do not concern this client.
        self.at.after = Revision(self.stream.after());
    }

    fn snapshot(&mut self, revision: Revision, items: &Items, more: bool) {
        let first = match items {
            Items::Records(records) => records.first().map(|(key, _)| key.clone()),
            Items::Objects(_) => None,
        };
        self.made(first.map(|first| (revision, Kind::Snapshot(first))), |feed| {
            let body = feed.frames.begin("snapshot", (!more).then_some(revision));
            json::number_member(body, "revision", revision.0);
            json::member(body, "items");
            match items {
                Items::Records(records) => json::list(body, records, |out, (key, record)| {
                    json::entry(out, key, record, true);
                }),
                Items::Objects(objects) => {
                    json::list(body, objects, |out, object| out.extend_from_slice(object));
                }
            }
            if more {
                body.extend_from_slice(b",\"more\":true");
            }
            feed.frames.end();
            true
        });
    }

    /// Writes a frame, or reuses the identical one that another watch has cached. Returns false if there is nothing to
    /// write.
    fn made(&mut self, what: Option<(Revision, Kind)>, write: impl FnOnce(&mut Self) -> bool) -> bool {
        let what = what.filter(|_| self.shares).map(|(revision, kind)| {
            let (selection, sse) = (self.stream.selection().clone(), self.frames.sse());
            What { selection, revision, kind, sse }
        });
        if let Some(made) = what.as_ref().and_then(|what| self.edge.made.find(what)) {
            self.frames.put(made);
            return true;
        }
        let is_written = write(self);
        if let Some(what) = what.filter(|_| is_written && self.frames.len() > SMALL) {
            self.edge.made.keep(what, self.frames.share());
        }
        is_written
    }
}
