//! Turns the last seconds of this node's counters into rates and delays.

use std::collections::VecDeque;
use std::time::Duration;

use crate::state::availability::Measurements;
use crate::state::inner::NodeInner;
use crate::types::NodeId;

/// The time between two readings.
pub const TICK: Duration = Duration::from_millis(125);
const TICKS_PER_SECOND: usize = 8;
/// For how many ticks a delay is remembered.
const REMEMBERED_TICKS: usize = 3 * TICKS_PER_SECOND;

#[derive(Clone, Copy, Default)]
struct Reading {
    leader: Option<NodeId>,
    /// The total of the bytes that count as [`Measurements::intake`].
    intake: u64,
    /// The total of the bytes with which the leader has responded to forwarded requests.
    responses: u64,
    committed: u64,
    applied: u64,
    cpu_busy: Duration,
    disk_busy: Duration,
}

/// The recent readings, newest first.
#[derive(Default)]
pub struct Readings(VecDeque<Reading>);

impl Readings {
    /// `lateness` is the time by which this tick is late.
    pub fn take(&mut self, node: &NodeInner, lateness: Duration) {
        let leader = node.known_leader();
        let peers = &node.peers;
        let (intake, responses) = match leader {
            Some(leader) if leader == node.id => (peers.forwarded_bytes_received(), 0),
            Some(leader) => (peers.log_bytes_received(leader), peers.response_bytes_received(leader)),
            None => (0, 0),
        };

        let disk = node.wal.stats();
        self.0.truncate(REMEMBERED_TICKS);
        self.0.push_front(Reading {
            leader,
            intake,
            responses,
            committed: node.wal.stamp().committed.map_or(0, |id| id.index),
            applied: node.shared.index.reached(),
            // With several threads, a long entry does not delay the tick.
            cpu_busy: lateness.max(node.shared.applying_for()),
            disk_busy: disk.busy_for().max(disk.sustained_sync_time()),
        });
    }

    /// Returns the newest reading, and the oldest of the last second that has the same leader.
    fn last_second(&self) -> (Reading, Reading) {
        let newest = self.0.front().copied().unwrap_or_default();
        let recent = self.0.iter().take(TICKS_PER_SECOND + 1).take_while(|it| it.leader == newest.leader);
        (newest, recent.last().copied().unwrap_or(newest))
    }

    /// Returns all measurements but `unconfirmed`.
    pub fn measurements(&self) -> Measurements {
        let (newest, earlier) = self.last_second();
        // Committed entries that wait while others are applied show an overloaded CPU. Otherwise the node is stuck.
        let waiting = self.0.iter().skip(1).take_while(|it| it.committed > newest.applied);
        let backlog =
            if newest.applied > earlier.applied { waiting.map(|_| TICK).sum() } else { Duration::ZERO };
        let cpu_delay = self.0.iter().map(|it| it.cpu_busy).fold(backlog, Duration::max);
        let disk_delay = self.0.iter().map(|it| it.disk_busy).max().unwrap_or_default();
        Measurements {
            unconfirmed: Duration::ZERO,
            delay: cpu_delay.max(disk_delay),
            cpu_delay,
            intake: newest.intake.saturating_sub(earlier.intake),
            is_answered: newest.responses > earlier.responses,
        }
    }
}
