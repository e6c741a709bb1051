//! Decides how much disk space the history may use on this node. The leader compacts whatever does not fit on a member.
//!
//! The space that is available to the history is what it uses plus what is free, less some headroom. That sum does not
//! change as the history grows, so the limit can follow it slowly: a program that uses the disk for a few seconds costs
//! no history.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::runtime::{self, files::DiskSpace};
use crate::state::history_budget::HistoryBudget;
use crate::state::inner::NodeInner;
use crate::storage::checkpoint::new_file_bytes;

const TICK: Duration = Duration::from_millis(500);
/// How long space must be low before history gives way, and the same on a full disk.
const LOW_FOR: Duration = Duration::from_secs(30);
const FULL_FOR: Duration = Duration::from_secs(2);
/// If writes fail for this long, the reported free space is not usable, as under a file system quota.
const DISTRUST_FREE_AFTER: Duration = Duration::from_secs(10);
/// With the default settings, the history uses at most the disk size divided by this.
const DEFAULT_SHARE_DIVISOR: u64 = 8;
/// The space that stays free for the log: the disk size divided by `HEADROOM_DIVISOR`, up to the maximum.
const MAX_HEADROOM_BYTES: u64 = 1 << 30;
const HEADROOM_DIVISOR: u64 = 4;
/// The history that only the leader's full disk can displace. Giving it up would gain a member little.
const MAX_FLOOR_BYTES: u64 = 64 << 20;
const FLOOR_DIVISOR: u64 = 32;
/// Stands for the disk if its file system reports no size.
const UNKNOWN_DISK: DiskSpace = DiskSpace { size: u64::MAX / 2, free: u64::MAX / 2 };

pub async fn run(node: Arc<NodeInner>) {
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut recent = RecentSpace::new(Instant::now());

    while !node.shared.stopping() {
        tick.tick().await;
        let state_bytes = node.shared.read().bytes();

        // Read before the free space, so that files which are deleted in between are not missed by both.
        let history_bytes = node.shared.archive.stats().disk_bytes;
        let disk = node.disk.clone();
        let Ok(space) = runtime::spawn_blocking(move || disk.checkpoint().space()).await else { continue };

        let measured = Measurement {
            disk: space.unwrap_or(UNKNOWN_DISK),
            history_bytes,
            state_bytes,
            is_full: node.is_full(),
            is_retrying: node.shared.has_lost_delta.try_lock().is_err()
                && !node.wal.is_full()
                && !node.shared.archive.is_full(),
            is_leader: node.is_leader(),
        };
        node.history_budget.set(recent.budget(&measured, Instant::now()));
    }
}

#[derive(Clone, Copy)]
struct Measurement {
    disk: DiskSpace,
    /// The size of the history's files.
    history_bytes: u64,
    state_bytes: u64,
    is_full: bool,
    /// A checkpoint is being written, and nothing else lacks space. The disk counts as full until it has succeeded.
    is_retrying: bool,
    is_leader: bool,
}

/// The space that was available to the history in the last [`LOW_FOR`].
struct RecentSpace {
    samples: VecDeque<(Instant, u64)>,
    full_since: Option<Instant>,
}

impl RecentSpace {
    fn new(now: Instant) -> Self {
        Self { samples: [(now, u64::MAX)].into(), full_since: None }
    }

    /// Records a measurement, and returns the budget that follows from the recent ones.
    fn budget(&mut self, measured: &Measurement, now: Instant) -> HistoryBudget {
        let DiskSpace { size, free } = measured.disk;
        self.full_since = measured.is_full.then(|| self.full_since.unwrap_or(now));
        let full_for = self.full_since.map_or(Duration::ZERO, |since| now - since);
        let free = if full_for >= DISTRUST_FREE_AFTER && !measured.is_retrying { 0 } else { free };
        let headroom =
            (size / HEADROOM_DIVISOR).min(MAX_HEADROOM_BYTES) + 2 * new_file_bytes(measured.state_bytes);
        let current = measured.history_bytes.saturating_add(free).saturating_sub(headroom);
        self.samples.retain(|(at, _)| now - *at < LOW_FOR);
        self.samples.push_back((now, current));
        let is_urgent = full_for >= FULL_FOR;
        let most = self.samples.iter().map(|(_, bytes)| *bytes).max().filter(|_| !is_urgent);
        let floor =
            if is_urgent && measured.is_leader { 0 } else { (size / FLOOR_DIVISOR).min(MAX_FLOOR_BYTES) };
        HistoryBudget {
            default_share: size / DEFAULT_SHARE_DIVISOR,
            available: most.unwrap_or(current).max(floor),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    /// Returns the last budget of a node with 2 GiB of history on a 10 GiB disk. Each phase has a number of seconds,
    /// and the free space. The disk is full without any.
    fn budget(is_leader: bool, phases: &[(u64, u64)]) -> HistoryBudget {
        let mut now = Instant::now();
        let mut recent = RecentSpace::new(now);
        let seconds = phases.iter().flat_map(|&(seconds, free)| (0..seconds).map(move |_| free));
        let budgets = seconds.map(|free| {
            now += Duration::from_secs(1);
            let disk = DiskSpace { size: 10 * GIB, free };
            let is_full = free == 0;
            let measured = Measurement {
                disk,
                history_bytes: 2 * GIB,
                state_bytes: 0,
                is_full,
                is_retrying: false,
                is_leader,
            };
            recent.budget(&measured, now)
        });
        budgets.collect::<Vec<_>>().pop().unwrap()
    }

    #[test]
    fn a_slow_checkpoint_after_space_was_freed_costs_no_more_history() {
        let available = |is_retrying| {
            let now = Instant::now();
            let disk = DiskSpace { size: 10 * GIB, free: GIB };
            let measured = Measurement {
                disk,
                history_bytes: 2 * GIB,
                state_bytes: 0,
                is_full: true,
                is_retrying,
                is_leader: true,
            };
            let mut recent = RecentSpace::new(now);
            recent.budget(&measured, now);
            recent.budget(&measured, now + DISTRUST_FREE_AFTER).available
        };
        assert_eq!(available(true) - available(false), GIB);
    }

    #[test]
    fn history_gives_way_only_to_a_lasting_shortage() {
        let ample = (60, 5 * GIB);
        assert_eq!(budget(true, &[ample]), HistoryBudget { default_share: 10 * GIB / 8, available: 6 * GIB });
        assert_eq!(budget(true, &[ample, (20, GIB / 2)]).available, 6 * GIB);
        assert_eq!(budget(true, &[ample, (31, GIB / 2)]).available, 3 * GIB / 2);
        assert_eq!(budget(true, &[(5, GIB / 2)]).available, u64::MAX, "the node has just started");
        assert_eq!(budget(true, &[ample, (2, 0)]).available, 6 * GIB);
        assert_eq!(budget(true, &[ample, (3, 0)]).available, GIB);
    }

    #[test]
    fn only_a_full_leader_gives_up_all_history() {
        for (is_leader, available) in [(true, 0), (false, MAX_FLOOR_BYTES)] {
            let start = Instant::now();
            let disk = DiskSpace { size: 10 * GIB, free: 0 };
            let measured = Measurement {
                disk,
                history_bytes: GIB,
                state_bytes: 0,
                is_full: true,
                is_retrying: false,
                is_leader,
            };
            let mut recent = RecentSpace::new(start);
            recent.budget(&measured, start);
            assert_eq!(
                recent.budget(&measured, start + FULL_FOR),
                HistoryBudget { default_share: 10 * GIB / 8, available }
            );
        }
    }
}
