//! Searches a queue's messages or dead letters without receiving them.

use std::future::IntoFuture;

use coracle_api::ResultPage;
use coracle_api::queue::{MessageInfo, MessageState};

use super::{Queue, state_name};
use crate::Error;
use crate::call::ApiCall;
use crate::kv::RequestFuture;

/// The most messages that the server returns in one page.
pub(super) const MAX_PAGE: u64 = 1_000;

/// A search of a queue's messages. Awaiting it returns those that meet all conditions, as of one revision.
///
/// The server examines a bounded number of messages per request, so the search of a long queue takes several requests.
///
/// ```no_run
/// # async fn example(coracle: coracle_client::Coracle) -> Result<(), coracle_client::Error> {
/// let mail = coracle.queue("mail");
/// for found in mail.search().dead().contains("timeout").preview(80).limit(10).await? {
///     println!("{}", found.message.id);
/// }
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
#[must_use = "nothing is searched before it is awaited"]
pub struct MessageSearch {
    queue: Queue,
    state: Option<&'static str>,
    generation: Option<u64>,
    id: Option<String>,
    group: Option<String>,
    dedup_id: Option<String>,
    contains: Option<String>,
    preview: Option<u64>,
    limit: u64,
}

impl MessageSearch {
    pub(super) fn new(queue: Queue) -> Self {
        Self {
            queue,
            state: None,
            generation: None,
            id: None,
            group: None,
            dedup_id: None,
            contains: None,
            preview: None,
            limit: u64::MAX,
        }
    }

    /// Selects the messages in this state. This replaces [`Self::dead`].
    pub fn state(mut self, state: MessageState) -> Self {
        self.state = Some(state_name(state));
        self
    }

    /// Searches the queue's dead-letter queue instead. This replaces [`Self::state`].
    pub fn dead(mut self) -> Self {
        self.state = Some("dead");
        self
    }

    /// Selects the items of this generation of a barrier queue.
    pub fn generation(mut self, generation: u64) -> Self {
        self.generation = Some(generation);
        self
    }

    /// Selects the message with this ID, or the dead letter that had it in its original queue.
    pub fn id(mut self, id: impl Into<String>) -> Self {
        self.id = Some(id.into());
        self
    }

    /// Selects the messages of this group, and the dead letters that belonged to it.
    pub fn group(mut self, group: impl Into<String>) -> Self {
        self.group = Some(group.into());
        self
    }

    /// Selects the messages that were sent with this deduplication ID. Servers before 0.1.6 reject this with
    /// `unknown_parameter`.
    pub fn dedup_id(mut self, id: impl Into<String>) -> Self {
        self.dedup_id = Some(id.into());
        self
    }

    /// Selects the messages with this text, ignoring case, in the value, an ID, the group, a header or the failure
    /// reason.
    pub fn contains(mut self, text: impl Into<String>) -> Self {
        self.contains = Some(text.into());
        self
    }

    /// Returns at most this many bytes of each value. [`MessageInfo::truncated`] shows whether a value was cut.
    pub fn preview(mut self, bytes: u64) -> Self {
        self.preview = Some(bytes);
        self
    }

    /// Returns at most the first `limit` matches. The default is all of them.
    pub fn limit(mut self, limit: u64) -> Self {
        self.limit = limit;
        self
    }

    async fn run(self) -> Result<Vec<MessageInfo>, Error> {
        let call = ApiCall::get(self.queue.path("/messages"))
            .query_some("state", self.state)
            .query_some("generation", self.generation.map(|generation| generation.to_string()))
            .query_some("id", self.id)
            .query_some("group", self.group)
            .query_some("dedup_id", self.dedup_id)
            .query_some("contains", self.contains)
            .query_some("preview", self.preview.map(|bytes| bytes.to_string()));

        let mut messages = Vec::new();
        let mut cursor = None;
        while (messages.len() as u64) < self.limit {
            let limit = (self.limit - messages.len() as u64).min(MAX_PAGE);
            let call = call.clone().query("limit", limit.to_string()).query_some("cursor", cursor);
            let page: ResultPage<MessageInfo> = self.queue.client.request_json(call).await?;
            messages.extend(page.items);
            cursor = page.next_cursor;
            if cursor.is_none() {
                break;
            }
        }
        Ok(messages)
    }
}

impl IntoFuture for MessageSearch {
    type Output = Result<Vec<MessageInfo>, Error>;
    type IntoFuture = RequestFuture<Vec<MessageInfo>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}
