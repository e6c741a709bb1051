//! The follower's event record, with one line per event in order of arrival.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};
use coracle_client::api::EventInfo;

/// The line that marks the watch as established.
pub const SYNCED: &str = "synced";

/// One event of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordedEvent {
    pub revision: u64,
    /// The zero-based position of the event within its revision.
    pub place: usize,
    pub op: String,
    /// Changes of the key since it was created; 0 after a delete.
    pub version: u64,
    pub bytes: usize,
    /// The key, escaped.
    pub key: String,
}

impl RecordedEvent {
    pub fn new(revision: u64, place: usize, event: &EventInfo) -> Self {
        let key = event.key.as_ref().map_or_default(|key| key.as_bytes().escape_ascii().to_string());
        let bytes = event.value.as_ref().map_or(0, |value| value.bytes.len());
        Self { revision, place, op: event.op.clone(), version: event.version, bytes, key }
    }

    pub fn line(&self) -> String {
        let RecordedEvent { revision, place, op, version, bytes, key } = self;
        let mut line = format!("{revision} {place} {op} {version} {bytes} {key}");
        line.push('\n');
        line
    }

    fn parse(line: &str) -> Option<Self> {
        let mut words = line.splitn(6, ' ');
        let mut next = || words.next();
        Some(Self {
            revision: next()?.parse().ok()?,
            place: next()?.parse().ok()?,
            op: next()?.to_owned(),
            version: next()?.parse().ok()?,
            bytes: next()?.parse().ok()?,
            key: next()?.to_owned(),
        })
    }
}

/// Whether the follower's watch is established.
pub fn is_synced(log: &Path) -> bool {
    fs::read_to_string(log).is_ok_and(|text| text.lines().any(|line| line == SYNCED))
}

/// Reads all recorded events. Fails if the follower ever had to start over.
pub fn read(log: &Path) -> Result<Vec<RecordedEvent>> {
    let text = fs::read_to_string(log).with_context(|| format!("cannot read {}", log.display()))?;
    let mut seen = Vec::new();
    let mut strange = String::new();
    for line in text.lines().filter(|line| *line != SYNCED && !line.starts_with('#')) {
        match RecordedEvent::parse(line) {
            Some(event) => seen.push(event),
            None => writeln!(strange, "{line}")?,
        }
    }
    if !strange.is_empty() {
        bail!("the follower lost changes:\n{strange}");
    }
    Ok(seen)
}
