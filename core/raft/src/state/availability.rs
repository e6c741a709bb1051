//! This node's one answer to "can I serve?", and the measurements behind it. The tasks in `availability` keep it current.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::messages::progress::ProgressReport;
use crate::status::Outage;
use crate::types::NodeId;

/// The latest report of each voter that responds.
pub type PeerReports = BTreeMap<NodeId, ProgressReport>;

/// Whether this node can serve, and how far it and its peers have progressed.
#[derive(Default)]
pub struct Availability {
    /// Mirrors `outage` for the request path.
    has_outage: AtomicBool,
    outage: Mutex<Option<Outage>>,
    /// Notified when an outage begins, and regularly while it lasts.
    pub outage_lasts: Notify,
    is_lagging: AtomicBool,
    cannot_commit: AtomicBool,
    /// This node has applied every write that was acknowledged before this moment.
    fresh: Mutex<Option<Instant>>,
    measured: Mutex<Measurements>,
    peers: Mutex<BTreeMap<NodeId, (Instant, ProgressReport)>>,
    /// For how long this leader has been held up, while it is.
    pub stalls: watch::Sender<Option<Stalls>>,
    resignation: Mutex<Option<(Instant, Stall)>>,
}

/// What a node measures about itself.
#[derive(Debug, Clone, Copy, Default)]
pub struct Measurements {
    /// See [`ProgressReport::unconfirmed`]. It excludes the time in which this process did not run.
    pub unconfirmed: Duration,
    /// See [`ProgressReport::delay`].
    pub delay: Duration,
    /// The part of `delay` that the disk does not explain.
    pub cpu_delay: Duration,
    /// See [`ProgressReport::intake`].
    pub intake: u64,
    /// See [`ProgressReport::is_answered`].
    pub is_answered: bool,
}

/// What can hold up a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Stall {
    #[error("its log entries did not reach a majority")]
    Commits,
    #[error("its disk did not respond")]
    Disk,
    #[error("a majority could not call it")]
    Calls,
}

/// How long each kind of [`Stall`] has lasted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stalls {
    pub commits: Duration,
    pub disk: Duration,
    /// It may be that only a minority has noticed this one so far.
    pub calls: Duration,
    /// For how long its own probes have failed. Two failures in quick succession count as one.
    pub probes: Duration,
    /// The bytes per second that the leader's links still carry.
    pub rate: u64,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Availability {
    pub fn outage(&self) -> Option<Outage> {
        if self.has_outage.load(Ordering::Acquire) { *lock(&self.outage) } else { None }
    }

    /// Returns the previous value.
    pub fn set_outage(&self, outage: Option<Outage>) -> Option<Outage> {
        let previous = std::mem::replace(&mut *lock(&self.outage), outage);
        self.has_outage.store(outage.is_some(), Ordering::Release);
        previous
    }

    /// Runs `step`, but returns `None` as soon as it would have to wait during an outage. The caller pins it, because
    /// this future would otherwise hold several copies of it.
    pub async fn unless_outage<T>(&self, step: impl Future<Output = T> + Unpin) -> Option<T> {
        let outage = async {
            let begins = self.outage_lasts.notified();
            if self.outage().is_none() {
                begins.await;
            }
        };
        tokio::select! {
            biased;
            done = step => Some(done),
            () = outage => None,
        }
    }

    /// Whether other members are known to have applied more than this node for a while. An outage follows if that lasts.
    pub fn is_lagging(&self) -> bool {
        self.is_lagging.load(Ordering::Relaxed)
    }

    pub fn set_lagging(&self, is_lagging: bool) {
        self.is_lagging.store(is_lagging, Ordering::Relaxed);
    }

    /// Whether this leader's entries have stopped committing. That is no outage: it rejects only writes.
    pub fn cannot_commit(&self) -> bool {
        self.cannot_commit.load(Ordering::Relaxed)
    }

    /// Returns the previous value.
    pub fn set_cannot_commit(&self, cannot_commit: bool) -> bool {
        self.cannot_commit.swap(cannot_commit, Ordering::Relaxed)
    }

    pub fn staleness(&self) -> Duration {
        lock(&self.fresh).map_or(Duration::MAX, |fresh| fresh.elapsed())
    }

    pub fn has_caught_up(&self) -> bool {
        lock(&self.fresh).is_some()
    }

    pub fn mark_fresh(&self, at: Instant) {
        let mut fresh = lock(&self.fresh);
        *fresh = fresh.max(Some(at));
    }

    pub fn measured(&self) -> Measurements {
        *lock(&self.measured)
    }

    pub fn set_measured(&self, measured: Measurements) {
        *lock(&self.measured) = measured;
    }

    pub fn record_report(&self, peer: NodeId, report: ProgressReport) {
        lock(&self.peers).insert(peer, (Instant::now(), report));
    }

    /// Returns the reports that have arrived within `max_age`.
    pub fn reports(&self, max_age: Duration) -> PeerReports {
        let peers = lock(&self.peers);
        peers
            .iter()
            .filter(|(_, (arrived, _))| arrived.elapsed() <= max_age)
            .map(|(id, (_, report))| (*id, *report))
            .collect()
    }

    pub fn record_resignation(&self, cause: Stall) {
        *lock(&self.resignation) = Some((Instant::now(), cause));
    }

    /// Returns why this node has resigned as the leader, if it did so within this time.
    pub fn resigned_within(&self, time: Duration) -> Option<Stall> {
        lock(&self.resignation).filter(|(at, _)| at.elapsed() < time).map(|(_, cause)| cause)
    }
}
