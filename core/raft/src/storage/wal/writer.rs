//! The log's writer thread. It takes the pending batch, writes and syncs it, notifies the waiters, and then recycles
//! segments and updates the high-water mark.
//!
//! A batch is one contiguous buffer, so one positioned write per segment is enough. That write also fills the space
//! ahead of the records with zeros if it has never been written, because a sync that has to convert preallocated
//! blocks to written ones costs a journal commit.

mod space;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use coracle_store::InjectedBug;
use tokio::time::Instant;

use self::space::PURGE_RESERVE;
use super::high_water::{HighWaterFile, HighWaterMark};
use super::queue::{self, WalBatch, WalShared, WriterActivity as Doing};
use super::record::{self, RecordEffect};
use super::segment::{HEADER, Segment, SegmentEnd, SegmentHeader, SpareSegment};
use super::slow_fsync::SlowFsyncThrottle;
use super::{LogSummary, Options, recovery};
use crate::runtime;
use crate::runtime::files::{self, FileSystem};

pub static ZEROS: [u8; 64 * 1024] = [0; 64 * 1024];

/// The state that the writer thread owns.
pub struct WalWriter {
    pub shared: Arc<WalShared>,
    pub files: Arc<dyn FileSystem>,
    pub dir: PathBuf,
    pub options: Options,
    pub high_water: HighWaterFile,
    pub spares: Vec<SpareSegment>,
    /// The segment being written.
    segment: Arc<Segment>,
    /// Where the next record goes, and the last link of the chain.
    end: SegmentEnd,
    /// Everything before this offset is durable.
    synced: u32,
    /// Everything before this offset has been written at least once.
    filled: u32,
    /// The log as written.
    stamp: LogSummary,
    /// Records written and not yet in the index: effect, offset, end.
    unindexed: Vec<(RecordEffect, u32, u32)>,
    marked: Instant,
    tried_spare: Option<Instant>,
    slow: SlowFsyncThrottle,
}

/// Splits the recovered log into the shared state and the writer thread's state.
pub fn prepare(found: recovery::OpenedLog) -> (Arc<WalShared>, WalWriter) {
    let recovery::OpenedLog {
        files,
        dir,
        options,
        high_water,
        spares,
        segment,
        end,
        stamp,
        first,
        tail,
        index,
    } = found;

    let shared = Arc::new(WalShared::new(stamp, first, tail, index));
    let writer = WalWriter {
        shared: shared.clone(),
        files,
        dir,
        options,
        high_water,
        spares,
        segment,
        end,
        synced: end.offset,
        filled: end.offset,
        stamp,
        unindexed: Vec::new(),
        marked: Instant::now(),
        tried_spare: None,
        slow: SlowFsyncThrottle::default(),
    };
    (shared, writer)
}

enum WriterStep {
    Batch(u64),
    Tick,
    Close,
}

impl WalWriter {
    /// Runs until the log is closed or fails.
    pub async fn run(mut self) {
        let on_panic = FailOnPanic(self.shared.clone());
        let mut batch = WalBatch::default();
        if let Err(e) = self.work(&mut batch).await {
            let reason = e.to_string();
            tracing::error!(reason, dir = %self.dir.display(), "the log has stopped");
            self.shared.fail(&reason);
            let mut waiters = std::mem::take(&mut batch.waiters);
            waiters.append(&mut self.shared.lock().pending.waiters);
            for waiter in waiters {
                waiter.done(Err(queue::stopped(&reason)));
            }
        }
        drop(on_panic);
    }

    async fn work(&mut self, batch: &mut WalBatch) -> io::Result<()> {
        self.keep_spare()?;
        loop {
            self.shared.stats.set_busy(false);
            let step = self.next(batch).await;
            self.shared.stats.set_busy(true);

            match step {
                WriterStep::Batch(number) => {
                    if InjectedBug::AckBeforeSync.is_on() {
                        batch.notify_durable();
                    }

                    let segment = self.segment.number;
                    self.write_batch(batch).await?;
                    self.shared.stats.appends.record_durable(number);
                    self.publish(number)?;
                    self.shared.stats.wrote(batch.records, batch.entries, batch.bytes.len() as u64);
                    batch.notify_durable();

                    self.recycle()?;
                    // Only the mark can show that the newest segment is missing.
                    self.raise_high_water(batch.vote || self.segment.number != segment)?;
                    self.keep_spare()?;
                    batch.clear();
                }
                WriterStep::Tick => {
                    self.raise_high_water(false)?;
                    self.keep_spare()?;
                }
                WriterStep::Close => return self.raise_high_water(true),
            }
        }
    }

    /// Waits for the next batch, tick or close request.
    async fn next(&self, batch: &mut WalBatch) -> WriterStep {
        let mut ticked = false;
        loop {
            let due = {
                let mut state = self.shared.lock();
                state.writer = Doing::Busy;
                let ready = state.pending.records > 0 || state.closing || ticked;
                if ready && let Some(number) = state.take(batch) {
                    return WriterStep::Batch(number);
                }
                if state.closing || ticked {
                    return if state.closing { WriterStep::Close } else { WriterStep::Tick };
                }

                let due = state.committed_changed
                    || self.shared.is_full()
                    || self.spares.len() > self.spares_max().max(1)
                    || *self.high_water.mark() != self.current_mark();
                state.writer = if due { Doing::TimedWait } else { Doing::Asleep };
                due
            };
            ticked = !self.shared.wake.wait(due.then_some(self.options.tick)).await;
        }
    }

    /// Seals and writes the records, starts new segments as needed, and syncs. A record that is larger than a segment
    /// gets its own segment, which grows to fit it.
    async fn write_batch(&mut self, batch: &mut WalBatch) -> io::Result<()> {
        if let Some(last) = batch.lowered {
            while let Err(e) = self.high_water.lower(last) {
                if !files::is_full(&e) {
                    return Err(e);
                }
                self.wait_for_space(&e).await?;
            }
        }

        let bytes = &mut batch.bytes[..];
        let mut written = 0;
        let mut sealed = 0;
        while sealed < bytes.len() {
            let size = record::claimed_size(&bytes[sealed..]);
            let offset = self.end.offset + length(sealed - written);
            let fits =
                u64::from(offset) + (size + PURGE_RESERVE) as u64 <= u64::from(self.options.segment_bytes);
            if !fits && offset > HEADER {
                self.write(&bytes[written..sealed]).await?;
                written = sealed;
                self.sync().await?;
                self.rotate(&bytes[sealed..]).await?;
                continue;
            }

            self.seal(&mut bytes[sealed..sealed + size], offset)?;
            sealed += size;
        }

        self.write(&bytes[written..sealed]).await?;
        if batch.sync { self.sync().await } else { Ok(()) }
    }

    /// Writes at the end of the segment, followed by zeros if the space ahead has never been written. Waits while the
    /// disk is full.
    async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        if bytes.is_empty() {
            return Ok(());
        }

        let end = self.end.offset + length(bytes.len());
        let mut filled = self.filled;
        if end > filled {
            filled =
                end.next_multiple_of(self.options.fill_bytes.max(1)).min(self.options.segment_bytes).max(end);
        }

        let mut parts = vec![bytes];
        let mut ahead = if end > self.filled { (filled - end) as usize } else { 0 };
        while ahead > 0 {
            let part = &ZEROS[..ahead.min(ZEROS.len())];
            parts.push(part);
            ahead -= part.len();
        }

        while let Err(e) = self.segment.file.write_at(&parts, u64::from(self.end.offset)) {
            if !files::is_full(&e) {
                return Err(self.failure("write", &e));
            }
            self.wait_for_space(&e).await?;
        }

        self.end.offset = end;
        self.filled = filled;
        Ok(())
    }

    async fn sync(&mut self) -> io::Result<()> {
        let began = Instant::now();
        runtime::simulated_disk_delay().await;
        if let Err(e) = self.segment.file.sync()
            && !InjectedBug::FailedSyncForgotten.is_on()
        {
            return Err(self.failure("sync", &e));
        }
        let took = began.elapsed();
        self.shared.stats.synced(took);
        if let Some(others) = self.slow.is_due(began, took) {
            tracing::warn!(
                seconds = took.as_secs_f64(), others, dir = %self.dir.display(),
                "an fsync of the log was slow, which delays writes: put the data directory on a dedicated disk"
            );
        }
        self.synced = self.end.offset;
        Ok(())
    }

    /// Switches to a new segment. Everything in the old one must be durable. `unwritten` holds the rest of the batch.
    async fn rotate(&mut self, unwritten: &[u8]) -> io::Result<()> {
        self.update_index()?;
        let spare = self.take_spare(unwritten).await?;
        let filled = spare.filled;

        let header = SegmentHeader {
            number: self.segment.number + 1,
            identity: self.options.identity,
            previous: Some(self.end),
            stamp: self.stamp,
            length: self.options.segment_bytes,
            directory_id: self.options.directory_id,
        };
        let header_crc = loop {
            match spare.prepare(&header) {
                Ok(crc) => break crc,
                Err(e) if files::is_full(&e) => self.wait_for_space(&e).await?,
                Err(e) => return Err(self.failure("begin a segment after", &e)),
            }
        };

        let segment = Segment::begin(&*self.files, &self.dir, spare, header.number, header_crc);
        let segment = Arc::new(segment.map_err(|e| self.failure("begin a segment after", &e))?);

        self.end = SegmentEnd { offset: HEADER, crc: segment.header_crc };
        self.synced = HEADER;
        self.filled = filled.max(HEADER);
        self.shared.lock().index.push(segment.clone(), HEADER);
        self.segment = segment;
        self.shared.stats.began_segment();
        Ok(())
    }

    /// Links a record that will be written at `offset` into the chain, and notes its effect.
    fn seal(&mut self, record: &mut [u8], offset: u32) -> io::Result<()> {
        self.end.crc = record::seal(record, self.segment.seed, self.synced, self.end.crc);
        let (kind, body) = record::contents(record);
        let change = RecordEffect::decode(kind, body)?;
        change.apply(&mut self.stamp);
        self.unindexed.push((change, offset, offset + length(record.len())));
        Ok(())
    }

    /// Adds the offsets of the written records to the index.
    fn update_index(&mut self) -> io::Result<()> {
        let mut state = self.shared.lock();
        for (change, offset, end) in self.unindexed.drain(..) {
            if !state.index.apply(&change, offset, end) {
                return Err(io::Error::other(format!("an entry out of order was queued: {change:?}")));
            }
        }
        Ok(())
    }

    fn publish(&mut self, number: u64) -> io::Result<()> {
        self.update_index()?;
        self.shared.lock().tail.trim(number);
        Ok(())
    }

    fn current_mark(&self) -> HighWaterMark {
        HighWaterMark { vote: self.stamp.vote, last: self.stamp.last }
    }

    /// Raises the high-water mark if `now` is set or the interval has passed.
    fn raise_high_water(&mut self, now: bool) -> io::Result<()> {
        let mark = self.current_mark();
        if *self.high_water.mark() == mark
            || !(now || self.marked.elapsed() >= self.options.high_water_interval)
        {
            return Ok(());
        }
        self.marked = Instant::now();
        match self.high_water.write(mark) {
            // The mark may lag, so retry later.
            Err(e) if files::is_full(&e) => Ok(()),
            other => {
                other.map_err(|e| io::Error::new(e.kind(), format!("cannot write the high-water file: {e}")))
            }
        }
    }

    fn failure(&self, what: &str, e: &io::Error) -> io::Error {
        io::Error::new(e.kind(), format!("cannot {what} {}: {e}", self.segment.path.display()))
    }
}

/// Converts a size within a segment to `u32`. It fits, because segments are smaller than 4 GiB.
pub fn length(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("a segment is below 4 GiB")
}

/// Fails the log and its waiters if the writer thread panics, so that they do not wait forever.
struct FailOnPanic(Arc<WalShared>);

impl Drop for FailOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let reason = "the writer thread panicked";
            self.0.fail(reason);
            for waiter in std::mem::take(&mut self.0.lock().pending.waiters) {
                waiter.done(Err(queue::stopped(reason)));
            }
        }
    }
}
