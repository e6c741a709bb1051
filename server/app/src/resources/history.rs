//! Lists past events, newest first, with a bounded amount of work per page.

pub mod attribution;

use std::sync::Arc;

use coracle_recipes as recipes;
use coracle_store::{Cause, Change, Event, Principal, Record, ResourceType, Revision, Session, Timestamp};

use self::attribution::Attribution;
use crate::App;
use crate::auth::ReadFilter;
use crate::stream::watch::ResourceFilter;

/// A page ends once this many events have been examined one by one.
const MAX_EXAMINED: usize = 20_000;
/// A page ends once it has covered this many events, of which the history's index skips most.
const MAX_SCANNED: usize = 500_000;
/// A page ends once the keys and reasons of its events exceed this size.
const PAGE_BYTES: usize = 1024 * 1024;
/// The number of events examined between yields.
const BATCH: usize = 256;

/// Which past events to list.
pub struct HistoryQuery {
    pub filter: ResourceFilter,
    /// The message, instance, member or subscription.
    pub item: Option<String>,
    /// The accepted operations. Empty accepts all.
    pub ops: Vec<&'static str>,
    /// The author of the change.
    pub author: Option<String>,
    /// List the events before this position. `None` starts at the newest.
    pub before: Option<EventPosition>,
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
}

/// Reads one page of the events that `principal` may read from this node's history.
pub async fn list(app: &App, principal: &Principal, query: &HistoryQuery) -> HistoryPage {
    let (selections, revision) = (query.filter.selections(), app.revision());
    let before = query.before.unwrap_or(EventPosition::after_all(revision));
    let mut page = HistoryPage { revision, next: Some(before), ..HistoryPage::default() };
    let (mut examined, mut bytes, mut attribution) = (0, 0, Attribution::new(app));
    while let Some(EventPosition { revision: newest, .. }) = page.next
        && examined < MAX_EXAMINED
        && page.scanned < MAX_SCANNED
    {
        let (slice, permissions) = app.node.read(|store| {
            (page.compact_revision, page.since) = (store.compact_revision(), store.history().oldest);
            (store.changes_up_to(newest, &selections), ReadFilter::of(store, principal))
        });
        page.scanned += slice.events;
        page.next = slice.older.map(EventPosition::after_all);
        // For a caller who may not read all selected objects, where a page ends must not depend on their activity.
        let reads_all = query.filter.name_sets().all(|names| permissions.allows_names(|| Some(names)));
        examined +=
            if reads_all { slice.changes.iter().map(|it| it.events.len()).sum() } else { slice.events };
        let events =
            slice.changes.iter().flat_map(|it| (0..it.events.len()).rev().map(move |index| (it, index)));
        for (count, (change, index)) in (1..).zip(events) {
            let (position, event) =
                (EventPosition { revision: change.revision, index }, &change.events[index]);
            if position < before
                && query.matches(event)
                && permissions.allows_event(event)
                && query.matches_author(&mut attribution, change, index)
            {
                if page.events.len() == query.limit || bytes > PAGE_BYTES {
                    page.next = Some(EventPosition { index: index + 1, ..position });
                    return page;
                }
                bytes +=
                    event.key.as_bytes().len() + change.explanation(index).map_or(0, |it| it.reason.len());
                page.events.push((change.clone(), index));
            }
            if count % BATCH == 0 {
                tokio::task::yield_now().await;
            }
        }
        tokio::task::yield_now().await;
    }
    page
}

impl EventPosition {
    /// The position after all events of a revision.
    fn after_all(revision: Revision) -> Self {
        Self { revision, index: usize::MAX }
    }
}

impl HistoryQuery {
    fn matches_author(&self, attribution: &mut Attribution<'_>, change: &Change, index: usize) -> bool {
        self.author.as_deref().is_none_or(|wanted| {
            change.author().is_some_and(|it| *it.0 == *wanted) && attribution.author(change, index).is_some()
        })
    }

    fn matches(&self, event: &Event) -> bool {
        if !self.filter.matches(event) {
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
        (self.ops.is_empty() || self.ops.contains(&op)) && (self.item.is_none() || self.item == item)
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
        let (before, after) = (session(&event.previous), session(&event.record));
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
