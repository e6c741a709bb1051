//! The pace of a stream that holds: when its session is renewed, and when its listener hears from it.

use std::time::Duration;

use tokio::time::Instant;

/// A stream speaks after so long at the latest, because proxies cut what is silent. With a renewal that takes all its time
/// that makes 15 s.
pub const BEAT: Duration = Duration::from_secs(10);
/// Between two looks at a listener that does not answer.
const AGAIN: Duration = Duration::from_millis(100);

/// Whoever reads a stream, as far as the protocol can tell.
pub trait Listener: Send + Sync {
    /// Whether it still acknowledges what it is sent.
    fn answers(&self) -> bool;
}

/// See the module.
pub struct Pace {
    pub listener: Option<Box<dyn Listener>>,
    /// When the last frame was sent.
    pub spoke: Instant,
    /// When the listener was last looked at.
    looked: Option<Instant>,
}

impl Pace {
    pub fn new() -> Self {
        Self { listener: None, spoke: Instant::now(), looked: None }
    }

    /// When to renew a session whose ttl asks for it at `due`.
    pub fn next(&self, due: Instant) -> Instant {
        let next = due.min(self.spoke + BEAT);
        self.looked.map_or(next, |looked| next.max(looked + AGAIN))
    }

    /// Whether there is somebody to renew for.
    pub fn is_heard(&mut self) -> bool {
        self.looked = Some(Instant::now());
        self.listener.as_ref().is_none_or(|listener| listener.answers())
    }

    pub fn owes_a_frame(&self) -> bool {
        self.spoke.elapsed() >= BEAT
    }
}
