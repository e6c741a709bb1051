//! Reads the state at any retained revision, whether the changes since then are in the tail or in the archive.
//!
//! A read runs under the state lock, on a [`Window`]. If the window lacks something, the read is aborted, the lock is
//! released, the missing part is loaded from the archive, and the read runs again.

use std::ops::Bound;

use coracle_store::window::{AttachedLoad, Attempt, Load, Window};
use coracle_store::{HistoryError, Key, Revision, Selection, View};
use futures::future::BoxFuture;

use crate::node::{KeyCount, Node};

/// The maximum size of the archived rows that one call of [`PinnedReader::read`] may hold in memory.
const MAX_WINDOW_BYTES: usize = 256 << 20;
/// The size of the changes that are fetched at a time to find the keys of sessions.
const CHANGE_RUN_BYTES: usize = 1 << 20;
/// The number of keys that are counted at a time.
const COUNT_BATCH: usize = 2_048;

/// Reads the state at one revision, in any number of batches. It keeps what it has loaded from the archive for the
/// next batch, up to a limit.
pub struct PinnedReader {
    node: Node,
    /// `None` until the first read, if that determines the revision.
    window: Option<Window>,
}

impl Node {
    /// Runs `read_fn` on the state at a revision. See [`PinnedReader::read`].
    ///
    /// # Errors
    /// The revision is compacted or in the future, or this node cannot read the history since then.
    pub async fn read_at<T>(
        &self,
        at: Revision,
        read_fn: impl FnMut(View<'_>) -> T,
    ) -> Result<T, HistoryError> {
        self.pinned_reader(Some(at)).read(read_fn).await
    }

    /// Returns a reader for a revision. With `None`, it stays at the revision that is current at its first read.
    #[must_use]
    pub fn pinned_reader(&self, at: Option<Revision>) -> PinnedReader {
        PinnedReader { node: self.clone(), window: at.map(Window::new) }
    }

    /// Counts the keys in `start..end` at a revision that has left the tail, without reading their values. The keys
    /// must have one resource type.
    ///
    /// # Errors
    /// The revision is compacted, or this node cannot read the history since then.
    pub async fn count_archived(&self, at: Revision, start: Key, end: &Key) -> Result<u64, HistoryError> {
        let keys = match self.archive().nearest_count(at, &start, end) {
            Some(known) => known.keys - self.count_in_indexes(at, known.start, &start).await?,
            None => self.count_in_indexes(at, start.clone(), end).await?,
        };
        self.archive().remember_count(KeyCount { at, start, end: end.clone(), keys });
        self.compaction_error(at).map_or(Ok(keys), Err)
    }

    async fn count_in_indexes(&self, at: Revision, mut start: Key, end: &Key) -> Result<u64, HistoryError> {
        let mut count = 0;
        while start < *end {
            // The keys at the start of the tail are corrected by those that changed between `at` and then.
            let (upto, later) = self.read(|store| {
                let keys = store.view_at(store.tail_start())?.span(&start, Some(end)).take(COUNT_BATCH);
                Ok((store.tail_start(), keys.map(|(key, _)| key.clone()).collect::<Vec<_>>()))
            })?;

            let after = |last: &Key| last.extended(&[&[0]]);
            let next = later.get(COUNT_BATCH - 1).map_or_else(|| end.clone(), after);
            let span = (Bound::Included(start), Bound::Excluded(next.clone()));
            let changed = self.archive().existed_before(&span, at, upto, COUNT_BATCH).await;
            let changed = changed.map_err(|error| self.unless_compacted(at, error))?;

            start = changed.get(COUNT_BATCH - 1).map_or(next, |(last, _)| after(last));
            let is_unchanged = |key: &&Key| changed.binary_search_by(|(it, _)| it.cmp(key)).is_err();
            let unchanged = later.iter().take_while(|key| **key < start).filter(is_unchanged).count();
            count += (unchanged + changed.iter().filter(|(_, existed)| *existed).count()) as u64;

            tokio::task::yield_now().await;
        }

        Ok(count)
    }
}

impl PinnedReader {
    /// Announces that about `rows` consecutive rows will be read, so that one pass over the archive loads them.
    #[must_use]
    pub fn expecting(mut self, rows: usize) -> Self {
        if let Some(window) = &mut self.window {
            window.expect_rows(rows);
        }
        self
    }

    /// Returns the revision, or `None` if the first read has yet to determine it.
    #[must_use]
    pub fn revision(&self) -> Option<Revision> {
        self.window.as_ref().map(Window::revision)
    }

    /// Runs `read_fn` on the state at the reader's revision. Like [`Node::read`], it must be short.
    ///
    /// At an archived revision, `read_fn` can be aborted at any call of the view or step of its iterators, and is then
    /// run again. It should therefore return its result instead of changing captured state. All rows that it touches
    /// are in memory at once, so a long scan should end its batch with [`coracle_store::window::Miss::catch`].
    ///
    /// # Errors
    /// The revision is compacted or in the future, or this node cannot read the history since then.
    pub async fn read<T>(&mut self, mut read_fn: impl FnMut(View<'_>) -> T) -> Result<T, HistoryError> {
        let Some(window) = &mut self.window else {
            let (result, revision) = self.node.read(|store| (read_fn(store.view()), store.revision()));
            self.window = Some(Window::new(revision));
            return Ok(result);
        };
        window.trim();
        loop {
            let load = match self.node.read(|store| window.read(store, &mut read_fn))? {
                Attempt::Done(result) => return Ok(result),
                Attempt::Needs(load) => load,
            };
            complete_load_boxed(&self.node, window, *load).await?;
        }
    }
}

/// Most reads never load anything. Boxing keeps their futures small, and the archive's code out of their crates.
#[inline(never)]
fn complete_load_boxed<'a>(
    node: &'a Node,
    window: &'a mut Window,
    load: Load,
) -> BoxFuture<'a, Result<(), HistoryError>> {
    Box::pin(complete_load(node, window, load))
}

async fn complete_load(node: &Node, window: &mut Window, load: Load) -> Result<(), HistoryError> {
    let at = window.revision();
    if window.bytes() > MAX_WINDOW_BYTES {
        tracing::warn!(
            revision = at.0,
            limit = MAX_WINDOW_BYTES,
            "a read needs too many archived values at once"
        );
        return Err(HistoryError::Missing);
    }

    match load {
        Load::Rows(load) => {
            let changed = node.records_before(&load.bounds(), at, load.upto, load.order, load.limit).await?;
            window.add_rows(load, changed.records, changed.more);
        }
        Load::Attached(mut load) => {
            undo_changes(node, at, &mut load).await?;
            window.add_attached(load);
        }
        Load::Time(revision) => window.set_time(node.time_of(revision).await?),
    }

    // The archive answers from memory if it can, and a read may need many loads.
    tokio::task::yield_now().await;
    Ok(())
}

async fn undo_changes(node: &Node, mut after: Revision, load: &mut AttachedLoad) -> Result<(), HistoryError> {
    let sessions: Vec<_> = load.sessions().map(Selection::Session).collect();
    while after < load.upto {
        let run = node.changes_after(after, load.upto, &sessions, CHANGE_RUN_BYTES).await?;
        run.changes.iter().for_each(|change| load.undo(change));
        after = run.scanned_to;
        tokio::task::yield_now().await;
    }
    Ok(())
}
