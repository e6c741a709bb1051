//! A received queue message, whose delivery is renewed while the application works on it.

use std::time::Duration;

use coracle_api::queue::{Message, MessageInfo, MessageState, ReceivedBatch};
use coracle_api::{ReceiptResults, Span};
use futures::StreamExt;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use super::Queue;
use crate::backoff::Backoff;
use crate::call::ApiCall;
use crate::clock::{self, BootInstant};
use crate::recipes::receive::DeliveryBatch;
use crate::transport::ROTATION_POLL;
use crate::{Error, LossReason, Nack, WatchBuilder, WatchUpdate};

/// The visibility timeout to assume if neither the request nor the message has one.
const DEFAULT_VISIBILITY: Duration = Duration::from_secs(30);

/// A received message. Its visibility timeout is renewed in the background until the job is acknowledged, rejected or
/// dropped. If it is only dropped, the message is redelivered when the timeout expires. Closing the client
/// requeues it at once.
#[derive(Debug)]
pub struct Job {
    queue: Queue,
    message: Message,
    topic: Option<String>,
    seq: Option<u64>,
    topic_dead: Option<Box<coracle_api::DeadLetter>>,
    traceparent: Option<String>,
    /// The revision of the response that delivered it.
    revision: u64,
    lost: watch::Receiver<Option<LossReason>>,
    /// When the visibility timeout ends, as of the last renewal.
    until: watch::Receiver<BootInstant>,
    refusal: watch::Receiver<Option<LossReason>>,
    renewal_task: Option<AbortHandle>,
    is_settled: bool,
}

impl Job {
    pub(super) fn new(
        queue: Queue,
        MessageInfo { message, topic, seq, topic_dead, traceparent, .. }: MessageInfo,
        revision: u64,
        requested: Option<Duration>,
        since: BootInstant,
    ) -> Self {
        let (callback, lost) = watch::channel(None);
        let (renewed, until) = watch::channel(since + visibility(&message, requested).unwrap_or_default());
        let (refused, refusal) = watch::channel(None);

        // A delivery that is attached to a session lasts as long as that session, and needs no renewal here.
        let keeper = match (&message.receipt, visibility(&message, requested)) {
            (Some(receipt), Some(visibility)) => {
                let keeping = renew_loop(
                    queue.clone(),
                    receipt.clone(),
                    requested,
                    visibility,
                    since,
                    renewed,
                    refused,
                );

                let source = queue.delivery_source();
                let receipt = receipt.clone();
                let guard = source.client.lifecycle.guard();
                let task = tokio::spawn(async move {
                    let reason = tokio::select! {
                        biased;
                        () = source.client.lifecycle.closing() => {
                            drop(source.requeue(vec![receipt]));
                            LossReason::Closed
                        }
                        reason = keeping => reason,
                    };
                    callback.send_replace(Some(reason));
                    drop(guard);
                });
                Some(task.abort_handle())
            }
            _ => None,
        };

        Self {
            queue,
            message,
            topic,
            seq,
            topic_dead: topic_dead.map(Box::new),
            traceparent,
            revision,
            lost,
            until,
            refusal,
            renewal_task: keeper,
            is_settled: false,
        }
    }

    #[must_use]
    pub fn message(&self) -> &Message {
        &self.message
    }

    /// Returns the topic to which the message was published, if a subscription has forwarded it.
    #[must_use]
    pub fn topic(&self) -> Option<&str> {
        self.topic.as_deref()
    }

    /// Returns the message's sequence number in its [topic](Self::topic).
    #[must_use]
    pub fn seq(&self) -> Option<u64> {
        self.seq
    }

    /// Returns where the [topic](Self::topic)'s message came from, and why, if it is a subscription's dead letter.
    #[must_use]
    pub fn topic_dead(&self) -> Option<&coracle_api::DeadLetter> {
        self.topic_dead.as_deref()
    }

    /// Returns the W3C `traceparent` of the call that sent or published the message, if it was traced.
    #[must_use]
    pub fn traceparent(&self) -> Option<&str> {
        self.traceparent.as_deref()
    }

    /// Returns the message's payload. That of a batch has only its counts, and the values are in [`Message::items`].
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.message.value.bytes
    }

    #[must_use]
    pub fn receipt(&self) -> &str {
        self.message.receipt.as_deref().unwrap_or_default()
    }

    /// Returns how long the delivery remains valid without another renewal, or zero if it is lost. Returns
    /// [`Duration::MAX`] if it is attached to a session instead of a visibility timeout.
    #[must_use]
    pub fn valid_for(&self) -> Duration {
        match self.renewal_task {
            None => Duration::MAX,
            Some(_) if self.lost.borrow().is_some() => Duration::ZERO,
            Some(_) => self.until.borrow().remaining(),
        }
    }

    /// Returns the reason if the last renewal was rejected with 401 or 403. The delivery remains valid for
    /// [`Job::valid_for`].
    #[must_use]
    #[doc(alias = "rejection")]
    pub fn refusal(&self) -> Option<LossReason> {
        *self.refusal.borrow()
    }

    /// Resolves when the delivery is lost. Another receiver may have the message by then.
    pub async fn lost(&self) -> LossReason {
        let mut lost = self.lost.clone();
        loop {
            if let Some(reason) = *lost.borrow_and_update() {
                return reason;
            }
            if lost.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Resolves when the message is deleted during this delivery. [`Job::lost`] notices that only at the next renewal.
    /// This keeps a watch open. It never resolves if the message is acknowledged, or if the watch is denied.
    pub async fn deleted(&self) {
        self.queue.message_deleted(&self.message.id, self.revision).await;
    }

    /// Acknowledges the message, so that it is never delivered again.
    ///
    /// # Errors
    /// `receipt_stale` if the delivery had already ended. See [`Error`] for other failures.
    pub async fn ack(mut self) -> Result<(), Error> {
        self.queue.ack_all(vec![self.receipt().to_owned()]).await?;
        self.is_settled = true;
        Ok(())
    }

    /// Returns the message to the queue.
    ///
    /// # Errors
    /// `receipt_stale` if the delivery had already ended. See [`Error`] for other failures.
    pub async fn nack(mut self, nack: &Nack) -> Result<(), Error> {
        self.queue.nack_all(vec![self.receipt().to_owned()], nack).await?;
        self.is_settled = true;
        Ok(())
    }
}

impl Queue {
    /// Resolves when a message is deleted during the delivery that began at `revision`.
    pub(crate) async fn message_deleted(&self, id: &str, revision: u64) {
        if self.is_deleted(id, revision).await != Some(true) {
            std::future::pending::<()>().await;
        }
    }

    /// Waits until the message leaves the queue. `None` if a watch ends first.
    async fn is_deleted(&self, id: &str, revision: u64) -> Option<bool> {
        let call = ApiCall::get(self.message_path(id));
        let mut message = WatchBuilder::<Message>::new(self.client.clone(), call).start_after(revision);
        let removed_at = loop {
            if let WatchUpdate::Change { revision, events, .. } = message.next().await?.ok()?
                && events.iter().any(|event| event.op == "removed")
            {
                break revision;
            }
        };
        drop(message);

        // An acknowledgement is also `removed`. Only the watch of messages in flight reports why the delivery ended.
        let mut in_flight = self.watch_messages(Some(MessageState::InFlight)).start_after(removed_at - 1);
        loop {
            match in_flight.next().await?.ok()? {
                WatchUpdate::Change { events, .. } => {
                    return Some(events.iter().any(|event| {
                        event.item.as_deref() == Some(id) && event.cause.as_deref() == Some("broken")
                    }));
                }
                WatchUpdate::Synced { revision, .. } | WatchUpdate::Progress { revision, .. }
                    if revision >= removed_at =>
                {
                    return None;
                }
                _ => {}
            }
        }
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        // While the client is closing, the task requeues the message and then ends by itself.
        let must_requeue = !self.is_settled && self.queue.client.lifecycle.check_open().is_err();
        if !must_requeue && let Some(keeper) = &self.renewal_task {
            keeper.abort();
        }
    }
}

impl DeliveryBatch for ReceivedBatch {
    fn ends_wait(&self) -> bool {
        !self.items.is_empty()
    }

    fn receipts(&self) -> Vec<String> {
        self.items.iter().filter_map(|item| item.message.receipt.clone()).collect()
    }

    fn retain_renewed(&mut self, is_renewed: impl Fn(&str) -> bool) {
        self.items.retain_mut(|item| {
            item.valid_for = None;
            item.message.receipt.as_deref().is_none_or(&is_renewed)
        });
    }

    fn visibility(&self, requested: Option<Duration>) -> Option<Duration> {
        requested.or_else(|| visibility(&self.items.first()?.message, None))
    }
}

/// Returns the delivery's visibility timeout, or `None` if it ends only with its session.
fn visibility(message: &Message, requested: Option<Duration>) -> Option<Duration> {
    let until = message.until?.unix_ms();
    let reported = message.since.map(|since| until.saturating_sub(since.unix_ms())).filter(|ms| *ms > 0);
    Some(requested.or(reported.map(Duration::from_millis)).unwrap_or(DEFAULT_VISIBILITY))
}

/// Renews the delivery every third of its visibility timeout until it is lost, and returns the reason.
async fn renew_loop(
    queue: Queue,
    receipt: String,
    requested: Option<Duration>,
    mut visibility: Duration,
    since: BootInstant,
    renewed: watch::Sender<BootInstant>,
    rejection: watch::Sender<Option<LossReason>>,
) -> LossReason {
    let mut due = since + visibility / 3;
    let mut until = since + visibility;
    let inbox = queue.delivery_source();
    let mut backoff = Backoff::default();
    let transport = &queue.client.transport;

    loop {
        clock::sleep_until(due.min(until)).await;
        let requested_at = BootInstant::now();
        let generation = transport.rotation.generation();
        let renewal = inbox.renew_hedged::<ReceiptResults>(vec![receipt.clone()], requested, visibility);

        match clock::timeout_at(until, renewal).await {
            Some(Ok(settled)) if settled.items.first().is_some_and(|item| item.ok) => {
                visibility = settled.visibility.map_or(visibility, Span::as_duration);
                due = requested_at + visibility / 3;
                until = requested_at + visibility;
                renewed.send_replace(until);
                rejection.send_replace(None);
                backoff.reset();
            }
            Some(Ok(_)) => return LossReason::Expired,
            Some(Err(error)) if error.is_stale_receipt() => return LossReason::Expired,
            Some(Err(error)) => {
                if let Some(reason) = error.auth_rejection() {
                    rejection.send_replace(Some(reason));
                    let may_be_replaced =
                        reason == LossReason::Unauthenticated && transport.has_replaceable_identity();
                    if may_be_replaced || transport.rotation.generation() != generation {
                        due = BootInstant::now() + (visibility / 12).min(ROTATION_POLL);
                        continue;
                    }
                    clock::sleep_until(until).await;
                    return reason;
                }
                due = BootInstant::now() + error.retry_delay(backoff.next().min(visibility / 12));
            }
            None => return rejection.borrow().unwrap_or(LossReason::OutOfTime),
        }
    }
}
