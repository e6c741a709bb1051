//! Spawns async tasks and blocking work.
//!
//! Work and its result are boxed, so that Tokio's task code is compiled once instead of once for each caller.

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::FutureExt;
use futures::future::{AbortHandle, BoxFuture, abortable};
use tokio::sync::{Semaphore, oneshot};
use tokio::task::{JoinError, JoinHandle};

use super::{simulated, simulated_disk_delay};

/// A handle to a task, and a future of its result. Dropping it does not cancel the task.
pub struct Task<T>(Handle, PhantomData<fn() -> T>);

enum Handle {
    Native(JoinHandle<AnyOutput>),
    Simulated(oneshot::Receiver<AnyOutput>, AbortHandle),
}

type AnyOutput = Box<dyn Any + Send>;

fn box_output<T: Send + 'static>(output: T) -> AnyOutput {
    Box::new(output)
}

/// Spawns a task.
pub fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> Task<T> {
    Task(spawn_boxed(Box::pin(work.map(box_output::<T>))), PhantomData)
}

fn spawn_boxed(work: BoxFuture<'static, AnyOutput>) -> Handle {
    let Some(process) = simulated() else { return Handle::Native(tokio::spawn(work)) };
    let (done, result) = oneshot::channel();
    let (work, abort) = abortable(work.map(|output| drop(done.send(output))));
    process.spawn(work.map(drop).boxed());
    Handle::Simulated(result, abort)
}

/// Spawns blocking work on a thread that does not serve requests.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Task<T> {
    Task(spawn_blocking_boxed(Box::new(move || box_output(work()))), PhantomData)
}

fn spawn_blocking_boxed(work: Box<dyn FnOnce() -> AnyOutput + Send>) -> Handle {
    if simulated().is_none() {
        return Handle::Native(tokio::task::spawn_blocking(work));
    }
    spawn_boxed(Box::pin(async move {
        simulated_disk_delay().await;
        work()
    }))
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

impl<T: 'static> Future for Task<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let output = ready!(self.0.poll_output(context));
        Poll::Ready(output.map(|output| *output.downcast::<T>().expect("a `Task<T>` returns a `T`")))
    }
}

impl Handle {
    fn poll_output(&mut self, context: &mut Context<'_>) -> Poll<Result<AnyOutput, JoinError>> {
        match self {
            Self::Native(task) => task.poll_unpin(context),
            // A simulated task lacks a result only if its process has ended, which also ends the waiter.
            Self::Simulated(result, _) => {
                ready!(result.poll_unpin(context)).map_or(Poll::Pending, |output| Poll::Ready(Ok(output)))
            }
        }
    }
}
