//! Receiving, acknowledging and renewing deliveries, shared by queues and durable subscriptions.

use std::time::{Duration, Instant};

use coracle_api::{Effect, Receipts, SessionId, SettledMany, Span};
use reqwest::Method;
use serde::de::DeserializeOwned;

use crate::call::Call;
use crate::clock::Moment;
use crate::errand::{Errand, LINGER, PATIENCE, Tried, send_or_undo, wait_for_earlier};
use crate::transport::Answer;
use crate::{Coracle, Error};

/// The longest single long poll of a receive. It bounds the time lost to a node that fails silently.
const STEP: Duration = Duration::from_secs(20);

/// How long after its start a cancelled waiting receive continues. This is enough for messages that were ready. The
/// request is then aborted, so that later messages go to an active receiver.
const AT_ONCE: Duration = Duration::from_millis(100);

/// The response to a receive.
pub(crate) trait Batch: DeserializeOwned + Send {
    /// Returns whether the response has anything that ends a wait.
    fn has_news(&self) -> bool;

    fn receipts(&self) -> Vec<String>;

    /// Keeps only the deliveries for whose receipts `keep` returns true.
    fn retain(&mut self, keep: impl Fn(&str) -> bool);

    /// Returns the deliveries' visibility timeout, if the client tracks it.
    fn visibility(&self, _asked: Option<Duration>) -> Option<Duration> {
        None
    }
}

/// A queue or subscription that delivers messages, identified by its URL path.
#[derive(Debug, Clone)]
pub(crate) struct Inbox {
    pub(crate) client: Coracle,
    pub(crate) path: String,
}

impl Inbox {
    pub(crate) fn change(&self, verb: &str) -> Call {
        Call::change(Method::POST, format!("{}/{verb}", self.path))
    }

    pub(crate) async fn ack(&self, receipts: Vec<String>) -> Result<SettledMany, Error> {
        self.client.ask(self.change("ack").json(&Receipts { receipts })?).await
    }

    pub(crate) async fn nack(&self, receipts: Vec<String>, nack: &Nack) -> Result<SettledMany, Error> {
        let call = self
            .change("nack")
            .query_some("delay", nack.delay.map(Span::from))
            .query_some("count", nack.uncounted.then_some(false))
            .flag("fatal", nack.fatal)
            .query_some("reason", nack.reason.as_deref());
        self.client.ask(call.json(&Receipts { receipts })?).await
    }

    pub(crate) async fn renew(
        &self,
        receipts: Vec<String>,
        visibility: Option<Duration>,
    ) -> Result<SettledMany, Error> {
        let call = self.change("renew").query_some("visibility", visibility.map(Span::from));
        self.client.ask(call.json(&Receipts { receipts })?).await
    }

    /// Makes one round of hedged attempts to renew a delivery whose visibility timeout is `visibility`.
    pub(crate) async fn keep(
        &self,
        receipt: &str,
        asked: Option<Duration>,
        visibility: Duration,
    ) -> Result<SettledMany, Error> {
        // Repeating a renewal is harmless, so it needs no idempotency key.
        let call = Call::new(Method::POST, format!("{}/renew", self.path))
            .query_some("visibility", asked.map(Span::from))
            .json(&Receipts { receipts: vec![receipt.to_owned()] })?;
        let transport = &self.client.transport;
        let answer = transport.hedged(&call, visibility, transport.attempt_timeout).await?;
        answer.map_err(|failure| failure.into_error(Effect::Unknown))?.json()
    }

    /// Returns a cleanup task that acknowledges deliveries.
    pub(crate) fn ack_later(&self, receipts: Vec<String>) -> Option<Errand> {
        self.errand(self.change("ack"), receipts)
    }

    /// Returns a cleanup task that requeues deliveries the application has not seen, immediately and without counting
    /// them.
    pub(crate) fn give_back(&self, receipts: Vec<String>) -> Option<Errand> {
        self.errand(self.change("nack").query("delay", "0s").query("count", "false"), receipts)
    }

    fn errand(&self, call: Call, receipts: Vec<String>) -> Option<Errand> {
        if receipts.is_empty() {
            return None;
        }
        Some(Errand::new(&self.client, call.json(&Receipts { receipts }).ok()?, Tried::For(PATIENCE)))
    }

    /// Receives until there is a result or the wait ends. Returns the batch and the start of its visibility timeout.
    ///
    /// A response that arrives after the future was dropped is passed to `unseen`, and its deliveries are requeued.
    pub(crate) async fn receive<T: Batch>(
        &self,
        terms: &Terms,
        mut acks: Vec<String>,
        unseen: impl Fn(&T) + Clone + Send + Sync + 'static,
    ) -> Result<(T, Moment), Error> {
        let end = Instant::now().checked_add(terms.wait);
        loop {
            let left = end.map_or(STEP, |end| end.saturating_duration_since(Instant::now()));
            // Retries use the same idempotency key, so a lost response yields the same messages again.
            let mut call = self
                .change("receive")
                .query("max", terms.max.to_string())
                .query_some("visibility", terms.visibility.map(Span::from))
                .query_some("session", terms.session);
            for receipt in std::mem::take(&mut acks) {
                call = call.query("acks", receipt);
            }
            if !left.is_zero() {
                call = call.waiting(left.min(STEP));
            }
            wait_for_earlier(&self.client, &call).await;
            let (inbox, unseen) = (self.clone(), unseen.clone());
            let undo =
                move |answer: &Answer| inbox.give_back(answer.json::<T>().inspect(unseen).ok()?.receipts());
            let linger = if left.is_zero() { LINGER } else { AT_ONCE };
            let answer = send_or_undo(&self.client, call, linger, undo).await?;
            let mut batch: T = answer.json()?;
            // An older server does not report how long it waited, so a delivery may look older than it is.
            let visibility = batch.visibility(terms.visibility);
            let is_recent = |since: &Moment| visibility.is_none_or(|time| !(*since + time / 3).has_come());
            let since = match answer.took_effect().filter(is_recent) {
                Some(since) => since,
                // These deliveries last as long as the session. A renewal would give them a visibility timeout.
                None if terms.session.is_some() && visibility.or(terms.visibility).is_none() => answer.sent,
                None => self.confirm(&mut batch, visibility.or(terms.visibility)).await?,
            };
            if batch.has_news() || left.is_zero() {
                return Ok((batch, since));
            }
        }
    }

    /// Renews deliveries of unknown age and removes those that have ended. Returns the start of the new visibility
    /// timeout.
    async fn confirm(&self, batch: &mut impl Batch, visibility: Option<Duration>) -> Result<Moment, Error> {
        let asked = Moment::now();
        let Some(giving_back) = self.give_back(batch.receipts()) else { return Ok(asked) };
        let renewed = match self.renew(batch.receipts(), visibility).await {
            Err(error) if error.is_stale_receipt() => Vec::new(),
            renewed => renewed?.items,
        };
        giving_back.cancel();
        batch.retain(|receipt| renewed.iter().any(|item| item.ok && item.receipt == receipt));
        Ok(asked)
    }
}

/// The parameters of a receive.
#[derive(Debug, Clone)]
pub(crate) struct Terms {
    pub(crate) max: u32,
    pub(crate) wait: Duration,
    pub(crate) visibility: Option<Duration>,
    pub(crate) session: Option<SessionId>,
}

/// A request to receive from a [`crate::Queue`] or [`crate::Subscription`]. Awaiting it returns one batch, which is
/// empty if no message is available. If the future is dropped, messages that arrived for it are requeued without
/// counting as a delivery.
#[derive(Debug, Clone)]
#[must_use = "nothing is received before it is awaited"]
pub struct Receive<S> {
    pub(crate) source: S,
    pub(crate) terms: Terms,
}

impl<S> Receive<S> {
    pub(crate) fn new(source: S) -> Self {
        let terms = Terms { max: 1, wait: Duration::ZERO, visibility: None, session: None };
        Self { source, terms }
    }

    /// Sets the maximum number of messages: 1 (the default) to 100.
    pub fn max(mut self, max: u32) -> Self {
        self.terms.max = max;
        self
    }

    /// Sets how long to wait for the first message. [`Duration::MAX`] waits indefinitely.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.terms.wait = wait;
        self
    }

    /// Sets the visibility timeout, during which no other receiver gets the message. The default is that of the queue
    /// or subscription.
    pub fn visibility(mut self, visibility: Duration) -> Self {
        self.terms.visibility = Some(visibility);
        self
    }

    /// Attaches the deliveries to a session instead of a visibility timeout. This is required for an exclusive
    /// subscription or a `single_active` queue.
    pub fn session(mut self, session: SessionId) -> Self {
        self.terms.session = Some(session);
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
    /// A human-readable reason for the failure.
    pub reason: Option<String>,
}
