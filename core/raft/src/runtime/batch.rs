//! Batches items that arrive at about the same time, without using a timer.
//!
//! A busy node collects more items in each turn of its runtime, so they share one write, one system call and one
//! wake-up. An idle node does not wait. With 64 clients that acquire and release locks on three nodes, this saves a
//! tenth of the CPU time.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::sync::Notify;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep_until, timeout_at};

/// How often the consumer yields to producers before it takes the batch regardless.
const MAX_YIELDS: usize = 8;
/// The value of `enough` that puts no limit on the batch size.
pub const ALL: usize = usize::MAX;

/// A queue from which a single consumer task takes all items at once.
pub struct BatchQueue<T> {
    waiting: Mutex<Vec<T>>,
    arrived: Notify,
}

impl<T> BatchQueue<T> {
    pub fn push(&self, thing: T) {
        self.waiting().push(thing);
        self.arrived.notify_one();
    }

    /// Waits for an item and those that arrive with it, and returns them in order of arrival. It stops waiting for
    /// more at `enough` items, but the batch may be larger.
    pub async fn next_batch(&self, enough: usize) -> Vec<T> {
        loop {
            yield_while_growing(enough, || self.len()).await;
            let together = self.take();
            if !together.is_empty() {
                return together;
            }
            self.arrived.notified().await;
        }
    }

    /// Runs `round` on each batch, forever. A batch waits for the previous round to end, but for at most `spacing` from its
    /// start. So short rounds run one at a time, and long ones overlap.
    pub async fn run_rounds<F: Future<Output = ()>>(&self, spacing: Duration, round: impl Fn(Vec<T>) -> F) {
        let mut running = FuturesUnordered::new();
        let mut due = Instant::now();

        loop {
            let is_busy = !running.is_empty();
            let next = async move {
                while self.len() == 0 {
                    self.arrived.notified().await;
                }
                if is_busy && Instant::now() < due {
                    sleep_until(due).await;
                }
                self.next_batch(ALL).await
            };

            tokio::select! {
                biased;
                Some(()) = running.next() => {}
                batch = next => {
                    due = Instant::now() + spacing;
                    running.push(round(batch));
                }
            }
        }
    }

    /// Waits until `count` items are queued or the deadline passes. Returns whether they arrived in time. Only the
    /// consumer may call this.
    pub async fn wait_for_count(&self, count: usize, deadline: Instant) -> bool {
        loop {
            let came = self.len() >= count;
            let late = Instant::now() >= deadline;
            if came || late {
                return came && !late;
            }
            let _ = timeout_at(deadline, self.arrived.notified()).await;
        }
    }

    pub fn len(&self) -> usize {
        self.waiting().len()
    }

    /// Takes all queued items without waiting.
    pub fn take(&self) -> Vec<T> {
        std::mem::take(&mut *self.waiting())
    }

    fn waiting(&self) -> MutexGuard<'_, Vec<T>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Default for BatchQueue<T> {
    fn default() -> Self {
        Self { waiting: Mutex::default(), arrived: Notify::new() }
    }
}

/// Yields to other runnable tasks for as long as that increases `count` and the count is below `enough`.
pub async fn yield_while_growing(enough: usize, count: impl Fn() -> usize) {
    let mut seen = count();
    for _ in 0..MAX_YIELDS {
        if seen == 0 || seen >= enough {
            return;
        }
        yield_now().await;
        let now = count();
        if now == seen {
            return;
        }
        seen = now;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[tokio::test]
    async fn batch_includes_items_of_runnable_tasks() {
        let gather = Arc::new(BatchQueue::default());
        let taker = tokio::spawn({
            let gather = gather.clone();
            async move { gather.next_batch(ALL).await }
        });
        push_in_chain(gather, 0);
        assert_eq!(taker.await.unwrap(), [0, 1, 2, 3]);
    }

    #[tokio::test]
    async fn full_batch_does_not_wait() {
        let gather = Arc::new(BatchQueue::default());
        gather.push(7);
        push_in_chain(gather.clone(), 0);
        assert_eq!(gather.next_batch(1).await, [7]);
        assert_eq!(gather.next_batch(ALL).await, [0, 1, 2, 3]);
    }

    /// Spawns a task that pushes one number and then spawns the task for the next.
    fn push_in_chain(gather: Arc<BatchQueue<u32>>, number: u32) {
        tokio::spawn(async move {
            gather.push(number);
            if number < 3 {
                push_in_chain(gather, number + 1);
            }
        });
    }

    #[tokio::test]
    async fn wait_for_count_respects_deadline() {
        let gather = Arc::new(BatchQueue::default());
        let future_deadline = Instant::now() + Duration::from_mins(1);
        let over = Instant::now();
        push_in_chain(gather.clone(), 0);
        assert!(gather.wait_for_count(4, future_deadline).await);
        assert!(!gather.wait_for_count(5, over).await, "no fifth item arrives");
        assert!(
            !gather.wait_for_count(4, over).await,
            "the items are there, but may have arrived after the deadline"
        );
        assert_eq!(gather.next_batch(ALL).await, [0, 1, 2, 3]);
    }

    #[tokio::test]
    async fn endless_producer_cannot_delay_a_batch() {
        let gather = Arc::new(BatchQueue::default());
        let endless = tokio::spawn({
            let gather = gather.clone();
            async move {
                loop {
                    gather.push(());
                    yield_now().await;
                }
            }
        });
        assert!(gather.next_batch(ALL).await.len() <= MAX_YIELDS + 2);
        endless.abort();
    }
}
