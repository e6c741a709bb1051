//! The builder that sends one message to a queue.

use std::future::IntoFuture;
use std::time::Duration;

use coracle_api::queue::{Send, Sent};
use coracle_api::{SessionId, Value};

use super::Queue;
use crate::call::ApiCall;
use crate::kv::RequestFuture;
use crate::{Error, Fence};

/// A request to send a message. It is sent when awaited. Concurrent sends to a queue share requests, and each has its
/// own result.
#[derive(Debug)]
#[must_use = "a message is sent when it is awaited"]
pub struct SendMessage {
    queue: Queue,
    send: Send,
    session: Option<SessionId>,
    wait: Option<Duration>,
    generation: Option<u64>,
    replaces: bool,
    fences: Vec<Fence>,
    idempotency_key: Option<String>,
}

impl SendMessage {
    pub(super) fn new(queue: Queue, value: Value) -> Self {
        Self {
            queue,
            send: value.into(),
            session: None,
            wait: None,
            generation: None,
            replaces: false,
            fences: Vec::new(),
            idempotency_key: None,
        }
    }

    /// Sets the message group. By default, one message of a group is in flight at a time.
    pub fn group(mut self, group: impl Into<String>) -> Self {
        self.send.group = Some(group.into());
        self
    }

    /// Sets the priority in a queue of kind `priority`: 0 to 9, highest first.
    pub fn priority(mut self, priority: u8) -> Self {
        self.send.priority = Some(priority);
        self
    }

    /// Delays the first delivery.
    pub fn delay(mut self, delay: Duration) -> Self {
        self.send.delay = Some(delay.into());
        self
    }

    /// Sets the time after which the message expires and is no longer delivered.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.send.ttl = Some(ttl.into());
        self
    }

    /// Sets a deduplication ID. Sends with the same ID count as one message within the queue's `dedup_window` or, with
    /// `dedup=while_waiting`, until the first is delivered.
    pub fn dedup_id(mut self, id: impl Into<String>) -> Self {
        self.send.dedup_id = Some(id.into());
        self
    }

    /// Sets a deduplication ID, and replaces the waiting messages that have it. The new message is never a duplicate.
    pub fn replace(mut self, dedup_id: impl Into<String>) -> Self {
        self.replaces = true;
        self.dedup_id(dedup_id)
    }

    /// Names the only generation that a barrier queue item may enter, which makes an item with an [ID](Self::id) safe to
    /// resend. Read the number from the queue.
    pub fn generation(mut self, generation: u64) -> Self {
        self.generation = Some(generation);
        self
    }

    /// Sets the ID of a barrier queue item. Each ID counts once per generation.
    pub fn id(mut self, id: impl Into<String>) -> Self {
        self.send.id = Some(id.into());
        self
    }

    /// Attaches a barrier queue item to `session`. The item is withdrawn if the session ends before the release.
    pub fn session(mut self, session: SessionId) -> Self {
        self.session = Some(session);
        self
    }

    /// Waits up to `wait` for the item's generation to be released. The response then has the item's ordinal.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.wait = Some(wait);
        self
    }

    /// Adds an application-defined message header, whose name is stored in lower case. [`Queue::send_all`] keeps the
    /// case.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.send.headers.insert(name.into(), value.into());
        self
    }

    /// Sends the message only if the claim is still held.
    pub fn fence(mut self, fence: Fence) -> Self {
        self.fences.push(fence);
        self
    }

    /// Gives the send your own idempotency key, so that a restarted process can repeat it without a second message. The
    /// cluster remembers a key for an hour, and rejects it with `idempotency_key_reused` for a different request.
    pub fn idempotency_key(mut self, key: impl Into<String>) -> Self {
        self.idempotency_key = Some(key.into());
        self
    }

    fn call(&self) -> ApiCall {
        let Send { value, group, priority, delay, ttl, dedup_id, id, headers } = &self.send;
        let mut call = self
            .queue
            .write_call("/messages")
            .own_key(self.idempotency_key.as_deref())
            .query_some("group", group.as_deref())
            .query_some("priority", *priority)
            .query_some("delay", *delay)
            .query_some("ttl", *ttl)
            .query_some("dedup_id", dedup_id.as_deref())
            .query_some("id", id.as_deref())
            .query_some("session", self.session)
            .query_some("generation", self.generation)
            .flag("replace", self.replaces)
            .fences(&self.fences);

        if let Some(wait) = self.wait {
            call = call.waiting(wait);
        }
        for (name, value) in headers {
            call = call.message_header(name, value);
        }

        call.body(value.bytes.clone(), &value.content_type)
    }
}

impl IntoFuture for SendMessage {
    type Output = Result<Sent, Error>;
    type IntoFuture = RequestFuture<Sent>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.queue.client.send_message(self.call()).await })
    }
}
