//! Tracks a client's pending cleanup tasks, so that dropping a claim and acquiring it again happen in that order.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;

use crate::Coracle;
use crate::call::ApiCall;

/// The pending tasks by request path and sequence number. A task's channel closes when it finishes.
type PendingByPath = HashMap<String, BTreeMap<u64, watch::Sender<()>>>;

#[derive(Debug, Default)]
pub(crate) struct PendingCleanups {
    marks: Mutex<PendingByPath>,
    next: AtomicU64,
}

/// Marks a cleanup task as pending until it is dropped.
pub(super) struct PendingCleanupGuard {
    all: Arc<PendingCleanups>,
    path: String,
    number: u64,
}

impl PendingCleanups {
    pub(super) fn register(self: &Arc<Self>, call: &ApiCall) -> PendingCleanupGuard {
        let path = call.path_without_query().to_owned();
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        self.marks().entry(path.clone()).or_default().insert(number, watch::Sender::new(()));
        PendingCleanupGuard { all: Arc::clone(self), path, number }
    }

    /// Waits until no task is pending.
    pub(crate) async fn all_finished(&self) {
        loop {
            let next = self.marks().values().flat_map(BTreeMap::values).next().map(watch::Sender::subscribe);
            let Some(mut next) = next else { return };
            let _ = next.changed().await;
        }
    }

    /// Waits for the tasks that are pending on a path now. Its query is ignored.
    pub(crate) async fn earlier_finished(&self, path: &str) {
        for mut cleanup in self.subscribe_to_path(path) {
            let _ = cleanup.changed().await;
        }
    }

    fn subscribe_to_path(&self, path: &str) -> Vec<watch::Receiver<()>> {
        self.marks()
            .get(path.split('?').next().unwrap_or_default())
            .into_iter()
            .flat_map(BTreeMap::values)
            .map(watch::Sender::subscribe)
            .collect()
    }

    fn marks(&self) -> MutexGuard<'_, PendingByPath> {
        self.marks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for PendingCleanupGuard {
    fn drop(&mut self) {
        let mut marks = self.all.marks();
        let Some(of_path) = marks.get_mut(&self.path) else { return };
        of_path.remove(&self.number);
        if of_path.is_empty() {
            marks.remove(&self.path);
        }
    }
}

/// Waits for the cleanup tasks currently pending on a path, for at most the timeout of one attempt.
pub(crate) async fn wait_for_pending_cleanups(client: &Coracle, path: &str) {
    let all_over = client.pending_cleanups.earlier_finished(path);
    let _ = tokio::time::timeout(client.transport.attempt_timeout.min(client.deadline()), all_over).await;
}
