//! The checkpoint thread: takes deltas, encodes and writes them, reports what is durable, and keeps the room in order.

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

/// How long to wait before looking again whether a disk has room.
const FULL_RETRY: Duration = Duration::from_secs(1);

/// Rows that can take in those before them.
pub trait Successive: RowSource + Sized {
    /// Both as one: `earlier` holds where these say nothing.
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

/// Handle of the checkpoint thread. Submitting never blocks. Rows that find the disk full are written together with the
/// next, which may be less: what was put and deleted meanwhile needs no room. After any other failure the thread writes
/// nothing more, because the rows that failed would be missing below later ones.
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
    /// Start the thread.
    ///
    /// # Errors
    /// If the system gives no thread.
    pub fn start(checkpoint: Arc<Checkpoint>) -> io::Result<Self> {
        let (jobs, queue) = mpsc::channel();
        let shared = Arc::new(Shared::default());
        let work = Work { checkpoint, shared: shared.clone(), unwritten: None, failed: false };
        let thread = world::Thread::start("checkpoint", work.run(queue))?;
        Ok(Self { jobs, last_ring: LastRing(shared.clone()), shared, thread })
    }

    /// Write rows (they are made, and let go, on the checkpoint thread) and move to `position`. `done` runs on that
    /// thread too, must be short, and hears the durable applied log id. Jobs are written in the order of submission. What
    /// failed with an error that [passes](Error::passes) is tried again with the next job.
    pub fn submit(
        &self,
        rows: R,
        position: Position,
        done: impl FnOnce(Result<Option<LogId>, Error>) + Send + 'static,
    ) {
        self.submit_extent(rows, position, Extent::default(), done);
    }

    /// As [`Self::submit`], of what is known to have this extent.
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

    /// Jobs submitted and not yet reported. Take the next delta when this is zero: what changes meanwhile is
    /// written once instead of twice.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.shared.pending.load(Ordering::Acquire)
    }

    /// The last write found the disk full, or there is no room to be kept back for the next.
    #[must_use]
    pub fn disk_full(&self) -> bool {
        self.shared.full.load(Ordering::Acquire)
    }

    /// Write what has been submitted and end the thread. Blocks.
    pub fn stop(mut self) {
        drop((self.jobs, self.last_ring));
        self.thread.join();
    }
}

/// What the thread has.
struct Work<R> {
    checkpoint: Arc<Checkpoint>,
    shared: Arc<Shared>,
    /// Rows that found no room, and where they stand.
    unwritten: Option<(R, Position)>,
    failed: bool,
}

impl<R: Successive> Work<R> {
    async fn run(mut self, queue: mpsc::Receiver<Job<R>>) {
        // On a busy machine a checkpoint takes longer, instead of everybody else.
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
            // A snapshot was installed since, and has them.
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
        // Rows outdated by an installed snapshot are no failure: their effects are in it.
        self.failed |= matches!(&result, Err(e) if !passes && !matches!(e, Error::Backwards { .. }));
        self.shared.pending.fetch_sub(1, Ordering::AcqRel);
        done(result.map(|()| position.applied));
        if passes {
            self.unwritten = Some((rows, position));
        } else {
            Box::new(rows).discard(&mut priority::rest);
        }
    }

    /// Give back what the file does not need, and keep room back for the next write. False if there is none.
    fn keep_order(&mut self) -> bool {
        let shrunk = match self.checkpoint.shrink() {
            Ok(_) | Err(Error::Backwards { .. }) => true,
            Err(e) if e.passes() => false,
            Err(e) => {
                tracing::error!(error = %e, "the checkpoint could not be copied");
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
            (false, true) => tracing::warn!("no room for checkpoints: only what frees something is taken"),
            (true, false) => tracing::info!("there is room for checkpoints again"),
            _ => {}
        }
    }
}
