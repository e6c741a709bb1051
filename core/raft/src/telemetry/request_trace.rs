//! Carries the trace of the request that a task is serving, and records where that request spends its time.
//!
//! A protocol handler runs a traced request inside [`scope`]. Commands proposed there carry the trace, and code that
//! waits there names the stage with [`time_stage`]. Outside a scope, each of these costs one thread-local read.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use coracle_store::{Command, Trace};
use tokio::time::Instant;

use crate::telemetry::entry_timing::EntryTiming;

/// The number of intervals that are kept individually for one request. A long wait can produce any number.
const MAX_INTERVALS: usize = 64;

tokio::task_local! {
    static CURRENT: Option<Arc<TracedRequest>>;
}

/// A stage in which a request spends time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TraceStage {
    /// From proposing an entry on this node, as the leader, until its result.
    Propose,
    /// From forwarding an entry to the leader until its result.
    Forward,
    /// Within `Propose` or `Forward`: until the leader's log accepts the entry.
    Queued,
    /// Within `Propose` or `Forward`: until the entry is durable on the leader.
    Log,
    /// Within `Propose` or `Forward`: from then until the entry is committed and about to be applied.
    Quorum,
    /// Within `Propose` or `Forward`: applying the entry and those that were committed with it.
    Apply,
    /// The round that confirms the leader, for a read or a renewal.
    Confirm,
    /// Waiting until this node has applied a given revision.
    CatchUp,
    /// Waiting until a leader is known.
    NoLeader,
    /// Waiting for the change that the client asked to wait for.
    Wait,
}

impl TraceStage {
    /// Returns whether this stage is part of the preceding [`TraceStage::Propose`] or [`TraceStage::Forward`].
    #[must_use]
    pub fn is_substage(self) -> bool {
        matches!(self, Self::Queued | Self::Log | Self::Quorum | Self::Apply)
    }
}

/// One continuous interval that a request spent in a stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StageInterval {
    pub stage: TraceStage,
    pub from: Instant,
    pub to: Instant,
}

/// The time that a request spent in each stage.
#[derive(Debug, Default)]
pub struct StageTimes {
    /// The first intervals, in the order in which they ended, except that substages follow their parent stage.
    pub intervals: Vec<StageInterval>,
    /// The number of further intervals that were not kept.
    pub omitted: u64,
    /// The total time per stage, including omitted intervals.
    pub sums: Vec<(TraceStage, Duration)>,
}

impl StageTimes {
    fn add(&mut self, stage: TraceStage, from: Instant, to: Instant) {
        match self.sums.iter_mut().find(|(other, _)| *other == stage) {
            Some((_, sum)) => *sum += to - from,
            None => self.sums.push((stage, to - from)),
        }
        if self.intervals.len() < MAX_INTERVALS {
            self.intervals.push(StageInterval { stage, from, to });
        } else {
            self.omitted += 1;
        }
    }
}

/// A request that has a trace.
#[derive(Debug)]
pub struct TracedRequest {
    trace: Trace,
    /// `None` if the stages of this request are not timed.
    times: Option<Mutex<StageTimes>>,
}

impl TracedRequest {
    #[must_use]
    pub fn new(trace: Trace, is_timed: bool) -> Arc<Self> {
        Arc::new(Self { trace, times: is_timed.then(Mutex::default) })
    }

    /// Takes the times that have been measured so far.
    #[must_use]
    pub fn take_times(&self) -> StageTimes {
        let times = self.times.as_ref().map(|times| times.lock().unwrap_or_else(PoisonError::into_inner));
        times.map_or_default(|mut times| std::mem::take(&mut *times))
    }
}

/// Runs `work` with `call` as the current request.
pub fn scope<F: Future>(call: Option<Arc<TracedRequest>>, work: F) -> impl Future<Output = F::Output> {
    CURRENT.scope(call, work)
}

/// Returns the current request, if it is traced.
#[must_use]
pub fn current() -> Option<Arc<TracedRequest>> {
    CURRENT.try_with(Option::clone).ok().flatten()
}

/// Encodes a command for the log, and appends the trace of the current request, if any.
pub(crate) fn encode_with_trace(command: &Command) -> Bytes {
    let mut entry = command.encode();
    if let Some(call) = current() {
        call.trace.append_to(&mut entry);
    }
    entry.into()
}

/// Counts the time until the returned timer is dropped toward this stage of the current request.
#[must_use]
pub fn time_stage(stage: TraceStage) -> StageTimer {
    let call = current().filter(|call| call.times.is_some());
    StageTimer(call.map(|call| Box::new(RunningStage { call, stage, from: Instant::now(), took: None })))
}

/// Records a stage interval when it is dropped. Created by [`time_stage`].
pub struct StageTimer(Option<Box<RunningStage>>);

struct RunningStage {
    call: Arc<TracedRequest>,
    stage: TraceStage,
    from: Instant,
    took: Option<EntryTiming>,
}

impl StageTimer {
    /// Ends the interval, and adds the substages that the leader measured for the entry.
    pub(crate) fn end(mut self, took: Option<EntryTiming>) {
        if let Some(running) = &mut self.0 {
            running.took = took;
        }
    }
}

impl Drop for RunningStage {
    fn drop(&mut self) {
        let Some(times) = &self.call.times else { return };
        let mut times = times.lock().unwrap_or_else(PoisonError::into_inner);
        let to = Instant::now();
        times.add(self.stage, self.from, to);
        let Some(took) = self.took else { return };
        let mut at = self.from;
        if self.stage == TraceStage::Forward {
            // The clocks of two machines cannot be compared, so assume that the network delay is symmetric.
            at += (to - self.from).saturating_sub(took.parts().map(|(_, long)| long).sum()) / 2;
        }
        for (stage, long) in took.parts() {
            let end = at + long.min(to - at);
            times.add(stage, at, end);
            at = end;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_timed_requests_are_measured() {
        for (is_timed, kept, omitted) in [(false, 0, 0), (true, MAX_INTERVALS, 3)] {
            let call = TracedRequest::new(Trace([1; 25]), is_timed);
            let work = async {
                (0..MAX_INTERVALS + 3).for_each(|_| drop(time_stage(TraceStage::Wait)));
                current().map(|call| call.trace)
            };
            assert_eq!(scope(Some(call.clone()), work).await, Some(Trace([1; 25])));
            drop(time_stage(TraceStage::Confirm));
            let times = call.take_times();
            assert_eq!((times.intervals.len(), times.omitted), (kept, omitted));
            assert_eq!(times.sums.len(), usize::from(is_timed));
            assert!(current().is_none());
        }
    }
}
