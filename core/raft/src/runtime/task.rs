//! Spawns async tasks and blocking work.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::FutureExt;
use futures::future::{AbortHandle, abortable};
use tokio::sync::{Semaphore, oneshot};
use tokio::task::{JoinError, JoinHandle};

use super::{simulated, simulated_disk_delay};

/// A handle to a task, and a future of its result. Dropping it does not cancel the task.
pub struct Task<T>(Handle<T>);

enum Handle<T> {
    Native(JoinHandle<T>),
    Simulated(oneshot::Receiver<T>, AbortHandle),
}

/// Spawns a task.
pub fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> Task<T> {
    let Some(process) = simulated() else { return Task(Handle::Native(tokio::spawn(work))) };
    let (done, result) = oneshot::channel();
    let (work, abort) = abortable(work.map(|output| drop(done.send(output))));
    process.spawn(work.map(drop).boxed());
    Task(Handle::Simulated(result, abort))
}

/// Spawns blocking work on a thread that does not serve requests.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Task<T> {
    if simulated().is_none() {
        return Task(Handle::Native(tokio::task::spawn_blocking(work)));
    }
    spawn(async move {
        simulated_disk_delay().await;
        work()
    })
}

/// Runs blocking work on another thread and returns its result. A panic is propagated to the caller.
pub async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match spawn_blocking(work).await {
        Ok(done) => done,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is shutting down, which also cancels the caller.
        Err(_) => std::future::pending().await,
    }
}

/// Like [`run_blocking`], but one call at a time. Use it for work that takes milliseconds and that hundreds of
/// clients may request at once.
pub async fn run_blocking_serially<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    static TURN: Semaphore = Semaphore::const_new(1);
    // Simulated processes must share nothing.
    let _turn = if simulated().is_none() { TURN.acquire().await.ok() } else { None };
    run_blocking(work).await
}

impl<T> Task<T> {
    pub(crate) fn is_finished(&self) -> bool {
        match &self.0 {
            Handle::Native(task) => task.is_finished(),
            Handle::Simulated(result, _) => !result.is_empty(),
        }
    }

    /// Cancels the task at its next await point, and waits until it has ended.
    pub(crate) async fn abort(self) {
        match self.0 {
            Handle::Native(task) => {
                task.abort();
                let _ = task.await;
            }
            Handle::Simulated(result, abort) => {
                abort.abort();
                let _ = result.await;
            }
        }
    }
}

impl<T> Future for Task<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.0 {
            Handle::Native(task) => task.poll_unpin(context),
            // A simulated task lacks a result only if its process has ended, which also ends the waiter.
            Handle::Simulated(result, _) => {
                ready!(result.poll_unpin(context)).map_or(Poll::Pending, |output| Poll::Ready(Ok(output)))
            }
        }
    }
}
