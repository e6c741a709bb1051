//! Queues: sending, receiving and acknowledging messages, and queue administration.

pub(super) mod generation;
mod job;
mod search;
mod send;

use std::collections::BTreeMap;
use std::future::IntoFuture;
use std::time::Duration;

use coracle_api::queue::{
    Controlled, Count, Message, MessageInfo, MessageState, OnBreak, QueueFlow, QueueInfo, QueueSpec,
    ReceivedBatch, RedriveResult, Send, SendMany, SentMany, Sources,
};
use coracle_api::{DeleteResult, Deleted, ReceiptResults, Value};
use reqwest::Method;
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::time::Instant;

use crate::call::{ApiCall, MAX_LONG_POLL};
use crate::escape::escape;
use crate::kv::RequestFuture;
use crate::recipes::receive::{DeliveryBatch, DeliverySource, Nack, Receive};
use crate::session::all_pages;
use crate::{Coracle, Error, Fence, WatchBuilder};

pub use job::Job;
pub use search::MessageSearch;
pub use send::SendMessage;

/// A handle to one queue. The first send creates the queue. All requests can fail with an [`Error`].
#[derive(Debug, Clone)]
pub struct Queue {
    pub(crate) client: Coracle,
    name: String,
}

#[allow(clippy::missing_errors_doc, reason = "documented on the type")]
impl Queue {
    pub(crate) fn new(client: Coracle, name: String) -> Self {
        Self { client, name }
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Prepares to send a message. Await the result to send it. A successful response means that it is committed.
    pub fn send(&self, value: impl Into<Value>) -> SendMessage {
        SendMessage::new(self.clone(), value.into())
    }

    /// Sends several messages atomically and consecutively.
    pub async fn send_all(&self, items: Vec<Send>) -> Result<SentMany, Error> {
        let call = self.write_call("/messages").flag("batch", true).json(&SendMany { items })?;
        self.client.request_json(call).await
    }

    /// Prepares to receive messages. Each resulting [`Job`] renews its visibility timeout until it is finished or
    /// dropped.
    ///
    /// A batch has all items of its generation. If some have expired or were deleted, the receive fails with
    /// `message_not_found`.
    pub fn receive(&self) -> Receive<Self> {
        Receive::new(self.clone())
    }

    /// Returns all released items of a barrier queue with `delivery=broadcast`, from a generation later than `after`.
    /// Returns `None` if there is none within `wait`. Fails with `message_not_found` if some of its items are gone.
    pub async fn receive_broadcast(
        &self,
        after: u64,
        wait: Duration,
    ) -> Result<Option<ReceivedBatch>, Error> {
        let end = Instant::now().checked_add(wait);
        let left = || end.map_or(MAX_LONG_POLL, |end| end.saturating_duration_since(Instant::now()));
        loop {
            let call = ApiCall::new(Method::POST, self.path("/receive"))
                .query("after", after.to_string())
                .repeatable()
                .large_response();
            let received: ReceivedBatch =
                self.client.request_json(call.waiting(left().min(MAX_LONG_POLL))).await?;
            generation::check_broadcast(&received)?;
            if received.generation.is_some() || left().is_zero() {
                return Ok(received.generation.is_some().then_some(received));
            }
        }
    }

    /// Acknowledges deliveries by their receipts. The response shows for each receipt whether it was still valid.
    pub async fn ack_all(&self, receipts: Vec<String>) -> Result<ReceiptResults, Error> {
        self.delivery_source().ack(receipts).await
    }

    /// Returns deliveries to the queue for redelivery.
    pub async fn nack_all(&self, receipts: Vec<String>, nack: &Nack) -> Result<ReceiptResults, Error> {
        self.delivery_source().nack(receipts, nack).await
    }

    /// Restarts the visibility timeout of deliveries.
    pub async fn renew_all(
        &self,
        receipts: Vec<String>,
        visibility: Option<Duration>,
    ) -> Result<ReceiptResults, Error> {
        self.delivery_source().renew(receipts, visibility).await
    }

    /// Returns the queue's configuration and status.
    #[doc(alias = "show")]
    pub async fn info(&self) -> Result<QueueInfo, Error> {
        self.client.request_json(ApiCall::get(self.path(""))).await
    }

    /// Returns the subscriptions that forward into the queue.
    pub async fn sources(&self) -> Result<Sources, Error> {
        self.client.request_json(ApiCall::get(self.path("/sources"))).await
    }

    /// Creates the queue, or changes its settings. A field that has its `Default` value keeps the stored setting, so use
    /// [`Self::reset_config`] to turn `single_active` off, or to return `kind` or `overflow` to its default.
    #[doc(alias = "configure")]
    pub async fn set_config(&self, config: &QueueSpec) -> Result<QueueInfo, Error> {
        self.reset_config(&[], config).await
    }

    /// The same as [`Self::set_config`].
    pub async fn declare(&self, config: &QueueSpec) -> Result<QueueInfo, Error> {
        self.set_config(config).await
    }

    /// Like [`Self::set_config`], but first returns the named settings to their defaults. `"all"` names every setting.
    /// To copy another queue, pass `"all"` and its [`QueueInfo::full_config`].
    pub async fn reset_config(&self, settings: &[&str], config: &QueueSpec) -> Result<QueueInfo, Error> {
        // Raw values keep the exact text of a finalizer.
        let fields_of = |config: &QueueSpec| {
            let fields = serde_json::to_string(config).and_then(|text| serde_json::from_str(&text));
            fields.map_err(|error| Error::Invalid(error.to_string()))
        };
        let unset: BTreeMap<String, Box<RawValue>> = fields_of(&QueueSpec::default())?;
        let mut fields: BTreeMap<String, Box<RawValue>> = fields_of(config)?;

        fields.retain(|name, value| unset.get(name).is_none_or(|unset| unset.get() != value.get()));
        self.set_config_json(settings, &fields).await
    }

    /// Like [`Self::reset_config`], for a JSON object that has exactly the settings to change.
    pub async fn set_config_json(
        &self,
        reset: &[&str],
        config: &(impl Serialize + Sync),
    ) -> Result<QueueInfo, Error> {
        self.client.request_json(ApiCall::settings(self.path(""), reset).json(config)?).await
    }

    /// Changes the settings of flow control that are not `None`, and keeps all others.
    pub async fn set_flow(&self, flow: &QueueFlow) -> Result<QueueInfo, Error> {
        self.client.request_json(ApiCall::write(Method::POST, self.path("/flow")).json(flow)?).await
    }

    /// Deletes the queue's configuration and all its messages.
    pub async fn delete(&self) -> Result<Deleted, Error> {
        self.client.request_json(ApiCall::write(Method::DELETE, self.path(""))).await
    }

    /// Lists the messages in delivery order, optionally only those in `state`, without receiving them.
    pub async fn messages(&self, state: Option<MessageState>) -> Result<Vec<Message>, Error> {
        all_pages(
            &self.client,
            &ApiCall::get(self.path("/messages")).query_some("state", state.map(state_name)),
        )
        .await
    }

    /// Like [`Self::messages`], but returns at most the first `limit` messages.
    pub async fn peek(&self, state: Option<MessageState>, limit: u64) -> Result<Vec<Message>, Error> {
        let call = ApiCall::get(self.path("/messages")).query_some("state", state.map(state_name));
        let mut messages = Vec::new();
        let mut cursor = None;
        // A page of large messages can end before `limit` is reached.
        loop {
            let missing = limit.saturating_sub(messages.len() as u64);
            let call = call.clone().query("limit", missing.to_string()).query_some("cursor", cursor);
            let page: coracle_api::ResultPage<Message> = self.client.request_json(call).await?;
            messages.extend(page.items);
            cursor = page.next_cursor;
            if cursor.is_none() || messages.len() as u64 >= limit {
                return Ok(messages);
            }
        }
    }

    /// Prepares to search the messages or dead letters without receiving them. Await the result to get the matches.
    pub fn search(&self) -> MessageSearch {
        MessageSearch::new(self.clone())
    }

    /// Returns one message without receiving it.
    pub async fn message_info(&self, id: &str) -> Result<MessageInfo, Error> {
        self.client.request_json(ApiCall::get(self.message_path(id))).await
    }

    /// Deletes one message, in any state.
    pub async fn remove(&self, id: &str) -> Result<Deleted, Error> {
        self.client.request_json(ApiCall::write(Method::DELETE, self.message_path(id))).await
    }

    /// Deletes the waiting messages that were sent with `dedup_id`, including those that wait for a retry. If
    /// [`DeleteResult::remaining`] is `Some(0)`, no message with this ID will run.
    ///
    #[doc(alias = "cancel")]
    pub async fn cancel_waiting(&self, dedup_id: &str) -> Result<DeleteResult, Error> {
        self.client.request_json(self.cancel_call(dedup_id)).await
    }

    pub(crate) fn cancel_call(&self, dedup_id: &str) -> ApiCall {
        ApiCall::write(Method::DELETE, self.path("/messages")).query("dedup_id", dedup_id)
    }

    /// Deletes all messages that are not in flight.
    pub async fn purge(&self) -> Result<Count, Error> {
        self.client.request_json(self.write_call("/purge")).await
    }

    /// Moves dead letters back to their original queues, or to the queue `to`.
    pub async fn redrive(&self, to: Option<&str>) -> Result<Count, Error> {
        self.client.request_json(self.write_call("/redrive").query_some("to", to)).await
    }

    /// Like [`Self::redrive`], but moves only these 1 to 50 dead letters. The IDs are those in the dead-letter queue.
    /// Check [`RedriveResult::skipped`] for the messages that were not moved.
    pub async fn redrive_ids(
        &self,
        ids: &[impl AsRef<str>],
        to: Option<&str>,
    ) -> Result<RedriveResult, Error> {
        // A request without IDs would move all dead letters.
        if ids.is_empty() {
            return Err(Error::Invalid("a redrive by ID needs at least one ID".to_owned()));
        }
        let call = ids.iter().fold(self.write_call("/redrive"), |call, id| call.query("id", id.as_ref()));
        self.client.request_json(call.query_some("to", to)).await
    }

    /// Ends the delay or retry backoff of a message. The count is 0 if it has none.
    #[doc(alias = "run_now")]
    pub async fn expedite(&self, id: &str) -> Result<RedriveResult, Error> {
        self.client.request_json(self.write_call("/expedite").query("id", id)).await
    }

    /// Like [`Self::expedite`], for all delayed messages.
    pub async fn expedite_all(&self) -> Result<RedriveResult, Error> {
        self.client.request_json(self.write_call("/expedite")).await
    }

    /// Pauses delivery until [`Queue::open`] is called.
    #[doc(alias = "pause")]
    pub async fn close(&self) -> Result<Controlled, Error> {
        self.client.request_json(self.write_call("/close")).await
    }

    /// Resumes delivery after [`Queue::close`]. To release the items of a barrier queue, use [`Queue::release`].
    #[doc(alias = "resume")]
    pub async fn open(&self) -> Result<Controlled, Error> {
        self.open_with(None).await
    }

    /// Like [`Self::open`], but fails unless the fence's claim is still held.
    pub async fn open_with(&self, fence: Option<&Fence>) -> Result<Controlled, Error> {
        let fences = fence.cloned().into_iter().collect::<Vec<_>>();
        self.client.request_json(self.write_call("/open").fences(&fences)).await
    }

    /// Releases the generation that a barrier queue is collecting, regardless of its conditions. `fence` is that of the
    /// claim that the queue's `guard` requires.
    #[doc(alias = "release_generation")]
    pub async fn release(&self, fence: Option<&Fence>) -> Result<Controlled, Error> {
        self.client.request_json(self.guarded_call("/open", fence).query("now", "true")).await
    }

    /// Sends the named signal to a barrier queue. `fence` is that of the claim that the queue's `guard` requires.
    pub async fn signal(&self, signal: &str, fence: Option<&Fence>) -> Result<Controlled, Error> {
        self.client.request_json(self.guarded_call("/open", fence).query("signal", signal)).await
    }

    /// Breaks the generation that a barrier queue is collecting. `items` overrides the configured `on_break`.
    pub async fn break_generation(&self, reason: &str, items: Option<OnBreak>) -> Result<Controlled, Error> {
        self.break_generation_with(reason, items, None).await
    }

    /// Like [`Self::break_generation`], with the fence of the claim that the queue's `guard` requires.
    pub async fn break_generation_with(
        &self,
        reason: &str,
        items: Option<OnBreak>,
        fence: Option<&Fence>,
    ) -> Result<Controlled, Error> {
        let items = items.map(|items| match items {
            OnBreak::CarryOver => "carry_over",
            OnBreak::DeadLetter => "dead_letter",
            OnBreak::Drop => "drop",
        });
        let call = self.guarded_call("/break", fence).query("reason", reason).query_some("items", items);
        self.client.request_json(call).await
    }

    /// The server checks a barrier queue's `guard` against `token`, and the fence's own claim against `If-Held`.
    fn guarded_call(&self, action: &str, fence: Option<&Fence>) -> ApiCall {
        let fences = fence.map_or_default(std::slice::from_ref);
        self.write_call(action).query_some("token", fence.map(Fence::token)).fences(fences)
    }

    /// Watches the messages. With `state`, reports those that enter or leave that state.
    pub fn watch_messages(&self, state: Option<MessageState>) -> WatchBuilder<Message> {
        let call = ApiCall::get(self.path("/messages")).query_some("state", state.map(state_name));
        WatchBuilder::new(self.client.clone(), call)
    }

    /// Watches the queue.
    pub fn watch_info(&self) -> WatchBuilder<QueueInfo> {
        WatchBuilder::new(self.client.clone(), ApiCall::get(self.path("")))
    }

    pub(crate) fn delivery_source(&self) -> DeliverySource {
        DeliverySource { client: self.client.clone(), path: self.path("") }
    }

    pub(crate) fn path(&self, tail: &str) -> String {
        format!("/v1/queues/{}{tail}", escape(self.name.as_bytes()))
    }

    pub(crate) fn message_path(&self, id: &str) -> String {
        self.path(&format!("/messages/{}", escape(id.as_bytes())))
    }

    fn write_call(&self, tail: &str) -> ApiCall {
        ApiCall::write(Method::POST, self.path(tail))
    }
}

fn state_name(state: MessageState) -> &'static str {
    match state {
        MessageState::Ready => "ready",
        MessageState::Blocked => "blocked",
        MessageState::Delayed => "delayed",
        MessageState::InFlight => "in_flight",
        MessageState::Held => "held",
    }
}

impl Receive<Queue> {
    /// Sets a human-readable name for this receiver, which is shown on its messages while they are in flight.
    pub fn owner(mut self, owner: impl Into<String>) -> Self {
        self.options.owner = Some(owner.into());
        self
    }

    /// Keeps the position of the [session](Self::session) in the wait queue after an empty result. The next such receive
    /// must follow at once, and continues from there without a write. Servers before 0.1.5 reject this with
    /// `unknown_parameter`. A [`Worker`](crate::Worker) does all this by itself.
    pub fn keep_position(mut self) -> Self {
        self.options.keeps_position = true;
        self
    }
}

impl IntoFuture for Receive<Queue> {
    type Output = Result<Vec<Job>, Error>;
    type IntoFuture = RequestFuture<Vec<Job>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let Self { source: queue, options } = self;
            let source = queue.delivery_source();
            let (received, since) = source.receive(&options, Vec::new(), |_: &ReceivedBatch| {}).await?;
            generation::check_broadcast(&received)?;

            let requeue = source.requeue(received.receipts());
            let job = |item| Job::new(queue.clone(), item, received.revision, options.visibility, since);
            let jobs: Vec<Job> = received.items.into_iter().map(job).collect();
            for job in &jobs {
                generation::check_batch(&source, job.message()).await?;
            }

            if let Some(requeue) = requeue {
                requeue.cancel();
            }
            Ok(jobs)
        })
    }
}
