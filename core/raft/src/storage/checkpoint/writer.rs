//! The checkpoint thread, which encodes and writes deltas, reports what is durable, and manages the disk space.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{self, TryRecvError};
use std::time::Duration;

use coracle_store::Delta;
use coracle_store::checkpoint::RowSource;

use super::{Checkpoint, CheckpointPosition, CheckpointSize, Error};
use crate::runtime::{self, priority};
use crate::types::LogId;

/// How long to wait before checking again whether a full disk has space.
const FULL_RETRY: Duration = Duration::from_secs(1);

/// A set of changed rows that can be merged with an earlier one.
pub trait MergeableRows: RowSource + Sized {
    /// Merges the two sets. Rows from `earlier` are kept unless `self` has the same key.
    #[must_use]
    fn after(self, earlier: Self) -> Self;
}

impl MergeableRows for Delta {
    fn after(self, earlier: Self) -> Self {
        Self::after(self, earlier)
    }
}

struct CheckpointJob<R> {
    rows: R,
    position: CheckpointPosition,
    extent: CheckpointSize,
    done: Box<dyn FnOnce(Result<Option<LogId>, Error>) + Send>,
}

/// A handle to the checkpoint thread. Submitting never blocks. Rows that fail on a full disk are merged into the next
/// job, which may make them smaller, because a key that was put and then deleted needs no space. After any other
/// failure the thread writes nothing more, because later checkpoints would lack the failed rows.
pub struct Checkpointer<R> {
    jobs: mpsc::Sender<CheckpointJob<R>>,
    shared: Arc<CheckpointerShared>,
    /// Dropped after `jobs`, so that the thread finds the queue closed.
    wake_on_drop: WakeOnDrop,
    thread: runtime::IoThread,
}

struct WakeOnDrop(Arc<CheckpointerShared>);

impl Drop for WakeOnDrop {
    fn drop(&mut self) {
        self.0.wake.notify();
    }
}

#[derive(Default)]
struct CheckpointerShared {
    pending: AtomicUsize,
    full: AtomicBool,
    wake: runtime::WakeSignal,
}

impl<R: MergeableRows + Send + 'static> Checkpointer<R> {
    /// Starts the thread.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub fn start(checkpoint: Arc<Checkpoint>) -> io::Result<Self> {
        let (jobs, queue) = mpsc::channel();
        let shared = Arc::new(CheckpointerShared::default());
        let work = CheckpointWorker { checkpoint, shared: shared.clone(), unwritten: None, failed: false };
        let thread = runtime::IoThread::start("checkpoint", work.run(queue))?;
        Ok(Self { jobs, wake_on_drop: WakeOnDrop(shared.clone()), shared, thread })
    }

    /// Queues a job that writes rows and advances to `position`. The rows are encoded and dropped on the checkpoint
    /// thread. `done` also runs there, so it must be short; it receives the durable applied log ID. Jobs are written in
    /// order of submission. Rows that fail with a [transient](Error::is_transient) error are retried with the next job.
    pub fn submit(
        &self,
        rows: R,
        position: CheckpointPosition,
        done: impl FnOnce(Result<Option<LogId>, Error>) + Send + 'static,
    ) {
        self.submit_extent(rows, position, CheckpointSize::default(), done);
    }

    /// Like [`Self::submit`], with a known size.
    pub(crate) fn submit_extent(
        &self,
        rows: R,
        position: CheckpointPosition,
        extent: CheckpointSize,
        done: impl FnOnce(Result<Option<LogId>, Error>) + Send + 'static,
    ) {
        self.shared.pending.fetch_add(1, Ordering::AcqRel);
        let job = CheckpointJob { rows, position, extent, done: Box::new(done) };
        if let Err(mpsc::SendError(job)) = self.jobs.send(job) {
            self.shared.pending.fetch_sub(1, Ordering::AcqRel);
            (job.done)(Err(Error::Stopped));
        }
        self.shared.wake.notify();
    }

    /// Returns the number of unfinished jobs. Take the next delta only when this is zero, so that rows that change in
    /// the meantime are written once instead of twice.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.shared.pending.load(Ordering::Acquire)
    }

    /// Returns whether the last write failed on a full disk, or no space could be reserved for the next.
    #[must_use]
    pub fn disk_full(&self) -> bool {
        self.shared.full.load(Ordering::Acquire)
    }

    /// Writes the submitted jobs and stops the thread. Blocks.
    pub fn stop(mut self) {
        drop((self.jobs, self.wake_on_drop));
        self.thread.join();
    }
}

/// The state that the checkpoint thread owns.
struct CheckpointWorker<R> {
    checkpoint: Arc<Checkpoint>,
    shared: Arc<CheckpointerShared>,
    /// Rows that failed with a transient error, and their position.
    unwritten: Option<(R, CheckpointPosition)>,
    failed: bool,
}

impl<R: MergeableRows> CheckpointWorker<R> {
    async fn run(mut self, queue: mpsc::Receiver<CheckpointJob<R>>) {
        // On a busy machine, slow down the checkpoint instead of the requests.
        priority::lower_priority();
        let mut in_order = self.reclaim_space();

        loop {
            match queue.try_recv() {
                Ok(job) => {
                    runtime::simulated_disk_delay().await;
                    self.write(job);
                }
                Err(TryRecvError::Empty) => {
                    if self.shared.wake.wait((!in_order).then_some(FULL_RETRY)).await {
                        continue;
                    }
                }
                Err(TryRecvError::Disconnected) => return,
            }
            in_order = self.failed || self.reclaim_space();
        }
    }

    fn write(&mut self, CheckpointJob { rows, position, extent, done }: CheckpointJob<R>) {
        let rows = match self.unwritten.take() {
            Some((earlier, at)) if self.checkpoint.position().applied < at.applied => rows.after(earlier),
            // Any unwritten rows are contained in a snapshot that was installed since.
            _ => rows,
        };
        let result = if self.failed {
            Err(Error::Stopped)
        } else {
            self.checkpoint.write_extent(&rows, &position, extent)
        };

        let full = matches!(result, Err(Error::Full { .. }));
        self.set_full(full);
        let passes = result.as_ref().is_err_and(Error::is_transient);
        // Rows that an installed snapshot has superseded are not a failure, because it contains their effects.
        self.failed |= matches!(&result, Err(e) if !passes && !matches!(e, Error::Backwards { .. }));

        self.shared.pending.fetch_sub(1, Ordering::AcqRel);
        done(result.map(|()| position.applied));
        if passes {
            self.unwritten = Some((rows, position));
        } else {
            Box::new(rows).discard(&mut priority::pause_if_due);
        }
    }

    /// Shrinks the file if worthwhile, and reserves space for the next write. Returns `false` if space was lacking.
    fn reclaim_space(&mut self) -> bool {
        let shrunk = match self.checkpoint.shrink() {
            Ok(_) | Err(Error::Backwards { .. }) => true,
            Err(e) if e.is_transient() => false,
            Err(e) => {
                tracing::error!(error = %e, "cannot rewrite the checkpoint into a smaller file");
                self.failed = true;
                return true;
            }
        };
        let room = self.checkpoint.hold_reserve();
        self.set_full(!room || self.unwritten.is_some());
        room && shrunk
    }

    fn set_full(&self, full: bool) {
        match (self.shared.full.swap(full, Ordering::AcqRel), full) {
            (false, true) => tracing::warn!(
                "not enough disk space for checkpoints; only writes that free space are accepted"
            ),
            (true, false) => tracing::info!("there is enough disk space for checkpoints again"),
            _ => {}
        }
    }
}
