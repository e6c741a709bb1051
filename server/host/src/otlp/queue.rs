//! A bounded queue of span batches for the exporter. Producers never wait: spans that do not fit are dropped and
//! counted.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

/// Maximum size of a batch. The queue holds at most [`BATCHES`] of them.
const BATCH_BYTES: usize = 512 * 1024;
const BATCHES: usize = 16;

/// The encoded spans of one request to the collector.
#[derive(Debug, Default)]
pub struct SpanBatch {
    pub bytes: Vec<u8>,
    pub spans: u64,
}

/// The batches that await export, with counters of sent and dropped spans.
#[derive(Debug, Default)]
pub struct SpanQueue {
    batches: Mutex<VecDeque<SpanBatch>>,
    filled: Notify,
    sent: AtomicU64,
    dropped: AtomicU64,
}

impl SpanQueue {
    /// Adds the spans of one call. They are queued or dropped together.
    pub fn put(&self, call: SpanBatch) {
        let mut batches = self.batches();
        let waiting = batches.len();
        match batches.back_mut() {
            Some(last) if last.bytes.len() + call.bytes.len() <= BATCH_BYTES => {
                last.bytes.extend_from_slice(&call.bytes);
                last.spans += call.spans;
            }
            _ if waiting == BATCHES => self.count(0, call.spans),
            None => batches.push_back(call),
            Some(_) => {
                batches.push_back(call);
                self.filled.notify_one();
            }
        }
    }

    /// Waits until a batch is full.
    pub async fn filled(&self) {
        self.filled.notified().await;
    }

    /// The number of queued batches.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.batches().len()
    }

    /// Removes the oldest batch. The caller must [count](Self::count) its spans as sent or dropped.
    #[must_use]
    pub fn take(&self) -> Option<SpanBatch> {
        self.batches().pop_front()
    }

    pub fn count(&self, sent: u64, dropped: u64) {
        self.sent.fetch_add(sent, Ordering::Relaxed);
        self.dropped.fetch_add(dropped, Ordering::Relaxed);
    }

    /// The number of spans that the collector has accepted.
    #[must_use]
    pub fn sent(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }

    /// The number of spans that did not fit in the queue or that the collector did not accept.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    fn batches(&self) -> MutexGuard<'_, VecDeque<SpanBatch>> {
        self.batches.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_drops_and_counts_new_spans() {
        let queue = SpanQueue::default();
        let call = |mark: usize| SpanBatch { bytes: vec![mark.to_le_bytes()[0]; BATCH_BYTES / 2], spans: 3 };
        (0..2 * BATCHES + 5).for_each(|mark| queue.put(call(mark)));
        assert_eq!((queue.waiting(), queue.dropped()), (BATCHES, 15));
        let oldest = queue.take().unwrap();
        assert_eq!((oldest.bytes[0], oldest.bytes[BATCH_BYTES - 1], oldest.spans), (0, 1, 6));
        queue.put(call(0));
        assert_eq!((queue.waiting(), queue.dropped()), (BATCHES, 15));
    }
}
