//! Visits the keys of a range as of one revision, in batches, from memory or from the archive.
//!
//! A scan of the current revision also continues in the archive if that revision leaves memory before the scan ends.
//! Only one batch is held at a time, so a page or a count of a large range needs little memory.

use std::sync::Arc;

use coracle_raft::node::KeyCount;
use coracle_store::etcd::{EtcdKeyRange, RangeCollector};
use coracle_store::{HistoryError, Key, Record, Revision, Selection, Store, View};

use crate::error::rejection::rejection_to_error;
use crate::{ApiError, App};

/// The number of keys scanned per acquisition of the state lock.
pub(super) const BATCH_SIZE: usize = 2_000;
/// A batch from the archive ends with the value that takes it to this many bytes.
const ARCHIVE_BATCH_BYTES: usize = 1024 * 1024;

/// Receives the keys of a scan.
pub(super) trait Visitor {
    fn visit(&mut self, key: &Key, record: &Arc<Record>);

    /// Returns how many more keys to visit. The others are only counted, which saves reading their archived values.
    fn wanted(&self) -> usize {
        usize::MAX
    }

    fn skip(&mut self, _keys: u64) {}
}

struct Each<F>(F);

impl<F: FnMut(&Key, &Arc<Record>)> Visitor for Each<F> {
    fn visit(&mut self, key: &Key, record: &Arc<Record>) {
        self.0(key, record);
    }
}

impl Visitor for RangeCollector<'_> {
    fn visit(&mut self, key: &Key, record: &Arc<Record>) {
        self.push(key, record);
    }

    fn wanted(&self) -> usize {
        RangeCollector::wanted(self)
    }

    fn skip(&mut self, keys: u64) {
        RangeCollector::skip(self, keys);
    }
}

enum Scanned {
    All,
    /// These keys are left.
    Part(EtcdKeyRange),
    /// Nothing was scanned, because the revision is not in memory.
    Archived,
}

/// Visits keys as of one revision: `at`, or else the current one. Returns the newest revision at the start of the scan.
///
/// # Errors
/// The revision is compacted or in the future, or this node cannot read its archive now.
pub async fn scan(
    app: &App,
    keys: &EtcdKeyRange,
    at: Option<Revision>,
    take: impl FnMut(&Key, &Arc<Record>),
) -> Result<Revision, ApiError> {
    visit(app, keys, at, &mut Each(take)).await
}

pub(super) async fn visit(
    app: &App,
    keys: &EtcdKeyRange,
    at: Option<Revision>,
    visitor: &mut impl Visitor,
) -> Result<Revision, ApiError> {
    let (newest, mut scanned) = app.node.read(|store| {
        let newest = store.revision();
        scan_memory(store, keys, at.unwrap_or(newest), visitor).map(|scanned| (newest, scanned))
    })?;

    let at = at.unwrap_or(newest);
    let mut rest = None;
    loop {
        match scanned {
            Scanned::All => return Ok(newest),
            Scanned::Part(keys) => {
                tokio::task::yield_now().await;
                scanned = app.node.read(|store| scan_memory(store, &keys, at, visitor))?;
                rest = Some(keys);
            }
            Scanned::Archived => {
                let keys = rest.unwrap_or_else(|| keys.clone());
                return Box::pin(scan_archive(app, keys, at, visitor)).await.map(|()| newest);
            }
        }
    }
}

fn scan_memory(
    store: &Store,
    keys: &EtcdKeyRange,
    at: Revision,
    visitor: &mut impl Visitor,
) -> Result<Scanned, ApiError> {
    check_revision(store, at)?;
    let view = match store.view_at(at) {
        Err(HistoryError::Archived) => return Ok(Scanned::Archived),
        view => view?,
    };
    let mut all = keys.records(view);
    all.by_ref().take(BATCH_SIZE).for_each(|(key, record)| visitor.visit(key, record));
    Ok(all.next().map_or(Scanned::All, |(next, _)| Scanned::Part(starting_at(keys, next))))
}

async fn scan_archive(
    app: &App,
    mut keys: EtcdKeyRange,
    at: Revision,
    visitor: &mut impl Visitor,
) -> Result<(), ApiError> {
    let mut reader = app.node.pinned_reader(Some(at)).expecting(visitor.wanted());
    let first = keys.first().clone();
    let mut visited = 0;

    loop {
        let wanted = visitor.wanted();
        if wanted == 0
            && let Selection::Range { start, end } = keys.selection()
        {
            // The previous page has left the count from this page's first key, and this one does so for the next.
            let count = app.node.count_archived(at, first, &end).await;
            app.node.read(|store| check_revision(store, at))?;
            let keys = count? - visited;
            app.node.archive().remember_count(KeyCount { at, start, end, keys });
            visitor.skip(keys);
            return Ok(());
        }

        let read = reader.read(|view| copy_batch(view, &keys, wanted.min(BATCH_SIZE))).await;
        app.node.read(|store| check_revision(store, at))?;
        let (batch, rest) = read?;
        visited += batch.len() as u64;
        for (key, record) in batch {
            visitor.visit(&key, &record);
        }

        let Some(rest) = rest else { return Ok(()) };
        keys = rest;
        tokio::task::yield_now().await;
    }
}

/// Returns the first keys of a range, and the rest of the range if it may have more.
fn copy_batch(
    view: View<'_>,
    keys: &EtcdKeyRange,
    limit: usize,
) -> (Vec<(Key, Arc<Record>)>, Option<EtcdKeyRange>) {
    let mut batch = Vec::new();
    let mut bytes = 0;
    for (key, record) in keys.records(view) {
        bytes += key.as_bytes().len() + record.value.len();
        batch.push((key.clone(), record.clone()));
        if matches!(keys, EtcdKeyRange::Range(..)) && (batch.len() >= limit || bytes >= ARCHIVE_BATCH_BYTES) {
            return (batch, Some(starting_at(keys, &key.extended(&[&[0]]))));
        }
    }
    (batch, None)
}

fn starting_at(keys: &EtcdKeyRange, next: &Key) -> EtcdKeyRange {
    match keys {
        EtcdKeyRange::One(_) => keys.clone(),
        EtcdKeyRange::Range(_, end) => EtcdKeyRange::Range(next.clone(), end.clone()),
    }
}

fn check_revision(store: &Store, at: Revision) -> Result<(), ApiError> {
    store.check_etcd_revision(at).map_err(|rejection| rejection_to_error(&rejection, store.revision()))
}
