//! Tracks whether a client that waits for or holds something is still reachable.

use std::future::poll_fn;
use std::io::ErrorKind;
use std::sync::{Once, Weak};
use std::task::{Poll, ready};
use std::time::Duration;

use coracle_app::hold::Listener;
use futures::FutureExt;
use tokio::time::Instant;

use super::{Link, OtherEnd, PROBE_AFTER, PROBES, Pause, kernel};

/// A machine that acknowledges its probes is never silent for longer than this.
const SILENCE: Duration = PROBE_AFTER.saturating_add(Duration::from_millis(500));
/// A waiting client is considered gone after this much silence.
const GONE_AFTER: Duration = PROBE_AFTER.saturating_add(Duration::from_secs(PROBES as u64));

/// The client has disconnected or is unreachable, so no response can be sent.
#[derive(Debug, thiserror::Error)]
#[error("the client has disconnected")]
pub struct Gone;

/// Keeps TCP keepalive enabled on a connection until dropped.
pub struct Presence(Weak<Link>);

impl Presence {
    /// For a client that holds a claim. The connection survives every outage that the claim survives.
    pub fn holding(link: Weak<Link>, ttl: Duration, idle_timeout: Duration) -> Self {
        // The user timeout also disconnects a client that merely reads slowly. So it is as short as the TTL only if
        // there is no other way to detect a dead client.
        let is_visible = link.upgrade().is_some_and(|link| other_end(&link).is_some());
        Self::listening(link, if is_visible { ttl.max(idle_timeout) } else { ttl })
    }

    /// For a client that only reads, and would not notice being disconnected. The connection survives an outage of
    /// `outage`, up to 24 hours.
    pub fn listening(link: Weak<Link>, patience: Duration) -> Self {
        Self::new(link, Some(patience.min(Duration::from_hours(24)) + PROBE_AFTER))
    }

    fn new(link: Weak<Link>, patience: Option<Duration>) -> Self {
        if let Some(link) = link.upgrade() {
            link.probe(|probing| {
                probing.callers += 1;
                probing.patience = probing.patience.max(patience);
            });
        }
        Self(link)
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        if let Some(link) = self.0.upgrade() {
            link.probe(|probing| probing.callers -= 1);
        }
    }
}

impl Listener for Presence {
    fn answers(&self) -> bool {
        self.0.upgrade().is_some_and(|link| !link.is_closed() && missed_for(&link).is_none())
    }
}

/// Polls `wait` only while the client is reachable. The wait is paused while a probe is unacknowledged, and is dropped
/// once the client is gone, which cancels its request.
pub fn while_there<F: Future + Unpin>(
    link: Weak<Link>,
    mut wait: F,
) -> impl Future<Output = Result<F::Output, Gone>> {
    let (presence, began) = (Presence::new(link, None), Instant::now());
    let (mut pause, mut has_yielded) = (Pause::default(), true);
    poll_fn(move |context| {
        let link = presence.0.upgrade().ok_or(Gone)?;
        // hyper checks for a reset of an HTTP/2 stream only while the response is pending, so yield once.
        if link.multiplexed && !std::mem::take(&mut has_yielded) {
            has_yielded = true;
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        loop {
            ready!(pause.poll(context));
            if link.is_closed() {
                return Poll::Ready(Err(Gone));
            }
            match (began.elapsed() > PROBE_AFTER).then(|| missed_for(&link)).flatten() {
                None => return wait.poll_unpin(context).map(Ok),
                Some(silence) if silence > GONE_AFTER => return Poll::Ready(Err(Gone)),
                Some(_) => pause.begin(),
            }
        }
    })
}

/// Returns how long the client has been silent, if an acknowledgement is overdue.
fn missed_for(link: &Link) -> Option<Duration> {
    let end = other_end(link)?;
    (end.is_overdue || (end.silence > SILENCE && !end.is_full)).then_some(end.silence)
}

fn other_end(link: &Link) -> Option<OtherEnd> {
    static WARNED: Once = Once::new();
    let end = kernel::other_end(link.stream().tcp());
    if let Err(error) = &end
        && cfg!(target_os = "linux")
        && error.kind() != ErrorKind::NotConnected
        && !link.is_closed()
    {
        WARNED.call_once(|| {
            tracing::warn!(%error, "cannot query the kernel for connection state (AF_NETLINK); a client whose machine fails will keep \
                its claims for up to three times their TTL");
        });
    }
    end.ok()
}
