//! Fair shares of the audit log for rejected requests, so that one client in a retry loop cannot hide the others.
//!
//! A source is a principal at one address. In each second, its first rejection always gets a line. Further ones get
//! lines up to [`LINES_PER_SOURCE`], while [`SHARED_LINES`] last. The rest is folded: counted, and written as one line
//! per distinct request when the second is over.

use std::collections::BTreeMap;
use std::net::IpAddr;

use coracle_api::Instant;

use super::{AuditEntry, truncate};

/// Rejections of one source that get a line of their own, per second.
pub const LINES_PER_SOURCE: u32 = 10;
/// Maximum number of sources per second. Rejections from further sources are dropped.
pub const MAX_SOURCES: usize = 200;
/// Lines per second for all sources together, in addition to the first line and the first count of each.
const SHARED_LINES: u32 = 100;
/// Distinct requests of one source that are counted separately, per second.
const MAX_COUNTS_PER_SOURCE: usize = 4;
/// The `what` of a count that includes different requests.
const VARIOUS: &str = "(various requests)";

/// What to do with a rejection.
pub enum ThrottleDecision {
    Write,
    /// `is_first`: nothing else was waiting to be written.
    Fold {
        is_first: bool,
    },
    Discard,
}

/// The rejections of the current second.
#[derive(Default)]
pub struct DenialThrottle {
    second: u64,
    shared_lines: u32,
    sources: BTreeMap<(String, Option<IpAddr>), DenialSource>,
    has_folded: bool,
}

#[derive(Default)]
struct DenialSource {
    lines: u32,
    folded: Vec<FoldedDenials>,
}

/// The first of `count` rejections.
pub struct FoldedDenials {
    time: Instant,
    who: String,
    from: Option<IpAddr>,
    what: String,
    detail: String,
    outcome: String,
    revision: u64,
    pub count: u64,
}

impl FoldedDenials {
    pub fn entry(&self) -> AuditEntry<'_> {
        let Self { time, who, from, what, detail, outcome, revision, .. } = self;
        AuditEntry { time: *time, who, from: *from, what, detail, outcome, revision: *revision }
    }
}

impl DenialThrottle {
    /// Starts a new second if `time` falls in one, and then returns the counts of the previous second.
    pub fn advance(&mut self, time: Instant) -> Vec<FoldedDenials> {
        let second = time.unix_ms() / 1000;
        // Requests of two threads may arrive out of order.
        if second == self.second || second + 1 == self.second {
            return Vec::new();
        }
        let folded = self.take_folded();
        *self = Self { second, ..Self::default() };
        folded
    }

    pub fn take_folded(&mut self) -> Vec<FoldedDenials> {
        self.has_folded = false;
        self.sources.values_mut().flat_map(|source| std::mem::take(&mut source.folded)).collect()
    }

    pub fn add(&mut self, entry: &AuditEntry<'_>) -> ThrottleDecision {
        let key = (truncate(entry.who), entry.from);
        if self.sources.len() >= MAX_SOURCES && !self.sources.contains_key(&key) {
            return ThrottleDecision::Discard;
        }

        let source = self.sources.entry(key).or_default();
        let has_spare = self.shared_lines < SHARED_LINES;
        if source.lines == 0 || (source.lines < LINES_PER_SOURCE && has_spare) {
            self.shared_lines += u32::from(source.lines > 0);
            source.lines += 1;
            return ThrottleDecision::Write;
        }

        let what = truncate(entry.what);
        let counts = source.folded.len();
        if let Some(same) = source.folded.iter_mut().find(|it| it.what == what && it.outcome == entry.outcome)
        {
            same.count += 1;
        } else if let Some(last) =
            source.folded.last_mut().filter(|_| counts == MAX_COUNTS_PER_SOURCE || !has_spare)
        {
            VARIOUS.clone_into(&mut last.what);
            last.detail = String::new();
            last.count += 1;
        } else {
            self.shared_lines += u32::from(counts > 0);
            let AuditEntry { time, who, from, detail, outcome, revision, .. } = *entry;
            let who = truncate(who);
            let detail = truncate(detail);
            let outcome = outcome.to_owned();
            source.folded.push(FoldedDenials { time, who, from, what, detail, outcome, revision, count: 1 });
        }
        ThrottleDecision::Fold { is_first: !std::mem::replace(&mut self.has_folded, true) }
    }
}
