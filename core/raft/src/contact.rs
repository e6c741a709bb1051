//! Contact with the cluster: when this node was last known to be up to date, and whether it is cut off.
//!
//! Both are found out by reading, several times a second. Heartbeats prove neither: a leader that was replaced still sends
//! them to the followers on its side of a partition.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use crate::inner::Inner;
use crate::node::Circumstance;

/// Between two reads.
const PAUSE: Duration = Duration::from_millis(250);
/// A node is cut off that has reached no majority for so long.
const ALONE: Duration = Duration::from_millis(2500);
/// So is one that reaches a majority but no leader, for longer than elections take.
const LEADERLESS: Duration = Duration::from_secs(6);
/// The most that one failed read counts for: this process may have been paused in the middle of it.
const STEP: Duration = Duration::from_millis(1500);

/// See the module.
#[derive(Default)]
pub struct Contact {
    /// This node has everything that was acknowledged before this moment.
    fresh: Mutex<Option<Instant>>,
    is_cut_off: AtomicBool,
    /// Told each time that the node is found to be cut off.
    pub cut_off: Notify,
}

impl Contact {
    pub fn staleness(&self) -> Duration {
        let fresh = *self.fresh.lock().unwrap_or_else(PoisonError::into_inner);
        fresh.map_or(Duration::MAX, |fresh| fresh.elapsed())
    }

    pub fn was_fresh(&self, at: Instant) {
        let mut fresh = self.fresh.lock().unwrap_or_else(PoisonError::into_inner);
        *fresh = fresh.max(Some(at));
    }

    pub fn is_cut_off(&self) -> bool {
        self.is_cut_off.load(Ordering::Acquire)
    }
}

/// Read again and again, until the node stops.
pub async fn run(node: Arc<Inner>) {
    let (mut alone, mut leaderless) = (Duration::ZERO, Duration::ZERO);
    let [max_alone, max_leaderless, step] = [ALONE, LEADERLESS, STEP].map(|base| node.timing.scale(base));
    loop {
        let before = Instant::now();
        tokio::time::sleep(PAUSE).await;
        (alone, leaderless) = if reaches_leader(&node).await {
            (Duration::ZERO, Duration::ZERO)
        } else if !node.reaches_majority().await {
            (alone + before.elapsed().min(step), Duration::ZERO)
        } else if node.leader().is_none() {
            (Duration::ZERO, leaderless + before.elapsed().min(step))
        } else {
            // All are there, and only slow: callers that are sent away would come back as more work.
            (Duration::ZERO, leaderless)
        };
        let is_cut_off = alone >= max_alone || leaderless >= max_leaderless;
        node.contact.is_cut_off.store(is_cut_off, Ordering::Release);
        if is_cut_off {
            node.contact.cut_off.notify_waiters();
        }
    }
}

async fn reaches_leader(node: &Inner) -> bool {
    let began = Instant::now();
    let round = node.barrier.join().await;
    if let Some(Ok(index)) = round
        && node
            .shared
            .index
            .wait(index, Instant::now() + node.timing.with_round_trips(PAUSE, 1))
            .await
            .is_ok()
    {
        node.contact.was_fresh(began);
    }
    round != Some(Err(Circumstance::NoLeader))
}
