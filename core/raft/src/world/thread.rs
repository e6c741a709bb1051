//! Threads that write to the disk, and how they wait.
//!
//! Their work is written as a future, so that a simulation can run it as a task. It may await [`Bell::wait`] and
//! [`disk_time`], and nothing else: on a real thread the first blocks and the second is nothing, so one poll runs it all.

use std::io;
use std::sync::{Condvar, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use futures::FutureExt;
use tokio::sync::Notify;

use super::simulated;

/// A thread with work of its own.
pub struct Thread(Option<JoinHandle<()>>);

impl Thread {
    pub fn start(name: &str, work: impl Future<Output = ()> + Send + 'static) -> io::Result<Self> {
        if let Some(process) = simulated() {
            process.spawn(work.boxed());
            return Ok(Self(None));
        }
        let run = || work.now_or_never().expect("a thread awaits only what blocks");
        Ok(Self(Some(thread::Builder::new().name(name.to_owned()).spawn(run)?)))
    }

    /// Block until it has ended, unless it is the caller. A simulated one ends in its own time.
    pub fn join(&mut self) {
        if let Some(thread) = self.0.take()
            && thread.thread().id() != thread::current().id()
        {
            let _ = thread.join();
        }
    }
}

/// Wakes one thread. A ring while it does not wait ends its next wait.
#[derive(Default)]
pub struct Bell {
    rung: Mutex<bool>,
    native: Condvar,
    simulated: Notify,
}

impl Bell {
    pub fn ring(&self) {
        if simulated().is_some() {
            return self.simulated.notify_one();
        }
        *self.rung.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.native.notify_one();
    }

    /// Wait for a ring, for ever without `patience`. False if none came.
    pub async fn wait(&self, patience: Option<Duration>) -> bool {
        if simulated().is_some() {
            let patience = patience.unwrap_or(Duration::MAX);
            return tokio::time::timeout(patience, self.simulated.notified()).await.is_ok();
        }
        let rung = self.rung.lock().unwrap_or_else(PoisonError::into_inner);
        let is_silent = |rung: &mut bool| !*rung;
        let mut rung = match patience {
            None => self.native.wait_while(rung, is_silent).unwrap_or_else(PoisonError::into_inner),
            Some(patience) => {
                let waited = self.native.wait_timeout_while(rung, patience, is_silent);
                waited.unwrap_or_else(PoisonError::into_inner).0
            }
        };
        std::mem::take(&mut *rung)
    }
}

/// Stands before work of the disk. A real disk takes its time by blocking; a simulated one takes it here, while others run.
pub async fn disk_time() {
    let time = simulated().map_or(Duration::ZERO, |process| process.disk_time());
    if !time.is_zero() {
        tokio::time::sleep(time).await;
    }
    while simulated().is_some_and(|process| process.is_disk_stalled()) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
