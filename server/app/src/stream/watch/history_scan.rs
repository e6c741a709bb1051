//! Reads the next changes of a selection for one frame of a watch, from the tail or else from the archive.
//!
//! The only state between two reads is a revision, so a change cannot be skipped or repeated when it moves from the
//! tail to the archive.

use std::sync::Arc;

use coracle_store::{Change, HistoryError, Revision, Selection, Store};

use crate::App;

/// The maximum number of changes scanned per acquisition of the state lock.
const SCAN_LIMIT: usize = 2048;
/// The maximum number of changes in one frame that is read from the tail.
const BATCH: usize = 128;
/// The maximum total size of the changes in one frame. A larger change gets a frame of its own.
const BATCH_BYTES: usize = 64 * 1024;

/// The result of one scan of the history.
pub(super) struct HistoryScan {
    pub changes: Vec<Arc<Change>>,
    pub upto: Revision,
    /// The revision that was the newest when the scan began, if the scan reached it.
    pub end: Option<Revision>,
    pub is_archived: bool,
}

impl HistoryScan {
    /// Reads the next changes after a revision from the tail.
    pub fn of_tail(store: &Store, selection: &Selection, after: Revision) -> Result<Self, HistoryError> {
        let newest = store.revision();
        let mut scan = Self { changes: Vec::new(), upto: after, end: Some(newest), is_archived: false };
        if after >= newest {
            return Ok(scan);
        }

        let mut bytes = 0;
        for (seen, change) in store.changes_after(after)?.enumerate() {
            let is_matched = change.events.iter().any(|event| selection.matches(event));
            bytes += if is_matched { change.bytes() } else { 0 };
            let is_full = scan.changes.len() == BATCH || (bytes > BATCH_BYTES && !scan.changes.is_empty());
            if seen == SCAN_LIMIT || is_full {
                scan.end = None;
                return Ok(scan);
            }

            if is_matched {
                scan.changes.push(change.clone());
            }
            scan.upto = change.revision;
        }

        scan.upto = newest;
        Ok(scan)
    }

    /// Reads the next changes after a revision that has left the tail. The scan ends at `newest`, so that it catches up
    /// even if further changes leave the tail during every read.
    pub async fn of_archive(
        app: &App,
        selection: &Selection,
        after: Revision,
        newest: Revision,
    ) -> Result<Self, HistoryError> {
        let run = app.node.changes_after(after, newest, std::slice::from_ref(selection), BATCH_BYTES).await?;

        let mut changes = run.changes;
        let mut upto = run.scanned_to;
        let mut bytes = 0;
        let excess = changes.iter().enumerate().position(|(index, change)| {
            bytes += change.bytes();
            index > 0 && bytes > BATCH_BYTES
        });
        if let Some(index) = excess {
            upto = Revision(changes[index].revision.0 - 1);
            changes.truncate(index);
        }

        Ok(Self { changes, upto, end: (upto >= newest).then_some(newest), is_archived: true })
    }
}

/// Checks that this node can read the first changes of a stream, so that a node that lacks them rejects the request
/// before the stream starts. If no node can send them, because they are compacted or too large, it returns the revision
/// at which that gap ends.
pub(crate) async fn check_readable(
    app: &App,
    selections: &[Selection],
    after: Revision,
) -> Result<Option<Revision>, HistoryError> {
    let (tail_start, newest) = app.node.read(|store| (store.tail_start(), store.revision()));
    if after >= tail_start {
        return Ok(None);
    }
    match Box::pin(app.node.changes_after(after, newest, selections, 1)).await {
        Err(HistoryError::Missing) => Err(HistoryError::Missing),
        Err(HistoryError::Compacted(gap_end)) => Ok(Some(gap_end)),
        _ => Ok(None),
    }
}
