//! Finds a key's past events, which tell why a session, claim or instance has ended.
//!
//! A search covers the whole history. Where the tail does not settle it, it costs one index lookup for each segment of
//! the archive that is newer than the event.

use std::sync::Arc;

use coracle_raft::node::ReadBudget;
use coracle_store::{Change, Event, HistoryError, Key, Revision, Selection};

use crate::App;

/// An event together with its change.
pub(crate) struct PastEvent {
    pub change: Arc<Change>,
    index: usize,
}

impl PastEvent {
    fn of(change: &Arc<Change>, key: &Key) -> Option<Self> {
        Some(Self {
            index: change.events.iter().position(|event| event.key == *key)?,
            change: change.clone(),
        })
    }

    pub fn event(&self) -> &Event {
        &self.change.events[self.index]
    }
}

impl App {
    /// Returns the newest retained event of a key, up to and including revision `upto`.
    pub(crate) async fn last_event(
        &self,
        key: &Key,
        upto: Revision,
    ) -> Result<Option<PastEvent>, HistoryError> {
        self.find_event(key, Revision(0), upto, |_| true).await
    }

    /// Returns the event that has removed one of these keys. The client must hear that something has
    /// ended even if this node's disk is slow or lacks the event, so the result is `None` then.
    pub(crate) async fn removal_event(&self, keys: &[&Key], upto: Revision) -> Option<PastEvent> {
        let search = async {
            for key in keys {
                if let Ok(Some(removal)) = self.last_event(key, upto).await {
                    return Some(removal);
                }
            }
            None
        };
        ReadBudget::DETAIL.scope(Box::pin(search)).await
    }

    /// Returns the newest retained event of a key that `is_wanted` accepts, after `after` and up to and including `upto`.
    pub(crate) async fn find_event(
        &self,
        key: &Key,
        after: Revision,
        upto: Revision,
        is_wanted: impl Fn(&Event) -> bool,
    ) -> Result<Option<PastEvent>, HistoryError> {
        let (found, floor, mut newest) = self.node.read(|store| {
            let modified =
                store.get(key).filter(|record| !record.is_lease()).map(|record| record.mod_revision);
            let newest = modified.map_or(upto, |modified| modified.min(upto));
            let floor = after.max(store.compact_revision());
            if newest <= floor {
                return (None, floor, newest);
            }

            let found = store
                .key_history(key)
                .take_while(|(revision, ..)| *revision > floor)
                .find(|(revision, _, event)| *revision <= newest && is_wanted(event))
                .and_then(|(revision, ..)| PastEvent::of(store.change(revision)?, key));
            (found, floor, newest.min(store.tail_start()))
        });
        if found.is_some() {
            return Ok(found);
        }

        while newest > floor {
            let selections = [Selection::Key(key.clone())];
            let slice = match Box::pin(self.node.changes_up_to(newest, &selections, 1)).await {
                Err(HistoryError::Compacted(_) | HistoryError::BeforeRestore(_)) => break,
                slice => slice?,
            };

            let newer = slice.changes.iter().filter(|change| change.revision > floor);
            let found =
                newer.filter_map(|change| PastEvent::of(change, key)).find(|it| is_wanted(it.event()));
            if found.is_some() {
                return Ok(found);
            }
            newest = slice.older.unwrap_or(floor);
        }
        Ok(None)
    }

    /// Returns the change of a revision, if it is retained and this node can read it quickly.
    pub(crate) async fn change_at(&self, revision: Revision) -> Option<Arc<Change>> {
        if let Some(change) = self.node.read(|store| store.change(revision).cloned()) {
            return Some(change);
        }
        let before = Revision(revision.0.checked_sub(1)?);
        let read = Box::pin(self.node.changes_after(before, revision, &[Selection::All], 1));
        ReadBudget::DETAIL.scope(read).await.ok()?.changes.pop()
    }
}
