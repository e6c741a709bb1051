//! Runs a [`GapCheck`] against this node's memory and archive, for a read or watch at a compacted revision.

use coracle_store::watch::gap::{GapCheck, GapCheckResult};
use coracle_store::{Event, HistoryError, Revision, Selection, Store};

use crate::App;

/// A range that did not change after a compacted revision.
pub struct QuietRange {
    /// The events of that revision itself.
    pub events: Vec<Event>,
    /// The range did not change up to and including this revision.
    pub until: Revision,
}

/// Proves that the selected keys did not change between `from` and the compact revision. Returns `None` if they may have.
///
/// # Errors
/// This node cannot read its archive now.
pub async fn check(
    app: &App,
    selection: &Selection,
    from: Revision,
) -> Result<Option<QuietRange>, HistoryError> {
    let Some(mut check) = GapCheck::new(selection, from) else { return Ok(None) };
    loop {
        match app.node.read(|store| check.step(store)) {
            GapCheckResult::Unfinished => tokio::task::yield_now().await,
            GapCheckResult::Unchanged { events, until } => return Ok(Some(QuietRange { events, until })),
            GapCheckResult::Changed => break,
        }
    }

    if !app.node.read(|store| check.is_possible(store) && store.compact_revision() < store.tail_start()) {
        return Ok(None);
    }

    // The change may be in the archive, from where a watch can still report it.
    let until = last_quiet_revision(app, selection).await?;
    let mut check = check.up_to(until);
    let mut reader = app.node.pinned_reader(Some(until));
    loop {
        let scanned = match reader.read(|view| check.scan(view)).await {
            Err(HistoryError::Compacted(_) | HistoryError::BeforeRestore(_)) => return Ok(None),
            scanned => scanned?,
        };
        match app.node.read(|store| check.accept(store, scanned)) {
            GapCheckResult::Unfinished => tokio::task::yield_now().await,
            GapCheckResult::Unchanged { events, until } => return Ok(Some(QuietRange { events, until })),
            GapCheckResult::Changed => return Ok(None),
        }
    }
}

/// Returns the revision before the first retained change of the selected keys, or the current one if there is none.
async fn last_quiet_revision(app: &App, selection: &Selection) -> Result<Revision, HistoryError> {
    let (mut after, upto) = app.node.read(|store| (store.compact_revision(), store.revision()));
    while after < upto {
        after = match app.node.changes_after(after, upto, std::slice::from_ref(selection), 1).await {
            Ok(run) => match run.changes.first() {
                Some(change) => return Ok(Revision(change.revision.0 - 1)),
                None => run.scanned_to,
            },
            Err(error @ (HistoryError::Compacted(_) | HistoryError::BeforeRestore(_))) => {
                match (app.node.read(Store::compact_revision), error) {
                    // The check of the keys and tombstones covers what was compacted in the meantime.
                    (compacted, _) if after < compacted => compacted,
                    (_, HistoryError::Compacted(oversized)) => return Ok(Revision(oversized.0 - 1)),
                    _ => return Err(error),
                }
            }
            Err(error) => return Err(error),
        };
        tokio::task::yield_now().await;
    }
    Ok(after)
}
