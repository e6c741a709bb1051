//! Lists past events, newest first, with a bounded amount of work per page.

pub mod attribution;

use std::ops::ControlFlow;
use std::sync::Arc;

use coracle_api::ErrorCode;
use coracle_recipes as recipes;
use coracle_recipes::queue::{self, MessageOrigin};
use coracle_store::{
    Cause, Change, Event, HistoryError, Principal, Record, ResourceType, Revision, Selection, Session, Store,
    Timestamp,
};

use self::attribution::Attribution;
use crate::auth::ReadFilter;
use crate::calendar::instant;
use crate::stream::watch::ResourceFilter;
use crate::{ApiError, App};

/// A page ends once this many events have been examined one by one.
const MAX_EXAMINED: usize = 20_000;
/// A page ends once it has covered this many events, of which the history's index skips most.
const MAX_SCANNED: usize = 500_000;
/// A page ends once the keys and reasons of its events exceed this size.
const PAGE_BYTES: usize = 1024 * 1024;
/// A page ends once it has read changes of this total size from the archive.
const MAX_READ_BYTES: usize = 16 * 1024 * 1024;
/// The total size of the changes in one read of the history.
const READ_BYTES: usize = 1024 * 1024;
/// The number of events examined between yields.
const BATCH: usize = 256;

/// Which past events to list.
pub struct HistoryQuery {
    pub filter: ResourceFilter,
    /// The message, instance, member or subscription. A message also matches by its group or dedup ID.
    pub item: Option<String>,
    /// The accepted operations. Empty accepts all.
    pub ops: Vec<&'static str>,
    /// The author of the change.
    pub author: Option<String>,
    /// List the events before this position.
    pub before: Option<EventPosition>,
    /// Without `before`, list the events up to and including this time. `None` starts at the newest.
    pub until: Option<Timestamp>,
    pub limit: usize,
}

/// The position of an event in the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct EventPosition {
    pub revision: Revision,
    /// The index among the events of the revision.
    pub index: usize,
}

/// One page of past events.
#[derive(Default)]
pub struct HistoryPage {
    /// Each event as its change and its index in that change, newest first.
    pub events: Vec<(Arc<Change>, usize)>,
    /// Where the next page starts, unless this page reached the beginning of the history.
    pub next: Option<EventPosition>,
    pub revision: Revision,
    pub compact_revision: Revision,
    /// The time of the oldest retained change.
    pub since: Option<Timestamp>,
    /// The number of stored events that the search covered. It does not depend on how many of them the filter selects,
    /// so it reveals nothing about objects that the caller may not read.
    pub scanned: usize,
    /// Has the sessions of all events of the page.
    pub attribution: Attribution,
}

/// Reads one page of the events that `principal` may read from this node's history.
///
/// # Errors
/// The events up to `until` are compacted, or the first changes of the page are too large or missing on this node.
pub async fn list(app: &App, principal: &Principal, query: &HistoryQuery) -> Result<HistoryPage, ApiError> {
    let revision = app.revision();
    let before = match (query.before, query.until) {
        (Some(before), _) => before,
        (None, Some(until)) => EventPosition::after_all(revision_until(app, until).await?.min(revision)),
        (None, None) => EventPosition::after_all(revision),
    };

    let mut page = HistoryPage { revision, next: Some(before), ..HistoryPage::default() };
    match fill(app, principal, query, before, &mut page).await {
        // The request for the next page gets the error, and may be retried on another node.
        Err(_) if page.next < Some(before) => {}
        Err(HistoryError::Compacted(large)) if large > app.node.read(Store::compact_revision) => {
            let detail = format!(
                "the next change is too large to list; select fewer objects, or set `until` to an earlier time \
                 revision={large}"
            );
            return Err(ApiError::new(ErrorCode::Compacted, detail).with("compact_revision", large));
        }
        done => done?,
    }

    page.compact_revision = app.node.read(Store::compact_revision);
    page.since = app.node.oldest_time();
    Ok(page)
}

/// Returns the newest revision at or before a time.
async fn revision_until(app: &App, until: Timestamp) -> Result<Revision, ApiError> {
    let revision = app.node.revision_at(until).await?;
    let oldest = app.node.read(Store::compact_revision);
    if revision > oldest || oldest == Revision(0) {
        return Ok(revision);
    }
    let since = app.node.oldest_time().map(|it| format!(" since={}", instant(it)));
    let detail = format!(
        "the events up to that time are no longer retained until={}{} compact_revision={oldest}",
        instant(until),
        since.unwrap_or_default()
    );
    Err(ApiError::new(ErrorCode::Compacted, detail).with("compact_revision", oldest))
}

/// Adds the events before `before` to the page. After an error, `page.next` is where the search has stopped.
async fn fill(
    app: &App,
    principal: &Principal,
    query: &HistoryQuery,
    before: EventPosition,
    page: &mut HistoryPage,
) -> Result<(), HistoryError> {
    let selections = query.filter.selections();
    let mut examined = 0;
    let mut read_bytes = 0;
    let mut collector = EventCollector { app, query, before, bytes: 0 };

    while let Some(EventPosition { revision: newest, .. }) = page.next
        && examined < MAX_EXAMINED
        && page.scanned < MAX_SCANNED
        && read_bytes < MAX_READ_BYTES
    {
        // For a caller who may not read all selected objects, where a page ends must not depend on their activity.
        let permissions = app.node.read(|store| ReadFilter::of(store, principal));
        let reads_all = query.filter.name_sets().all(|names| permissions.allows_names(|| Some(names)));
        let wanted = if reads_all { &selections[..] } else { &[Selection::All] };
        let slice = app.node.changes_up_to(newest, wanted, READ_BYTES).await;

        let (oldest, tail_start, permissions) = app
            .node
            .read(|store| (store.compact_revision(), store.tail_start(), ReadFilter::of(store, principal)));
        if newest <= oldest {
            page.next = None;
            break;
        }

        let slice = slice?;
        page.scanned += slice.events;
        examined += slice.changes.iter().map(|it| it.events.len()).sum::<usize>();
        read_bytes +=
            slice.changes.iter().filter(|it| it.revision <= tail_start).map(|it| it.bytes()).sum::<usize>();

        if collector.add(page, &slice.changes, &permissions).await?.is_break() {
            return Ok(());
        }
        page.next = slice.older.map(EventPosition::after_all);
        tokio::task::yield_now().await;
    }
    Ok(())
}

/// Picks the events of one page from the changes that are read for it.
struct EventCollector<'a> {
    app: &'a App,
    query: &'a HistoryQuery,
    before: EventPosition,
    /// The size of the keys and reasons of the events so far.
    bytes: usize,
}

impl EventCollector<'_> {
    /// Adds the matching events of `changes` to the page, newest first. Breaks at the first one that does not fit.
    async fn add(
        &mut self,
        page: &mut HistoryPage,
        changes: &[Arc<Change>],
        permissions: &ReadFilter,
    ) -> Result<ControlFlow<()>, HistoryError> {
        let events = changes.iter().flat_map(|it| (0..it.events.len()).rev().map(move |index| (it, index)));
        for (count, (change, index)) in (1..).zip(events) {
            let position = EventPosition { revision: change.revision, index };
            let event = &change.events[index];
            if position < self.before && self.query.matches(change, event) && permissions.allows_event(event)
            {
                page.next = Some(EventPosition { index: index + 1, ..position });
                page.attribution.load(self.app, change, index).await?;
                if self.query.author.is_none() || page.attribution.author(change, index).is_some() {
                    if page.events.len() == self.query.limit || self.bytes > PAGE_BYTES {
                        return Ok(ControlFlow::Break(()));
                    }
                    self.bytes += event.key.as_bytes().len()
                        + change.explanation(index).map_or(0, |it| it.reason.len());
                    page.events.push((change.clone(), index));
                }
            }
            if count % BATCH == 0 {
                tokio::task::yield_now().await;
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}

impl EventPosition {
    /// The position after all events of a revision.
    fn after_all(revision: Revision) -> Self {
        Self { revision, index: usize::MAX }
    }
}

impl HistoryQuery {
    /// Whether the event passes the filters, if the author of its change is also its own.
    fn matches(&self, change: &Change, event: &Event) -> bool {
        let is_author = |wanted: &str| change.author().is_some_and(|it| *it.0 == *wanted);
        if !self.author.as_deref().is_none_or(is_author) || !self.filter.matches(event) {
            return false;
        }
        if self.ops.is_empty() && self.item.is_none() {
            return true;
        }
        let (op, item) = match event.key.resource_type() {
            ResourceType::KV => (if event.record.is_some() { "put" } else { "delete" }, None),
            ResourceType::SESSION => (SessionTransition::of(event).op, None),
            _ => match recipes::describe(event) {
                Some(described) => (described.op, described.item),
                None => return false,
            },
        };
        let is_named = |origin: MessageOrigin| {
            [origin.group.as_deref(), origin.dedup_id.as_deref()].contains(&self.item.as_deref())
        };
        (self.ops.is_empty() || self.ops.contains(&op))
            && (self.item.is_none() || self.item == item || queue::event_origin(event).is_some_and(is_named))
    }
}

/// The event of a session's own key, decoded.
pub struct SessionTransition {
    /// What happened, such as `opened` or `suspect`.
    pub op: &'static str,
    pub before: Option<Session>,
    pub after: Option<Session>,
}

impl SessionTransition {
    #[must_use]
    pub fn of(event: &Event) -> Self {
        let session = |record: &Option<Arc<Record>>| Session::decode(&record.as_ref()?.value).ok();
        let before = session(&event.previous);
        let after = session(&event.record);
        let op = match (&before, &after) {
            (None, Some(_)) => "opened",
            (Some(was), Some(is)) if was.suspect.is_none() && is.suspect.is_some() => "suspect",
            (Some(was), Some(is)) if was.suspect.is_some() && is.suspect.is_none() => "active",
            (Some(was), Some(is)) if was.stalled.is_none() && is.stalled.is_some() => "stalled",
            (Some(was), Some(is)) if was.stalled.is_some() && is.stalled.is_none() => "resumed",
            (Some(_), Some(_)) => "updated",
            (_, None) if event.cause == Cause::SessionExpired => "expired",
            (_, None) => "closed",
        };
        Self { op, before, after }
    }
}
