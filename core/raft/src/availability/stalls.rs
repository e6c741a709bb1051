//! Measures what holds up a leader, and decides whether a follower would do better. It reads no clock.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coracle_store::InjectedBug;

use super::rehearsal::MAX_RATE_TO_BEAT;
use super::sample::{BUSY_BYTES_PER_SECOND, Chase, DELAYS_PER_COMMIT, Sample};
use crate::messages::progress::{ProgressReport, Rehearsal};
use crate::request::confirm_leader::is_quorum;
use crate::state::availability::{Stall, Stalls};
use crate::types::NodeId;

/// How long a stall must last on fast disks and idle CPUs.
const STALL_LIMIT: Duration = Duration::from_secs(1);
/// A leader commits without its own disk, so a write to that may take this long before it counts as a stall.
const OWN_DISK_GRACE: Duration = Duration::from_secs(4);
/// A follower that has sent a large request to a leader that loses large packets reconnects after two seconds. One that alone
/// cannot call for longer than this has a fault of its own.
const OWN_LINK_AFTER: Duration = Duration::from_secs(3);

/// The stalls of a leader. They count only while a majority responds to it. Otherwise heartbeats fail too, and an
/// interruption that is too short for an election must not cause a resignation instead.
#[derive(Debug, Default)]
pub struct StallTracker {
    responsive_for: Duration,
    commits: Chase,
    archive_stuck_for: Duration,
}

impl StallTracker {
    /// Returns the stalls once one of them has lasted long enough to consider resigning.
    pub fn update(&mut self, sample: &Sample) -> Option<Stalls> {
        if !sample.leads() || !sample.reaches_majority() {
            *self = Self::default();
            return None;
        }
        self.responsive_for += sample.step;
        self.commits.observe(sample.committed, sample.last_log, sample.step);
        self.archive_stuck_for =
            if sample.is_archive_stuck { self.archive_stuck_for + sample.step } else { Duration::ZERO };
        let limit = sample.timing.scale(STALL_LIMIT);
        let commits = match sample.replication_rate() {
            ..BUSY_BYTES_PER_SECOND => self.commits.waited,
            BUSY_BYTES_PER_SECOND..MAX_RATE_TO_BEAT => self.commits.waited.saturating_sub(limit),
            MAX_RATE_TO_BEAT.. => Duration::ZERO,
        };
        let calls = calls_fail_for(sample).min(self.responsive_for);
        let disk =
            sample.disk_busy.saturating_sub(sample.timing.scale(OWN_DISK_GRACE)).max(self.archive_stuck_for);
        // If a follower gets no responses at all, replication does not explain that calls fail.
        let is_congested = commits >= limit || sample.reports().all(|report| report.is_answered);
        let rate = sample.own.intake.max(if is_congested { sample.replication_rate() } else { 0 });
        (commits.max(calls).max(disk) >= limit).then_some(Stalls { commits, disk, calls, rate })
    }
}

/// For how long a follower has been unable to call this leader. Probes that wait behind other traffic do not count.
fn cannot_call_for(sample: &Sample, report: Option<&ProgressReport>) -> Duration {
    let is_busy = sample.own.intake.max(sample.replication_rate()) >= BUSY_BYTES_PER_SECOND;
    let is_queued = |report: &&ProgressReport| report.is_answered && is_busy;
    report.filter(|report| !is_queued(report)).map_or(Duration::ZERO, ProgressReport::unconfirmed)
}

/// For how long calls have failed for this leader itself, for a majority, or for a follower that may be the first to notice.
fn calls_fail_for(sample: &Sample) -> Duration {
    let majority = sample.within_majority(Duration::ZERO, |report| cannot_call_for(sample, report));
    let each = sample.reports().map(|report| cannot_call_for(sample, Some(report)));
    let recent = each.filter(|lasted| *lasted < sample.timing.scale(OWN_LINK_AFTER));
    recent.chain(majority).fold(own_calls_fail_for(sample), Duration::max)
}

fn own_calls_fail_for(sample: &Sample) -> Duration {
    if sample.own.intake < BUSY_BYTES_PER_SECOND { sample.own.unconfirmed } else { Duration::ZERO }
}

/// Returns why this leader should resign, and the followers that can take over.
pub fn find_successors(
    sample: &Sample,
    stalls: Stalls,
    rehearsals: &BTreeMap<NodeId, Rehearsal>,
) -> Option<(Stall, Vec<NodeId>)> {
    let mut causes = vec![(Stall::Disk, stalls.disk)];
    if !InjectedBug::StalledLeaderStays.is_on() {
        causes.push((Stall::Commits, stalls.commits));
    }
    if !is_callable(sample, rehearsals) && !InjectedBug::UncallableLeaderStays.is_on() {
        causes.push((Stall::Calls, stalls.calls));
    }
    let (cause, lasted) = causes.into_iter().max_by_key(|(_, lasted)| *lasted)?;
    let is_faster = |report: &ProgressReport| {
        // The load that keeps this node's CPU busy would move to its successor.
        let delay = report.delay().max(sample.own.cpu_delay);
        let explained =
            if InjectedBug::SlowLeaderResigns.is_on() { Duration::ZERO } else { DELAYS_PER_COMMIT * delay };
        !report.needs_snapshot(sample.purged) && lasted >= sample.timing.scale(STALL_LIMIT) + explained
    };
    let can_take_over = |id: NodeId, rehearsal: &Rehearsal| {
        let faster: BTreeSet<_> =
            rehearsal.reached.iter().filter(|(_, report)| is_faster(report)).map(|(id, _)| *id).collect();
        rehearsal.may_lead && faster.contains(&id) && is_quorum(&sample.voters, &faster)
    };
    let successors: Vec<_> =
        rehearsals.iter().filter(|(id, it)| can_take_over(**id, it)).map(|(id, _)| *id).collect();
    (!successors.is_empty()).then_some((cause, successors))
}

/// Whether a majority can get requests through to this leader, large ones too, and it can confirm them.
fn is_callable(sample: &Sample, rehearsals: &BTreeMap<NodeId, Rehearsal>) -> bool {
    let limit = sample.timing.scale(STALL_LIMIT);
    let can_call = |id: &NodeId| {
        cannot_call_for(sample, sample.peers[id].as_ref()) < limit
            && rehearsals.get(id).is_none_or(|rehearsal| rehearsal.reaches_leader)
    };
    let callers = sample.peers.keys().copied().filter(can_call).chain([sample.id]).collect();
    own_calls_fail_for(sample) < limit && is_quorum(&sample.voters, &callers)
}

#[cfg(test)]
mod tests;
