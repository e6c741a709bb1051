//! Lists the retained versions of one key, newest first.
//!
//! Each version names the revision of the one before it, so only the versions before a key's creation need a search.

use std::sync::Arc;

use coracle_api::ErrorCode;
use coracle_store::{HistoryError, Key, Record, Revision, Selection, Timestamp};

use crate::{ApiError, App};

/// A page ends once its values exceed this size.
const PAGE_BYTES: usize = 8 * 1024 * 1024;
/// The total size of the changes in one read of the history.
const READ_BYTES: usize = 256 * 1024;

/// A page of a key's versions.
pub struct KeyHistory {
    /// The newest first.
    pub versions: Vec<KeyVersion>,
    /// There are older versions, or this node cannot rule that out.
    pub more: bool,
    /// Versions before this revision are compacted.
    pub compacted: Revision,
    pub revision: Revision,
}

/// One version of a key.
pub struct KeyVersion {
    pub revision: Revision,
    pub time: Timestamp,
    /// `None` if the key was deleted.
    pub record: Option<Arc<Record>>,
}

/// Returns up to `most` of a key's newest retained versions, optionally only those `before` a revision.
///
/// # Errors
/// The key neither exists nor appears in the history, or this node cannot read the history.
pub async fn history(
    app: &App,
    key: &Key,
    before: Option<Revision>,
    most: usize,
) -> Result<KeyHistory, ApiError> {
    let (revision, modified) =
        app.node.read(|store| (store.revision(), store.get(key).map(|it| it.mod_revision)));
    let upto = before.map_or(revision, |before| Revision(before.0.saturating_sub(1)).min(revision));

    let mut versions = Vec::new();
    let more = match collect(app, key, upto, modified.filter(|it| *it <= upto), most, &mut versions).await {
        Ok(more) => more,
        // The request for the next page gets the error, and may be retried on another node.
        Err(HistoryError::Missing) if !versions.is_empty() => true,
        Err(HistoryError::Compacted(_) | HistoryError::BeforeRestore(_)) => false,
        Err(error) => return Err(error.into()),
    };

    if versions.is_empty() && modified.is_none() && before.is_none() {
        let detail = format!("no such key in history key={}", key.name().escape_ascii());
        return Err(ApiError::new(ErrorCode::KeyNotFound, detail).at_revision(revision));
    }

    let compacted = app.node.read(coracle_store::Store::compact_revision);
    Ok(KeyHistory { versions, more, compacted, revision })
}

/// Appends the versions up to revision `upto`, and returns whether there are older ones. `next` is the revision of the
/// newest of them, if it is known.
async fn collect(
    app: &App,
    key: &Key,
    mut upto: Revision,
    mut next: Option<Revision>,
    most: usize,
    versions: &mut Vec<KeyVersion>,
) -> Result<bool, HistoryError> {
    let selections = [Selection::Key(key.clone())];
    let mut bytes = 0;

    loop {
        if next.is_none() {
            next = app.node.last_event(key, upto).await?.map(|(change, _)| change.revision);
        }
        let Some(newest) = next.take() else { return Ok(false) };

        let slice = app.node.changes_up_to(newest, &selections, READ_BYTES).await?;
        for change in &slice.changes {
            let Some(event) = change.events.iter().find(|event| event.key == *key) else { continue };
            if versions.len() >= most || bytes > PAGE_BYTES {
                return Ok(true);
            }
            bytes += event.record.as_ref().map_or(0, |record| record.value.len());
            versions.push(KeyVersion {
                revision: change.revision,
                time: change.time,
                record: event.record.clone(),
            });
            next = event.previous.as_ref().map(|previous| previous.mod_revision);
        }

        let Some(older) = slice.older else { return Ok(false) };
        upto = older;
        next = next.filter(|next| *next <= older);
        tokio::task::yield_now().await;
    }
}
