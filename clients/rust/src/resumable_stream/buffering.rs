//! Reads a stream through a proxy that passes on only complete responses. With `limit`, the node ends each response after
//! the next frame, which turns the stream into a series of long polls. A slow response looks the same as such a proxy, so
//! polling lasts only until the next attempt to stream.

use std::time::Duration;

use serde::Deserialize;
use tokio::time::Instant;

use crate::Coracle;
use crate::transport::Liveness;

/// How long a responsive node may send nothing on a stream that has not caught up yet.
pub(super) const BUFFERED_PAUSE: Duration = Duration::from_millis(2_500);
/// How long a stream polls before it tries to stream again. Each failed attempt quadruples this.
const FIRST_POLLING: Duration = Duration::from_secs(2);
const MAX_POLLING: Duration = Duration::from_mins(1);
/// The heartbeat while a limit makes room for a snapshot. Heartbeats use up the frames that it does not need.
const SNAPSHOT_HEARTBEAT: Duration = Duration::from_secs(1);

/// What one stream knows about a buffering proxy.
#[derive(Debug, Default)]
pub(super) struct Buffering {
    /// Set while a proxy seems to hold back frames. It has the number of extra frames that a large snapshot needs.
    extra_frames: Option<u32>,
    polls_until: Option<Instant>,
    /// The number of consecutive attempts to stream that were held back.
    times_held_back: u32,
    /// Whether the consumer has been told that the stream has caught up, since the last failure.
    has_synced: bool,
    response: Response,
}

/// The state of the current response.
#[derive(Debug, Default)]
struct Response {
    is_limited: bool,
    has_caught_up: bool,
    is_in_snapshot: bool,
}

/// What a frame means to the consumer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FrameRole {
    Ordinary,
    /// It only repeats that the stream has caught up.
    Repeated,
    /// It ends a response at the client's own limit.
    Limit,
}

#[derive(Default, Deserialize)]
struct FrameHead {
    #[serde(rename = "type")]
    kind: String,
    reason: Option<String>,
    #[serde(default)]
    more: bool,
}

impl Buffering {
    /// Starts a response. Returns its `limit`, if it needs one.
    pub fn start_response(&mut self) -> Option<u32> {
        if self.extra_frames == Some(0) && self.polls_until.is_some_and(|end| end <= Instant::now()) {
            self.extra_frames = None;
        }
        self.response = Response { is_limited: self.extra_frames.is_some(), ..Response::default() };
        self.extra_frames.map(|extra| extra.saturating_add(2))
    }

    pub fn heartbeat(&self, requested: Duration) -> Duration {
        if self.extra_frames.is_some_and(|extra| extra > 0) { SNAPSHOT_HEARTBEAT } else { requested }
    }

    /// Returns how much longer than usual the response's head may take.
    pub fn head_delay(&self, idle_timeout: Duration) -> Duration {
        self.extra_frames.map_or(Duration::ZERO, |extra| idle_timeout + SNAPSHOT_HEARTBEAT * extra)
    }

    /// Whether a pause of the current response can be due to a proxy that has not been detected.
    pub fn is_in_doubt(&self) -> bool {
        !self.response.is_limited && !self.response.has_caught_up
    }

    /// Resolves if the current response is held back from now on, although its node responds otherwise.
    pub async fn detect(&mut self, node: &Liveness, client: &Coracle) {
        let started = Instant::now();
        if self.is_in_doubt() {
            tokio::time::sleep(BUFFERED_PAUSE).await;
            if node.was_heard_since(started) {
                return self.start_polling(client);
            }
        }
        std::future::pending::<()>().await;
    }

    fn start_polling(&mut self, client: &Coracle) {
        let time = FIRST_POLLING.saturating_mul(4_u32.saturating_pow(self.times_held_back));
        self.extra_frames = Some(0);
        self.polls_until = Some(Instant::now() + time.min(MAX_POLLING));
        self.times_held_back += 1;

        if self.times_held_back == 2 {
            client.warnings.report(
                "a stream is held back, so it polls and may fall behind; turn off response buffering in the proxy",
            );
        }
    }

    pub fn note_failure(&mut self) {
        self.has_synced = false;
    }

    pub fn note_frame(&mut self, line: &[u8]) -> FrameRole {
        let response = &mut self.response;
        if response.has_caught_up && !response.is_limited {
            return FrameRole::Ordinary;
        }

        let FrameHead { kind, reason, more } = serde_json::from_slice(line).unwrap_or_default();
        let was_in_snapshot = std::mem::replace(&mut response.is_in_snapshot, kind == "snapshot" && more);
        response.has_caught_up |= matches!(&*kind, "synced" | "summary");
        if response.has_caught_up && !response.is_limited {
            self.times_held_back = 0;
        }

        if kind == "synced" && std::mem::replace(&mut self.has_synced, true) && self.polls_until.is_some() {
            FrameRole::Repeated
        } else if kind == "bye" && reason.as_deref() == Some("limit") && response.is_limited {
            let more_room =
                |extra: u32| if was_in_snapshot { extra.saturating_mul(2).saturating_add(2) } else { 0 };
            self.extra_frames = self.extra_frames.map(more_room);
            FrameRole::Limit
        } else {
            FrameRole::Ordinary
        }
    }
}
