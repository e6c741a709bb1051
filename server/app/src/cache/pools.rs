//! Caches the pools from which instances are picked: one per requested service and filter, updated from the history.
//!
//! A pool is built once, and then only reads changes. The cursors of rotations are stored here, so each node has its own.
//! Only requests that pick from a pool wait for it: a large service is read from the state in batches, and its pool is
//! built on another thread.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use coracle_raft::node::{Node, ReadBudget, Watch};
use coracle_raft::runtime;
use coracle_recipes::service::{
    self, Filter, PickContext, PickRequest, PickResult, Pool, Settings, StoredInstance,
};
use coracle_store::{Change, HistoryError, Millis, Revision, Selection, Store, Timestamp};
use futures::FutureExt;
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;

use super::lru::Lru;

/// The memory of an empty pool with its watch and cursors, in bytes.
const POOL_OVERHEAD: usize = 8192;
/// The number of cursors that a pool keeps.
const MAX_CURSORS: usize = 128;
/// Reading an instance costs as much as reading this many changes.
const CHANGES_PER_INSTANCE: u64 = 16;
/// A pool that is at most this many changes behind is always updated instead of rebuilt.
const MIN_CATCH_UP: u64 = 4096;
/// The number of instances or changes read per acquisition of the state lock.
const BATCH_SIZE: usize = 1024;

/// The cached pools, by service and filter.
pub struct PoolCache {
    pools: Mutex<Lru<(String, Filter), SharedPool>>,
    /// The estimated memory of all cached pools. Above it, the least recently used ones are evicted.
    max_bytes: usize,
}

type SharedPool = Arc<tokio::sync::Mutex<TrackedPool>>;

/// A pool, and the revision that it reflects.
struct TrackedPool {
    service: String,
    filter: Filter,
    pool: Pool,
    prefix: Vec<u8>,
    watch: Watch,
    revision: Revision,
    /// The pool must read the history up to here, whatever the watch reports. A canceled request can interrupt that.
    target_revision: Revision,
    /// The position of each kind of pick, by a hash of its parameters. Kinds that shared one would skip each other's turns.
    cursors: BTreeMap<u64, u64>,
    clock: LogTimeEstimate,
}

/// Estimates the log time between entries, precisely enough for slow start.
struct LogTimeEstimate {
    seen: Timestamp,
    at: Instant,
}

impl LogTimeEstimate {
    fn now(&mut self, log: Timestamp) -> Timestamp {
        let passed = u64::try_from(self.at.elapsed().as_millis()).unwrap_or(u64::MAX);
        let now = self.seen.after(Millis(passed));
        if log > now {
            *self = Self { seen: log, at: Instant::now() };
            return log;
        }
        now
    }
}

impl PoolCache {
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self { pools: Mutex::default(), max_bytes }
    }

    /// Picks instances from this node's state, if there are any. Also returns the revision that the pool reflects.
    pub async fn pick(
        &self,
        node: &Node,
        service: &str,
        filter: &Filter,
        request: &Arc<PickRequest>,
    ) -> (Option<PickResult>, Revision) {
        let mut tracked = self.current_pool(node, service, filter).await;
        let log = node.read(Store::now);

        let PickRequest { strategy, key: _, zone, count, exclude } = &**request;
        let kind = BuildHasherDefault::<DefaultHasher>::default().hash_one((strategy, zone, count, exclude));
        // Start at a random instance, so that nodes do not all pick the same one first.
        let cursor = tracked.cursors.remove(&kind).unwrap_or_else(runtime::random);
        let context = PickContext { cursor, random: runtime::random(), now: tracked.clock.now(log) };

        let (picked, mut tracked) = if tracked.pool.is_indexed(request) {
            (tracked.pool.pick(request, context), tracked)
        } else {
            let request = request.clone();
            runtime::run_blocking(move || (tracked.pool.pick(&request, context), tracked)).await
        };

        if tracked.cursors.len() == MAX_CURSORS {
            tracked.cursors.clear();
        }
        tracked.cursors.insert(kind, picked.cursor);
        (Some(picked).filter(|it| !it.candidates.is_empty()), tracked.revision)
    }

    /// Counts the healthy instances that match the filter. Also returns the revision that the pool reflects.
    pub async fn healthy(&self, node: &Node, service: &str, filter: &Filter) -> (u64, Revision) {
        let tracked = self.current_pool(node, service, filter).await;
        (tracked.pool.healthy() as u64, tracked.revision)
    }

    /// Locks the pool and brings it up to date.
    async fn current_pool(
        &self,
        node: &Node,
        service: &str,
        filter: &Filter,
    ) -> OwnedMutexGuard<TrackedPool> {
        let key = (service.to_owned(), filter.clone());
        let known = self.pools().get(&key).cloned();

        if let Some(known) = known {
            let mut tracked = known.lock_owned().await;
            let before = tracked.bytes();
            tracked.catch_up(node).await;
            if tracked.bytes() != before {
                self.pools().insert(
                    key,
                    OwnedMutexGuard::mutex(&tracked).clone(),
                    tracked.bytes(),
                    self.max_bytes,
                );
            }
            return tracked;
        }

        let tracked = TrackedPool::new(node, service, filter).await;
        let absent = tracked.pool.is_empty();
        let bytes = tracked.bytes();
        let tracked = Arc::new(tokio::sync::Mutex::new(tracked));
        // Empty pools are not cached, so unregistered names cannot fill the cache.
        if !absent {
            self.pools().insert(key, tracked.clone(), bytes, self.max_bytes);
        }
        tracked.lock_owned().await
    }

    fn pools(&self) -> MutexGuard<'_, Lru<(String, Filter), SharedPool>> {
        self.pools.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl TrackedPool {
    async fn new(node: &Node, service: &str, filter: &Filter) -> Self {
        let prefix = service::prefix(service);
        let watch = node.watch(Selection::Prefix(prefix.clone()));
        let (pool, instances) = build_pool(node, service, filter).await;
        let service = service.to_owned();
        let filter = filter.clone();
        let clock = LogTimeEstimate { seen: instances.log_time, at: Instant::now() };
        let cursors = BTreeMap::new();
        let revision = instances.revision;
        Self { service, filter, pool, prefix, watch, revision, target_revision: revision, cursors, clock }
    }

    fn bytes(&self) -> usize {
        POOL_OVERHEAD + self.pool.bytes()
    }

    /// Brings the pool up to this node's revision.
    async fn catch_up(&mut self, node: &Node) {
        let revision = node.read(Store::revision);

        // Watchers are notified one by one, and then the revision is announced. Only after that does a silent watch
        // mean that nothing has changed: this request's client may have been notified first.
        let is_announced =
            node.wait_revision(revision, Instant::now()).now_or_never().is_some_and(|it| it.is_ok());
        let is_silent = self.watch.changed().now_or_never().is_none();
        if is_silent && is_announced && self.revision >= self.target_revision {
            self.revision = self.revision.max(revision);
            return;
        }

        // The watch reports a change only once, and that change may be newer than the revision above.
        self.target_revision = node.read(Store::revision);
        while self.revision < self.target_revision {
            let Some(changes) = self.changes(node) else {
                let (pool, instances) = build_pool(node, &self.service, &self.filter).await;
                self.pool = pool;
                self.revision = instances.revision;
                return;
            };
            for change in changes {
                self.apply(node, &change);
            }
            if self.revision < self.target_revision {
                tokio::task::yield_now().await;
            }
        }
    }

    /// The next batch of changes. `None` if rebuilding is cheaper, or the changes are compacted.
    fn changes(&self, node: &Node) -> Option<Vec<Arc<Change>>> {
        let few = MIN_CATCH_UP + CHANGES_PER_INSTANCE * self.pool.len() as u64;
        node.read(|store| {
            let behind = store.revision().0.saturating_sub(self.revision.0);
            let changes = store.changes_after(self.revision).ok().filter(|_| behind <= few)?;
            Some(changes.take(BATCH_SIZE).cloned().collect())
        })
    }

    fn apply(&mut self, node: &Node, change: &Change) {
        for event in change.events.iter().filter(|event| event.key.as_bytes().starts_with(&self.prefix)) {
            if let Some((id, _, is)) = service::instance_change(event) {
                match is {
                    Some(instance) => self.pool.put(&id, instance),
                    None => self.pool.remove(&id),
                }
            } else if service::changes_settings(event) {
                let settings = node.read(|store| service::settings(store.view(), &self.service));
                self.pool.configure(settings.unwrap_or_default());
            }
        }
        self.revision = change.revision;
    }
}

/// The undecoded instances of a service at one revision.
pub struct InstanceRows {
    pub rows: Vec<StoredInstance>,
    /// The removed instances whose overrides are kept.
    pub kept: Vec<StoredInstance>,
    /// `None` if the service uses the default settings.
    pub settings: Option<Settings>,
    pub revision: Revision,
    /// The log time at that revision.
    log_time: Timestamp,
}

/// Reads all instances of a service, in batches.
pub async fn read_rows(node: &Node, service: &str) -> InstanceRows {
    match ReadBudget::DETAIL.scope(Box::pin(read_rows_in_batches(node, service, BATCH_SIZE))).await {
        Ok(instances) => instances,
        // The revision became unreadable between two batches, so read everything at once.
        Err(_) => loop {
            if let Ok(instances) = read_rows_in_batches(node, service, usize::MAX).await {
                return instances;
            }
        },
    }
}

async fn read_rows_in_batches(
    node: &Node,
    service: &str,
    slice: usize,
) -> Result<InstanceRows, HistoryError> {
    let mut instances = node.read(|store| InstanceRows {
        rows: service::instances(store.view(), service, None).take(slice).collect(),
        kept: service::kept_overrides(store.view(), service).collect(),
        settings: service::settings(store.view(), service),
        revision: store.revision(),
        log_time: store.now(),
    });

    let mut whole = instances.rows.len() == slice;
    let mut reader = node.pinned_reader(Some(instances.revision));
    while whole {
        tokio::task::yield_now().await;
        let last = instances.rows.last().map(StoredInstance::id);
        let more: Vec<_> = reader
            .read(|view| service::instances(view, service, last.as_deref()).take(slice).collect())
            .await?;
        whole = more.len() == slice;
        instances.rows.extend(more);
    }
    Ok(instances)
}

/// Builds a pool of all instances on another thread. Ten thousand instances take twenty milliseconds.
async fn build_pool(node: &Node, service: &str, filter: &Filter) -> (Pool, InstanceRows) {
    let mut instances = read_rows(node, service).await;
    let rows = std::mem::take(&mut instances.rows);
    let filter = filter.clone();
    let settings = instances.settings.clone().unwrap_or_default();
    let build = move || Pool::new(settings, rows, filter);
    (runtime::run_blocking(build).await, instances)
}
