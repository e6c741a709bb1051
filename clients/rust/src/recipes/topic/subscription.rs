//! Durable subscriptions: receiving, acknowledging and seeking.

use std::collections::VecDeque;
use std::time::Duration;

use coracle_api::{
    Deleted, Gap, ReceiptResults, SubscriptionInfo, SubscriptionSpec, TopicBatch, TopicDeliveryInfo,
    TopicMessage,
};
use reqwest::Method;
use tokio::sync::watch;

use super::Topic;
use crate::call::ApiCall;
use crate::escape::escape;
use crate::recipes::receive::{DeliverySource, Receive};
use crate::{Error, Nack};

/// A handle to a durable subscription of a topic or pattern. All requests can fail with an [`Error`].
#[derive(Debug, Clone)]
pub struct Subscription {
    pub(crate) topic: Topic,
    name: String,
}

#[allow(clippy::missing_errors_doc, reason = "documented on the type")]
impl Subscription {
    pub(super) fn new(topic: Topic, name: String) -> Self {
        Self { topic, name }
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Creates the subscription, or changes only the settings that are not `None`. It keeps its position and what an
    /// operator has set, so use this in code that runs at every start.
    #[doc(alias = "amend", alias = "amend_config")]
    pub async fn declare(&self, config: &SubscriptionSpec) -> Result<SubscriptionInfo, Error> {
        self.reset_config(&[], config).await
    }

    /// The same as [`Self::declare`].
    #[doc(alias = "configure")]
    pub async fn set_config(&self, config: &SubscriptionSpec) -> Result<SubscriptionInfo, Error> {
        self.declare(config).await
    }

    /// Like [`Self::declare`], but first returns the named settings to their defaults. `"all"` names every setting.
    pub async fn reset_config(
        &self,
        settings: &[&str],
        config: &SubscriptionSpec,
    ) -> Result<SubscriptionInfo, Error> {
        let call = ApiCall::settings(self.path(""), settings).json(config)?;
        // The server warns about settings that have no effect.
        let response = self.topic.client.send(call).await?;
        if let Some(warning) = response.text_header("coracle-warning") {
            self.topic.client.warnings.report(warning);
        }
        response.json()
    }

    /// Returns the subscription's settings, position and lag.
    #[doc(alias = "show")]
    pub async fn info(&self) -> Result<SubscriptionInfo, Error> {
        self.topic.client.request_json(ApiCall::get(self.path(""))).await
    }

    /// Deletes the subscription.
    pub async fn delete(&self) -> Result<Deleted, Error> {
        self.topic.client.request_json(ApiCall::write(Method::DELETE, self.path(""))).await
    }

    /// Moves the position to `new`, `first`, `last`, a sequence number or a timestamp. Outstanding deliveries are
    /// discarded.
    #[doc(alias = "seek")]
    pub async fn seek_to(&self, position: impl ToString) -> Result<SubscriptionInfo, Error> {
        self.topic.client.request_json(self.seek_call(position.to_string())).await
    }

    /// Prepares to receive messages, with [`Receive::batch`] or [`Receive::consume`].
    pub fn receive(&self) -> Receive<Self> {
        Receive::new(self.clone())
    }

    /// Acknowledges deliveries by their receipts, so that they are not redelivered.
    pub async fn ack_all(&self, receipts: Vec<String>) -> Result<ReceiptResults, Error> {
        self.delivery_source().ack(receipts).await
    }

    /// Returns deliveries to the subscription for redelivery.
    pub async fn nack_all(&self, receipts: Vec<String>, nack: &Nack) -> Result<ReceiptResults, Error> {
        self.delivery_source().nack(receipts, nack).await
    }

    /// Restarts the visibility timeout of deliveries. `visibility` defaults to the subscription's setting.
    pub async fn renew_all(
        &self,
        receipts: Vec<String>,
        visibility: Option<Duration>,
    ) -> Result<ReceiptResults, Error> {
        self.delivery_source().renew(receipts, visibility).await
    }

    pub(crate) fn delivery_source(&self) -> DeliverySource {
        DeliverySource { client: self.topic.client.clone(), path: self.path("") }
    }

    pub(crate) fn seek_call(&self, position: String) -> ApiCall {
        self.delivery_source().write_call("seek").query("to", position)
    }

    pub(crate) fn path(&self, tail: &str) -> String {
        self.topic.path(&format!("/subscriptions/{}{tail}", escape(self.name.as_bytes())))
    }
}

impl Receive<Subscription> {
    /// Receives one batch of deliveries, which is empty if none arrives within the wait.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn batch(self) -> Result<TopicBatch, Error> {
        Ok(self.source.delivery_source().receive(&self.options, Vec::new(), |_| {}).await?.0)
    }

    /// Converts the request into an endless consumer of single deliveries. Any `wait` setting is ignored.
    #[must_use]
    pub fn consume(self) -> Consume {
        Consume {
            receive: self.wait(Duration::MAX),
            ready: VecDeque::new(),
            acks: Vec::new(),
            gap: watch::Sender::new(None),
        }
    }
}

/// Consumes deliveries one at a time. Acknowledgements are sent with the next receive, so a batch needs one log entry.
///
/// Dropping it acknowledges the finished deliveries and requeues the buffered ones, in the background.
#[derive(Debug)]
#[doc(alias = "consumer")]
pub struct Consume {
    receive: Receive<Subscription>,
    ready: VecDeque<TopicDeliveryInfo>,
    acks: Vec<String>,
    /// Shared with cancelled receives, because the server reports a gap only once.
    gap: watch::Sender<Option<Gap>>,
}

/// The number of receipts that fit in a query string with the other parameters.
const MAX_ACKS_IN_QUERY: usize = 50;

/// The maximum number of receipts in one ack request.
const MAX_ACKS_PER_REQUEST: usize = 100;

impl Consume {
    /// Returns the next delivery. Check [`Consume::gap`] for lost messages. This is cancel safe: if the future is
    /// dropped, as in a `select!`, finished deliveries are still acknowledged.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn next(&mut self) -> Result<Delivery, Error> {
        loop {
            if let Some(info) = self.ready.pop_front() {
                return Ok(Delivery { subscription: self.receive.source.clone(), info });
            }
            if self.acks.len() > MAX_ACKS_IN_QUERY {
                self.flush().await?;
            }

            let mut options = self.receive.options.clone();
            // Send pending acknowledgements without a wait, so that a long poll does not delay them.
            if !self.acks.is_empty() {
                options.wait = Duration::ZERO;
            }

            let gap = self.gap.clone();
            let note_gap = move |received: &TopicBatch| gap.send_modify(|gap| *gap = received.gap.or(*gap));
            let result = self
                .receive
                .source
                .delivery_source()
                .receive(&options, self.acks.clone(), note_gap.clone())
                .await;

            // A rejected receive acknowledges nothing, so keep the receipts on error.
            let (received, _) = result?;
            self.acks.clear();
            note_gap(&received);
            self.ready.extend(received.items);
        }
    }

    /// Marks a delivery as finished. It is acknowledged with the next receive, or by [`Consume::flush`].
    pub fn done(&mut self, delivery: Delivery) {
        self.acks.push(delivery.info.delivery.receipt);
    }

    /// Acknowledges the finished deliveries now.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn flush(&mut self) -> Result<(), Error> {
        while let Some(some) = self.acks.chunks(MAX_ACKS_PER_REQUEST).next() {
            let count = some.len();
            self.ack_ignoring_stale(some.to_vec()).await?;
            self.acks.drain(..count);
        }
        Ok(())
    }

    /// Returns and clears the last range of messages that retention removed before they were received.
    pub fn gap(&mut self) -> Option<Gap> {
        self.gap.send_replace(None)
    }

    /// Acknowledges deliveries. A stale receipt is not an error, because its message is simply redelivered.
    async fn ack_ignoring_stale(&self, receipts: Vec<String>) -> Result<(), Error> {
        match self.receive.source.ack_all(receipts).await {
            Err(error) if error.is_stale_receipt() => Ok(()),
            settled => settled.map(drop),
        }
    }
}

impl Drop for Consume {
    fn drop(&mut self) {
        let inbox = self.receive.source.delivery_source();
        for done in self.acks.chunks(MAX_ACKS_PER_REQUEST) {
            drop(inbox.ack_later(done.to_vec()));
        }
        drop(inbox.requeue(self.ready.drain(..).map(|info| info.delivery.receipt).collect()));
    }
}

/// A message delivered by a subscription. All requests can fail with an [`Error`].
#[derive(Debug, Clone)]
pub struct Delivery {
    subscription: Subscription,
    info: TopicDeliveryInfo,
}

#[allow(clippy::missing_errors_doc, reason = "documented on the type")]
impl Delivery {
    #[must_use]
    pub fn message(&self) -> &TopicMessage {
        &self.info.delivery.message
    }

    /// Returns the message's payload.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.info.delivery.message.value.bytes
    }

    /// Returns the W3C `traceparent` of the call that published the message, if it was traced.
    #[must_use]
    pub fn traceparent(&self) -> Option<&str> {
        self.info.traceparent.as_deref()
    }

    /// Returns how many times the message has been delivered, starting at 1.
    #[must_use]
    pub fn deliveries(&self) -> u64 {
        self.info.delivery.deliveries
    }

    #[must_use]
    pub fn receipt(&self) -> &str {
        &self.info.delivery.receipt
    }

    /// Acknowledges the message. Fails with `receipt_stale` if it has been redelivered in the meantime.
    pub async fn ack(self) -> Result<(), Error> {
        self.subscription.ack_all(vec![self.info.delivery.receipt]).await.map(drop)
    }

    /// Returns the message to the subscription for redelivery.
    pub async fn nack(self, nack: &Nack) -> Result<(), Error> {
        self.subscription.nack_all(vec![self.info.delivery.receipt], nack).await.map(drop)
    }

    /// Restarts the visibility timeout. `visibility` defaults to the subscription's setting.
    pub async fn renew(&self, visibility: Option<Duration>) -> Result<(), Error> {
        self.subscription.renew_all(vec![self.info.delivery.receipt.clone()], visibility).await.map(drop)
    }
}
