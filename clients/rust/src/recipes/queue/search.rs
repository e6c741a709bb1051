//! Selects a queue's messages or dead letters, to list, count, purge, expedite or redrive them.

use std::future::IntoFuture;

use coracle_api::ResultPage;
use coracle_api::queue::{Count, MessageCount, MessageInfo, MessageState, WaitingFor};
use reqwest::Method;

use super::{Queue, state_name};
use crate::Error;
use crate::call::ApiCall;
use crate::kv::RequestFuture;

/// The most messages that the server returns in one page.
pub(super) const MAX_PAGE: u64 = 1_000;

/// A search of a queue's messages. Awaiting it returns those that meet all conditions, as of one revision. It can also
/// count them or act on them.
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
    waiting_for: Option<WaitingFor>,
    until: Option<u64>,
    preview: Option<u64>,
    limit: u64,
}

#[allow(clippy::missing_errors_doc, reason = "see `Error`")]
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
            waiting_for: None,
            until: None,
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

    /// Selects the messages that were sent with this deduplication ID.
    pub fn dedup_id(mut self, id: impl Into<String>) -> Self {
        self.dedup_id = Some(id.into());
        self
    }

    /// Selects the messages with this text, ignoring case, in the value, an ID, the trace context, the group, a header or
    /// the failure reason.
    pub fn contains(mut self, text: impl Into<String>) -> Self {
        self.contains = Some(text.into());
        self
    }

    /// Selects the messages that wait for this.
    pub fn waiting_for(mut self, reason: WaitingFor) -> Self {
        self.waiting_for = Some(reason);
        self
    }

    /// Selects the messages that were sent up to this revision. With [`MessageCount::revision`], an action affects only
    /// the messages that were counted.
    pub fn until(mut self, revision: u64) -> Self {
        self.until = Some(revision);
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

    /// Counts the messages, with one request for each 10,000 that the server examines. [`MessageCount::groups`] adds up
    /// the largest groups of each part, so after several requests its counts are lower bounds.
    pub async fn count(&self) -> Result<MessageCount, Error> {
        let mut total = self.count_part(None).await?;
        while let Some(cursor) = total.next_cursor.take() {
            let part = self.count_part(Some(&cursor)).await?;
            total.count += part.count;
            total.in_flight += part.in_flight;
            total.scanned += part.scanned;
            total.next_cursor = part.next_cursor;
            for group in part.groups {
                match total.groups.iter_mut().find(|known| known.name == group.name) {
                    Some(known) => known.count += group.count,
                    None => total.groups.push(group),
                }
            }
        }

        total.groups.sort_by_key(|group| std::cmp::Reverse(group.count));
        total.groups.truncate(5);
        Ok(total)
    }

    /// Counts the matches among up to 10,000 messages, from the start or from the `next_cursor` of the previous part.
    pub async fn count_part(&self, cursor: Option<&str>) -> Result<MessageCount, Error> {
        let call = self.select(ApiCall::get(self.queue.path("/count")));
        self.queue.client.request_json(call.query_some("cursor", cursor)).await
    }

    /// Deletes the messages, except those in flight.
    pub async fn purge(&self) -> Result<Count, Error> {
        self.queue.client.request_json(self.action("/purge")?).await
    }

    /// Ends the delays and retry backoffs of the messages.
    pub async fn expedite(&self) -> Result<Count, Error> {
        self.queue.client.request_json(self.action("/expedite")?).await
    }

    /// Moves the matching dead letters back to their original queues, or to the queue `to`.
    pub async fn redrive(&self, to: Option<&str>) -> Result<Count, Error> {
        self.queue.client.request_json(self.action("/redrive")?.query_some("to", to)).await
    }

    fn action(&self, path: &str) -> Result<ApiCall, Error> {
        if self.limit != u64::MAX || self.id.is_some() {
            return Err(Error::Invalid("a search with `limit` or `id` can only list messages".to_owned()));
        }
        Ok(self.select(ApiCall::write(Method::POST, self.queue.path(path))))
    }

    fn select(&self, call: ApiCall) -> ApiCall {
        let waiting_for = self.waiting_for.map(|reason| serde_json::json!(reason));
        call.query_some("state", self.state)
            .query_some("generation", self.generation.map(|generation| generation.to_string()))
            .query_some("id", self.id.as_deref())
            .query_some("group", self.group.as_deref())
            .query_some("dedup_id", self.dedup_id.as_deref())
            .query_some("contains", self.contains.as_deref())
            .query_some("waiting_for", waiting_for.as_ref().and_then(|name| name.as_str()))
            .query_some("until", self.until.map(|revision| revision.to_string()))
    }

    async fn run(self) -> Result<Vec<MessageInfo>, Error> {
        let call = self.select(ApiCall::get(self.queue.path("/messages")));
        let call = call.query_some("preview", self.preview.map(|bytes| bytes.to_string()));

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
