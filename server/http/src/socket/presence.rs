//! Tracks whether a client that waits for or holds something is still reachable.

use std::future::poll_fn;
use std::io::ErrorKind;
use std::sync::{Once, Weak};
use std::task::{Poll, ready};
use std::time::Duration;

use coracle_app::stream::hold::ClientProbe;
use futures::FutureExt;
use tokio::time::Instant;

use super::{ClientSocket, PROBE_AFTER, PROBES, RecheckTimer, RemoteTcpState, kernel};

/// A machine that acknowledges its probes is never silent for longer than this.
const MAX_HEALTHY_SILENCE: Duration = PROBE_AFTER.saturating_add(Duration::from_millis(500));
/// A waiting client is considered gone after this much silence.
const GONE_AFTER: Duration = PROBE_AFTER.saturating_add(Duration::from_secs(PROBES as u64));

/// The client has disconnected or is unreachable, so no response can be sent.
#[derive(Debug, Clone, thiserror::Error)]
#[error("the client has disconnected")]
pub struct ClientGone;

/// Keeps TCP keepalive enabled on a connection until dropped.
pub struct ClientPresence(Weak<ClientSocket>);

impl ClientPresence {
    /// For a client that holds a claim. The connection survives every outage that the claim survives.
    pub fn holding(link: Weak<ClientSocket>, ttl: Duration, idle_timeout: Duration) -> Self {
        // The user timeout also disconnects a client that merely reads slowly. So it is as short as the TTL only if
        // there is no other way to detect a dead client.
        let is_visible = link.upgrade().is_some_and(|link| remote_state(&link).is_some());
        Self::listening(link, if is_visible { ttl.max(idle_timeout) } else { ttl })
    }

    /// For a client that only reads, and would not notice being disconnected. The connection survives an outage of
    /// `outage`, up to 24 hours.
    pub fn listening(link: Weak<ClientSocket>, outage: Duration) -> Self {
        Self::new(link, Some(outage.min(Duration::from_hours(24)) + PROBE_AFTER))
    }

    fn new(link: Weak<ClientSocket>, outage: Option<Duration>) -> Self {
        if let Some(link) = link.upgrade() {
            link.update_keepalive(|probing| {
                probing.callers += 1;
                probing.max_outage = probing.max_outage.max(outage);
            });
        }
        Self(link)
    }
}

impl Drop for ClientPresence {
    fn drop(&mut self) {
        if let Some(link) = self.0.upgrade() {
            link.update_keepalive(|probing| probing.callers -= 1);
        }
    }
}

impl ClientProbe for ClientPresence {
    fn is_responsive(&self) -> bool {
        self.0.upgrade().is_some_and(|link| !link.is_closed() && overdue_silence(&link).is_none())
    }
}

/// Polls `wait` only while the client is reachable. The wait is paused while a probe is unacknowledged, and is dropped
/// once the client is gone, which cancels its request.
pub fn while_connected<F: Future + Unpin>(
    link: Weak<ClientSocket>,
    mut wait: F,
) -> impl Future<Output = Result<F::Output, ClientGone>> {
    let presence = ClientPresence::new(link, None);
    let began = Instant::now();
    let mut pause = RecheckTimer::default();
    let mut has_yielded = true;

    poll_fn(move |context| {
        let link = presence.0.upgrade().ok_or(ClientGone)?;
        // hyper checks for a reset of an HTTP/2 stream only while the response is pending, so yield once.
        if link.multiplexed && !std::mem::take(&mut has_yielded) {
            has_yielded = true;
            context.waker().wake_by_ref();
            return Poll::Pending;
        }

        loop {
            ready!(pause.poll(context));
            if link.is_closed() {
                return Poll::Ready(Err(ClientGone));
            }
            match (began.elapsed() > PROBE_AFTER).then(|| overdue_silence(&link)).flatten() {
                None => return wait.poll_unpin(context).map(Ok),
                Some(silence) if silence > GONE_AFTER => return Poll::Ready(Err(ClientGone)),
                Some(_) => pause.begin(),
            }
        }
    })
}

/// Returns how long the client has been silent, if an acknowledgement is overdue.
fn overdue_silence(link: &ClientSocket) -> Option<Duration> {
    let end = remote_state(link)?;
    (end.is_overdue || (end.silence > MAX_HEALTHY_SILENCE && !end.is_zero_window)).then_some(end.silence)
}

fn remote_state(link: &ClientSocket) -> Option<RemoteTcpState> {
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
