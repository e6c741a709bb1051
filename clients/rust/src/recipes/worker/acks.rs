//! Sends a worker's acknowledgements, one request at a time. A lone one is sent at once, and those that finish meanwhile
//! travel together.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use coracle_api::{Effect, ErrorCode, Problem, ReceiptResults};
use tokio::sync::{oneshot, watch};

use super::MAX_BATCH;
use crate::cleanup::CleanupTask;
use crate::client::CloseGuard;
use crate::recipes::receive::DeliverySource;
use crate::{Error, Session};

type Reply = oneshot::Sender<Result<(), Error>>;

/// The acknowledgements of one worker. They are sent even if the worker is dropped.
#[derive(Clone)]
pub(super) struct AckSender {
    source: DeliverySource,
    /// Those that wait for the request in flight. `None` while there is no request.
    waiting: Arc<Mutex<Option<VecDeque<PendingAck>>>>,
}

struct PendingAck {
    receipt: String,
    reply: Reply,
    /// Sends this acknowledgement alone if the runtime shuts down first.
    fallback: Option<CleanupTask>,
    /// Closing the delivery's session would requeue the message, so this keeps it open.
    session: Option<(Session, watch::Receiver<()>)>,
}

impl AckSender {
    pub fn new(source: DeliverySource) -> Self {
        Self { source, waiting: Arc::default() }
    }

    /// Acknowledges a delivery. If no node responds, that continues in the background.
    pub async fn ack(
        &self,
        receipt: String,
        session: Option<Session>,
        guard: CloseGuard,
    ) -> Result<(), Error> {
        let (reply, result) = oneshot::channel();
        let fallback = self.source.ack_later(vec![receipt.clone()]);
        let session = session.map(|session| (session.clone(), session.enter_block()));

        if self.enqueue(PendingAck { receipt, reply, fallback, session }) {
            let sender = self.clone();
            tokio::spawn(async move {
                sender.send_all().await;
                drop(guard);
            });
        } else {
            // The task that is sending has a guard, and ends only after this acknowledgement.
            drop(guard);
        }

        result.await.unwrap_or(Err(Error::Closed { effect: Effect::Unknown }))
    }

    /// Returns whether no request is in flight, so that the caller has to start one.
    fn enqueue(&self, ack: PendingAck) -> bool {
        let mut waiting = self.waiting();
        let is_first = waiting.is_none();
        waiting.get_or_insert_default().push_back(ack);
        is_first
    }

    fn next_batch(&self) -> Vec<PendingAck> {
        let mut waiting = self.waiting();
        waiting.take_if(|acks| acks.is_empty());
        waiting.iter_mut().flat_map(|acks| acks.drain(..acks.len().min(MAX_BATCH))).collect()
    }

    async fn send_all(&self) {
        let mut batch = self.next_batch();
        let mut results = Vec::new();
        while !batch.is_empty() {
            let has_waited = !results.is_empty();
            results.extend(self.send(batch).await);
            batch = self.next_batch();
            // If more acknowledgements are waiting, the handlers wait for that one request, so that one receive serves both.
            if batch.is_empty() || has_waited {
                for (reply, result) in results.drain(..) {
                    let _ = reply.send(result);
                }
            }
        }
    }

    /// Sends one request. A failure of the whole request becomes the result of its first delivery only, so that it is
    /// reported once.
    async fn send(&self, mut batch: Vec<PendingAck>) -> Vec<(Reply, Result<(), Error>)> {
        let Some(task) = self.source.ack_later(batch.iter().map(|ack| ack.receipt.clone()).collect()) else {
            return Vec::new();
        };
        batch.iter_mut().filter_map(|ack| ack.fallback.take()).for_each(CleanupTask::cancel);

        let (items, mut failure) = match task.run_for_response().await {
            Ok(response) => {
                (response.and_then(|it| it.json::<ReceiptResults>().ok()).unwrap_or_default().items, None)
            }
            Err(error) => (Vec::new(), Some(error)),
        };

        let result_of = |PendingAck { receipt, reply, session, .. }| {
            drop(session);
            let is_stale = items.iter().any(|item| !item.ok && item.receipt == receipt);
            let stale = || {
                Problem::from_code(
                    ErrorCode::ReceiptStale,
                    format!("the delivery has ended receipt={receipt}"),
                )
            };
            (reply, failure.take().or_else(|| is_stale.then(|| stale().into())).map_or(Ok(()), Err))
        };
        batch.into_iter().map(result_of).collect()
    }

    fn waiting(&self) -> MutexGuard<'_, Option<VecDeque<PendingAck>>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
