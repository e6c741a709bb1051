//! Holds back this node's own elections: after its process was paused, while one is under way on slow disks, and after it
//! has resigned.
//!
//! The node still votes, and still accepts a transfer of leadership. Each delay ends by itself, in case no other node can win.

use std::time::Duration;

use coracle_store::InjectedBug;
use tokio::time::Instant;

use super::readings::TICK;
use super::sample::{DELAYS_PER_COMMIT, Sample};
use crate::runtime;
use crate::state::inner::NodeInner;
use crate::timing::Timing;
use crate::types::Vote;

/// For how long a node that has resigned lets the others go first.
pub const RESIGNATION_MEMORY: Duration = Duration::from_secs(10);
/// For how long it does not campaign at all. Its log may be the longest until its successor has committed an entry.
const RESIGNATION_PAUSE: Duration = Duration::from_secs(4);

/// Switches openraft's election timer off and on.
pub struct CampaignGate {
    vote: Option<Vote>,
    /// When the vote last changed, and a random factor that keeps the voters from resuming together.
    voted: Option<(Instant, f64)>,
    /// For how long this process has run without hearing from a leader.
    silence: Duration,
    is_open: bool,
}

impl CampaignGate {
    pub fn new(node: &NodeInner) -> Self {
        Self { vote: node.wal.stamp().vote, voted: None, silence: Duration::MAX, is_open: true }
    }

    pub fn update(&mut self, node: &NodeInner, sample: &Sample) {
        let vote = node.wal.stamp().vote;
        // Term 0 only records the bootstrap.
        if std::mem::replace(&mut self.vote, vote) != vote && vote.is_some_and(|it| it.leader_id.term > 0) {
            self.voted = Some((Instant::now(), 1.0 + runtime::random::<f64>() / 2.0));
        }
        let delay = sample.majority_delay().max(sample.own.delay);
        let is_electing = !InjectedBug::ElectionIgnoresDisks.is_on()
            && self
                .voted
                .is_some_and(|(at, factor)| at.elapsed() < election_time(node.timing, delay).mul_f64(factor));
        let resigned = |time| node.availability.resigned_within(node.timing.scale(time)).is_some();
        let yields = resigned(RESIGNATION_PAUSE)
            || (resigned(RESIGNATION_MEMORY) && node.peer_tracker.heard_leader_recently());

        // openraft's timer also counts a pause, and would fire before a heartbeat can arrive. So it is switched on only
        // just before it is due.
        self.silence = self.silence.saturating_add(sample.step).min(node.peer_tracker.leader_silence());
        let earliest = node.timing.election_timeout_max() + node.timing.election_timeout;
        let follows = vote.is_some_and(|it| it.committed) && self.silence < earliest.saturating_sub(TICK);

        let is_open = !follows && !is_electing && !yields && node.check_running().is_ok();
        if std::mem::replace(&mut self.is_open, is_open) != is_open {
            node.raft.runtime_config().elect(is_open);
        }
    }
}

/// How long the winner of an election may take to be heard from, if each write to a disk takes `delay`.
///
/// It allows a wide margin while the disks are fast, and a fixed one beyond the necessary writes when they are slow.
pub fn election_time(timing: Timing, delay: Duration) -> Duration {
    (4 * DELAYS_PER_COMMIT * delay).min(6 * timing.election_timeout + DELAYS_PER_COMMIT * delay)
}

#[cfg(test)]
mod tests;
