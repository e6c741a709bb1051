//! Renews all open deliveries of a worker together, and tracks by the local clock how long each remains valid.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_api::{ReceiptResults, Span};
use futures::future::OptionFuture;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::AbortHandle;

use super::MAX_BATCH;
use super::acks::AckSender;
use super::source::DeliveryTerms;
use super::validity::Validity;
use crate::backoff::Backoff;
use crate::cleanup::wait_for_pending_cleanups;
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
    /// The receipts of deliveries that were dropped unsettled, and are not yet being requeued.
    dropped: Mutex<Vec<String>>,
    /// Why the last renewal was rejected, if that was because of the credentials.
    rejection: Mutex<Option<LossReason>>,
    opened: Notify,
    delivery_dropped: Notify,
    validity_changed: Notify,
    runtime: Handle,
    acks: AckSender,
}

struct DeliveryState {
    validity: Arc<Validity>,
    /// Whether the message is neither settled, lost nor requeued.
    needs_requeue: bool,
}

/// A delivery that is being renewed. Dropping it before it is settled or lost requeues its message, uncounted.
pub(super) struct OpenDelivery {
    shared: Arc<RenewerShared>,
    terms: DeliveryTerms,
    /// The worker's own session, if the delivery is attached to it.
    session: Option<Session>,
    validity: Arc<Validity>,
}

impl Renewer {
    pub fn start(source: DeliverySource, visibility: Duration) -> Self {
        let acks = AckSender::new(source.clone(), None);
        Self::with_acks(source, visibility, acks)
    }

    pub fn with_acks(source: DeliverySource, visibility: Duration, acks: AckSender) -> Self {
        let shared = Arc::new(RenewerShared {
            source,
            visibility,
            open: Mutex::default(),
            dropped: Mutex::default(),
            rejection: Mutex::default(),
            opened: Notify::new(),
            delivery_dropped: Notify::new(),
            validity_changed: Notify::new(),
            runtime: Handle::current(),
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
                () = renewer.expiry_loop() => {}
                () = renewer.requeue_loop() => {}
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

    /// Starts to renew the deliveries of one receive, whose validity counts from `since`.
    pub fn open<M>(
        &self,
        items: Vec<(M, DeliveryTerms)>,
        since: BootInstant,
        session: Option<&Session>,
    ) -> Vec<(M, OpenDelivery)> {
        let mut open = self.shared.open();
        let add = |(message, terms): (M, DeliveryTerms)| {
            let validity = Arc::new(Validity::until(self.shared.end(since, terms.valid_for)));
            let state = DeliveryState { validity: Arc::clone(&validity), needs_requeue: true };
            open.insert(terms.receipt.clone(), state);

            let shared = Arc::clone(&self.shared);
            (message, OpenDelivery { shared, terms, session: session.cloned(), validity })
        };
        let deliveries = items.into_iter().map(add).collect();
        drop(open);

        self.shared.opened.notify_one();
        self.shared.validity_changed.notify_one();
        deliveries
    }
}

impl Drop for Renewer {
    fn drop(&mut self) {
        self.shared.acks.abandon();
        self.shared.requeue_dropped();
        self.task.abort();
    }
}

impl RenewerShared {
    fn open(&self) -> MutexGuard<'_, BTreeMap<String, DeliveryState>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn dropped(&self) -> MutexGuard<'_, Vec<String>> {
        self.dropped.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn rejection(&self) -> MutexGuard<'_, Option<LossReason>> {
        self.rejection.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn end(&self, since: BootInstant, valid_for: Option<Span>) -> BootInstant {
        since + valid_for.map_or(self.visibility, Span::as_duration)
    }

    fn requeue_all(&self) {
        for (receipt, delivery) in self.open().iter_mut() {
            if std::mem::take(&mut delivery.needs_requeue) {
                self.dropped().push(receipt.clone());
            }
        }
        self.requeue_dropped();
    }

    fn requeue_dropped(&self) {
        // The lock is held until the requeues are pending, so that a worker that stops waits for all of them.
        let mut dropped = self.dropped();
        for receipts in std::mem::take(&mut *dropped).chunks(MAX_BATCH) {
            drop(self.source.requeue(receipts.to_vec()).map(|task| task.on_runtime(&self.runtime)));
        }
    }

    /// Requeues a lone dropped delivery at once. Those that are dropped meanwhile travel together.
    async fn requeue_loop(&self) {
        loop {
            self.delivery_dropped.notified().await;
            self.requeue_dropped();
            wait_for_pending_cleanups(&self.source.client, &self.source.write_call("nack").path).await;
        }
    }

    /// Wakes each delivery whose validity has passed, with one timer for all.
    async fn expiry_loop(&self) {
        loop {
            let next_end = self.open().values().filter_map(|delivery| delivery.validity.wake_if_over()).min();
            let changed = self.validity_changed.notified();
            match next_end {
                Some(end) => _ = clock::timeout_at(end, changed).await,
                None => changed.await,
            }
        }
    }

    /// Renews all deliveries whenever one of them has used a third of its visibility timeout.
    async fn renew_loop(&self) {
        let mut backoff = Backoff::default();
        let mut not_before = BootInstant::now();

        loop {
            let first_end = self.open().values().filter_map(|delivery| delivery.validity.end()).min();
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

            let failure = results.into_iter().find_map(Result::err);
            *self.rejection() = failure.as_ref().and_then(Error::auth_rejection);

            let pause = if let Some(error) = failure {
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
        let renewed: HashMap<_, _> =
            items.iter().filter(|item| item.ok).map(|item| (&item.receipt, item.valid_for)).collect();

        let open = self.open();
        for (receipt, delivery) in receipts.iter().filter_map(|receipt| Some((receipt, open.get(receipt)?))) {
            delivery.validity.set(renewed.get(receipt).map(|valid_for| self.end(sent, *valid_for)));
        }
        self.validity_changed.notify_one();
        Ok(())
    }
}

impl OpenDelivery {
    pub fn terms(&self) -> &DeliveryTerms {
        &self.terms
    }

    /// Returns how long the delivery lasts without another renewal.
    pub fn valid_for(&self) -> Duration {
        let own = self.validity.end().map_or(Duration::ZERO, BootInstant::remaining);
        own.min(self.session.as_ref().map_or(Duration::MAX, Session::valid_for))
    }

    /// Returns why the delivery ends if it is not renewed in time.
    pub fn expiry_reason(&self) -> LossReason {
        self.shared.rejection().unwrap_or(LossReason::OutOfTime)
    }

    /// Resolves when the delivery has ended, so that another receiver may have the message.
    pub async fn lost(&self) -> LossReason {
        let session_lost = OptionFuture::from(self.session.as_ref().map(|it| it.wait_for_loss(None)));
        let reason = tokio::select! {
            reason = self.validity.ended() => reason,
            Some(reason) = session_lost => reason,
        };

        self.cancel_requeue();
        if reason == LossReason::OutOfTime { self.expiry_reason() } else { reason }
    }

    /// Acknowledges the delivery, or with `nack` requeues it. If no node responds, that continues in the background.
    pub async fn settle(&self, nack: Option<&Nack>) -> Result<(), Error> {
        let Some(nack) = nack else { return self.settle_through(&self.shared.acks).await };

        let lifecycle = &self.shared.source.client.lifecycle;
        let guard = lifecycle.guard();
        self.cancel_requeue();
        let receipt = self.terms.receipt.clone();
        let Some(task) = self.shared.source.nack_later(vec![receipt], nack) else { return Ok(()) };
        let run = async move {
            let result = task.run().await;
            drop(guard);
            result
        };
        lifecycle.until_closing(run).await
    }

    /// Like [`Self::settle`], in a request that other deliveries may share.
    pub async fn settle_through(&self, sender: &AckSender) -> Result<(), Error> {
        let guard = self.shared.source.client.lifecycle.guard();
        self.cancel_requeue();
        sender.ack(self.terms.receipt.clone(), self.session.clone(), guard).await
    }

    fn cancel_requeue(&self) {
        if let Some(state) = self.shared.open().get_mut(&self.terms.receipt) {
            state.needs_requeue = false;
        }
    }
}

impl Drop for OpenDelivery {
    fn drop(&mut self) {
        // The lock is held until the receipt is listed, so that a client that is closing finds one or the other.
        let mut open = self.shared.open();
        if let Some((receipt, state)) = open.remove_entry(&self.terms.receipt)
            && state.needs_requeue
        {
            self.shared.dropped().push(receipt);
            self.shared.delivery_dropped.notify_one();
        }
    }
}
