//! Schedules a hold stream's session renewals and heartbeat frames.

use std::time::Duration;

use tokio::time::Instant;

/// The longest time between frames, because proxies close idle connections. With a renewal that runs into its timeout,
/// the gap is 15 s.
pub const BEAT: Duration = Duration::from_secs(10);
/// The interval between checks of an unresponsive client.
const AGAIN: Duration = Duration::from_millis(100);

/// Reports on a stream's client, as far as the protocol can tell.
pub trait Listener: Send + Sync {
    /// Whether the client still acknowledges the data that it is sent.
    fn answers(&self) -> bool;
}

/// The heartbeat state of one hold stream.
pub struct Pace {
    pub listener: Option<Box<dyn Listener>>,
    /// When the last frame was sent.
    pub spoke: Instant,
    /// When the client was last checked.
    looked: Option<Instant>,
}

impl Pace {
    pub fn new() -> Self {
        Self { listener: None, spoke: Instant::now(), looked: None }
    }

    /// When to renew next, given that the session's TTL requires a renewal at `due`.
    pub fn next(&self, due: Instant) -> Instant {
        let next = due.min(self.spoke + BEAT);
        self.looked.map_or(next, |looked| next.max(looked + AGAIN))
    }

    /// Whether the client is responsive, so that its session should be renewed.
    pub fn is_heard(&mut self) -> bool {
        self.looked = Some(Instant::now());
        self.listener.as_ref().is_none_or(|listener| listener.answers())
    }

    pub fn owes_a_frame(&self) -> bool {
        self.spoke.elapsed() >= BEAT
    }
}
