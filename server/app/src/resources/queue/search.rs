//! Searches and counts a queue's messages by their attributes or text.
//!
//! There is no index, so a search scans the messages in the order of their list. One request scans a bounded number of
//! messages and bytes. The state is locked only to collect handles; the messages are compared after it is released.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use coracle_api::{TraceParent, queue as wire};
use coracle_recipes::queue::{
    self, MessageDetails, MessageHandle, MessageId, MessageStatus, Throttle, WaitingFor,
};
use coracle_store::{HistoryError, Revision};

use super::messages::{MessageSelector, hex};
use crate::App;
use crate::request::text_filter::TextFilter;

/// A search ends with the message that reaches one of these limits.
const MAX_SCANNED_MESSAGES: u64 = 10_000;
const MAX_SCANNED_BYTES: usize = 8 * 1024 * 1024;
/// A search yields to other tasks after it has compared this many bytes.
const BYTES_BETWEEN_YIELDS: usize = 64 * 1024;

/// A count names this many groups.
const LARGEST_GROUPS: usize = 5;

/// The conditions that a message must all meet.
#[derive(Default)]
pub struct MessageFilter {
    /// The message's ID, or the ID that a dead letter had in its original queue.
    pub id: Option<MessageId>,
    /// The message's group, or the group that a dead letter had in its original queue.
    pub group: Option<String>,
    /// The dedup ID with which the message, or the original of a dead letter, was sent.
    pub dedup_id: Option<String>,
    /// Text in the value, an ID, the trace context, the group, a header or the failure reason.
    pub contains: Option<TextFilter>,
    pub waiting_for: Option<wire::WaitingFor>,
    /// The message is no dead letter of another queue than this one.
    pub origin: Option<String>,
    /// The message already met the other conditions at this revision.
    pub until: Option<Revision>,
}

/// Where a search ended.
pub struct SearchEnd {
    /// The number of messages that were examined.
    pub scanned: u64,
    /// The position to continue after, if there are more messages to examine.
    pub next: Option<String>,
    pub revision: Revision,
}

impl MessageFilter {
    /// Whether there are no conditions.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.until.is_none() && !self.has_attributes()
    }

    /// Whether there are conditions besides `until`.
    pub(super) fn has_attributes(&self) -> bool {
        let Self { id, group, dedup_id, contains, waiting_for, origin, until: _ } = self;
        id.is_some()
            || group.is_some()
            || dedup_id.is_some()
            || contains.is_some()
            || waiting_for.is_some()
            || origin.is_some()
    }

    fn matches(&self, message: &MessageDetails) -> bool {
        let death = message.death.as_ref();
        let ids = [Some(message.id), death.map(|death| death.id)];
        let groups = [message.group.as_deref(), death.and_then(|death| death.group.as_deref())];
        let contains = |text: &TextFilter| {
            texts(message).any(|it| text.matches(it.as_bytes()))
                || ids.iter().flatten().any(|id| text.matches(id.to_string().as_bytes()))
                || message
                    .trace
                    .is_some_and(|it| text.matches(TraceParent::from_bytes(it.0).to_string().as_bytes()))
                || text.matches(message.value.as_bytes())
        };
        (self.id.is_none() || ids.contains(&self.id))
            && (self.group.is_none() || groups.contains(&self.group.as_deref()))
            && (self.dedup_id.is_none() || self.dedup_id.as_deref() == message.dedup_id.as_deref())
            && (self.waiting_for.is_none() || self.waiting_for == message.waiting_for.map(waiting_for))
            && self.origin.as_deref().zip(death).is_none_or(|(origin, death)| *origin == *death.queue)
            && self.contains.as_ref().is_none_or(contains)
    }
}

#[must_use]
pub fn waiting_for(reason: WaitingFor) -> wire::WaitingFor {
    match reason {
        WaitingFor::Receiver => wire::WaitingFor::Receiver,
        WaitingFor::Group => wire::WaitingFor::Group,
        WaitingFor::GroupConcurrency => wire::WaitingFor::GroupConcurrency,
        WaitingFor::Delay => wire::WaitingFor::Delay,
        WaitingFor::Retry => wire::WaitingFor::Retry,
        WaitingFor::Release => wire::WaitingFor::Release,
        WaitingFor::Throttle(Throttle::Paused) => wire::WaitingFor::Paused,
        WaitingFor::Throttle(Throttle::MaxInFlight) => wire::WaitingFor::MaxInFlight,
        WaitingFor::Throttle(Throttle::Rate(_)) => wire::WaitingFor::Rate,
    }
}

/// Returns a message's group, item ID, dedup ID, topic, failure reason and headers, including those of a dead letter's origin.
fn texts(message: &MessageDetails) -> impl Iterator<Item = &str> {
    let own = [&message.group, &message.name, &message.dedup_id, &message.reason].into_iter().flatten();
    let own = own.chain(message.source.as_ref().map(|source| &source.topic));
    let original = message.death.iter().flat_map(|it| it.group.iter().chain(&it.item).chain([&it.reason]));
    let headers = message.headers.iter().flat_map(|header| [&header.name, &header.value]);
    own.chain(original).chain(headers).map(AsRef::as_ref)
}

impl MessageSelector {
    /// Passes the matching messages after a position to `found`, until it breaks or the search reaches a limit. All
    /// messages are read at the revision `at`, or at the current one.
    ///
    /// # Errors
    /// The revision cannot be read.
    pub async fn search(
        &self,
        app: &App,
        filter: &MessageFilter,
        at: Option<Revision>,
        after: Option<String>,
        mut found: impl FnMut(MessageHandle, MessageDetails) -> ControlFlow<()>,
    ) -> Result<SearchEnd, HistoryError> {
        let lister = self.lister(|handle| handle);
        let value_bytes = if filter.contains.is_some() { usize::MAX } else { 0 };
        let mut after = after.or_else(|| self.first_candidate(filter));
        let mut scanned = 0;
        let mut bytes = 0;
        let mut yielded_at = 0;
        let until = filter.until.map(|until| until.min(app.revision()));
        let mut reader = app.node.pinned_reader(at.or(until.filter(|_| self.depends_on_others(app, filter))));

        loop {
            let batch = lister.read_batch(&mut reader, after.as_deref(), usize::MAX).await?;
            let revision = batch.revision;
            let length = batch.items.len();

            for (index, (position, handle)) in batch.items.into_iter().enumerate() {
                after = Some(position);
                let Some(handle) = handle else { continue };
                let mut message = handle.preview(value_bytes);
                scanned += 1;
                bytes += message.value.len() + texts(&message).map(str::len).sum::<usize>();

                let is_later = |revision| filter.until.is_some_and(|until| revision > until);
                // The reason may be that of a later failure.
                message.reason.take_if(|_| is_later(handle.entered));
                let since = if self.state.is_some() { handle.entered } else { message.id.revision };
                let is_match = !is_later(since) && filter.matches(&message);
                let is_page_full = is_match && found(handle, message).is_break();
                // IDs are unique across all queues, and a message has at most one dead letter.
                let is_complete = (is_match && filter.id.is_some()) || (index + 1 == length && !batch.more);
                if is_complete
                    || is_page_full
                    || scanned >= MAX_SCANNED_MESSAGES
                    || bytes >= MAX_SCANNED_BYTES
                {
                    return Ok(SearchEnd { scanned, next: after.filter(|_| !is_complete), revision });
                }
                if bytes - yielded_at >= BYTES_BETWEEN_YIELDS {
                    yielded_at = bytes;
                    tokio::task::yield_now().await;
                }
            }

            if !batch.more {
                return Ok(SearchEnd { scanned, next: None, revision });
            }
            tokio::task::yield_now().await;
        }
    }

    /// Whether a message can begin to match without changing itself. Only a past state then shows whether it did.
    fn depends_on_others(&self, app: &App, filter: &MessageFilter) -> bool {
        filter.waiting_for.is_some_and(|it| !matches!(it, wire::WaitingFor::Delay | wire::WaitingFor::Retry))
            || (self.state.is_some() && super::config(app, &self.queue).kind == queue::Kind::Barrier)
    }

    /// Counts the matches of one search. Also returns the position to continue after.
    ///
    /// # Errors
    /// The revision at which the search began can no longer be read.
    pub async fn count(
        &self,
        app: &App,
        filter: &MessageFilter,
        after: Option<String>,
    ) -> Result<(wire::MessageCount, Option<String>), HistoryError> {
        let mut total = wire::MessageCount::default();
        let mut groups = BTreeMap::<Box<str>, u64>::new();
        let add = |_, message: MessageDetails| {
            total.count += 1;
            total.in_flight += u64::from(matches!(message.status, MessageStatus::InFlight { .. }));
            if let Some(group) = message.group.or_else(|| message.death?.group) {
                *groups.entry(group).or_default() += 1;
            }
            ControlFlow::Continue(())
        };
        let end = self.search(app, filter, None, after, add).await?;

        let mut groups = Vec::from_iter(groups);
        groups.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        let largest = groups.into_iter().take(LARGEST_GROUPS);
        total.groups = largest.map(|(name, count)| wire::GroupCount { name: name.into(), count }).collect();
        total.scanned = end.scanned;
        Ok((total, end.next))
    }

    /// Returns the position after which a search by ID can start. The list of all messages is sorted by ID, and a dead
    /// letter's ID is greater than its original one.
    fn first_candidate(&self, filter: &MessageFilter) -> Option<String> {
        let id = filter.id.filter(|_| self.state.is_none() && self.generation.is_none())?;
        Some(hex(&queue::position_before(id)))
    }
}
