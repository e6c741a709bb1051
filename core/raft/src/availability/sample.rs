//! One observation of this node and its peers, and the thresholds by which observations are read.

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use crate::messages::progress::ProgressReport;
use crate::request::confirm_leader::is_quorum;
use crate::state::availability::{Measurements, PeerReports};
use crate::timing::Timing;
use crate::types::NodeId;

/// A link that carries this many bytes per second is busy, and not broken.
pub const BUSY_BYTES_PER_SECOND: u64 = 128 << 10;
/// A commit takes a few consecutive waits for disks and CPUs. So a delay of a member explains a wait that is this many times
/// as long.
pub const DELAYS_PER_COMMIT: u32 = 4;
/// Longer lags are not told apart, which bounds the memory for measuring them.
const MAX_LAG: Duration = Duration::from_mins(10);

/// What this node knows at one moment.
#[derive(Debug, Clone, Default)]
pub struct Sample {
    pub timing: Timing,
    pub id: NodeId,
    /// The time since the last sample in which this process was running.
    pub step: Duration,
    /// There are two sets during a membership change.
    pub voters: Vec<BTreeSet<NodeId>>,
    /// The leader that this node hears from, or this node.
    pub leader: Option<NodeId>,
    pub own: Measurements,
    pub peers: PeerReports,
    /// The result of the last successful probe.
    pub read_index: u64,
    pub last_log: u64,
    pub committed: u64,
    pub applied: u64,
    pub purged: u64,
    /// How long the log has been working on its current write.
    pub disk_busy: Duration,
    /// Whether writes are rejected because the history archive cannot be written.
    pub is_archive_stuck: bool,
}

impl Sample {
    pub fn leads(&self) -> bool {
        self.leader == Some(self.id)
    }

    pub fn reports(&self) -> impl Iterator<Item = &ProgressReport> {
        self.peers.values()
    }

    /// Whether this node and the peers that respond are a majority.
    pub fn reaches_majority(&self) -> bool {
        is_quorum(&self.voters, &self.peers.keys().copied().chain([self.id]).collect())
    }

    /// Whether this node has run for a whole leader lease without contact with a majority. Such a leader sends no
    /// heartbeats, because the followers that still receive them would vote for no other node.
    pub fn is_isolated(&self) -> bool {
        self.own.unconfirmed >= self.timing.election_timeout_max() && !self.reaches_majority()
    }

    /// Returns the highest value within the majority that has the lowest ones, or `None` if no majority responds.
    pub fn within_majority<T: Ord + Copy>(
        &self,
        own: T,
        value_of: impl Fn(&ProgressReport) -> T,
    ) -> Option<T> {
        let peers = self.peers.iter().map(|(id, report)| (value_of(report), *id));
        let sorted: BTreeSet<_> = peers.chain([(own, self.id)]).collect();
        let mut members = BTreeSet::new();
        sorted.into_iter().find_map(|(value, id)| {
            members.insert(id);
            is_quorum(&self.voters, &members).then_some(value)
        })
    }

    /// The longest delay within the fastest majority.
    pub fn majority_delay(&self) -> Duration {
        self.within_majority(self.own.delay, ProgressReport::delay).unwrap_or_default()
    }

    /// The bytes of this leader's log that a majority has received in the last second.
    pub fn replication_rate(&self) -> u64 {
        let fastest = self.reports().map(|report| report.intake).max().unwrap_or(0);
        // A follower that has the whole log holds nothing up.
        let rate =
            |report: &ProgressReport| if report.log_end.1 >= self.last_log { fastest } else { report.intake };
        self.within_majority(Reverse(fastest), |report| Reverse(rate(report))).map_or(0, |rate| rate.0)
    }
}

/// Whether a node that has been without a read index for this long has missed a probe.
pub fn has_missed_probe(timing: Timing, unconfirmed: Duration) -> bool {
    unconfirmed > timing.read_round_timeout()
}

/// Measures by how much time one log position trails another.
#[derive(Debug, Default)]
pub struct Lag {
    clock: Duration,
    /// The positions that have not been reached, and when each was first seen.
    pending: VecDeque<(u64, Duration)>,
}

impl Lag {
    /// Returns how long ago `newest` first exceeded the position that is `reached` now, up to about [`MAX_LAG`].
    pub fn observe(&mut self, reached: u64, newest: u64, step: Duration) -> Duration {
        self.clock += step;
        match self.pending.back_mut() {
            Some((last, seen)) if *seen == self.clock || *last >= newest => *last = newest.max(*last),
            _ => self.pending.push_back((newest, self.clock)),
        }
        while self.pending.front().is_some_and(|(first, _)| *first <= reached)
            || self.pending.get(1).is_some_and(|(_, seen)| *seen + MAX_LAG < self.clock)
        {
            self.pending.pop_front();
        }
        self.pending.front().map_or(Duration::ZERO, |(_, seen)| self.clock.saturating_sub(*seen))
    }
}

#[cfg(test)]
pub mod fixture {
    use super::*;

    pub const STEP: Duration = Duration::from_millis(100);

    /// Node `id` of three that are healthy and idle. Node 1 leads.
    pub fn healthy(id: NodeId) -> Sample {
        let report = |peer| ProgressReport { leads: peer == 1, can_serve: true, ..ProgressReport::default() };
        Sample {
            id,
            step: STEP,
            voters: vec![BTreeSet::from([1, 2, 3])],
            leader: Some(1),
            own: Measurements { is_answered: true, ..Measurements::default() },
            peers: (1..=3).filter(|peer| *peer != id).map(|peer| (peer, report(peer))).collect(),
            ..Sample::default()
        }
    }

    impl Sample {
        pub fn peer(&mut self, id: NodeId) -> &mut ProgressReport {
            self.peers.get_mut(&id).unwrap()
        }
    }
}
