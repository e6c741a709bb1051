//! The read barrier, which lets all waiting linearizable reads share one read-index round.
//!
//! A read that arrives during a round waits for the next one, because only a round that *began* after the read
//! arrived is valid for it. On a follower, a round is one query to the leader. Rounds overlap on a slow network.

use std::sync::Arc;
use std::time::Duration;

use coracle_store::InjectedBug;
use tokio::sync::oneshot;

use crate::runtime::batch::BatchQueue;

/// The next round begins once a round has run for this long. On a local network it has ended by then.
pub const ROUND_SPACING: Duration = Duration::from_millis(2);

/// The result of a round: the log index that must be applied before reading.
pub type RoundResult<E> = Result<u64, E>;

/// A callback that receives the result of a round.
type RoundCallback<E> = Box<dyn FnOnce(RoundResult<E>) + Send>;

/// The reads that wait for the next round.
pub struct ReadBarrier<E> {
    waiting: BatchQueue<RoundCallback<E>>,
}

impl<E: Clone + Send + 'static> ReadBarrier<E> {
    #[must_use]
    pub fn new() -> Arc<Self> {
        Arc::new(Self { waiting: BatchQueue::default() })
    }

    /// Waits for the next round and returns its result, or `None` if the node has shut down.
    pub async fn join(&self) -> Option<RoundResult<E>> {
        let (done, response) = oneshot::channel();
        self.enqueue(move |round| {
            let _ = done.send(round);
        });
        response.await.ok()
    }

    /// Like [`ReadBarrier::join`], with a callback. It runs on the task that serves the rounds, so it must be short.
    pub fn enqueue(&self, done: impl FnOnce(RoundResult<E>) + Send + 'static) {
        self.waiting.push(Box::new(done));
    }

    /// Runs rounds forever. The closure obtains the read index for the reads queued before it was called.
    pub async fn serve<F: Future<Output = RoundResult<E>>>(&self, query: impl Fn() -> F) {
        let query = &query;
        let has_bug = InjectedBug::ReadByOldRound.is_on();
        let round = |mut batch: Vec<RoundCallback<E>>| async move {
            let result = query().await;
            if has_bug {
                batch.extend(self.waiting.take());
            }
            for read in batch {
                read(result.clone());
            }
        };
        self.waiting.run_rounds(if has_bug { Duration::from_mins(1) } else { ROUND_SPACING }, round).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use tokio::sync::Notify;

    use super::*;

    #[tokio::test]
    async fn a_read_never_shares_a_round_that_began_before_it() {
        let barrier = ReadBarrier::<()>::new();
        let rounds = Arc::new(AtomicU64::new(0));
        let gate = Arc::new(Notify::new());
        let server = tokio::spawn({
            let barrier = barrier.clone();
            let rounds = rounds.clone();
            let gate = gate.clone();
            async move {
                barrier
                    .serve(|| async {
                        let round = rounds.fetch_add(1, Ordering::SeqCst) + 1;
                        gate.notified().await;
                        Ok(round)
                    })
                    .await;
            }
        });
        let first = tokio::spawn({
            let barrier = barrier.clone();
            async move { barrier.join().await }
        });
        while rounds.load(Ordering::SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
        let mut late: Vec<_> = (0..5).map(|_| Box::pin(barrier.join())).collect();
        for read in &mut late {
            assert!(futures::poll!(read).is_pending());
        }
        gate.notify_one();
        assert_eq!(first.await.unwrap(), Some(Ok(1)));
        gate.notify_one();
        for read in late {
            assert_eq!(read.await, Some(Ok(2)), "all five share the first round after their arrival");
        }
        server.abort();
    }
}
