//! Measures how long an entry spends in each stage on the leader. Only entries with a sampled trace are measured.

use std::sync::Arc;
use std::time::Duration;

use minicbor::{Decode, Encode};
use tokio::time::Instant;

use crate::shared::Shared;
use crate::traced::Stage;
use crate::wal::{Append, WalStats};

/// The durations of an entry's consecutive stages, in nanoseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Took {
    #[n(0)]
    line: u64,
    /// `None` if the followers formed a majority before the leader's own fsync finished, so the entry did not wait for
    /// it.
    #[n(1)]
    log: Option<u64>,
    #[n(2)]
    quorum: u64,
    #[n(3)]
    apply: u64,
}

impl Took {
    fn new(submitted: Instant, append: Append, applying: Instant, applied: Instant) -> Self {
        let nanos = |from: Instant, to: Instant| u64::try_from((to - from).as_nanos()).unwrap_or(u64::MAX);
        let durable = append.durable.filter(|durable| *durable <= applying);
        Self {
            line: nanos(submitted, append.taken),
            log: durable.map(|durable| nanos(append.taken, durable)),
            quorum: nanos(durable.unwrap_or(append.taken), applying),
            apply: nanos(applying, applied),
        }
    }

    pub fn parts(self) -> impl Iterator<Item = (Stage, Duration)> {
        let Self { line, log, quorum, apply } = self;
        [
            (Stage::Line, Some(line)),
            (Stage::Log, log),
            (Stage::Quorum, Some(quorum)),
            (Stage::Apply, Some(apply)),
        ]
        .into_iter()
        .filter_map(|(stage, nanos)| Some((stage, Duration::from_nanos(nanos?))))
    }
}

/// Measures one entry from the moment it is submitted.
pub struct Stopwatch {
    submitted: Instant,
    wal: Arc<WalStats>,
    shared: Arc<Shared>,
}

impl Stopwatch {
    pub fn start(wal: Arc<WalStats>, shared: Arc<Shared>) -> Self {
        Self { submitted: Instant::now(), wal, shared }
    }

    /// Called on the applying task when the entry completes. Returns `None` if the log no longer has its append time.
    pub fn stop(&self, index: u64) -> Option<Took> {
        Some(Took::new(self.submitted, self.wal.appends.of(index)?, self.shared.applying(), Instant::now()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_nobody_waited_for_took_no_time() {
        let begin = Instant::now();
        let at = |millis| begin + Duration::from_millis(millis);
        let parts = |durable: Option<u64>| {
            let took = Took::new(begin, Append { taken: at(1), durable: durable.map(at) }, at(7), at(15));
            took.parts().map(|(stage, long)| (stage, long.as_millis())).collect::<Vec<_>>()
        };
        assert_eq!(
            parts(Some(3)),
            [(Stage::Line, 1), (Stage::Log, 2), (Stage::Quorum, 4), (Stage::Apply, 8)]
        );
        for late in [Some(9), None] {
            assert_eq!(parts(late), [(Stage::Line, 1), (Stage::Quorum, 6), (Stage::Apply, 8)]);
        }
    }
}
