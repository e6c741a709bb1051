//! What the server around a node knows about the node's health. The node passes it on in its health reports.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use coracle_store::{Millis, Timestamp};

use crate::messages::health::RejectionStreak;

/// A streak of rejections ends after this long without one.
const STREAK_PAUSE: Millis = Millis(60_000);

#[derive(Default)]
pub struct HostHealth {
    /// The server has begun to shut down, although the node may still vote.
    pub is_shutting_down: AtomicBool,
    /// Held while the disk is measured, so that a hung disk blocks only one thread.
    pub disk_measurement: Arc<tokio::sync::Mutex<()>>,
    /// The memory that is available to the server, if it is known.
    pub memory_bytes: OnceLock<u64>,
    certificates: Mutex<BTreeMap<&'static str, Timestamp>>,
    rejections: Mutex<BTreeMap<&'static str, Streak>>,
}

#[derive(Clone, Copy)]
struct Streak {
    count: u64,
    first: Timestamp,
    last: Timestamp,
}

impl Streak {
    fn continues_at(&self, now: Timestamp) -> bool {
        // The clock may have been set back since.
        now.0.abs_diff(self.last.0) < STREAK_PAUSE.0
    }
}

impl HostHealth {
    pub fn is_shutting_down(&self) -> bool {
        self.is_shutting_down.load(Ordering::Relaxed)
    }

    /// The expiry of each loaded certificate, by the setting that names its file.
    pub fn certificates(&self) -> MutexGuard<'_, BTreeMap<&'static str, Timestamp>> {
        self.certificates.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn record_rejection(&self, code: &'static str, now: Timestamp) {
        let mut streaks = self.rejections.lock().unwrap_or_else(PoisonError::into_inner);
        let current = streaks.get(code).filter(|streak| streak.continues_at(now));
        let (count, first) = current.map_or((0, now), |streak| (streak.count, streak.first));
        streaks.insert(code, Streak { count: count + 1, first, last: now });
    }

    /// The streaks that have not ended.
    pub fn rejections(&self, now: Timestamp) -> Vec<RejectionStreak> {
        let mut streaks = self.rejections.lock().unwrap_or_else(PoisonError::into_inner);
        streaks.retain(|_, streak| streak.continues_at(now));
        streaks
            .iter()
            .map(|(code, it)| RejectionStreak { code: (*code).to_owned(), count: it.count, since: it.first })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_streak_of_rejections_ends_after_a_pause() {
        let host = HostHealth::default();
        let streaks =
            |now| host.rejections(Timestamp(now)).iter().map(|it| (it.count, it.since.0)).collect::<Vec<_>>();
        for now in [0, 50_000, 100_000] {
            host.record_rejection("overloaded", Timestamp(now));
        }
        assert_eq!((streaks(159_999), streaks(160_000)), (vec![(3, 0)], vec![]));
        host.record_rejection("overloaded", Timestamp(160_000));
        assert_eq!(streaks(160_000), [(1, 160_000)]);
        assert_eq!((streaks(0), streaks(160_000)), (vec![], vec![]), "the clock was set back");
    }
}
