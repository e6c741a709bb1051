//! The checkpoint thread, which encodes and writes deltas, reports what is durable, and manages the disk space.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{self, TryRecvError};
use std::time::Duration;

use coracle_store::Delta;
use coracle_store::checkpoint::RowSource;

use super::{Checkpoint, Error, Extent, Position};
use crate::types::LogId;
use crate::world::{self, priority};

/// How long to wait before checking again whether a full disk has space.
const FULL_RETRY: Duration = Duration::from_secs(1);

/// A set of changed rows that can be merged with an earlier one.
pub trait Successive: RowSource + Sized {
    /// Merges the two sets. Rows from `earlier` are kept unless `self` has the same key.
    #[must_use]
    fn after(self, earlier: Self) -> Self;
}

impl Successive for Delta {
    fn after(self, earlier: Self) -> Self {
        Self::after(self, earlier)
    }
}

struct Job<R> {
    rows: R,
    position: Position,
    extent: Extent,
    done: Box<dyn FnOnce(Result<Option<LogId>, Error>) + Send>,
}

/// A handle to the checkpoint thread. Submitting never blocks. Rows that fail on a full disk are merged into the next
/// job, which may make them smaller, because a key that was put and then deleted needs no space. After any other
/// failure the thread writes nothing more, because later checkpoints would lack the failed rows.
pub struct Checkpointer<R> {
    jobs: mpsc::Sender<Job<R>>,
    shared: Arc<Shared>,
    /// Dropped after `jobs`, so that the thread finds the queue closed.
    last_ring: LastRing,
    thread: world::Thread,
}

struct LastRing(Arc<Shared>);

impl Drop for LastRing {
    fn drop(&mut self) {
        self.0.bell.ring();
    }
}

#[derive(Default)]
struct Shared {
    pending: AtomicUsize,
    full: AtomicBool,
    bell: world::Bell,
}

impl<R: Successive + Send + 'static> Checkpointer<R> {
    /// Starts the thread.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub fn start(checkpoint: Arc<Checkpoint>) -> io::Result<Self> {
        let (jobs, queue) = mpsc::channel();
        let shared = Arc::new(Shared::default());
        let work = Work { checkpoint, shared: shared.clone(), unwritten: None, failed: false };
        let thread = world::Thread::start("checkpoint", work.run(queue))?;
        Ok(Self { jobs, last_ring: LastRing(shared.clone()), shared, thread })
    }

    /// Queues a job that writes rows and advances to `position`. The rows are encoded and dropped on the checkpoint
    /// thread. `done` also runs there, so it must be short; it receives the durable applied log ID. Jobs are written in
    /// order of submission. Rows that fail with a [transient](Error::is_transient) error are retried with the next job.
    pub fn submit(
        &self,
        rows: R,
        position: Position,
        done: impl FnOnce(Result<Option<LogId>, Error>) + Send + 'static,
    ) {
        self.submit_extent(rows, position, Extent::default(), done);
    }

    /// Like [`Self::submit`], with a known size.
    pub(crate) fn submit_extent(
        &self,
        rows: R,
        position: Position,
        extent: Extent,
        done: impl FnOnce(Result<Option<LogId>, Error>) + Send + 'static,
    ) {
        self.shared.pending.fetch_add(1, Ordering::AcqRel);
        let job = Job { rows, position, extent, done: Box::new(done) };
        if let Err(mpsc::SendError(job)) = self.jobs.send(job) {
            self.shared.pending.fetch_sub(1, Ordering::AcqRel);
            (job.done)(Err(Error::Stopped));
        }
        self.shared.bell.ring();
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
        drop((self.jobs, self.last_ring));
        self.thread.join();
    }
}

/// The state that the checkpoint thread owns.
struct Work<R> {
    checkpoint: Arc<Checkpoint>,
    shared: Arc<Shared>,
    /// Rows that failed with a transient error, and their position.
    unwritten: Option<(R, Position)>,
    failed: bool,
}

impl<R: Successive> Work<R> {
    async fn run(mut self, queue: mpsc::Receiver<Job<R>>) {
        // On a busy machine, slow down the checkpoint instead of the requests.
        priority::give_way();
        let mut in_order = self.keep_order();
        loop {
            match queue.try_recv() {
                Ok(job) => {
                    world::disk_time().await;
                    self.write(job);
                }
                Err(TryRecvError::Empty) => {
                    if self.shared.bell.wait((!in_order).then_some(FULL_RETRY)).await {
                        continue;
                    }
                }
                Err(TryRecvError::Disconnected) => return,
            }
            in_order = self.failed || self.keep_order();
        }
    }

    fn write(&mut self, Job { rows, position, extent, done }: Job<R>) {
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
        self.say(full);
        let passes = result.as_ref().is_err_and(Error::passes);
        // Rows that an installed snapshot has superseded are not a failure, because it contains their effects.
        self.failed |= matches!(&result, Err(e) if !passes && !matches!(e, Error::Backwards { .. }));
        self.shared.pending.fetch_sub(1, Ordering::AcqRel);
        done(result.map(|()| position.applied));
        if passes {
            self.unwritten = Some((rows, position));
        } else {
            Box::new(rows).discard(&mut priority::rest);
        }
    }

    /// Shrinks the file if worthwhile, and reserves space for the next write. Returns `false` if space was lacking.
    fn keep_order(&mut self) -> bool {
        let shrunk = match self.checkpoint.shrink() {
            Ok(_) | Err(Error::Backwards { .. }) => true,
            Err(e) if e.passes() => false,
            Err(e) => {
                tracing::error!(error = %e, "cannot rewrite the checkpoint into a smaller file");
                self.failed = true;
                return true;
            }
        };
        let room = self.checkpoint.hold_reserve();
        self.say(!room || self.unwritten.is_some());
        room && shrunk
    }

    fn say(&self, full: bool) {
        match (self.shared.full.swap(full, Ordering::AcqRel), full) {
            (false, true) => tracing::warn!(
                "not enough disk space for checkpoints; only writes that free space are accepted"
            ),
            (true, false) => tracing::info!("there is enough disk space for checkpoints again"),
            _ => {}
        }
    }
}
