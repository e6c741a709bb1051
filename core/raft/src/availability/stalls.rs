//! Measures what holds up a leader, and decides whether a follower would do better. It reads no clock.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coracle_store::InjectedBug;

use super::rehearsal::MAX_RATE_TO_BEAT;
use super::sample::{BUSY_BYTES_PER_SECOND, DELAYS_PER_COMMIT, Lag, Sample, has_missed_probe};
use crate::messages::progress::{ProgressReport, Rehearsal};
use crate::request::confirm_leader::is_quorum;
use crate::state::availability::{Stall, Stalls};
use crate::types::NodeId;

/// How long a stall must last on fast disks and idle CPUs.
const STALL_LIMIT: Duration = Duration::from_secs(1);
/// The rehearsal begins after this time, so that its result is ready when the stall reaches its limit.
const REHEARSE_AFTER: Duration = Duration::from_millis(600);
/// A leader commits without its own disk, so a write to that may take this long before it counts as a stall.
const OWN_DISK_GRACE: Duration = Duration::from_secs(4);
/// A follower that has sent a large request to a leader that loses large packets reconnects after two seconds. One that alone
/// cannot call for longer than this has a fault of its own.
const OWN_LINK_AFTER: Duration = Duration::from_secs(3);
/// Failures of probes that are further apart than this are unrelated.
const GAP_MEMORY: Duration = Duration::from_millis(1500);

/// The stalls of a leader. They count only while a majority responds to it. Otherwise heartbeats fail too, and an
/// interruption that is too short for an election must not cause a resignation instead.
#[derive(Debug, Default)]
pub struct StallTracker {
    responsive_for: Duration,
    commits: Lag,
    probes: ProbeGaps,
    archive_stuck_for: Duration,
}

impl StallTracker {
    /// Returns the stalls once one of them has lasted long enough for a rehearsal.
    pub fn update(&mut self, sample: &Sample) -> Option<Stalls> {
        if !sample.leads() || !sample.reaches_majority() {
            *self = Self::default();
            return None;
        }

        self.responsive_for += sample.step;
        let waited = self.commits.observe(sample.committed, sample.last_log, sample.step);
        self.archive_stuck_for =
            if sample.is_archive_stuck { self.archive_stuck_for + sample.step } else { Duration::ZERO };

        let limit = sample.timing.scale(STALL_LIMIT);
        let commits = match sample.replication_rate() {
            ..BUSY_BYTES_PER_SECOND => waited,
            BUSY_BYTES_PER_SECOND..MAX_RATE_TO_BEAT => waited.saturating_sub(limit),
            MAX_RATE_TO_BEAT.. => Duration::ZERO,
        };
        let calls = calls_fail_for(sample).min(self.responsive_for);
        let probes = self.probes.update(sample).min(self.responsive_for);
        let disk =
            sample.disk_busy.saturating_sub(sample.timing.scale(OWN_DISK_GRACE)).max(self.archive_stuck_for);

        let begins = sample.timing.scale(REHEARSE_AFTER);
        // If a follower gets no responses at all, replication does not explain that calls fail.
        let is_congested = commits >= begins || sample.reports().all(|report| report.is_answered);
        let rate = sample.own.intake.max(if is_congested { sample.replication_rate() } else { 0 });
        (commits.max(calls).max(probes).max(disk) >= begins).then_some(Stalls {
            commits,
            disk,
            calls,
            probes,
            rate,
        })
    }
}

/// The last two periods in which a leader's own probes have failed. A congested link lets one through now and then.
#[derive(Debug, Default)]
struct ProbeGaps {
    current: Duration,
    previous: Duration,
    since_previous: Duration,
}

impl ProbeGaps {
    /// Returns [`Stalls::probes`].
    fn update(&mut self, sample: &Sample) -> Duration {
        // Probes that wait behind forwarded requests do not count.
        if has_missed_probe(sample.timing, sample.own.unconfirmed)
            && sample.own.intake < BUSY_BYTES_PER_SECOND
        {
            self.current = sample.own.unconfirmed;
            return self.previous + self.current;
        }
        self.since_previous += sample.step;
        if !self.current.is_zero() || self.since_previous > sample.timing.scale(GAP_MEMORY) {
            *self = Self { previous: self.current, ..Self::default() };
        }
        Duration::ZERO
    }
}

/// Whether this node leads, and renewals that arrive at a majority of the voters reach it.
pub fn is_called_by_majority(sample: &Sample) -> bool {
    let lasted = sample.within_majority(Duration::ZERO, |report| cannot_call_for(sample, report));
    sample.leads() && lasted.is_some_and(|lasted| !has_missed_probe(sample.timing, lasted))
}

/// For how long a follower has been unable to call this leader. Probes that wait behind other traffic do not count.
fn cannot_call_for(sample: &Sample, report: &ProgressReport) -> Duration {
    let is_busy = sample.own.intake.max(sample.replication_rate()) >= BUSY_BYTES_PER_SECOND;
    if report.is_answered && is_busy { Duration::ZERO } else { report.unconfirmed() }
}

/// For how long calls have failed for a majority, or for a follower that may be the first to notice.
fn calls_fail_for(sample: &Sample) -> Duration {
    let majority = sample.within_majority(Duration::ZERO, |report| cannot_call_for(sample, report));
    let each = sample.reports().map(|report| cannot_call_for(sample, report));
    let recent = each.filter(|lasted| *lasted < sample.timing.scale(OWN_LINK_AFTER));
    recent.chain(majority).max().unwrap_or_default()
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
    if !InjectedBug::UncallableLeaderStays.is_on() {
        let calls = if is_callable(sample, rehearsals) { Duration::ZERO } else { stalls.calls };
        causes.push((Stall::Calls, calls.max(stalls.probes)));
    }
    let (cause, lasted) = causes.into_iter().max_by_key(|(_, lasted)| *lasted)?;

    let is_faster = |id: &NodeId, report: &ProgressReport| {
        let latest = sample.peers.get(id).unwrap_or(report);
        // The load that keeps this node's CPU busy would move to its successor.
        let delay = report.delay().max(latest.delay()).max(sample.own.cpu_delay);
        let explained =
            if InjectedBug::SlowLeaderResigns.is_on() { Duration::ZERO } else { DELAYS_PER_COMMIT * delay };
        !report.needs_snapshot(sample.purged) && lasted >= sample.timing.scale(STALL_LIMIT) + explained
    };

    let can_take_over = |id: NodeId, rehearsal: &Rehearsal| {
        let faster: BTreeSet<_> = rehearsal
            .reached
            .iter()
            .filter(|(id, report)| is_faster(id, report))
            .map(|(id, _)| *id)
            .collect();
        let shares_fault =
            cause == Stall::Disk && sample.is_archive_stuck && rehearsal.has_backlog == Some(true);
        rehearsal.may_lead && !shares_fault && faster.contains(&id) && is_quorum(&sample.voters, &faster)
    };

    let mut successors = BTreeSet::new();
    for (id, rehearsal) in rehearsals.iter().filter(|(id, it)| can_take_over(**id, it)) {
        successors.insert(*id);
        // A voter whose own result is still on its way may have the longest log, and then only it can win.
        let reached = rehearsal.reached.iter().filter(|(id, report)| is_faster(id, report));
        successors.extend(reached.map(|(id, _)| *id).filter(|id| !rehearsals.contains_key(id)));
    }
    (!successors.is_empty()).then(|| (cause, successors.into_iter().collect()))
}

/// Whether a majority can get requests through to this leader, large ones too.
fn is_callable(sample: &Sample, rehearsals: &BTreeMap<NodeId, Rehearsal>) -> bool {
    let limit = sample.timing.scale(STALL_LIMIT);
    let can_call = |id: &NodeId| {
        cannot_call_for(sample, &sample.peers[id]) < limit
            && rehearsals.get(id).is_none_or(|rehearsal| rehearsal.reaches_leader)
    };
    let callers = sample.peers.keys().copied().filter(can_call).chain([sample.id]).collect();
    is_quorum(&sample.voters, &callers)
}

#[cfg(test)]
mod tests;
