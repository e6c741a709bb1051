//! Counts the objects of each resource type for the summary, and shares the counts between callers.
//!
//! A count scans all objects of its resource type, so it is reused for a time that grows with their number. This keeps
//! the cost at a fixed share of a core, and the counts of a small cluster current. A count runs in a task of its own,
//! so that a request waits only briefly for it, and gets the previous count otherwise.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_api::{self as api, Summary};
use coracle_raft::runtime;
use coracle_store::Store;
use tokio::time::{Instant, timeout};

use super::objects;
use crate::App;
use crate::auth::ReadFilter;
use crate::request::scan::{self, Problems};

/// How long a count is reused, for each object that it includes. Counting one takes about a microsecond.
const REUSE_PER_OBJECT: Duration = Duration::from_micros(500);
/// The same for each batch of a topic's subscriptions or messages. One topic can cost more than thousands of locks.
const REUSE_PER_TOPIC_BATCH: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct SharedCounts {
    /// Held by the task that counts.
    turn: Arc<tokio::sync::Mutex<()>>,
    finished: Mutex<Counts>,
}

/// The last finished count of each resource type.
#[derive(Clone, Default)]
pub struct Counts(BTreeMap<&'static str, Arc<Count>>);

struct Count {
    reuse_until: Instant,
    time: api::Instant,
    total: u64,
    attention: Option<u64>,
    problems: Problems,
}

/// The resource types that need a scan. Sessions come last, because their count may wait for the leader.
fn scanned_families() -> impl Iterator<Item = &'static str> {
    // The keys of etcd's v2 API have no list in the native API.
    let recipes = coracle_recipes::RECIPE_NAMES.iter().copied().filter(|name| *name != "v2");
    recipes.chain(["sessions"])
}

impl SharedCounts {
    /// Waits at most `wait` for the counts that are due.
    pub async fn current(&self, app: &App, wait: Duration) -> Counts {
        let requested = Instant::now();
        let refresh = async {
            let turn = self.turn.clone().lock_owned().await;
            let due: Vec<_> = scanned_families().filter(|family| self.is_due(family, requested)).collect();
            if !due.is_empty() {
                let app = app.clone();
                let counting = runtime::spawn(async move {
                    app.summary.counts.recount(&app, due).await;
                    drop(turn);
                });
                let _ = counting.await;
            }
        };
        let _ = timeout(wait, refresh).await;
        self.finished().clone()
    }

    fn finished(&self) -> MutexGuard<'_, Counts> {
        self.finished.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_due(&self, family: &str, at: Instant) -> bool {
        self.finished().0.get(family).is_none_or(|count| count.reuse_until < at)
    }

    async fn recount(&self, app: &App, families: Vec<&'static str>) {
        for family in families.into_iter().take_while(|_| !app.is_draining()) {
            let began = Instant::now();
            let time = super::now();
            // A scan fails if the history is compacted under it. The previous count then stays, and is still due.
            let Ok(found) = scan::count_family(app, family).await else { continue };
            let reuse_until = began
                + REUSE_PER_OBJECT * u32::try_from(found.total).unwrap_or(u32::MAX)
                + REUSE_PER_TOPIC_BATCH * u32::try_from(found.topic_batches).unwrap_or(u32::MAX);
            let count = Count {
                reuse_until,
                time,
                total: found.total,
                attention: found.attention,
                problems: found.problems,
            };
            self.finished().0.insert(family, Arc::new(count));
        }
    }
}

impl Counts {
    /// The problems of each resource type that has been counted.
    pub fn problems(&self) -> impl Iterator<Item = (&'static str, &Problems)> {
        self.0.iter().map(|(family, count)| (*family, &count.problems))
    }

    pub(super) fn add_to(&self, summary: &mut Summary, app: &App, filter: &ReadFilter) {
        let row = |family: &str, total, attention| {
            let mut row = api::FamilyCount::default();
            family.clone_into(&mut row.family);
            row.total = total;
            row.attention = attention;
            row
        };
        summary.counts.push(row("kv", app.node.read(Store::key_count) as u64, None));
        for (family, count) in scanned_families().filter_map(|family| Some((family, self.0.get(family)?))) {
            summary.counts.push(row(family, count.total, count.attention));
            summary.attention.extend(objects::visible(app, filter, family, &count.problems));
        }
        if scanned_families().all(|family| self.0.contains_key(family)) {
            summary.counted_at = self.0.values().map(|count| count.time).min();
        }
    }
}
