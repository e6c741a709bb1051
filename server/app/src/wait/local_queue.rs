//! Queues the receivers that wait on one node, so that only the first waiter for each subscription is woken.
//!
//! These queues are local. The wait queue of a lock is replicated: see [`crate::claim`].

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::OwnedMutexGuard;

type LocalQueue = Arc<tokio::sync::Mutex<()>>;

/// All non-empty local wait queues, by name.
#[derive(Debug, Clone, Default)]
pub struct LocalWaitQueues(Arc<Mutex<BTreeMap<String, LocalQueue>>>);

/// The front position of a local wait queue, held until this is dropped.
#[derive(Debug)]
pub struct FrontGuard {
    queues: LocalWaitQueues,
    name: String,
    guard: Option<OwnedMutexGuard<()>>,
}

impl LocalWaitQueues {
    /// Waits to reach the front of the named queue, in order of arrival.
    pub async fn wait_for_front(&self, name: String) -> FrontGuard {
        let line =
            self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(name.clone()).or_default().clone();
        // Create the guard first, so that a canceled wait also cleans up the queue.
        let mut first = FrontGuard { queues: self.clone(), name, guard: None };
        first.guard = Some(line.lock_owned().await);
        first
    }
}

impl Drop for FrontGuard {
    fn drop(&mut self) {
        self.guard = None;
        let mut lines = self.queues.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Remove the queue if it has no other waiter.
        if lines.get(&self.name).is_some_and(|line| Arc::strong_count(line) == 1) {
            lines.remove(&self.name);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn waiters_are_served_in_order_and_empty_queues_are_removed() {
        let lines = LocalWaitQueues::default();
        let first = lines.wait_for_front("a".into()).await;
        let other = lines.wait_for_front("b".into()).await;
        let mut second = Box::pin(lines.wait_for_front("a".into()));
        let mut third = Box::pin(lines.wait_for_front("a".into()));
        assert!((&mut second).now_or_never().is_none());
        assert!((&mut third).now_or_never().is_none());
        drop(second);
        drop(first);
        drop(third.await);
        drop(other);
        assert!(lines.0.lock().unwrap().is_empty());
    }
}
