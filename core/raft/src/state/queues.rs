//! The queues that hand work to background tasks: proposals, session renewals and checkpoint requests.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use coracle_store::SessionId;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::messages::PeerResponse;
use crate::runtime::batch::BatchQueue;
use crate::types::{Payload, WriteResponder, WriteResult};

/// A log payload and the callback that receives its result.
pub type Proposal = (Payload, WriteResponder<WriteResult>);

/// Counts the proposals that have completed since the node started.
#[derive(Default)]
pub struct CompletedProposals {
    count: AtomicU64,
    more: Notify,
}

impl CompletedProposals {
    pub fn count(&self) -> u64 {
        self.count.load(Ordering::Acquire)
    }

    /// Waits until `count` proposals have completed. Only one task may wait at a time.
    pub async fn wait_for_count(&self, count: u64) {
        while self.count() < count {
            self.more.notified().await;
        }
    }
}

/// Counts one proposal as completed when it is dropped.
pub struct CompletionGuard(pub Arc<CompletedProposals>);

impl Drop for CompletionGuard {
    fn drop(&mut self) {
        self.0.count.fetch_add(1, Ordering::AcqRel);
        self.0.more.notify_one();
    }
}

/// Renewals waiting for the next round.
pub type RenewalQueue = BatchQueue<PendingRenewal>;

pub struct PendingRenewal {
    pub session: SessionId,
    pub arrival: Instant,
    pub deadline: Instant,
    pub done: Box<dyn FnOnce(PeerResponse) + Send>,
}

impl BatchQueue<PendingRenewal> {
    /// Queues a renewal that counts from now. `done` receives [`PeerResponse::Renewed`],
    /// [`PeerResponse::SessionExpired`] or [`PeerResponse::Failed`].
    pub fn enqueue(
        &self,
        session: SessionId,
        deadline: Instant,
        done: impl FnOnce(PeerResponse) + Send + 'static,
    ) {
        self.push(PendingRenewal { session, arrival: Instant::now(), deadline, done: Box::new(done) });
    }
}

/// Requests for an immediate checkpoint. Only the checkpoint task takes deltas, so they are written in order.
#[derive(Default)]
pub struct CheckpointRequests(Mutex<Vec<oneshot::Sender<bool>>>);

impl CheckpointRequests {
    /// Requests a checkpoint. Yields `true` once everything applied so far is durable, or `false` if the disk is full.
    pub fn request(&self) -> oneshot::Receiver<bool> {
        let (done, written) = oneshot::channel();
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(done);
        written
    }

    pub fn take(&self) -> Vec<oneshot::Sender<bool>> {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
