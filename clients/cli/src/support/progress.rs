//! Reports the progress of long operations on standard error: as a bar on a terminal, and as plain lines otherwise.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};

const PLAIN_LINE_INTERVAL: Duration = Duration::from_secs(2);

/// The progress of an operation on a known number of items.
pub struct ItemProgress {
    verb: &'static str,
    bar: Option<ProgressBar>,
    total: u64,
    done: u64,
    bytes: u64,
    next_line: Instant,
}

impl ItemProgress {
    pub fn new(verb: &'static str, total: u64) -> Self {
        let bar = std::io::stderr().is_terminal().then(|| {
            let style =
                ProgressStyle::with_template("{prefix} [{bar:30}] {pos}/{len} {msg} {per_sec} eta {eta}");
            let bar = ProgressBar::new(total).with_prefix(verb);
            style.map_or(bar.clone(), |style| bar.with_style(style.progress_chars("=> ")))
        });
        Self { verb, bar, total, done: 0, bytes: 0, next_line: Instant::now() + PLAIN_LINE_INTERVAL }
    }

    /// Records one finished item of `bytes` bytes.
    pub fn step(&mut self, bytes: u64) {
        self.done += 1;
        self.bytes += bytes;
        if let Some(bar) = &self.bar {
            bar.set_position(self.done);
            bar.set_message(human_bytes(self.bytes));
        } else if Instant::now() >= self.next_line {
            self.next_line = Instant::now() + PLAIN_LINE_INTERVAL;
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
        report!("{} {}/{} {}", self.verb, self.done, self.total, human_bytes(self.bytes));
    }
}

/// The progress of a download whose total size is only an estimate. It prints nothing if the download is quick.
pub struct DownloadProgress {
    verb: &'static str,
    bar: Option<ProgressBar>,
    total: u64,
    next_line: Instant,
}

impl DownloadProgress {
    pub fn new(verb: &'static str, total: u64) -> Self {
        let bar = std::io::stderr().is_terminal().then(|| {
            let template = "{prefix} [{bar:30}] {bytes}/{total_bytes} {bytes_per_sec} eta {eta}";
            let style = ProgressStyle::with_template(template);
            let bar = ProgressBar::new(total).with_prefix(verb);
            style.map_or(bar.clone(), |style| bar.with_style(style.progress_chars("=> ")))
        });
        Self { verb, bar, total, next_line: Instant::now() + PLAIN_LINE_INTERVAL }
    }

    /// Records the total number of bytes received so far.
    pub fn set_position(&mut self, bytes: u64) {
        if let Some(bar) = &self.bar {
            bar.set_position(bytes.min(self.total));
        } else if Instant::now() >= self.next_line {
            self.next_line = Instant::now() + PLAIN_LINE_INTERVAL;
            report!("{} {} of about {}", self.verb, human_bytes(bytes), human_bytes(self.total.max(bytes)));
        }
    }
}

pub fn human_bytes(bytes: u64) -> String {
    indicatif::HumanBytes(bytes).to_string()
}
