//! Cleanup tasks: calls that release something in the cluster, and are made even if the caller has gone.
//!
//! Code that may leave state in the cluster owns a [`CleanupTask`] from before its first request. Dropping the task, on
//! any thread, sends the call. Other `Drop` implementations and cancelled futures therefore never need to find a
//! runtime or retry.

mod cancelled_call;
mod pending;
mod shutdown;

use std::time::Duration;

use tokio::runtime::Handle;

use crate::backoff::Backoff;
use crate::call::ApiCall;
use crate::clock::BootInstant;
use crate::session_status::SessionLiveness;
use crate::transport::ApiResponse;
use crate::{Coracle, Error};

pub(crate) use cancelled_call::{IfUnanswered, LINGER, send_or_undo};
pub(crate) use pending::{PendingCleanups, wait_for_pending_cleanups};
pub(crate) use shutdown::ShutdownCleanup;

/// The deadline of one round of background attempts, regardless of the caller's deadline.
const ROUND_DEADLINE: Duration = Duration::from_secs(30);

/// How long a cleanup is retried if the client does not know when the object would expire on its own.
pub(crate) const DEFAULT_CLEANUP_TIMEOUT: Duration = Duration::from_mins(10);

/// A call that is sent in the background on drop, unless it was already run or cancelled.
#[derive(Debug)]
pub(crate) struct CleanupTask(Option<Box<CleanupRequest>>);

/// How long a cleanup task is retried while no node responds.
#[derive(Debug, Clone)]
pub(crate) enum RetryLimit {
    For(Duration),
    /// For as long as this session is alive.
    WhileAlive(SessionLiveness),
}

#[derive(Debug)]
struct CleanupRequest {
    client: Coracle,
    call: ApiCall,
    retry_limit: RetryLimit,
    runtime: Option<Handle>,
    /// Whether the call acknowledges or requeues messages, so that its failure in the background needs a warning.
    settles_messages: bool,
}

impl CleanupRequest {
    fn report_failure(&self, error: &Error) {
        if self.settles_messages {
            self.client.warn_if_unsettled(&self.call, error);
        }
    }
}

impl CleanupTask {
    pub fn new(client: &Coracle, call: ApiCall, retry_limit: RetryLimit) -> Self {
        let runtime = match &retry_limit {
            // The session may be dropped outside of any runtime.
            RetryLimit::WhileAlive(life) => Some(life.runtime.clone()),
            RetryLimit::For(_) => Handle::try_current().ok(),
        };
        let client = client.clone();
        Self(Some(Box::new(CleanupRequest { client, call, retry_limit, runtime, settles_messages: false })))
    }

    /// Returns a task that acknowledges or requeues messages. If it fails in the background, the client warns.
    pub fn settling(client: &Coracle, call: ApiCall) -> Self {
        let mut task = Self::new(client, call, RetryLimit::For(DEFAULT_CLEANUP_TIMEOUT));
        if let Some(order) = &mut task.0 {
            order.settles_messages = true;
        }
        task
    }

    /// Runs the task on `runtime`.
    pub fn on_runtime(mut self, runtime: &Handle) -> Self {
        if let Some(order) = &mut self.0 {
            order.runtime = Some(runtime.clone());
        }
        self
    }

    /// Modifies the call, for example once a token or generation is known.
    pub fn update_call(&mut self, change: impl FnOnce(ApiCall) -> ApiCall) {
        if let Some(mut order) = self.0.take() {
            order.call = change(order.call);
            self.0 = Some(order);
        }
    }

    /// Discards the task without sending the call.
    pub fn cancel(mut self) {
        self.0 = None;
    }

    /// Sends the call now. If no node gives a definite result in time, or the future is dropped, it continues in the
    /// background. [`Coracle::close`] waits for it.
    pub async fn run(self) -> Result<(), Error> {
        self.run_for_response().await.map(drop)
    }

    /// Like [`Self::run`], for a task that has no caller to return an error to.
    async fn run_unattended(mut self) {
        let Some(order) = self.0.take() else { return };
        RunningCleanup { order, is_done: false }.retry_until_done().await;
    }

    /// Like [`Self::run`], but returns the response.
    pub async fn run_for_response(self) -> Result<Option<ApiResponse>, Error> {
        let _guard = self.0.as_ref().map(|order| order.client.lifecycle.guard());
        // Declared after the guard, so that the background call is pending before the guard is dropped.
        let task = self;
        let Some(order) = &task.0 else { return Ok(None) };
        let result = order.client.send_cleanup(order.call.clone()).await.map(Some);
        if !result.as_ref().is_err_and(Error::is_inconclusive) {
            task.cancel();
        }
        result
    }
}

impl Drop for CleanupTask {
    fn drop(&mut self) {
        let Some(order) = self.0.take() else { return };
        let runtime = order.runtime.clone();
        let mark = order.client.pending_cleanups.register(&order.call);
        let mut running = RunningCleanup { order, is_done: false };
        if let Some(runtime) = runtime {
            runtime.spawn(async move {
                running.retry_until_done().await;
                drop(mark);
            });
        }
    }
}

/// A cleanup task running in the background. It is dropped unfinished only if its runtime shuts down or it has none.
struct RunningCleanup {
    order: Box<CleanupRequest>,
    is_done: bool,
}

impl RunningCleanup {
    async fn retry_until_done(&mut self) {
        let CleanupRequest { client, call, retry_limit, .. } = &*self.order;
        let client = client.with_deadline(ROUND_DEADLINE);
        let start = BootInstant::now();
        let matters = || match retry_limit {
            RetryLimit::For(time) => !(start + *time).has_passed(),
            RetryLimit::WhileAlive(life) => life.is_alive(),
        };
        let mut backoff = Backoff::default();
        while let Err(error) = client.send_cleanup(call.clone()).await {
            if !error.is_inconclusive() || !matters() {
                self.order.report_failure(&error);
                break;
            }
            tokio::time::sleep(backoff.next()).await;
        }
        self.is_done = true;
    }
}

impl Drop for RunningCleanup {
    fn drop(&mut self) {
        let CleanupRequest { client, call, .. } = &*self.order;
        if !self.is_done
            && let Err(error) = client.shutdown_cleanup.send_blocking(client, call)
        {
            self.order.report_failure(&error);
        }
    }
}
