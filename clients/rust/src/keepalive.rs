//! Keeps a session alive in the background, and tracks by the local clock how long it can be relied on.
//!
//! Validity is counted from when the last successful renewal was *sent*, so it ends on the client before it ends on the
//! server. A lost session is never revived; the caller must open a new one.

mod loss_channel;
mod renewal;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use coracle_api::{ErrorCode, Lost, Progress, SessionId};
use futures::Stream;
use reqwest::Method;
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::AbortHandle;

use crate::call::{ApiCall, truncate_text};
use crate::claim_target::ClaimTarget;
use crate::cleanup::{CleanupTask, RetryLimit};
use crate::clock::{self, BootInstant};
use crate::renewer;
use crate::session_status::{GrantToken, LocalSessionStatus, SessionLiveness, SessionState};
use crate::{Coracle, Error, LossReason};

pub(crate) use loss_channel::LossChannels;
use loss_channel::LossListener;

/// An open session that is renewed in the background. Clones share the session. Dropping the last clone closes it on a
/// best-effort basis. Use [`Session::close`] to wait for confirmation.
#[derive(Debug, Clone)]
#[doc(alias = "lease")]
pub struct Session {
    inner: Arc<SessionInner>,
}

#[derive(Debug)]
struct SessionInner {
    shared: Arc<KeepAliveState>,
    task: AbortHandle,
    /// The application's runtime, which runs the cleanup so that its shutdown waits for that.
    runtime: Handle,
}

#[derive(Debug)]
struct KeepAliveState {
    client: Coracle,
    id: SessionId,
    ttl: Duration,
    status: watch::Sender<LocalSessionStatus>,
    /// Whether the server ends the session once nothing is attached to it.
    is_private: bool,
    /// Whether the application has had access to the session, and so may have attached more to it.
    is_exposed: AtomicBool,
    progress: watch::Sender<Option<Progress>>,
    renew_now: Notify,
    /// The number of callers that are waiting for a loss.
    listeners: watch::Sender<usize>,
    /// Has one receiver for each [`crate::ClaimGuard::run`] block that runs under a claim of this session.
    blocks: watch::Sender<()>,
}

impl Session {
    /// Starts renewing a session that is valid for `valid_for`, counted from `sent`.
    pub(crate) fn start_keepalive(
        client: Coracle,
        id: SessionId,
        ttl: Duration,
        valid_for: Duration,
        sent: BootInstant,
    ) -> Self {
        Self::start(KeepAliveState::new(client, id, ttl, sent + valid_for))
    }

    /// Like [`Self::start_keepalive`], for a session that the server has opened for a claim.
    pub(crate) fn start_private(
        client: Coracle,
        id: SessionId,
        ttl: Duration,
        valid_for: Duration,
        sent: BootInstant,
    ) -> Self {
        Self::start(KeepAliveState {
            is_private: true,
            ..KeepAliveState::new(client, id, ttl, sent + valid_for)
        })
    }

    fn start(state: KeepAliveState) -> Self {
        // If the open request was retried, less than the full TTL remains.
        let left = state.status.borrow().valid_until.remaining();
        let due = BootInstant::now() + left.saturating_sub(state.ttl / 3 * 2);

        let shared = Arc::new(state);
        let kept = Arc::clone(&shared);
        let guard = shared.client.lifecycle.guard();
        let keeper = renewer::runtime().spawn(async move {
            tokio::select! {
                biased;
                () = kept.client.lifecycle.closing() => kept.end_after_blocks().await,
                () = kept.keep_alive(due) => {}
            }
            drop(guard);
        });

        Self {
            inner: Arc::new(SessionInner { shared, task: keeper.abort_handle(), runtime: Handle::current() }),
        }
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
        // Check the clock, in case the keep-alive task has not had a chance to run.
        status.loss(None).map_or(status.state, SessionState::Lost)
    }

    /// Returns how long the session remains valid without another renewal, or zero if it is lost.
    #[must_use]
    pub fn valid_for(&self) -> Duration {
        match self.state() {
            SessionState::Lost(_) => Duration::ZERO,
            _ => self.inner.shared.status.borrow().valid_until.remaining(),
        }
    }

    /// Returns a stream of the current state and later changes. It ends after [`SessionState::Lost`].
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

    /// Returns whether, as of the last renewal, the progress had not changed for [`crate::OpenSession::stall_after`].
    #[must_use]
    pub fn stalled(&self) -> bool {
        self.inner.shared.status.borrow().stalled
    }

    /// Returns a stream of what the live session loses, such as locks that an operator breaks or keys and registrations
    /// that another client removes. It starts with the last 1024 earlier losses, misses no later one, and ends with the
    /// session.
    pub fn losses(&self) -> impl Stream<Item = Lost> + Send + use<> {
        let start = (self.subscribe_losses(), self.inner.shared.listeners.clone());
        futures::stream::unfold(start, |(mut losses, listeners)| async move {
            let _listener = LossListener::new(&listeners);
            Some((losses.recv().await?, (losses, listeners)))
        })
    }

    /// Waits until the session is lost. If another client closes it, that is detected within about a second.
    pub async fn lost(&self) -> LossReason {
        let _listener = self.listen_for_loss();
        self.wait_for_loss(None).await
    }

    /// Waits until a renewal is rejected with 401 or 403. The session and all that it holds remain valid for
    /// [`Session::valid_for`], and are then lost for this reason. Never resolves for a session that ends otherwise.
    ///
    /// Renewals continue, and the session becomes [`SessionState::Active`] again if one is accepted in that time.
    #[doc(alias = "rejected")]
    pub async fn refused(&self) -> LossReason {
        let mut receiver = self.inner.shared.status.subscribe();
        loop {
            if let Some(reason) = receiver.borrow_and_update().rejection {
                return reason;
            }
            // `self` owns the sender, so the channel cannot close.
            let _ = receiver.changed().await;
        }
    }

    /// Detects losses within about a second, rather than at the next renewal, until the guard is dropped.
    pub(crate) fn listen_for_loss(&self) -> LossListener {
        LossListener::new(&self.inner.shared.listeners)
    }

    /// Keeps [`Coracle::close`] from closing this session until the returned value is dropped.
    pub(crate) fn enter_block(&self) -> watch::Receiver<()> {
        self.inner.shared.blocks.subscribe()
    }

    /// Subscribes to the losses that renewals report.
    pub(crate) fn subscribe_losses(&self) -> mpsc::UnboundedReceiver<Lost> {
        let (reader, losses) = mpsc::unbounded_channel();
        self.inner.shared.status.send_modify(|status| status.add_subscriber(reader));
        losses
    }

    /// Waits until a renewal or the clock shows that `claim` is lost, or with `None` that the session is.
    pub(crate) async fn wait_for_loss(&self, claim: Option<(&ClaimTarget, GrantToken)>) -> LossReason {
        let mut receiver = self.inner.shared.status.subscribe();
        loop {
            if let Some(reason) = receiver.borrow_and_update().loss(claim) {
                return reason;
            }
            let valid_until = receiver.borrow().valid_until;
            // `self` owns the sender, so the channel cannot close.
            let _ = clock::timeout_at(valid_until, receiver.changed()).await;
        }
    }

    pub(crate) fn liveness(&self) -> SessionLiveness {
        SessionLiveness { status: self.inner.shared.status.subscribe(), runtime: self.inner.runtime.clone() }
    }

    /// Returns why a claim of this session was lost, or `None` if it is still held.
    pub(crate) fn claim_loss(&self, claim: &ClaimTarget, grant: GrantToken) -> Option<LossReason> {
        self.inner.shared.status.borrow().loss(Some((claim, grant)))
    }

    /// Reports the progress of the session's work, 0 to 100. It is sent in the background, at once. The note is truncated to
    /// 512 bytes.
    pub fn report(&self, percent: u8, note: Option<String>) {
        let note = note.map(|note| truncate_text(&note).to_owned());
        let progress = Progress { percent: percent.min(100), note };
        self.inner.shared.progress.send_replace(Some(progress));
    }

    /// Closes the session, which releases everything that it holds and cancels its waits.
    ///
    /// # Errors
    /// See [`Error`]. Closing a session that has already ended is not an error.
    pub async fn close(self) -> Result<(), Error> {
        let _guard = self.inner.shared.client.lifecycle.guard();
        match self.inner.end().run().await {
            Err(error) if is_gone(&error) => Ok(()),
            closed => closed,
        }
    }

    /// Records that the application has access to the session.
    pub(crate) fn expose(&self) {
        self.inner.shared.is_exposed.store(true, Relaxed);
    }

    /// Returns whether the release of its claim ends the session, so that closing it takes no request.
    pub(crate) fn ends_with_claim(&self) -> bool {
        self.inner.shared.ends_with_claim()
    }

    /// Returns why a claim was lost whose session no longer exists, although it is still valid by the local clock.
    pub(crate) fn reason_if_gone(&self) -> LossReason {
        self.inner.shared.reason_if_gone()
    }

    /// Closes the session in the background, also if it is lost, because the cluster may still have it.
    pub(crate) fn close_later(&self) {
        let _guard = self.inner.shared.client.lifecycle.guard();
        drop(self.inner.end());
    }

    /// Closes a claim's dedicated session after the claim's last call. If that call had no definite result, the session
    /// is closed in the background, so that the caller does not wait a second time.
    pub(crate) async fn close_after(&self, error: Option<&Error>) {
        let _guard = self.inner.shared.client.lifecycle.guard();
        let closing = self.inner.end();
        if !error.is_some_and(Error::is_inconclusive) {
            let _ = closing.run().await;
        }
    }
}

impl KeepAliveState {
    fn new(client: Coracle, id: SessionId, ttl: Duration, valid_until: BootInstant) -> Self {
        Self {
            client,
            id,
            ttl,
            status: watch::Sender::new(LocalSessionStatus::new(valid_until)),
            is_private: false,
            is_exposed: AtomicBool::new(false),
            progress: watch::Sender::new(None),
            renew_now: Notify::new(),
            listeners: watch::Sender::new(0),
            blocks: watch::Sender::new(()),
        }
    }

    fn ends_with_claim(&self) -> bool {
        self.is_private && !self.is_exposed.load(Relaxed)
    }

    /// A private session ends early because its claim was broken or transferred.
    fn reason_if_gone(&self) -> LossReason {
        if self.is_private { LossReason::Revoked } else { LossReason::Expired }
    }

    /// Renews the session until it is lost.
    async fn keep_alive(self: &Arc<Self>, due: BootInstant) {
        tokio::select! {
            reason = renewal::renew_loop(self, due) => self.set_state(SessionState::Lost(reason)),
            never = renewal::report_loop(self) => match never {},
            () = loss_channel::listen(self) => {}
        }
    }

    /// Cancels the blocks that run under the session's claims, and closes the session once they have been dropped. If
    /// the client has finished closing by then, it sends nothing and the session expires.
    async fn end_after_blocks(&self) {
        self.set_state(SessionState::Lost(LossReason::Closed));
        self.blocks.closed().await;
        drop(self.end());
    }

    /// Marks the session as closed, and returns the task that closes it in the cluster.
    fn end(&self) -> CleanupTask {
        self.set_state(SessionState::Lost(LossReason::Closed));
        CleanupTask::new(&self.client, close_call(self.id), RetryLimit::For(self.ttl))
    }

    fn set_state(&self, state: SessionState) {
        self.status.send_if_modified(|status| status.set_state(state));
    }
}

impl SessionInner {
    /// Ends the session locally, and returns the task that closes it in the cluster. The caller needs a close guard,
    /// because this drops the guard of the keep-alive task.
    fn end(&self) -> CleanupTask {
        self.task.abort();
        self.shared.end().on_runtime(&self.runtime)
    }
}

impl Drop for SessionInner {
    fn drop(&mut self) {
        if self.shared.ends_with_claim() {
            self.task.abort();
        } else if !self.shared.status.borrow().is_lost() {
            let _guard = self.shared.client.lifecycle.guard();
            drop(self.end());
        }
    }
}

pub(crate) fn close_call(id: SessionId) -> ApiCall {
    ApiCall::write(Method::DELETE, format!("/v1/sessions/{id}"))
}

fn is_gone(error: &Error) -> bool {
    matches!(
        error.error_code(),
        Some(ErrorCode::SessionNotFound | ErrorCode::SessionExpired | ErrorCode::EpochChanged)
    )
}
