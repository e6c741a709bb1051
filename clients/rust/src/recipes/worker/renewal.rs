//! Renews all open deliveries of a worker together, and tracks by the local clock how long each remains valid.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_api::{ReceiptResults, Span};
use futures::future::OptionFuture;
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;

use super::MAX_BATCH;
use super::acks::AckSender;
use super::source::DeliveryTerms;
use crate::backoff::Backoff;
use crate::cleanup::CleanupTask;
use crate::clock::{self, BootInstant};
use crate::recipes::receive::DeliverySource;
use crate::{Error, LossReason, Nack, Session};

/// Runs the task that renews a worker's deliveries, until it is dropped. When the client closes, the task requeues
/// them, even if the worker is no longer polled.
pub(super) struct Renewer {
    shared: Arc<RenewerShared>,
    task: AbortHandle,
}

struct RenewerShared {
    source: DeliverySource,
    visibility: Duration,
    /// The open deliveries by receipt.
    open: Mutex<BTreeMap<String, DeliveryState>>,
    opened: Notify,
    acks: AckSender,
}

struct DeliveryState {
    /// When the delivery ends, or `None` once the server has reported the receipt as stale.
    end: watch::Sender<Option<BootInstant>>,
    requeue: Option<CleanupTask>,
}

/// A delivery that is being renewed. Dropping it before it is settled or lost requeues its message, uncounted.
pub(super) struct OpenDelivery {
    shared: Arc<RenewerShared>,
    terms: DeliveryTerms,
    /// The worker's own session, if the delivery is attached to it.
    session: Option<Session>,
    valid_until: watch::Receiver<Option<BootInstant>>,
}

impl Renewer {
    pub fn start(source: DeliverySource, visibility: Duration) -> Self {
        let acks = AckSender::new(source.clone());
        let shared = Arc::new(RenewerShared {
            source,
            visibility,
            open: Mutex::default(),
            opened: Notify::new(),
            acks,
        });

        let renewer = Arc::clone(&shared);
        let guard = shared.source.client.lifecycle.guard();
        let task = tokio::spawn(async move {
            tokio::select! {
                biased;
                () = renewer.source.client.lifecycle.closing() => {
                    renewer.requeue_all();
                    renewer.acks.abandon();
                }
                () = renewer.renew_loop() => {}
            }
            drop(guard);
        });

        Self { shared, task: task.abort_handle() }
    }

    pub fn visibility(&self) -> Duration {
        self.shared.visibility
    }

    pub fn acks(&self) -> &AckSender {
        &self.shared.acks
    }

    /// Starts to renew a delivery whose validity counts from `since`.
    pub fn open(&self, terms: DeliveryTerms, since: BootInstant, session: Option<Session>) -> OpenDelivery {
        let shared = Arc::clone(&self.shared);
        let (end, valid_until) = watch::channel(Some(shared.end(since, terms.valid_for)));
        let requeue = shared.source.requeue(vec![terms.receipt.clone()]);
        shared.open().insert(terms.receipt.clone(), DeliveryState { end, requeue });
        shared.opened.notify_one();
        OpenDelivery { shared, terms, session, valid_until }
    }
}

impl Drop for Renewer {
    fn drop(&mut self) {
        self.shared.acks.abandon();
        self.task.abort();
    }
}

impl RenewerShared {
    fn open(&self) -> MutexGuard<'_, BTreeMap<String, DeliveryState>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn end(&self, since: BootInstant, valid_for: Option<Span>) -> BootInstant {
        since + valid_for.map_or(self.visibility, Span::as_duration)
    }

    fn requeue_all(&self) {
        for delivery in self.open().values_mut() {
            drop(delivery.requeue.take());
        }
    }

    /// Renews all deliveries whenever one of them has used a third of its visibility timeout.
    async fn renew_loop(&self) {
        let mut backoff = Backoff::default();
        let mut not_before = BootInstant::now();

        loop {
            let first_end = self.open().values().filter_map(|delivery| *delivery.end.borrow()).min();
            let Some(first_end) = first_end else {
                self.opened.notified().await;
                continue;
            };

            let due = BootInstant::now() + first_end.remaining().saturating_sub(self.visibility / 3 * 2);
            // A new delivery can be due earlier.
            if clock::timeout_at(due.max(not_before), self.opened.notified()).await.is_some() {
                continue;
            }

            let receipts: Vec<_> = self.open().keys().cloned().collect();
            let results =
                futures::future::join_all(receipts.chunks(MAX_BATCH).map(|it| self.renew(it))).await;

            let pause = if let Some(error) = results.into_iter().find_map(Result::err) {
                error.retry_delay(backoff.next().min(self.visibility / 12))
            } else {
                backoff.reset();
                // A server that grants less time than requested must not cause a busy loop.
                self.visibility / 12
            };
            not_before = BootInstant::now() + pause;
        }
    }

    async fn renew(&self, receipts: &[String]) -> Result<(), Error> {
        let sent = BootInstant::now();
        let renewal = self.source.renew_hedged(receipts.to_vec(), Some(self.visibility), self.visibility);
        let ReceiptResults { items, .. } = match renewal.await {
            Err(error) if error.is_stale_receipt() => ReceiptResults::default(),
            renewed => renewed?,
        };
        let open = self.open();
        for (receipt, delivery) in receipts.iter().filter_map(|receipt| Some((receipt, open.get(receipt)?))) {
            let renewed = items.iter().find(|item| item.ok && item.receipt == *receipt);
            delivery.end.send_replace(renewed.map(|item| self.end(sent, item.valid_for)));
        }
        Ok(())
    }
}

impl OpenDelivery {
    pub fn deliveries(&self) -> u64 {
        self.terms.deliveries
    }

    /// Resolves when the delivery has ended, so that another receiver may have the message.
    pub async fn lost(&mut self) -> Error {
        let timed_out = async {
            loop {
                let end = *self.valid_until.borrow_and_update();
                match end {
                    None => break LossReason::Expired,
                    Some(end) if end.has_passed() => break LossReason::OutOfTime,
                    // The sender exists until `self` is dropped.
                    Some(end) => _ = clock::timeout_at(end, self.valid_until.changed()).await,
                }
            }
        };

        let session_lost = OptionFuture::from(self.session.as_ref().map(|it| it.wait_for_loss(None)));
        let reason = tokio::select! {
            reason = timed_out => reason,
            Some(reason) = session_lost => reason,
        };

        self.cancel_requeue();
        Error::ClaimLost { name: self.shared.source.path.clone(), reason }
    }

    /// Acknowledges the delivery, or with `nack` requeues it. If no node responds, that continues in the background.
    pub async fn settle(self, nack: Option<&Nack>) -> Result<(), Error> {
        let lifecycle = &self.shared.source.client.lifecycle;
        let guard = lifecycle.guard();
        self.cancel_requeue();
        let receipt = self.terms.receipt.clone();
        let Some(nack) = nack else {
            return self.shared.acks.ack(receipt, self.session.clone(), guard).await;
        };
        let Some(task) = self.shared.source.nack_later(vec![receipt], nack) else { return Ok(()) };
        let run = async move {
            let result = task.run().await;
            drop(guard);
            result
        };
        lifecycle.until_closing(run).await
    }

    fn cancel_requeue(&self) {
        let requeue = self.shared.open().get_mut(&self.terms.receipt).and_then(|it| it.requeue.take());
        if let Some(requeue) = requeue {
            requeue.cancel();
        }
    }
}

impl Drop for OpenDelivery {
    fn drop(&mut self) {
        self.shared.open().remove(&self.terms.receipt);
    }
}
