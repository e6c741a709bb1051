//! Dedicated threads for disk IO, and the signal that wakes them.
//!
//! A thread's work is written as a future, so that the simulation can run it as a task. It may await only
//! [`WakeSignal::wait`] and [`simulated_disk_delay`]. On a real thread the first blocks and the second returns at once,
//! so a single poll runs the whole future.

use std::io;
use std::sync::{Condvar, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use futures::FutureExt;
use tokio::sync::Notify;

use super::simulated;

/// A dedicated thread, or a task in the simulation.
pub struct IoThread(Option<JoinHandle<()>>);

impl IoThread {
    pub fn start(name: &str, work: impl Future<Output = ()> + Send + 'static) -> io::Result<Self> {
        if let Some(process) = simulated() {
            process.spawn(work.boxed());
            return Ok(Self(None));
        }
        let run = || work.now_or_never().expect("an IO thread awaits only futures that block");
        Ok(Self(Some(thread::Builder::new().name(name.to_owned()).spawn(run)?)))
    }

    /// Blocks until the thread has ended, unless it is the calling thread. Does not wait for a simulated one.
    pub fn join(&mut self) {
        if let Some(thread) = self.0.take()
            && thread.thread().id() != thread::current().id()
        {
            let _ = thread.join();
        }
    }
}

/// Wakes one thread. A notification that arrives while the thread is not waiting ends its next wait.
#[derive(Default)]
pub struct WakeSignal {
    is_notified: Mutex<bool>,
    native: Condvar,
    simulated: Notify,
}

impl WakeSignal {
    pub fn notify(&self) {
        if simulated().is_some() {
            return self.simulated.notify_one();
        }
        *self.is_notified.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.native.notify_one();
    }

    /// Waits for a notification, for at most `max_wait` if that is set. Returns `false` on timeout.
    pub async fn wait(&self, max_wait: Option<Duration>) -> bool {
        if simulated().is_some() {
            let max_wait = max_wait.unwrap_or(Duration::MAX);
            return tokio::time::timeout(max_wait, self.simulated.notified()).await.is_ok();
        }
        let rung = self.is_notified.lock().unwrap_or_else(PoisonError::into_inner);
        let is_silent = |rung: &mut bool| !*rung;
        let mut rung = match max_wait {
            None => self.native.wait_while(rung, is_silent).unwrap_or_else(PoisonError::into_inner),
            Some(max_wait) => {
                let waited = self.native.wait_timeout_while(rung, max_wait, is_silent);
                waited.unwrap_or_else(PoisonError::into_inner).0
            }
        };
        std::mem::take(&mut *rung)
    }
}

/// Await this before a disk operation. In the simulation, it waits for the disk's latency while other tasks run. In
/// production it returns at once, because the operation itself blocks.
pub async fn simulated_disk_delay() {
    let time = simulated().map_or(Duration::ZERO, |process| process.disk_time());
    if !time.is_zero() {
        tokio::time::sleep(time).await;
    }
    while simulated().is_some_and(|process| process.is_disk_stalled()) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
