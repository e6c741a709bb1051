//! Decides from the samples whether this node has an outage. It reads no clock.
//!
//! A node that is merely as slow as the others keeps serving, because its clients have no better node to go to, and their
//! retries would add to the load.

use std::time::Duration;

use coracle_store::InjectedBug;

use super::sample::{BUSY_BYTES_PER_SECOND, DELAYS_PER_COMMIT, Lag, Sample, has_missed_probe};
use crate::messages::progress::ProgressReport;
use crate::status::Outage;

/// How long a fault of this node must last to become an outage. Noticing it takes half a second more.
const OWN_FAULT: Duration = Duration::from_secs(2);
/// How long the whole cluster may be without a working leader, which is longer than elections take. The same
/// half second applies.
const ELECTION: Duration = Duration::from_millis(5500);
/// How far a node may lag while it is busy catching up.
const BUSY_LAG: Duration = Duration::from_secs(5);
/// A lag up to this is normal under load.
const NORMAL_LAG: Duration = Duration::from_millis(500);
/// A node that waits this long for its disk or a CPU is busy.
const BUSY_DELAY: Duration = Duration::from_millis(100);
/// A follower that receives more than this is receiving entries, however slowly.
const IDLE_BYTES_PER_SECOND: u64 = 4 << 10;
/// No disk and no snapshot explains a longer time without progress.
const HUNG: Duration = Duration::from_secs(30);

/// The judgment so far, and how long the signs of each outage have lasted.
#[derive(Debug, Default)]
pub struct Verdict {
    pub outage: Option<Outage>,
    /// See [`crate::state::availability::Availability::is_lagging`].
    pub is_lagging: bool,
    /// See [`crate::state::availability::Availability::cannot_commit`].
    pub cannot_commit: bool,
    /// Why probes fail, and for how long they have failed for that reason.
    suspicion: Option<(Outage, Duration)>,
    /// For how long they have failed for any reason.
    suspected_for: Duration,
    lag: Lag,
    /// For how long the lag has been below the limit for an outage.
    kept_up_for: Duration,
    /// The applied index, and for how long this leader has had entries beyond it.
    standstill: (u64, Duration),
}

impl Verdict {
    pub fn update(&mut self, sample: &Sample) {
        let lost_contact = self.lost_contact(sample);

        self.cannot_commit = self.is_at_standstill(sample);
        // Reads and renewals need no further commit, except under a new leader.
        let cannot_read =
            (self.cannot_commit && sample.read_index > sample.applied).then_some(Outage::CannotCommit);

        // During an election, no node can catch up.
        let step = if sample.leader.is_some() { sample.step } else { Duration::ZERO };
        let applied_by_others = sample.reports().map(|report| report.applied).max().unwrap_or(0);
        let lag = self.lag.observe(sample.applied, applied_by_others, step);
        let behind = self.is_behind(sample, lag).then_some(Outage::Behind);

        self.outage = lost_contact.or(cannot_read).or(behind);
        self.is_lagging = match self.outage {
            Some(outage) => outage == Outage::Behind,
            None => lag > sample.timing.scale(NORMAL_LAG),
        };
    }

    /// Gives a new leader the time to work, so that the first requests after an outage are not rejected.
    pub fn on_new_leader(&mut self) {
        self.outage.take_if(|outage| outage.is_cut_off());
        self.suspicion = None;
        self.suspected_for = Duration::ZERO;
        self.standstill.1 = Duration::ZERO;
    }

    fn lost_contact(&mut self, sample: &Sample) -> Option<Outage> {
        self.suspicion = why_probes_fail(sample).map(|cause| match self.suspicion {
            Some((before, lasted)) if before == cause => (cause, lasted + sample.step),
            _ => (cause, Duration::ZERO),
        });
        self.suspected_for = self.suspicion.map_or(Duration::ZERO, |_| self.suspected_for + sample.step);
        let (cause, lasted) = self.suspicion?;
        // An election has about twice the steps of a commit.
        let delay = sample.majority_delay();
        let election = sample.timing.scale(ELECTION) + HUNG.min(2 * DELAYS_PER_COMMIT * delay);
        let is_own_fault = cause != Outage::NoLeader && lasted >= sample.timing.scale(OWN_FAULT);
        (self.outage.is_some() || is_own_fault || self.suspected_for >= election).then_some(cause)
    }

    fn is_at_standstill(&mut self, sample: &Sample) -> bool {
        let (applied, lasted) = self.standstill;
        let is_waiting = sample.leads()
            && sample.applied == applied
            && sample.last_log > applied
            && sample.replication_rate() < IDLE_BYTES_PER_SECOND;
        self.standstill = (sample.applied, if is_waiting { lasted + sample.step } else { Duration::ZERO });
        let delay_of = |report: &ProgressReport| {
            if report.needs_snapshot(sample.purged) { HUNG } else { report.delay() }
        };
        // The entry may wait for any follower, because the others may not receive it.
        let delay = sample.peers.values().map(delay_of).fold(sample.own.delay, Duration::max);
        let limit = sample.timing.scale(OWN_FAULT + NORMAL_LAG) + HUNG.min(DELAYS_PER_COMMIT * delay);
        self.standstill.1 >= limit
    }

    /// A node that was behind serves again once it has caught up, or has kept up for a while.
    fn is_behind(&mut self, sample: &Sample, lag: Duration) -> bool {
        let scale = |time| sample.timing.scale(time);
        let is_busy = sample.own.intake >= BUSY_BYTES_PER_SECOND || sample.own.cpu_delay >= BUSY_DELAY;
        let exceeds_limit = lag >= scale(if is_busy { BUSY_LAG } else { OWN_FAULT });
        self.kept_up_for = if exceeds_limit { Duration::ZERO } else { self.kept_up_for + sample.step };
        let is_recovering = self.outage == Some(Outage::Behind)
            && lag >= scale(NORMAL_LAG)
            && self.kept_up_for < scale(BUSY_LAG);
        (exceeds_limit || is_recovering) && !InjectedBug::StuckNodeServes.is_on()
    }
}

/// Returns `None` if probes succeed, or fail only because the cluster is slow.
fn why_probes_fail(sample: &Sample) -> Option<Outage> {
    if !has_missed_probe(sample.timing, sample.own.unconfirmed) {
        return None;
    }
    if !sample.reaches_majority() {
        return Some(Outage::NoMajority);
    }

    let is_served =
        |report: &ProgressReport| !report.leads && !has_missed_probe(sample.timing, report.unconfirmed());
    let others_are_served = sample.reports().any(is_served);

    if sample.leads() {
        let is_replaced = sample.reports().any(|report| report.leads);
        let is_overloaded = sample.own.cpu_delay >= BUSY_DELAY;
        return if is_replaced {
            Some(Outage::LeaderUnheard)
        } else {
            (!is_overloaded).then_some(Outage::NoLeader)
        };
    }

    let Some(leader) = sample.leader else {
        return Some(if others_are_served { Outage::LeaderUnheard } else { Outage::NoLeader });
    };

    let report = sample.peers.get(&leader);
    let is_busy = sample.own.cpu_delay >= BUSY_DELAY
        || report.is_some_and(|it| it.intake >= BUSY_BYTES_PER_SECOND || it.delay() >= BUSY_DELAY);
    let leader_works = sample.own.is_answered && report.is_none_or(|it| it.can_serve);
    if leader_works && (is_busy || !others_are_served) {
        None
    } else if others_are_served {
        Some(Outage::CannotCallLeader)
    } else {
        Some(Outage::NoLeader)
    }
}

#[cfg(test)]
mod tests;
