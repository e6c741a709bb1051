//! Buffers log lines until they are written to standard error.
//!
//! Standard error may be a pipe that is never read, and a write to a full pipe blocks forever. Threads therefore only
//! append here, and one thread writes. Lines that do not fit are dropped, and their count is logged when there is space
//! again.

use std::io::Write;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The capacity, enough for the first minutes of an incident. The writer may hold the same amount again.
const CAPACITY_BYTES: usize = 256 * 1024;

/// A bounded buffer of log lines between all threads and one writer.
pub struct LogBuffer {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    lines: Vec<u8>,
    /// The writer has taken a batch and has not finished writing it.
    writing: bool,
    /// The number of lines that did not fit. `unreported` counts those that have not been logged as dropped yet.
    dropped: u64,
    unreported: u64,
}

impl LogBuffer {
    pub const fn new() -> Self {
        let state = State { lines: Vec::new(), writing: false, dropped: 0, unreported: 0 };
        Self { state: Mutex::new(state), changed: Condvar::new() }
    }

    /// Appends one complete line, or drops it if the buffer is full. Never waits for the writer.
    pub fn put(&self, line: &[u8]) {
        let mut state = self.lock();
        if state.lines.len() + line.len() > CAPACITY_BYTES {
            state.dropped += 1;
            state.unreported += 1;
        } else {
            state.lines.extend_from_slice(line);
            self.changed.notify_all();
        }
    }

    /// The number of lines that did not fit.
    pub fn dropped(&self) -> u64 {
        self.lock().dropped
    }

    /// Waits until everything is written or the timeout expires.
    pub fn flush(&self, timeout: Duration) {
        let end = Instant::now() + timeout;
        let mut state = self.lock();
        while state.writing || !state.lines.is_empty() {
            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return;
            }
            state = self.changed.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// Writes lines forever. The callback logs how many lines were dropped after the current batch.
    pub fn write_to(&self, mut out: impl Write, report_dropped: impl Fn(u64)) {
        let mut batch = Vec::new();
        loop {
            let unreported = {
                let mut state = self.lock();
                state.writing = false;
                self.changed.notify_all();
                while state.lines.is_empty() {
                    state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
                }
                state.writing = true;
                std::mem::swap(&mut state.lines, &mut batch);
                std::mem::take(&mut state.unreported)
            };

            if unreported > 0 {
                report_dropped(unreported);
            }
            // A closed standard error is no reason to stop the node.
            let _ = out.write_all(&batch);
            batch.clear();
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

    use super::*;

    /// A pipe whose writes block until the reader receives them.
    struct Pipe(SyncSender<Vec<u8>>);

    impl Write for Pipe {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.send(bytes.to_vec()).map_err(|_| std::io::ErrorKind::BrokenPipe)?;
            Ok(bytes.len())
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    fn start() -> (&'static LogBuffer, Receiver<Vec<u8>>) {
        let lines = &*Box::leak(Box::new(LogBuffer::new()));
        let (pipe, reader) = sync_channel(0);
        let report_dropped = |unreported| lines.put(format!("{unreported} are missing\n").as_bytes());
        std::thread::spawn(move || lines.write_to(Pipe(pipe), report_dropped));
        (lines, reader)
    }

    #[test]
    fn logging_never_blocks_and_dropped_lines_are_reported() {
        let (lines, reader) = start();
        let line = [&[b'x'; 1023][..], b"\n"].concat();
        // Block the writer in the pipe first. If it took a batch during the flood, its report would not come last.
        lines.put(&line);
        while !lines.lock().writing {
            std::thread::yield_now();
        }
        let count = 3 * CAPACITY_BYTES / line.len();
        (1..count).for_each(|_| lines.put(&line));
        let missing = lines.dropped();
        assert!((1..count as u64).contains(&missing), "{missing} of {count}");
        lines.flush(Duration::from_millis(1));
        let mut read = String::new();
        while !read.ends_with("missing\n") {
            read += &String::from_utf8(reader.recv().unwrap()).unwrap();
        }
        assert_eq!(read.lines().count() as u64, count as u64 - missing + 1);
        assert!(read.ends_with(&format!("\n{missing} are missing\n")), "{missing}");
    }

    #[test]
    fn flush_waits_for_the_last_line() {
        let (lines, reader) = start();
        let reading = std::thread::spawn(move || reader.recv().unwrap());
        lines.put(b"stopped\n");
        lines.flush(Duration::from_mins(1));
        assert!(lines.lock().lines.is_empty());
        assert_eq!(reading.join().unwrap(), b"stopped\n");
    }
}
