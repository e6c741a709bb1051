//! Measures how long an entry spends in each stage on the leader. Only entries with a sampled trace are measured.

use std::time::Duration;

use minicbor::{Decode, Encode};
use tokio::time::Instant;

use crate::storage::wal::AppendTimes;
use crate::telemetry::request_trace::TraceStage;

/// The durations of an entry's consecutive stages, in nanoseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct EntryTiming {
    #[n(0)]
    queued: u64,
    /// `None` if the followers formed a majority before the leader's own fsync finished, so the entry did not wait for
    /// it.
    #[n(1)]
    log: Option<u64>,
    #[n(2)]
    quorum: u64,
    #[n(3)]
    apply: u64,
}

impl EntryTiming {
    pub fn new(submitted: Instant, append: AppendTimes, applying: Instant, applied: Instant) -> Self {
        let nanos = |from: Instant, to: Instant| u64::try_from((to - from).as_nanos()).unwrap_or(u64::MAX);
        let durable = append.durable.filter(|durable| *durable <= applying);
        Self {
            queued: nanos(submitted, append.queued),
            log: durable.map(|durable| nanos(append.queued, durable)),
            quorum: nanos(durable.unwrap_or(append.queued), applying),
            apply: nanos(applying, applied),
        }
    }

    pub fn parts(self) -> impl Iterator<Item = (TraceStage, Duration)> {
        let Self { queued: line, log, quorum, apply } = self;
        [
            (TraceStage::Queued, Some(line)),
            (TraceStage::Log, log),
            (TraceStage::Quorum, Some(quorum)),
            (TraceStage::Apply, Some(apply)),
        ]
        .into_iter()
        .filter_map(|(stage, nanos)| Some((stage, Duration::from_nanos(nanos?))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_leader_fsync_is_not_a_stage() {
        let begin = Instant::now();
        let at = |millis| begin + Duration::from_millis(millis);
        let parts = |durable: Option<u64>| {
            let took = EntryTiming::new(
                begin,
                AppendTimes { queued: at(1), durable: durable.map(at) },
                at(7),
                at(15),
            );
            took.parts().map(|(stage, long)| (stage, long.as_millis())).collect::<Vec<_>>()
        };
        assert_eq!(
            parts(Some(3)),
            [(TraceStage::Queued, 1), (TraceStage::Log, 2), (TraceStage::Quorum, 4), (TraceStage::Apply, 8)]
        );
        for late in [Some(9), None] {
            assert_eq!(
                parts(late),
                [(TraceStage::Queued, 1), (TraceStage::Quorum, 6), (TraceStage::Apply, 8)]
            );
        }
    }
}
