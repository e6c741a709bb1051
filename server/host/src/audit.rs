//! The audit log, which has one JSON line for each denied request and each administrative action.
//!
//! One thread appends to the file and reopens it for every batch, so rotation only needs to rename it. Without a file,
//! the lines go to the node's log. Callers never block: dropped lines are counted, and the next line reports the count.

mod throttle;

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use coracle_api::Instant;
use coracle_api::auth::is_misplaced;
use serde::Serialize;

use throttle::{DenialThrottle, FoldedDenials, ThrottleDecision};
pub use throttle::{LINES_PER_SOURCE, MAX_SOURCES};

/// Maximum number of lines queued for the writer thread.
const MAX_QUEUED_LINES: usize = 4_096;
const MAX_TEXT_CHARS: usize = 1_000;

/// The fields of one audit line.
#[derive(Debug, Serialize)]
pub struct AuditEntry<'a> {
    pub time: Instant,
    pub who: &'a str,
    pub from: Option<IpAddr>,
    /// The method and its target.
    pub what: &'a str,
    /// Further parameters of the request, or the reason why it was denied.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub detail: &'a str,
    /// `done`, an error code, or `unknown` if the caller disconnected.
    pub outcome: &'a str,
    pub revision: u64,
}

#[derive(Serialize)]
struct AuditLine<'a> {
    #[serde(flatten)]
    entry: &'a AuditEntry<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    count: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    left_out: Option<u64>,
}

enum AuditJob {
    Write(String),
    Flush(SyncSender<()>),
}

/// A node's audit log. It writes to the node's log until [`Self::write_to`] gives it a file.
#[derive(Default)]
pub struct AuditLog {
    file: OnceLock<AuditFile>,
    shares: Mutex<DenialThrottle>,
    dropped: AtomicU64,
    reported_dropped: AtomicU64,
}

/// An audit file and the thread that writes it.
pub struct AuditFile {
    jobs: SyncSender<AuditJob>,
    failed: Arc<AtomicU64>,
}

impl AuditFile {
    /// Creates the file if necessary, and starts its writer thread.
    ///
    /// # Errors
    /// The file cannot be opened for appending, or the thread cannot be started.
    pub fn open(path: &Path) -> io::Result<Self> {
        append(path, "")?;
        let (jobs, queue) = sync_channel(MAX_QUEUED_LINES);
        let path = path.to_owned();
        let failed = Arc::<AtomicU64>::default();
        let counted = failed.clone();
        std::thread::Builder::new()
            .name("audit".into())
            .spawn(move || run_writer(&path, &queue, &counted))?;
        Ok(Self { jobs, failed })
    }
}

impl AuditLog {
    /// Sends all further lines to `file`. Only the first call has an effect.
    pub fn write_to(&self, file: AuditFile) {
        self.file.get_or_init(|| file);
    }

    /// Record a rejected request. If this returns true, call [`Self::write_counts`] in a second.
    #[must_use]
    pub fn record_denial(&self, entry: &AuditEntry<'_>) -> bool {
        let mut shares = self.shares();
        let folded = shares.advance(entry.time);
        let verdict = shares.add(entry);
        drop(shares);
        self.write_folded(&folded);
        match verdict {
            ThrottleDecision::Write => self.record_action(entry),
            ThrottleDecision::Fold { is_first } => return is_first,
            ThrottleDecision::Discard => drop(self.dropped.fetch_add(1, Relaxed)),
        }
        false
    }

    /// Write the counts of the rejections that were folded before the second of `now`.
    pub fn write_counts(&self, now: Instant) {
        let folded = self.shares().advance(now);
        self.write_folded(&folded);
    }

    fn write_folded(&self, folded: &[FoldedDenials]) {
        for it in folded {
            self.write(&it.entry(), Some(it.count));
        }
    }

    fn shares(&self) -> MutexGuard<'_, DenialThrottle> {
        self.shares.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records an administrative action. It is never folded into a count.
    pub fn record_action(&self, entry: &AuditEntry<'_>) {
        self.write(entry, None);
    }

    fn write(&self, entry: &AuditEntry<'_>, count: Option<u64>) {
        let entry = &AuditEntry { who: &truncate(entry.who), what: &truncate(entry.what), ..*entry };
        let all = self.dropped();
        let unreported = all.saturating_sub(self.reported_dropped.fetch_max(all, Relaxed));

        let line = escape_controls(
            &serde_json::to_string(&AuditLine {
                entry,
                count,
                left_out: (unreported > 0).then_some(unreported),
            })
            .unwrap_or_default(),
        );
        let line = mask_tokens(&line);

        match self.file.get() {
            None => tracing::info!(target: "audit", "{line}"),
            Some(file) if file.jobs.try_send(AuditJob::Write(line + "\n")).is_ok() => {}
            Some(_) => {
                self.reported_dropped.fetch_sub(unreported, Relaxed);
                self.dropped.fetch_add(count.unwrap_or(1), Relaxed);
            }
        }
    }

    /// The number of lines that were dropped or failed to be written.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Relaxed) + self.file.get().map_or(0, |file| file.failed.load(Relaxed))
    }

    /// Waits until all lines so far are written, for at most 300 ms in case the disk is stalled.
    pub fn flush(&self) {
        let folded = self.shares().take_folded();
        self.write_folded(&folded);
        let (confirm, confirmed) = sync_channel(1);
        if self.file.get().is_some_and(|file| file.jobs.try_send(AuditJob::Flush(confirm)).is_ok()) {
            let _ = confirmed.recv_timeout(Duration::from_millis(300));
        }
    }
}

/// Truncates client-supplied text to 1,000 characters.
#[must_use]
pub fn truncate(text: &str) -> String {
    text.char_indices()
        .nth(MAX_TEXT_CHARS)
        .map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}

/// Masks access tokens, because a client may have typed one in place of a name.
#[must_use]
pub fn mask_tokens(line: &str) -> String {
    let is_within = |it: char| it.is_ascii_alphanumeric() || matches!(it, '-' | '_');
    let masked = |piece: &str| {
        let word = piece.trim_end_matches(|it| !is_within(it));
        if is_misplaced(word) { piece.replacen(word, "cor_…", 1) } else { piece.to_owned() }
    };
    line.split_inclusive(|it| !is_within(it)).map(masked).collect()
}

/// Escapes the control and bidirectional characters that JSON allows but terminals and viewers interpret.
fn escape_controls(json: &str) -> String {
    use std::fmt::Write as _;
    json.chars().fold(String::with_capacity(json.len() + 1), |mut out, it| {
        if it.is_control() || matches!(it, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}') {
            let _ = write!(out, "\\u{:04x}", u32::from(it));
        } else {
            out.push(it);
        }
        out
    })
}

fn run_writer(path: &Path, queue: &Receiver<AuditJob>, left_out: &AtomicU64) {
    let mut has_failed = false;
    while let Ok(first) = queue.recv() {
        let mut lines = Vec::new();
        let mut waiting = Vec::new();
        for job in std::iter::once(first).chain(queue.try_iter().take(MAX_QUEUED_LINES)) {
            match job {
                AuditJob::Write(line) => lines.push(line),
                AuditJob::Flush(confirm) => waiting.push(confirm),
            }
        }

        let written = append(path, &lines.concat());
        if let Err(error) = &written {
            left_out.fetch_add(lines.len() as u64, Relaxed);
            if !has_failed {
                tracing::error!(%error, path = %path.display(), "cannot write the audit log");
            }
        }
        has_failed = written.is_err();

        for confirm in waiting {
            let _ = confirm.try_send(());
        }
    }
}

fn append(path: &Path, lines: &str) -> io::Result<()> {
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)?.write_all(lines.as_bytes())
}
