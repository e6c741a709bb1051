//! ① The presence of one caller that waits or holds.

use std::future::poll_fn;
use std::io::ErrorKind;
use std::sync::{Once, Weak};
use std::task::{Poll, ready};
use std::time::Duration;

use coracle_app::hold::Listener;
use futures::FutureExt;
use tokio::time::Instant;

use super::{Link, OtherEnd, PROBE_AFTER, PROBES, Pause, kernel};

/// No machine that answers its probes is silent for longer.
const SILENCE: Duration = PROBE_AFTER.saturating_add(Duration::from_millis(500));
/// A caller that waits is gone after so much silence.
const GONE_AFTER: Duration = PROBE_AFTER.saturating_add(Duration::from_secs(PROBES as u64));

/// Nobody is there to be answered.
#[derive(Debug, thiserror::Error)]
#[error("the caller is gone")]
pub struct Gone;

/// The connection is probed for as long as this lives.
pub struct Presence(Weak<Link>);

impl Presence {
    /// Of a caller that holds something: its connection outlives every outage that the claim does.
    pub fn holding(link: Weak<Link>, ttl: Duration, idle_timeout: Duration) -> Self {
        // The kernel's patience also ends a reader that is only slow, so it is as short as the ttl only where nothing else
        // would notice a loss.
        let is_visible = link.upgrade().is_some_and(|link| other_end(&link).is_some());
        Self::listening(link, if is_visible { ttl.max(idle_timeout) } else { ttl })
    }

    /// Of a caller that only listens, and would not notice that it was given up: its connection outlives such an outage.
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

/// Go on with a wait only while its caller is there. It rests while that is in doubt, and is dropped when the caller is
/// gone, which takes back what was asked for.
pub fn while_there<F: Future + Unpin>(
    link: Weak<Link>,
    mut wait: F,
) -> impl Future<Output = Result<F::Output, Gone>> {
    let (presence, began) = (Presence::new(link, None), Instant::now());
    let (mut pause, mut has_yielded) = (Pause::default(), true);
    poll_fn(move |context| {
        let link = presence.0.upgrade().ok_or(Gone)?;
        // hyper looks whether an HTTP/2 stream was reset only when its answer is not ready.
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

/// For how long the other end has been silent, if it owes an acknowledgement.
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
            tracing::warn!(%error, "cannot ask the kernel about connections (AF_NETLINK): a machine that is lost keeps what it holds for up to three times the ttl");
        });
    }
    end.ok()
}
