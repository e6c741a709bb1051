//! Renews all open deliveries of a worker together, and tracks by the local clock how long each remains valid.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_api::{SettledManyV2, Span};
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;

use super::MAX_BATCH;
use super::source::DeliveryTerms;
use crate::backoff::Backoff;
use crate::cleanup::CleanupTask;
use crate::clock::{self, BootInstant};
use crate::recipes::receive::DeliverySource;
use crate::{Error, LossReason, Nack};

/// Runs the task that renews a worker's deliveries, until it is dropped.
pub(super) struct Renewer {
    shared: Arc<RenewerShared>,
    task: AbortHandle,
}

struct RenewerShared {
    source: DeliverySource,
    visibility: Duration,
    /// The end of each open delivery by its receipt. It is `None` once the server has reported the receipt as stale.
    open: Mutex<BTreeMap<String, watch::Sender<Option<BootInstant>>>>,
    opened: Notify,
}

/// A delivery that is being renewed. Dropping it before it is settled or lost requeues its message, uncounted.
pub(super) struct OpenDelivery {
    shared: Arc<RenewerShared>,
    terms: DeliveryTerms,
    valid_until: watch::Receiver<Option<BootInstant>>,
    requeue: Option<CleanupTask>,
}

impl Renewer {
    pub fn start(source: DeliverySource, visibility: Duration) -> Self {
        let shared =
            Arc::new(RenewerShared { source, visibility, open: Mutex::default(), opened: Notify::new() });
        let task = tokio::spawn(Arc::clone(&shared).renew_loop()).abort_handle();
        Self { shared, task }
    }

    pub fn visibility(&self) -> Duration {
        self.shared.visibility
    }

    /// Starts to renew a delivery whose validity counts from `since`.
    pub fn open(&self, terms: DeliveryTerms, since: BootInstant) -> OpenDelivery {
        let shared = Arc::clone(&self.shared);
        let (sender, valid_until) = watch::channel(Some(shared.end(since, terms.valid_for)));
        shared.open().insert(terms.receipt.clone(), sender);
        shared.opened.notify_one();
        let requeue = shared.source.requeue(vec![terms.receipt.clone()]);
        OpenDelivery { shared, terms, valid_until, requeue }
    }
}

impl Drop for Renewer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl RenewerShared {
    fn open(&self) -> MutexGuard<'_, BTreeMap<String, watch::Sender<Option<BootInstant>>>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn end(&self, since: BootInstant, valid_for: Option<Span>) -> BootInstant {
        since + valid_for.map_or(self.visibility, Span::as_duration)
    }

    /// Renews all deliveries whenever one of them has used a third of its visibility timeout.
    async fn renew_loop(self: Arc<Self>) {
        let (mut backoff, mut not_before) = (Backoff::default(), BootInstant::now());
        loop {
            let first_end = self.open().values().filter_map(|end| *end.borrow()).min();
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
        let SettledManyV2 { items, .. } = match renewal.await {
            Err(error) if error.is_stale_receipt() => SettledManyV2::default(),
            renewed => renewed?,
        };
        let open = self.open();
        for (receipt, end) in receipts.iter().filter_map(|receipt| Some((receipt, open.get(receipt)?))) {
            let renewed = items.iter().find(|item| item.ok && item.receipt == *receipt);
            end.send_replace(renewed.map(|item| self.end(sent, item.valid_for)));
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
        let reason = loop {
            let end = *self.valid_until.borrow_and_update();
            match end {
                None => break LossReason::Expired,
                Some(end) if end.has_passed() => break LossReason::OutOfTime,
                // The sender exists until `self` is dropped.
                Some(end) => _ = clock::timeout_at(end, self.valid_until.changed()).await,
            }
        };
        self.cancel_requeue();
        Error::ClaimLost { name: self.shared.source.path.clone(), reason }
    }

    /// Acknowledges the delivery, or with `nack` requeues it. If no node responds, that continues in the background.
    pub async fn settle(mut self, nack: Option<&Nack>) -> Result<(), Error> {
        self.cancel_requeue();
        let (source, receipts) = (&self.shared.source, vec![self.terms.receipt.clone()]);
        let task = match nack {
            None => source.ack_later(receipts),
            Some(nack) => source.nack_later(receipts, nack),
        };
        let Some(task) = task else { return Ok(()) };
        task.run().await
    }

    fn cancel_requeue(&mut self) {
        if let Some(requeue) = self.requeue.take() {
            requeue.cancel();
        }
    }
}

impl Drop for OpenDelivery {
    fn drop(&mut self) {
        self.shared.open().remove(&self.terms.receipt);
    }
}
