//! Topics: publishing, reading and streaming messages, and access to durable subscriptions.

mod subscription;

use std::collections::BTreeMap;
use std::future::IntoFuture;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use coracle_api::{
    ByeReason, PublishBatch, PublishItem, Published, Topic as TopicView, TopicConfig, TopicDeleted,
    TopicFrame, TopicMessage, TopicMessages, Value,
};
use futures::stream::{BoxStream, Stream, StreamExt};
use reqwest::Method;
use serde::Serialize;

use crate::call::ApiCall;
use crate::escape::escape;
use crate::kv::RequestFuture;
use crate::resumable_stream::{FrameHandler, FrameOutcome, open_resumable};
use crate::session::all_pages;
use crate::{Coracle, Error, Fence};

pub use subscription::{Consume, Delivery, Subscription};

/// A handle to one topic or topic pattern. In a pattern, `*` matches one part of a name and `>` matches the rest. All
/// requests can fail with an [`Error`].
#[derive(Debug, Clone)]
pub struct Topic {
    pub(crate) client: Coracle,
    name: String,
}

#[allow(clippy::missing_errors_doc, reason = "documented on the type")]
impl Topic {
    pub(crate) fn new(client: Coracle, name: String) -> Self {
        Self { client, name }
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Prepares to publish a message. Await the result to send it. A successful response means that it is committed.
    pub fn publish(&self, value: impl Into<Value>) -> Publish {
        let item = PublishItem { key: None, ttl: None, headers: BTreeMap::new(), value: value.into() };
        Publish {
            topic: self.clone(),
            item,
            expect_last_seq: None,
            fences: Vec::new(),
            idempotency_key: None,
        }
    }

    /// Like [`Self::publish`], with a value that is serialized as JSON.
    pub fn publish_json(&self, value: &impl Serialize) -> Result<Publish, Error> {
        let json = serde_json::to_vec(value).map_err(|error| Error::Invalid(error.to_string()))?;
        Ok(self.publish(Value::new(json, "application/json")))
    }

    /// Publishes several messages atomically and consecutively.
    pub async fn publish_all(&self, items: Vec<PublishItem>) -> Result<Published, Error> {
        let call = ApiCall::write(Method::POST, self.path("/messages")).flag("batch", true);
        self.client.request_json(call.json(&PublishBatch { items })?).await
    }

    /// Reads a page of messages after a position: a sequence number for a topic, or a revision for a pattern. With 0,
    /// it starts at the oldest retained message.
    pub async fn read(&self, after: u64, limit: u64) -> Result<TopicMessages, Error> {
        let call = ApiCall::get(self.path("/messages")).query("limit", limit.to_string());
        // With `from=first`, the server reports no gap before the oldest retained message.
        let call =
            if after == 0 { call.query("from", "first") } else { call.query("after", after.to_string()) };
        self.client.request_json(call).await
    }

    /// Returns the newest message. For a pattern, returns the messages of the newest matching revision.
    pub async fn last(&self) -> Result<Vec<TopicMessage>, Error> {
        let page: TopicMessages =
            self.client.request_json(ApiCall::get(self.path("/messages")).query("from", "last")).await?;
        Ok(page.items)
    }

    /// Returns the message with the sequence number `seq`.
    pub async fn message(&self, seq: u64) -> Result<TopicMessage, Error> {
        self.client.request_json(ApiCall::get(self.path(&format!("/messages/{seq}")))).await
    }

    /// Prepares a stream of messages that stores no state on the server. Delivery is at most once, and gaps are
    /// reported.
    pub fn subscribe(&self) -> Subscribe {
        let heartbeat = Duration::from_secs(5);
        Subscribe { client: self.client.clone(), call: ApiCall::get(self.path("/messages")), heartbeat }
    }

    /// Returns a handle to a durable subscription, which stores its position and redelivers unacknowledged messages.
    #[must_use]
    pub fn subscription(&self, name: impl Into<String>) -> Subscription {
        Subscription::new(self.clone(), name.into())
    }

    /// Lists the durable subscriptions of this topic or pattern.
    #[doc(alias = "subscriptions")]
    pub async fn list_subscriptions(&self) -> Result<Vec<coracle_api::SubscriptionInfo>, Error> {
        all_pages(&self.client, &ApiCall::get(self.path("/subscriptions"))).await
    }

    /// Returns the topic's retention limits and status.
    pub async fn show(&self) -> Result<TopicView, Error> {
        self.client.request_json(ApiCall::get(self.path(""))).await
    }

    /// Changes the topic's limits. Those that are `None` keep their values.
    pub async fn configure(&self, config: &TopicConfig) -> Result<TopicView, Error> {
        self.reset_config(&[], config).await
    }

    /// The same as [`Self::configure`].
    pub async fn amend(&self, config: &TopicConfig) -> Result<TopicView, Error> {
        self.configure(config).await
    }

    /// Like [`Self::configure`], but first returns the named settings to their defaults. `"all"` names every setting.
    pub async fn reset_config(&self, settings: &[&str], config: &TopicConfig) -> Result<TopicView, Error> {
        self.client.request_json(ApiCall::settings(self.path(""), settings).json(config)?).await
    }

    /// Deletes the topic's messages, configuration and subscriptions.
    pub async fn delete(&self) -> Result<TopicDeleted, Error> {
        self.client.request_json(ApiCall::write(Method::DELETE, self.path(""))).await
    }

    pub(crate) fn path(&self, tail: &str) -> String {
        format!("/v1/topics/{}{tail}", escape(self.name.as_bytes()))
    }
}

/// A request to publish a message. It is sent when awaited. Concurrent publishes to a topic share requests, and each has
/// its own result.
#[derive(Debug)]
#[must_use = "a message is published when it is awaited"]
pub struct Publish {
    topic: Topic,
    item: PublishItem,
    expect_last_seq: Option<u64>,
    fences: Vec<Fence>,
    idempotency_key: Option<String>,
}

impl Publish {
    /// Sets the message key. In a topic that is a table of current values, it identifies the value.
    pub fn key(mut self, key: impl Into<String>) -> Self {
        self.item.key = Some(key.into());
        self
    }

    /// Sets the time after which the message expires.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.item.ttl = Some(ttl.into());
        self
    }

    /// Adds an application-defined message header.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.item.headers.insert(name.into(), value.into());
        self
    }

    /// Requires that `seq` is the topic's last sequence number, or with 0 that nothing has been published since the
    /// topic was created. Otherwise the request fails with `seq_mismatch`.
    pub fn expect_last_seq(mut self, seq: u64) -> Self {
        self.expect_last_seq = Some(seq);
        self
    }

    /// Publishes the message only if the claim is still held.
    pub fn fence(mut self, fence: Fence) -> Self {
        self.fences.push(fence);
        self
    }

    /// Gives the publish your own idempotency key, so that a restarted process can repeat it without a second message. The
    /// cluster remembers a key for an hour, and rejects it with `idempotency_key_reused` for a different request.
    pub fn idempotency_key(mut self, key: impl Into<String>) -> Self {
        self.idempotency_key = Some(key.into());
        self
    }

    fn call(&self) -> ApiCall {
        let PublishItem { key, ttl, headers, value } = &self.item;
        let mut call = ApiCall::write(Method::POST, self.topic.path("/messages"))
            .own_key(self.idempotency_key.as_deref())
            .query_some("key", key.as_deref())
            .query_some("ttl", *ttl)
            .query_some("expect_last_seq", self.expect_last_seq)
            .fences(&self.fences);
        for (name, value) in headers {
            call = call.message_header(name, value);
        }
        call.body(value.bytes.clone(), &value.content_type)
    }
}

impl IntoFuture for Publish {
    type Output = Result<Published, Error>;
    type IntoFuture = RequestFuture<Published>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.topic.client.send_message(self.call()).await })
    }
}

/// A builder for a stream of messages. Choose a starting position to open it.
#[derive(Debug)]
#[must_use = "a stream starts with from_now(), from_first(), from_last(), at() or after()"]
pub struct Subscribe {
    client: Coracle,
    call: ApiCall,
    heartbeat: Duration,
}

impl Subscribe {
    /// Sets the server's heartbeat interval, 5 s by default. After 2.5 intervals without data, the stream fails over.
    pub fn heartbeat(mut self, heartbeat: Duration) -> Self {
        self.heartbeat = heartbeat;
        self
    }

    /// Streams the messages published from now on.
    #[must_use]
    pub fn from_now(self) -> Messages {
        self.start(TopicResumePosition::From("new".to_owned()))
    }

    /// Streams all retained messages, then new ones. For a table of current values, those values come first.
    #[must_use]
    pub fn from_first(self) -> Messages {
        self.start(TopicResumePosition::From("first".to_owned()))
    }

    /// Streams the newest message, then new ones.
    #[must_use]
    pub fn from_last(self) -> Messages {
        self.start(TopicResumePosition::From("last".to_owned()))
    }

    /// Streams the messages published at or after `time`.
    #[must_use]
    pub fn at(self, time: coracle_api::Instant) -> Messages {
        self.start(TopicResumePosition::From(time.to_string()))
    }

    /// Streams the messages after a position: a sequence number for a topic, or a revision for a pattern.
    #[must_use]
    pub fn after(self, position: u64) -> Messages {
        self.start(TopicResumePosition::After(position))
    }

    fn start(self, begin: TopicResumePosition) -> Messages {
        Messages {
            updates: open_resumable(
                self.client,
                self.call,
                self.heartbeat,
                TopicFrameHandler { position: begin },
            ),
        }
    }
}

/// An update from a stream of messages. Each message appears at most once and in order, and gaps are reported.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum MessageUpdate {
    /// All matching messages published in one revision.
    Messages { revision: u64, after: u64, messages: Vec<TopicMessage> },
    /// All retained messages have been delivered. Later updates are live messages.
    Synced { revision: u64, after: u64 },
    /// No further messages were published up to `revision`.
    Progress { revision: u64, after: u64 },
    /// Retention removed the messages after `from`, up to and including `to`, before they were read.
    Gap { from: u64, to: u64 },
    /// The client fell behind retention and was disconnected. The stream resumes automatically and reports the gap.
    Lagged,
    /// The node ended the connection. The stream resumes automatically without losing messages.
    Bye { reason: ByeReason },
    /// The connection failed. The stream resumes automatically without losing messages.
    Reconnecting { detail: String },
}

/// An open stream of messages. It runs until it yields an error or is dropped.
pub struct Messages {
    updates: BoxStream<'static, Result<MessageUpdate, Error>>,
}

impl Stream for Messages {
    type Item = Result<MessageUpdate, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.updates.poll_next_unpin(context)
    }
}

impl std::fmt::Debug for Messages {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Messages")
    }
}

#[derive(Debug)]
enum TopicResumePosition {
    From(String),
    After(u64),
}

/// Handles the frames of a topic stream and tracks its resume position.
struct TopicFrameHandler {
    position: TopicResumePosition,
}

impl FrameHandler for TopicFrameHandler {
    type Frame = TopicFrame;
    type Update = MessageUpdate;

    fn resume(&self, call: ApiCall) -> ApiCall {
        match &self.position {
            TopicResumePosition::From(from) => call.query("from", from),
            TopicResumePosition::After(position) => call.query("after", position.to_string()),
        }
    }

    fn start_over(&mut self) -> Result<Option<MessageUpdate>, Error> {
        let TopicResumePosition::After(from) = self.position else { return Ok(None) };
        self.position = TopicResumePosition::From("first".to_owned());
        Ok(Some(MessageUpdate::Gap { from, to: 0 }))
    }

    fn handle_frame(&mut self, frame: TopicFrame) -> Result<FrameOutcome<MessageUpdate>, Error> {
        let seen = match self.position {
            TopicResumePosition::After(position) => Some(position),
            TopicResumePosition::From(_) => None,
        };
        // A repeated message would be a server bug. Do not pass it on to the application.
        if let TopicFrame::Change { after, .. } = &frame
            && seen.is_some_and(|seen| *after <= seen)
        {
            return Ok(FrameOutcome::Nothing);
        }

        if let Some(after) = frame.resume_after() {
            self.position = TopicResumePosition::After(after.max(seen.unwrap_or(0)));
        }

        Ok(FrameOutcome::Update(match frame {
            TopicFrame::Change { revision, after, messages } => {
                MessageUpdate::Messages { revision, after, messages }
            }
            TopicFrame::Synced { revision, after } => MessageUpdate::Synced { revision, after },
            TopicFrame::Progress { revision, after } => MessageUpdate::Progress { revision, after },
            TopicFrame::Gap { from, to } => {
                // The cluster was recreated, so its positions start lower.
                if to < from {
                    self.position = TopicResumePosition::After(to);
                }
                MessageUpdate::Gap { from, to }
            }
            TopicFrame::Lagged { .. } => {
                return Ok(FrameOutcome::Last { update: MessageUpdate::Lagged, leave: false });
            }
            TopicFrame::Bye { reason, .. } => {
                let leave = reason != ByeReason::Limit;
                return Ok(FrameOutcome::Last { update: MessageUpdate::Bye { reason }, leave });
            }
            TopicFrame::Error { problem } => return FrameOutcome::problem(problem, Self::reconnecting),
            TopicFrame::Other { .. } => return Ok(FrameOutcome::Nothing),
        }))
    }

    fn reconnecting(detail: String) -> MessageUpdate {
        MessageUpdate::Reconnecting { detail }
    }
}
