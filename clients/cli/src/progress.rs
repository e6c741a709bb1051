//! Reports the progress of long operations on standard error: as a bar on a terminal, and as plain lines otherwise.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};

const PLAIN_EVERY: Duration = Duration::from_secs(2);

/// The progress of an operation on a known number of items.
pub struct Progress {
    verb: &'static str,
    bar: Option<ProgressBar>,
    total: u64,
    done: u64,
    bytes: u64,
    next_line: Instant,
}

impl Progress {
    pub fn new(verb: &'static str, total: u64) -> Self {
        let bar = std::io::stderr().is_terminal().then(|| {
            let style =
                ProgressStyle::with_template("{prefix} [{bar:30}] {pos}/{len} {msg} {per_sec} eta {eta}");
            let bar = ProgressBar::new(total).with_prefix(verb);
            style.map_or(bar.clone(), |style| bar.with_style(style.progress_chars("=> ")))
        });
        Self { verb, bar, total, done: 0, bytes: 0, next_line: Instant::now() + PLAIN_EVERY }
    }

    /// Records one finished item of `bytes` bytes.
    pub fn step(&mut self, bytes: u64) {
        self.done += 1;
        self.bytes += bytes;
        if let Some(bar) = &self.bar {
            bar.set_position(self.done);
            bar.set_message(size(self.bytes));
        } else if Instant::now() >= self.next_line {
            self.next_line = Instant::now() + PLAIN_EVERY;
            self.line();
        }
    }

    pub fn finish(self) {
        match &self.bar {
            Some(bar) => bar.finish(),
            None => self.line(),
        }
    }

    fn line(&self) {
        say!("{} {}/{} {}", self.verb, self.done, self.total, size(self.bytes));
    }
}

/// The progress of a download whose total size is only an estimate. It prints nothing if the download is quick.
pub struct Transfer {
    verb: &'static str,
    bar: Option<ProgressBar>,
    total: u64,
    next_line: Instant,
}

impl Transfer {
    pub fn new(verb: &'static str, total: u64) -> Self {
        let bar = std::io::stderr().is_terminal().then(|| {
            let template = "{prefix} [{bar:30}] {bytes}/{total_bytes} {bytes_per_sec} eta {eta}";
            let style = ProgressStyle::with_template(template);
            let bar = ProgressBar::new(total).with_prefix(verb);
            style.map_or(bar.clone(), |style| bar.with_style(style.progress_chars("=> ")))
        });
        Self { verb, bar, total, next_line: Instant::now() + PLAIN_EVERY }
    }

    /// Records the total number of bytes received so far.
    pub fn reach(&mut self, bytes: u64) {
        if let Some(bar) = &self.bar {
            bar.set_position(bytes.min(self.total));
        } else if Instant::now() >= self.next_line {
            self.next_line = Instant::now() + PLAIN_EVERY;
            say!("{} {} of about {}", self.verb, size(bytes), size(self.total.max(bytes)));
        }
    }
}

pub fn size(bytes: u64) -> String {
    indicatif::HumanBytes(bytes).to_string()
}
