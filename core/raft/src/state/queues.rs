//! The queues that hand work to background tasks: proposals, session renewals and checkpoint requests.

use std::sync::{Mutex, PoisonError};

use coracle_store::SessionId;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::messages::PeerResponse;
use crate::runtime::batch::BatchQueue;
use crate::types::{Payload, WriteResponder, WriteResult};

/// A log payload and the callback that receives its result.
pub type Proposal = (Payload, WriteResponder<WriteResult>);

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
