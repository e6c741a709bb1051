//! Closes a client, which releases everything that it holds and stops its background tasks.
//!
//! While the client is closing, only cleanup tasks send requests. Once it is closed, nothing does.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::Poll;
use std::time::Duration;

use coracle_api::{Effect, Span};
use tokio::sync::watch;

use super::Coracle;
use crate::Error;
use crate::call::ApiCall;
use crate::transport::ApiResponse;

/// The longest time that [`Coracle::close`] waits for running blocks and the cluster.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    #[default]
    Open,
    Closing,
    Closed,
}

/// Whether a client and its clones are open, and which of their tasks have something to release.
#[derive(Debug, Default)]
pub(crate) struct Lifecycle {
    phase: watch::Sender<Phase>,
    /// Has one receiver for each [`CloseGuard`].
    guards: watch::Sender<()>,
    /// The futures that are running in [`Self::until_closing`], and some that have ended.
    cancellable: Mutex<Vec<Weak<dyn Cancellable>>>,
}

/// A future that can be dropped by another task than the one that polls it.
trait Cancellable: Send + Sync {
    fn cancel(&self);
}

impl<F: Send> Cancellable for Mutex<Option<Pin<Box<F>>>> {
    fn cancel(&self) {
        *lock(self) = None;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Makes [`Coracle::close`] wait until it is dropped.
#[derive(Debug)]
pub(crate) struct CloseGuard {
    _receiver: watch::Receiver<()>,
}

impl Lifecycle {
    /// Returns a guard for a task that releases something when [`Self::closing`] resolves.
    pub(crate) fn guard(&self) -> CloseGuard {
        CloseGuard { _receiver: self.guards.subscribe() }
    }

    /// Resolves once [`Coracle::close`] has been called.
    pub(crate) async fn closing(&self) {
        self.reached(Phase::Closing).await;
    }

    /// Runs `work` until [`Coracle::close`] drops it. That also happens if the caller no longer polls this future, so a
    /// guard inside `work` cannot delay the close.
    pub(crate) async fn until_closing<T>(
        &self,
        work: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Result<T, Error> {
        let slot = Arc::new(Mutex::new(Some(Box::pin(work))));
        self.register(Arc::<Mutex<_>>::downgrade(&slot));
        let work = poll_fn(|cx| lock(&slot).as_mut().map_or(Poll::Pending, |work| work.as_mut().poll(cx)));
        tokio::select! {
            biased;
            () = self.closing() => Err(Error::Closed { effect: Effect::Unknown }),
            result = work => result,
        }
    }

    fn register(&self, work: Weak<dyn Cancellable>) {
        let mut all = lock(&self.cancellable);
        if all.len() == all.capacity() {
            all.retain(|work| work.strong_count() > 0);
            let running = all.len();
            all.reserve(running);
        }
        all.push(work);
    }

    /// Fails if [`Coracle::close`] has been called.
    pub(crate) fn check_open(&self) -> Result<(), Error> {
        if *self.phase.borrow() == Phase::Open { Ok(()) } else { Err(Error::Closed { effect: Effect::None }) }
    }

    async fn reached(&self, phase: Phase) {
        // `self` owns the sender, so the channel cannot close.
        let _ = self.phase.subscribe().wait_for(|now| *now >= phase).await;
    }

    fn advance(&self, phase: Phase) {
        self.phase.send_modify(|now| *now = phase.max(*now));
    }
}

impl Coracle {
    /// Closes the client and all its clones. This closes their sessions, which releases their claims and group
    /// memberships, deregisters their instances, and requeues the messages of their jobs and workers. Running and
    /// later calls, streams and workers fail with [`Error::Closed`].
    ///
    /// A [`crate::ClaimGuard::run`] block is cancelled first, and its session is closed only after the block has been
    /// dropped. A block that calls this method is cancelled in the same way.
    ///
    /// Dropping each of those values releases it too, so a program needs this only to release everything at once.
    ///
    /// # Errors
    /// [`Error::Unreachable`] if a block has not stopped or the cluster has not confirmed the releases within 5 s, or
    /// within the client's deadline if that is shorter. The client is closed anyway, and what it still held expires
    /// with its TTL.
    pub async fn close(&self) -> Result<(), Error> {
        let _stopping = self.transport.hurry.start();
        self.lifecycle.advance(Phase::Closing);
        let running = std::mem::take(&mut *lock(&self.lifecycle.cancellable));
        running.iter().filter_map(Weak::upgrade).for_each(|work| work.cancel());

        let released = async {
            loop {
                self.lifecycle.guards.closed().await;
                self.pending_cleanups.all_finished().await;
                // Another release may have started in the meantime.
                if self.lifecycle.guards.is_closed() {
                    break;
                }
            }
        };
        let limit = CLOSE_TIMEOUT.min(self.deadline);
        let result = tokio::time::timeout(limit, released).await;

        self.lifecycle.advance(Phase::Closed);
        self.transport.routes.disconnect();
        result.map_err(|_| Error::Unreachable {
            detail: format!(
                "what the client held will expire instead of being released, because a release was not \
                 confirmed or a `ClaimGuard::run` block did not stop after={}",
                Span::from(limit)
            ),
            effect: Effect::Unknown,
        })
    }

    pub(crate) async fn send(&self, call: ApiCall) -> Result<ApiResponse, Error> {
        self.send_before(Phase::Closing, call).await
    }

    /// Sends a call that releases something, which is allowed while the client is closing.
    pub(crate) async fn send_cleanup(&self, call: ApiCall) -> Result<ApiResponse, Error> {
        self.send_before(Phase::Closed, ApiCall { is_hurried: true, ..call }).await
    }

    /// Sends a call, and aborts it when the client reaches `phase`.
    async fn send_before(&self, phase: Phase, call: ApiCall) -> Result<ApiResponse, Error> {
        if *self.lifecycle.phase.borrow() >= phase {
            return Err(Error::Closed { effect: Effect::None });
        }
        let call = self.traced(call);
        tokio::select! {
            biased;
            result = self.transport.send(&call, self.deadline) => result,
            () = self.lifecycle.reached(phase) => {
                Err(Error::Closed { effect: if call.is_read() { Effect::None } else { Effect::Unknown } })
            }
        }
    }
}
