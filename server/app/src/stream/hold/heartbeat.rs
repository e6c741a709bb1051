//! Schedules a hold stream's session renewals and heartbeat frames.

use std::time::Duration;

use tokio::time::Instant;

/// The longest time between frames, because proxies close idle connections. With a renewal that runs into its timeout,
/// the gap is 15 s.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// The interval between checks of an unresponsive client.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// Reports on a stream's client, as far as the protocol can tell.
pub trait ClientProbe: Send + Sync {
    /// Whether the client still acknowledges the data that it is sent.
    fn is_responsive(&self) -> bool;
}

/// The heartbeat state of one hold stream.
pub struct HoldHeartbeat {
    pub probe: Option<Box<dyn ClientProbe>>,
    /// When the last frame was sent.
    pub last_frame: Instant,
    /// When the client was last checked.
    last_probe: Option<Instant>,
}

impl HoldHeartbeat {
    pub fn new() -> Self {
        Self { probe: None, last_frame: Instant::now(), last_probe: None }
    }

    /// When to renew next, given that the session's TTL requires a renewal at `due`.
    pub fn next_renewal(&self, due: Instant) -> Instant {
        let next = due.min(self.last_frame + HEARTBEAT_INTERVAL);
        self.last_probe.map_or(next, |probed_at| next.max(probed_at + PROBE_INTERVAL))
    }

    /// Whether the client is responsive, so that its session should be renewed.
    pub fn probe_client(&mut self) -> bool {
        self.last_probe = Some(Instant::now());
        self.probe.as_ref().is_none_or(|listener| listener.is_responsive())
    }

    pub fn is_frame_due(&self) -> bool {
        self.last_frame.elapsed() >= HEARTBEAT_INTERVAL
    }
}
