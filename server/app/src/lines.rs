//! Queues the receivers that wait on one node, so that only the first waiter for each subscription is woken.
//!
//! These queues are local. The wait queue of a lock is replicated: see [`crate::claim`].

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::OwnedMutexGuard;

type Line = Arc<tokio::sync::Mutex<()>>;

/// All non-empty local wait queues, by name.
#[derive(Debug, Clone, Default)]
pub struct Lines(Arc<Mutex<BTreeMap<String, Line>>>);

/// The front position of a local wait queue, held until this is dropped.
#[derive(Debug)]
pub struct First {
    lines: Lines,
    name: String,
    place: Option<OwnedMutexGuard<()>>,
}

impl Lines {
    /// Waits to reach the front of the named queue, in order of arrival.
    pub async fn first(&self, name: String) -> First {
        let line =
            self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(name.clone()).or_default().clone();
        // Create the guard first, so that a canceled wait also cleans up the queue.
        let mut first = First { lines: self.clone(), name, place: None };
        first.place = Some(line.lock_owned().await);
        first
    }
}

impl Drop for First {
    fn drop(&mut self) {
        self.place = None;
        let mut lines = self.lines.0.lock().unwrap_or_else(PoisonError::into_inner);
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
    async fn one_at_a_time_in_order_and_nothing_is_left() {
        let lines = Lines::default();
        let first = lines.first("a".into()).await;
        let other = lines.first("b".into()).await;
        let mut second = Box::pin(lines.first("a".into()));
        let mut third = Box::pin(lines.first("a".into()));
        assert!((&mut second).now_or_never().is_none() && (&mut third).now_or_never().is_none());
        drop(second);
        drop(first);
        drop(third.await);
        drop(other);
        assert!(lines.0.lock().unwrap().is_empty());
    }
}
