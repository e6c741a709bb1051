//! Receiving, acknowledging and renewing deliveries, shared by queues and durable subscriptions.

use std::time::Duration;

use coracle_api::{Effect, ReceiptResults, Receipts, SessionId, Span};
use reqwest::Method;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::call::{ApiCall, truncate_text};
use crate::cleanup::{CleanupTask, IfUnanswered, LINGER, send_or_undo, wait_for_pending_cleanups};
use crate::clock::BootInstant;
use crate::transport::ApiResponse;
use crate::{Coracle, Error};

/// The longest single long poll of a receive. It bounds the time lost to a node that fails silently.
pub(crate) const MAX_RECEIVE_POLL: Duration = Duration::from_secs(20);

/// How long after its start a cancelled waiting receive continues. This is enough for messages that were ready. The
/// request is then aborted, so that later messages go to an active receiver.
const WAITING_RECEIVE_LINGER: Duration = Duration::from_millis(100);

/// The response to a receive.
pub(crate) trait DeliveryBatch: DeserializeOwned + Send {
    /// Returns whether the response has anything that ends a wait.
    fn ends_wait(&self) -> bool;

    fn receipts(&self) -> Vec<String>;

    /// Keeps only the deliveries that have just been renewed, whose visibility timeouts have started again.
    fn retain_renewed(&mut self, is_renewed: impl Fn(&str) -> bool);

    /// Returns the deliveries' visibility timeout, if the client tracks it.
    fn visibility(&self, _asked: Option<Duration>) -> Option<Duration> {
        None
    }
}

/// A queue or subscription that delivers messages, identified by its URL path.
#[derive(Debug, Clone)]
pub(crate) struct DeliverySource {
    pub(crate) client: Coracle,
    pub(crate) path: String,
}

impl DeliverySource {
    pub(crate) fn write_call(&self, verb: &str) -> ApiCall {
        ApiCall::write(Method::POST, format!("{}/{verb}", self.path))
    }

    pub(crate) async fn ack<T: DeserializeOwned>(&self, receipts: Vec<String>) -> Result<T, Error> {
        self.client.request_json(self.write_call("ack").json(&Receipts { receipts })?).await
    }

    pub(crate) async fn nack<T: DeserializeOwned>(
        &self,
        receipts: Vec<String>,
        nack: &Nack,
    ) -> Result<T, Error> {
        self.client.request_json(self.nack_call(nack).json(&Receipts { receipts })?).await
    }

    fn nack_call(&self, nack: &Nack) -> ApiCall {
        self.write_call("nack")
            .query_some("delay", nack.delay.map(Span::from))
            .query_some("count", nack.uncounted.then_some(false))
            .flag("fatal", nack.fatal)
            .query_some("reason", nack.reason.as_deref().map(truncate_text))
    }

    pub(crate) async fn renew<T: DeserializeOwned>(
        &self,
        receipts: Vec<String>,
        visibility: Option<Duration>,
    ) -> Result<T, Error> {
        let call = self.write_call("renew").query_some("visibility", visibility.map(Span::from));
        self.client.request_json(call.json(&Receipts { receipts })?).await
    }

    /// Makes one round of hedged attempts to renew deliveries whose visibility timeout is `visibility`.
    pub(crate) async fn renew_hedged<T: DeserializeOwned>(
        &self,
        receipts: Vec<String>,
        requested: Option<Duration>,
        visibility: Duration,
    ) -> Result<T, Error> {
        // Repeating a renewal is harmless, so it needs no idempotency key.
        let call = ApiCall::new(Method::POST, format!("{}/renew", self.path))
            .query_some("visibility", requested.map(Span::from))
            .json(&Receipts { receipts })?;
        let transport = &self.client.transport;
        let expiry = crate::clock::BootInstant::now() + visibility * 2 / 3;
        let response = transport
            .send_hedged(&call, visibility, || expiry.remaining(), &transport.last_delivery_renewal)
            .await?;
        response.map_err(|failure| failure.into_error(Effect::Unknown))?.json()
    }

    /// Returns a cleanup task that acknowledges deliveries.
    pub(crate) fn ack_later(&self, receipts: Vec<String>) -> Option<CleanupTask> {
        self.cleanup_task(self.write_call("ack"), receipts)
    }

    /// Returns a cleanup task that returns deliveries for redelivery.
    pub(crate) fn nack_later(&self, receipts: Vec<String>, nack: &Nack) -> Option<CleanupTask> {
        self.cleanup_task(self.nack_call(nack), receipts)
    }

    /// Returns a cleanup task that requeues deliveries the application has not seen, immediately and without counting
    /// them.
    pub(crate) fn requeue(&self, receipts: Vec<String>) -> Option<CleanupTask> {
        self.cleanup_task(self.write_call("nack").query("delay", "0s").query("count", "false"), receipts)
    }

    fn cleanup_task(&self, call: ApiCall, receipts: Vec<String>) -> Option<CleanupTask> {
        if receipts.is_empty() {
            return None;
        }
        Some(CleanupTask::settling(&self.client, call.json(&Receipts { receipts }).ok()?))
    }

    /// Receives until there is a result or the wait ends. Returns the batch and the start of its visibility timeout.
    ///
    /// A response that arrives after the future was dropped is passed to `unseen`, and its deliveries are requeued.
    pub(crate) async fn receive<T: DeliveryBatch>(
        &self,
        options: &ReceiveOptions,
        mut acks: Vec<String>,
        unseen: impl Fn(&T) + Clone + Send + Sync + 'static,
    ) -> Result<(T, BootInstant), Error> {
        let end = Instant::now().checked_add(options.wait);
        loop {
            let left = end.map_or(MAX_RECEIVE_POLL, |end| end.saturating_duration_since(Instant::now()));
            let is_last_wait = end.is_some() && left <= MAX_RECEIVE_POLL;

            // Retries use the same idempotency key, so a lost response yields the same messages again.
            let call = self.receive_call(options, std::mem::take(&mut acks), left);
            wait_for_pending_cleanups(&self.client, &call.path).await;

            let inbox = self.clone();
            let unseen = unseen.clone();
            let undo = move |response: &ApiResponse| {
                inbox.requeue(response.json::<T>().inspect(unseen).ok()?.receipts())
            };
            let linger = if left.is_zero() { LINGER } else { WAITING_RECEIVE_LINGER };
            let response = send_or_undo(&self.client, call, linger, IfUnanswered::Repeat, undo).await?;
            let mut batch: T = response.json()?;

            // An older server does not report how long it waited, so a delivery may look older than it is.
            let visibility = batch.visibility(options.visibility);
            let is_recent =
                |since: &BootInstant| visibility.is_none_or(|time| !(*since + time / 3).has_passed());
            let since = match response.applied_at().filter(is_recent) {
                Some(since) => since,
                // These deliveries last as long as the session. A renewal would give them a visibility timeout.
                None if options.session.is_some()
                    && !options.detaches
                    && visibility.or(options.visibility).is_none() =>
                {
                    response.sent
                }
                None => self.renew_and_filter(&mut batch, visibility.or(options.visibility)).await?,
            };

            // A last poll that does not wait would give up a kept position.
            if batch.ends_wait() || left.is_zero() || (options.keeps_position && is_last_wait) {
                return Ok((batch, since));
            }
        }
    }

    /// Returns the request for one poll of a wait that has `left` to go.
    fn receive_call(&self, options: &ReceiveOptions, acks: Vec<String>, left: Duration) -> ApiCall {
        let mut call = ApiCall { has_fallback: options.has_fallback, ..self.write_call("receive") }
            .large_response()
            .query("max", options.max.to_string())
            .query_some("visibility", options.visibility.map(Span::from))
            .query_some("session", options.session)
            .query_some("owner", options.owner.as_deref())
            .flag("keep", options.keeps_position)
            .flag("detach", options.detaches);
        for receipt in acks {
            call = call.query("acks", receipt);
        }
        if !left.is_zero() {
            call = call.waiting(left.min(MAX_RECEIVE_POLL));
        }
        call
    }

    /// Renews deliveries of unknown age and removes those that have ended. Returns the start of the new visibility
    /// timeout.
    async fn renew_and_filter(
        &self,
        batch: &mut impl DeliveryBatch,
        visibility: Option<Duration>,
    ) -> Result<BootInstant, Error> {
        let requested = BootInstant::now();
        let Some(giving_back) = self.requeue(batch.receipts()) else { return Ok(requested) };
        let renewed = match self.renew::<ReceiptResults>(batch.receipts(), visibility).await {
            Err(error) if error.is_stale_receipt() => Vec::new(),
            renewed => renewed?.items,
        };
        giving_back.cancel();

        let late = batch.receipts().len().saturating_sub(renewed.iter().filter(|item| item.ok).count());
        if late > 0 {
            self.client.warnings.report(&format!(
                "messages arrived after their delivery had ended, and are skipped; raise the visibility timeout above \
                 the time that a response takes, or they become dead letters from={} count={late}",
                self.path
            ));
        }
        batch.retain_renewed(|receipt| renewed.iter().any(|item| item.ok && item.receipt == receipt));
        Ok(requested)
    }
}

/// The parameters of a receive.
#[derive(Debug, Clone)]
pub(crate) struct ReceiveOptions {
    pub(crate) max: u32,
    pub(crate) wait: Duration,
    pub(crate) visibility: Option<Duration>,
    pub(crate) session: Option<SessionId>,
    /// Only a queue accepts an owner.
    pub(crate) owner: Option<String>,
    /// Whether the session keeps its position between two polls. Only a queue accepts this.
    pub(crate) keeps_position: bool,
    /// Whether the deliveries are to outlast the session.
    pub(crate) detaches: bool,
    pub(crate) has_fallback: bool,
}

/// A request to receive from a [`crate::Queue`] or [`crate::Subscription`]. Awaiting it returns one batch, which is
/// empty if no message is available. If the future is dropped, messages that arrived for it are requeued without
/// counting as a delivery.
#[derive(Debug, Clone)]
#[must_use = "nothing is received before it is awaited"]
pub struct Receive<S> {
    pub(crate) source: S,
    pub(crate) options: ReceiveOptions,
}

impl<S> Receive<S> {
    pub(crate) fn new(source: S) -> Self {
        let options = ReceiveOptions {
            max: 1,
            wait: Duration::ZERO,
            visibility: None,
            session: None,
            owner: None,
            keeps_position: false,
            detaches: false,
            has_fallback: false,
        };
        Self { source, options }
    }

    /// Sets the maximum number of messages: 1 (the default) to 100.
    pub fn max(mut self, max: u32) -> Self {
        self.options.max = max;
        self
    }

    /// Sets how long to wait for the first message. [`Duration::MAX`] waits indefinitely.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.options.wait = wait;
        self
    }

    /// Sets the visibility timeout, during which no other receiver gets the message. The default is that of the queue
    /// or subscription.
    pub fn visibility(mut self, visibility: Duration) -> Self {
        self.options.visibility = Some(visibility);
        self
    }

    /// Attaches the deliveries to a session instead of a visibility timeout. This is required for an exclusive
    /// subscription or a `single_active` queue.
    pub fn session(mut self, session: SessionId) -> Self {
        self.options.session = Some(session);
        self
    }

    /// Uses the [session](Self::session) only for the wait, so that deliveries outlast it and end by their visibility
    /// timeout. Those of an exclusive subscription or a `single_active` queue are still attached. Servers before 0.1.6
    /// reject this with `unknown_parameter`.
    pub fn detach(mut self) -> Self {
        self.options.detaches = true;
        self
    }
}

/// Options for a negative acknowledgement, which returns a message for redelivery.
#[derive(Debug, Clone, Default)]
pub struct Nack {
    /// The delay before redelivery. The default is the queue's backoff.
    pub delay: Option<Duration>,
    /// Do not count this delivery toward `max_deliveries`, for example because the worker is shutting down.
    pub uncounted: bool,
    /// Make the message a dead letter immediately.
    pub fatal: bool,
    /// A human-readable reason for the failure. It is truncated to 512 bytes.
    pub reason: Option<String>,
}
