//! The session keeper: renews in the background and knows, by our own clock, how long we may rely on it.
//!
//! Validity is counted from when the last answered renewal was *sent*, so it ends here before it ends at the
//! server. Once lost, a session is never revived: whoever needs one opens another.

mod lookout;
mod renewal;
mod status;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use coracle_api::{Code, Lost, Progress, SessionId};
use futures::Stream;
use reqwest::Method;
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::AbortHandle;

use crate::call::Call;
use crate::clock::{self, Moment};
use crate::errand::{Errand, Tried};
use crate::lock::Claim;
use crate::{Coracle, Error, LossReason};

use lookout::Listener;
pub(crate) use status::Grant;
use status::Status;

/// How a session stands, by our own clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionState {
    /// Renewed in time.
    Active,
    /// The last renewal failed, or was [refused](Session::refused); it still counts until its validity ends.
    Suspended,
    /// Over, for good.
    Lost(LossReason),
}

/// An open session that renews itself. Clones share it; dropping the last one closes it, best effort:
/// [`Session::close`] is sure.
#[derive(Debug, Clone)]
pub struct Session {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    shared: Arc<Shared>,
    keeper: AbortHandle,
    /// Where the keeper runs.
    runtime: Handle,
}

#[derive(Debug)]
struct Shared {
    client: Coracle,
    id: SessionId,
    ttl: Duration,
    status: watch::Sender<Status>,
    progress: Mutex<Option<Progress>>,
    renew_now: Notify,
    /// How many wait for a loss.
    listeners: watch::Sender<usize>,
}

/// A look at a session that does not keep it open.
#[derive(Debug, Clone)]
pub(crate) struct Life {
    status: watch::Receiver<Status>,
    /// Where it is renewed.
    pub runtime: Handle,
}

impl Life {
    pub fn goes_on(&self) -> bool {
        self.status.borrow().loss(None).is_none()
    }
}

impl Session {
    /// Keep a session that was valid for `valid_for` when it was asked for at `sent`.
    pub(crate) fn keep(
        client: Coracle,
        id: SessionId,
        ttl: Duration,
        valid_for: Duration,
        sent: Moment,
    ) -> Self {
        let shared = Arc::new(Shared {
            client,
            id,
            ttl,
            status: watch::Sender::new(Status::new(sent + valid_for)),
            progress: Mutex::new(None),
            renew_now: Notify::new(),
            listeners: watch::Sender::new(0),
        });
        // An opening that was repeated has less than the ttl left.
        let due = sent + valid_for.saturating_sub(ttl / 3 * 2);
        let (runtime, kept) = (Handle::current(), Arc::clone(&shared));
        let keeper = runtime.spawn(async move {
            let reason = tokio::select! {
                reason = renewal::keep(&kept, due) => reason,
                () = lookout::look_out(&kept) => return,
            };
            if matches!(reason, LossReason::Unauthenticated | LossReason::Forbidden) {
                // The cluster keeps its last promise, so the holder has that time to stop in order.
                kept.status.send_modify(|status| {
                    status.refusal = Some(reason);
                    status.set_state(SessionState::Suspended);
                });
                let valid_until = kept.status.borrow().valid_until;
                clock::sleep_until(valid_until).await;
            }
            kept.set_state(SessionState::Lost(reason));
        });
        Self { inner: Arc::new(Inner { shared, keeper: keeper.abort_handle(), runtime }) }
    }

    #[must_use]
    pub fn id(&self) -> SessionId {
        self.inner.shared.id
    }

    #[must_use]
    pub fn ttl(&self) -> Duration {
        self.inner.shared.ttl
    }

    #[must_use]
    pub fn state(&self) -> SessionState {
        let status = self.inner.shared.status.borrow();
        // The clock is right even when the keeper had no chance to run.
        status.loss(None).map_or(status.state, SessionState::Lost)
    }

    /// Time for which the session is still ours without another renewal; zero once lost.
    #[must_use]
    pub fn valid_for(&self) -> Duration {
        match self.state() {
            SessionState::Lost(_) => Duration::ZERO,
            _ => self.inner.shared.status.borrow().valid_until.left(),
        }
    }

    /// Every state from the current one on; ends after [`SessionState::Lost`].
    pub fn states(&self) -> impl Stream<Item = SessionState> + Send + use<> {
        let mut receiver = self.inner.shared.status.subscribe();
        receiver.mark_changed();
        futures::stream::unfold((receiver, None), |(mut receiver, last)| async move {
            if matches!(last, Some(SessionState::Lost(_))) {
                return None;
            }
            loop {
                receiver.changed().await.ok()?;
                let state = receiver.borrow_and_update().state;
                if last != Some(state) {
                    return Some((state, (receiver, Some(state))));
                }
            }
        })
    }

    /// Whether our work has not moved for as long as [`crate::OpenSession::stall_after`] allows, by the last renewal.
    #[must_use]
    pub fn stalled(&self) -> bool {
        self.inner.shared.status.borrow().stalled
    }

    /// What is taken from the session while it lives: locks that an operator breaks, keys and registrations that somebody
    /// removes. Begins with the latest 1024 losses before this call, misses none after it, and ends with the session.
    pub fn losses(&self) -> impl Stream<Item = Lost> + Send + use<> {
        let start = (self.told_losses(), self.inner.shared.listeners.clone());
        futures::stream::unfold(start, |(mut losses, listeners)| async move {
            let _listener = Listener::new(&listeners);
            Some((losses.recv().await?, (losses, listeners)))
        })
    }

    /// Wait until the session is lost. If somebody else closes it, that is heard within about a second.
    pub async fn lost(&self) -> LossReason {
        let _listener = self.listen();
        self.loss_of(None).await
    }

    /// Waits until a renewal is rejected with 401 or 403. The session and all that it holds remain valid for
    /// [`Session::valid_for`], and are then lost for this reason. Never resolves for a session that ends otherwise.
    ///
    /// If the credentials come from a file, renewals continue after a 401. The session becomes [`SessionState::Active`] again
    /// if the file gets valid credentials of the same principal in that time.
    pub async fn refused(&self) -> LossReason {
        let mut receiver = self.inner.shared.status.subscribe();
        loop {
            if let Some(reason) = receiver.borrow_and_update().refusal {
                return reason;
            }
            // The sender is ours.
            let _ = receiver.changed().await;
        }
    }

    /// Have losses told within about a second, and not only when the next renewal is due.
    pub(crate) fn listen(&self) -> Listener {
        Listener::new(&self.inner.shared.listeners)
    }

    /// Losses, as renewals tell them.
    pub(crate) fn told_losses(&self) -> mpsc::UnboundedReceiver<Lost> {
        let (reader, losses) = mpsc::unbounded_channel();
        self.inner.shared.status.send_modify(|status| status.add_reader(reader));
        losses
    }

    /// Wait until a renewal or the clock tells that a claim is lost, or with `None` the session.
    pub(crate) async fn loss_of(&self, claim: Option<(&Claim, Grant)>) -> LossReason {
        let mut receiver = self.inner.shared.status.subscribe();
        loop {
            if let Some(reason) = receiver.borrow_and_update().loss(claim) {
                return reason;
            }
            let valid_until = receiver.borrow().valid_until;
            // The sender is ours.
            let _ = clock::before(valid_until, receiver.changed()).await;
        }
    }

    pub(crate) fn life(&self) -> Life {
        Life { status: self.inner.shared.status.subscribe(), runtime: self.inner.runtime.clone() }
    }

    /// Why a claim of this session is lost, if it is.
    pub(crate) fn claim_loss(&self, claim: &Claim, grant: Grant) -> Option<LossReason> {
        self.inner.shared.status.borrow().loss(Some((claim, grant)))
    }

    /// Tell how far the work has come, 0 to 100; sent at once, with a renewal.
    pub fn report(&self, percent: u8, note: Option<String>) {
        let progress = Progress { percent: percent.min(100), note };
        *self.inner.shared.progress.lock().unwrap_or_else(PoisonError::into_inner) = Some(progress);
        self.inner.shared.renew_now.notify_one();
    }

    /// Close the session: everything it holds is released, everything it waits for is given up.
    ///
    /// # Errors
    /// See [`Error`]. A session that is already gone is no error.
    pub async fn close(self) -> Result<(), Error> {
        match self.inner.end().run().await {
            Err(error) if is_gone(&error) => Ok(()),
            closed => closed,
        }
    }

    /// Close the session of one claim after its last call. If no node decided that, the caller does not wait again.
    pub(crate) async fn close_after(&self, error: Option<&Error>) {
        let closing = self.inner.end();
        if !error.is_some_and(Error::is_undecided) {
            let _ = closing.run().await;
        }
    }
}

impl Shared {
    fn set_state(&self, state: SessionState) {
        self.status.send_if_modified(|status| status.set_state(state));
    }
}

impl Inner {
    /// End it here; the errand ends it in the cluster.
    fn end(&self) -> Errand {
        let Shared { client, id, ttl, .. } = &*self.shared;
        self.keeper.abort();
        self.shared.set_state(SessionState::Lost(LossReason::Closed));
        Errand::new(client, close_call(*id), Tried::For(*ttl)).on(&self.runtime)
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        if !self.shared.status.borrow().is_over() {
            drop(self.end());
        }
    }
}

pub(crate) fn close_call(id: SessionId) -> Call {
    Call::change(Method::DELETE, format!("/v1/sessions/{id}"))
}

fn is_gone(error: &Error) -> bool {
    matches!(error.code(), Some(Code::SessionNotFound | Code::SessionExpired | Code::EpochChanged))
}
