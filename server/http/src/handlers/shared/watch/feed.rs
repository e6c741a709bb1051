//! Serializes an open watch into frames, and sends large frames in pieces.
//!
//! A large frame is held in [`coracle_app::request::body_budget`], and watches with the same selection share it through
//! [`crate::response::frame_cache`]. If it is evicted because the client stopped reading, it is rebuilt when the client
//! resumes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coracle_api::ValueEncoding;
use coracle_app::request::body_budget::{PendingResponse, SMALL, TooSlow};
use coracle_app::resources::history::attribution::Attribution;
use coracle_app::stream::watch::{
    KeySource, SavedWatchPosition, ServiceProtection, SnapshotItems, WatchFrame, WatchStream,
};
use coracle_app::wait::wakeup::EvictionReason;
use coracle_store::{Change, HistoryError, ResourceType, Revision};
use tokio::time::Instant;

use super::{EventWriter, FrameLimit, StreamParams};
use crate::response::event::add_details;
use crate::response::frame::FrameBuffer;
use crate::response::frame_cache::{CachedFrameKind, FrameCacheKey};
use crate::response::{json, wire};
use crate::state::HttpState;

/// The field that marks a frame of a degraded service.
const DEGRADED: &[u8] = br#","degraded":true"#;
/// A rebuild must produce the same bytes again. It therefore sends no `progress` frame, even if it has to scan the
/// archive for changes that were in the tail the first time.
const REBUILD_QUIET: Duration = Duration::from_hours(24);

/// Produces the response bytes of one watch.
pub struct WatchFeed {
    state: HttpState,
    stream: WatchStream<KeySource>,
    write_event: EventWriter,
    /// Whether frames can be shared with other watches of the same selection.
    shares: bool,
    attribution: Attribution,
    frames: FrameBuffer,
    heartbeat: Duration,
    /// When a `progress` frame is due.
    heartbeat_due: Instant,
    progress: FeedProgress,
    partial: Option<PartialSend>,
    /// The first traced change among the most recently built frames.
    traced: Option<Revision>,
    ended: bool,
}

/// The watch's progress after the frames built so far.
#[derive(Clone, Copy)]
struct FeedProgress {
    limit: FrameLimit,
    /// The revision from which a client resumes after reading all of those frames.
    after: Revision,
}

/// Large frames that the client has partly received.
struct PartialSend {
    rest: PendingResponse,
    /// The stream's position before it built the frames, if they can be rebuilt.
    before: Option<(SavedWatchPosition, FeedProgress)>,
}

impl WatchFeed {
    pub fn new(
        state: HttpState,
        stream: WatchStream<KeySource>,
        params: &StreamParams,
        write_event: EventWriter,
        shares: bool,
    ) -> Self {
        Self {
            progress: FeedProgress { limit: params.frame_limit(), after: Revision(stream.resume_position()) },
            state,
            stream,
            write_event,
            shares,
            attribution: Attribution::default(),
            frames: FrameBuffer::new(params.format.is_sse()),
            heartbeat: params.heartbeat(),
            heartbeat_due: Instant::now() + params.heartbeat(),
            partial: None,
            traced: None,
            ended: false,
        }
    }

    /// The next bytes to send; `None` ends the stream.
    pub async fn next(&mut self) -> Option<Result<Bytes, TooSlow>> {
        // How many bytes of the rebuilt frames the client has already received.
        let mut known = 0;
        loop {
            if let Some(mut begun) = self.partial.take() {
                match begun.rest.next_chunk() {
                    Some(Ok(piece)) => {
                        self.partial = Some(begun);
                        return Some(Ok(piece));
                    }
                    Some(Err(TooSlow)) => {
                        known = begun.rest.bytes_read();
                        let Some((position, at)) = begun.before else { return Some(Err(self.abort())) };
                        self.stream.rewind(position);
                        self.progress = at;
                    }
                    None => {}
                }
            }

            let before = self.stream.position().map(|position| (position, self.progress));
            let traced = self.traced.take();
            let Some(bytes) = self.build_frames(known > 0).await else {
                // The rest of the partly sent frames has been compacted.
                return (known > 0).then(|| Err(self.abort()));
            };
            // History that was archived or replaced by a snapshot meanwhile has no traces, so the rebuilt bytes differ.
            if known > 0 && traced.is_some() && self.traced != traced {
                return Some(Err(self.abort()));
            }

            if known >= bytes.len() {
                known -= bytes.len();
            } else if bytes.len() <= SMALL {
                return Some(Ok(bytes.slice(known..)));
            } else {
                self.partial =
                    Some(PartialSend { rest: self.state.body_budget.keep_rebuildable(bytes, known), before });
                known = 0;
            }
        }
    }

    /// Ends the stream in the middle of a frame, like a lost connection. The client resumes after the last complete
    /// frame.
    fn abort(&mut self) -> TooSlow {
        if !std::mem::replace(&mut self.ended, true) {
            self.state.metrics.lagged.inc();
        }
        TooSlow
    }

    /// Waits for and builds one or more complete frames. Returns `None` at the end of the stream.
    async fn build_frames(&mut self, is_rebuild: bool) -> Option<Bytes> {
        if is_rebuild {
            self.heartbeat_due = Instant::now() + REBUILD_QUIET;
        }

        while self.frames.is_empty() {
            if self.ended {
                return None;
            }
            if self.progress.limit.is_reached() {
                self.frames.bye("limit", Some(self.progress.after));
                self.ended = true;
                break;
            }

            let mut frame = self.stream.next(self.heartbeat_due).await;
            if let Some(WatchFrame::Changes(changes)) = &frame
                && self.load_sessions(changes).await.is_err()
            {
                frame = Some(WatchFrame::Bye {
                    why: EvictionReason::HistoryMissing,
                    after: self.progress.after.0,
                });
            }
            self.ended = matches!(frame, None | Some(WatchFrame::Lagged { .. } | WatchFrame::Bye { .. }));
            self.write(frame?);
            // A long run of changes may have no event for this client, which must not take the stream for dead.
            if self.frames.is_empty() && Instant::now() >= self.heartbeat_due && !self.state.is_lagging() {
                self.mark("progress", self.progress.after);
            }
        }

        self.heartbeat_due = Instant::now() + self.heartbeat;
        self.state.metrics.frames_sent(1);
        let bytes = self.frames.take();
        // A rebuild may split the frames differently, and must not reach the limit any sooner.
        if !is_rebuild {
            self.progress.limit.count_bytes(bytes.len());
        }
        Some(bytes)
    }

    /// Finds the sessions that the events of these changes name.
    async fn load_sessions(&mut self, changes: &[Arc<Change>]) -> Result<(), HistoryError> {
        for change in changes {
            for (index, event) in change.events.iter().enumerate() {
                if event.key.resource_type() != ResourceType::KV && self.stream.selection().matches(event) {
                    self.attribution.load(&self.state, change, index).await?;
                }
            }
        }
        Ok(())
    }

    fn write(&mut self, frame: WatchFrame<SnapshotItems, Vec<Arc<Change>>>) {
        match frame {
            WatchFrame::Changes(changes) => self.changes(&changes),
            WatchFrame::Snapshot { revision, items, more } => {
                self.snapshot(revision, &items, more);
                self.count(Revision(self.stream.resume_position()));
            }
            WatchFrame::Gap { from, to } => {
                self.frames.gap(Revision(from), Revision(to));
                self.count(Revision(self.stream.resume_position()));
            }
            WatchFrame::Synced { after, .. } => self.mark("synced", Revision(after)),
            WatchFrame::Progress { after, .. } => self.mark("progress", Revision(after)),
            WatchFrame::Lagged { after } => {
                self.state.metrics.lagged.inc();
                self.mark("lagged", Revision(after));
            }
            WatchFrame::Bye { why, after } => self.frames.bye(wire::bye_reason(why), Some(Revision(after))),
        }
    }

    fn mark(&mut self, kind: &'static str, revision: Revision) {
        self.frames.mark(kind, revision);
        self.progress.limit.end_catch_up();
        self.count(revision);
    }

    fn count(&mut self, after: Revision) {
        self.progress.limit.count_frame();
        self.progress.after = after;
    }

    /// Writes one frame for each revision that has an event within the scope.
    fn changes(&mut self, changes: &[Arc<Change>]) {
        for change in changes {
            if self.progress.limit.is_reached() {
                return;
            }

            // The stream delivers a large change on its own, so its frame can be shared.
            let is_large = change.bytes() > SMALL;
            let is_traced = change.trace.is_some();
            let mut written = None;
            let is_written = self.write_cached(
                is_large.then_some((change.revision, CachedFrameKind::Change { is_traced })),
                |feed| {
                    let selection = feed.stream.selection();
                    let write_event = &feed.write_event;
                    let written = written.insert(0);
                    let attribution = &feed.attribution;
                    let is_degraded = feed.stream.service().is_some_and(ServiceProtection::is_degraded);
                    feed.frames.change(
                        change,
                        if is_degraded { DEGRADED } else { b"" },
                        |out, event, index| {
                            let is_written = selection.matches(event) && write_event(out, event);
                            if is_written {
                                add_details(out, attribution, change, index);
                            }
                            *written += usize::from(is_written);
                            is_written
                        },
                    )
                },
            );

            if is_written {
                let shared =
                    || change.events.iter().filter(|event| self.stream.selection().matches(event)).count();
                self.state.metrics.events.inc_by(written.unwrap_or_else(shared) as u64);
                self.traced = self.traced.or(is_traced.then_some(change.revision));
                self.count(change.revision);
            }
        }

        // The stream may also have skipped revisions that do not concern this client.
        self.progress.after = Revision(self.stream.resume_position());
        self.attribution.forget_up_to(self.progress.after);
    }

    fn snapshot(&mut self, revision: Revision, items: &SnapshotItems, more: bool) {
        let first = match items {
            SnapshotItems::Records(records) => records.first().map(|(key, _)| key.clone()),
            SnapshotItems::Objects(_) => None,
        };
        self.write_cached(first.map(|first| (revision, CachedFrameKind::Snapshot(first))), |feed| {
            let body = feed.frames.begin("snapshot", (!more).then_some(revision));
            json::number_field(body, "revision", revision.0);

            if let Some(service) = feed.stream.service() {
                if service.is_degraded() {
                    body.extend_from_slice(DEGRADED);
                }
                if let Some(settings) = service.settings() {
                    json::field(body, "config");
                    json::to_json(body, &wire::service_config(&settings));
                    if let Some(strategy) = wire::service_strategy(&settings) {
                        json::field(body, "strategy");
                        json::to_json(body, &strategy);
                    }
                }
            }

            json::field(body, "items");
            match items {
                SnapshotItems::Records(records) => json::list(body, records, |out, (key, record)| {
                    json::entry(out, key, record, true);
                }),
                SnapshotItems::Objects(objects) => {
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
    fn write_cached(
        &mut self,
        what: Option<(Revision, CachedFrameKind)>,
        write: impl FnOnce(&mut Self) -> bool,
    ) -> bool {
        let what = what.filter(|_| self.shares).map(|(revision, kind)| {
            let selection = self.stream.selection().clone();
            let sse = self.frames.sse();
            FrameCacheKey { selection, revision, kind, sse, values: ValueEncoding::current() }
        });
        if let Some(made) = what.as_ref().and_then(|what| self.state.frame_cache.find(what)) {
            self.frames.put_shared(made);
            return true;
        }

        let is_written = write(self);
        if let Some(what) = what.filter(|_| is_written && self.frames.len() > SMALL) {
            self.state.frame_cache.insert(what, self.frames.share());
        }
        is_written
    }
}
