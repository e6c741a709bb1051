//! Reads the state at a revision that is older than the tail.
//!
//! Undoing the changes since such a revision takes the archive, which is on disk, and a [`View`] cannot wait for it. So
//! the view reads from a [`Window`], which holds parts of the state at that revision. If the window lacks something,
//! the read is aborted. The caller fetches what the returned [`Load`] describes, and runs the read again.
//!
//! The window holds finished rows, not differences from the current state, so later writes do not affect it. A read is
//! aborted by unwinding, because recipes rely on a consistent state and must never continue with a row left out.

mod load;
mod rows;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;

pub use self::load::{AttachedLoad, Load, RowLoad};
use self::rows::{Rows, Span};
use crate::ids::{Key, Revision, SessionId, Timestamp};
use crate::mvcc::record::Record;
use crate::mvcc::{self, KeyBounds};
use crate::store::{HistoryError, Order, State, Store};
use crate::view::View;

#[cfg(panic = "abort")]
compile_error!("reads at archived revisions unwind, so Coracle cannot be built with `panic = \"abort\"`");

/// A window that is larger than this is emptied between two reads.
const RETAINED_BYTES: usize = 16 << 20;
/// The default for the maximum number of rows in one load, which are copied under the state lock.
const LOAD_ROWS: usize = 2_048;

/// The parts of the state at one revision that have been loaded so far. An empty window allocates nothing.
pub struct Window {
    at: Revision,
    rows: Rows,
    /// The keys that were attached to each of these sessions.
    attached: BTreeMap<SessionId, BTreeSet<Key>>,
    attached_bytes: usize,
    time: Option<Timestamp>,
    /// How often the number of rows that a load reads ahead has doubled.
    doublings: u32,
    max_load_rows: usize,
    /// How many of the rows that the reader has announced are not loaded yet.
    expected_rows: usize,
}

/// The result of one attempt to read through a window.
pub enum Attempt<T> {
    Done(T),
    /// The read was aborted. Complete the load, and try again.
    Needs(Box<Load>),
}

/// Aborts a read that needs something that its window lacks.
pub struct Miss(Lacking);

enum Lacking {
    Key(Key),
    /// The next rows of an iteration. `is_continued` if it has already passed through loaded rows.
    Rows {
        span: Span,
        order: Order,
        is_continued: bool,
    },
    Attached(SessionId),
    Time,
}

impl Miss {
    /// Runs a part of a read, and returns the miss if it is aborted. A read in batches uses this to end a batch where
    /// the loaded rows end, which keeps the window small. It must [`Self::abort`] if the batch has made no progress.
    ///
    /// # Errors
    /// `read` was aborted.
    pub fn catch<T>(read: impl FnOnce() -> T) -> Result<T, Self> {
        panic::catch_unwind(AssertUnwindSafe(read)).map_err(|payload| match payload.downcast::<Self>() {
            Ok(miss) => *miss,
            Err(other) => panic::resume_unwind(other),
        })
    }

    /// Unwinds to [`Window::read`]. This is not a panic: it runs no hook and prints nothing.
    #[cold]
    pub fn abort(self) -> ! {
        panic::resume_unwind(Box::new(self))
    }
}

impl Window {
    #[must_use]
    pub fn new(at: Revision) -> Self {
        Self::with_max_load_rows(at, LOAD_ROWS)
    }

    /// Creates a window that loads at most `rows` rows at a time, and at least one.
    #[must_use]
    pub fn with_max_load_rows(at: Revision, rows: usize) -> Self {
        let attached = BTreeMap::new();
        let max_load_rows = rows.max(1);
        Self {
            at,
            rows: Rows::default(),
            attached,
            attached_bytes: 0,
            time: None,
            doublings: 0,
            max_load_rows,
            expected_rows: 0,
        }
    }

    /// Makes the next loads of a range fetch this many rows, instead of starting with a few.
    pub fn expect_rows(&mut self, rows: usize) {
        self.expected_rows = rows;
    }

    #[must_use]
    pub fn revision(&self) -> Revision {
        self.at
    }

    /// Returns the memory that the window holds, without the values that it shares with the state.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.rows.bytes() + self.attached_bytes
    }

    /// Empties the window if it has grown large. Call it between reads, and not between the attempts of one read.
    pub fn trim(&mut self) {
        if self.bytes() > RETAINED_BYTES {
            self.rows = Rows::default();
        }
        if self.attached_bytes > RETAINED_BYTES / 2 {
            self.attached = BTreeMap::new();
            self.attached_bytes = 0;
        }
    }

    /// Runs `read` on the state at the window's revision. A revision in the tail needs no rows from the window.
    ///
    /// # Errors
    /// The revision is compacted or in the future.
    pub fn read<T>(
        &self,
        store: &Store,
        read: impl FnOnce(View<'_>) -> T,
    ) -> Result<Attempt<T>, HistoryError> {
        let view = View::through(&store.state, self)?;
        match Miss::catch(|| read(view)) {
            Ok(result) => Ok(Attempt::Done(result)),
            Err(Miss(lacking)) => Ok(Attempt::Needs(Box::new(self.begin_load(store, lacking)?))),
        }
    }

    pub(crate) fn get<'a>(&'a self, state: &'a State, key: &Key) -> Option<&'a Arc<Record>> {
        let unchanged = state.keys.get(key).filter(|record| record.mod_revision <= self.at);
        unchanged.or_else(|| match self.rows.get(key) {
            None if !self.rows.covers(key) => Miss(Lacking::Key(key.clone())).abort(),
            record => record,
        })
    }

    pub(crate) fn range(&self, bounds: KeyBounds) -> rows::Range<'_> {
        self.rows.range(&Span::of(bounds))
    }

    /// Returns the keys under `prefix` that were attached to a session.
    pub(crate) fn attached(&self, id: SessionId, prefix: &[u8]) -> Vec<&Key> {
        let Some(keys) = self.attached.get(&id) else { Miss(Lacking::Attached(id)).abort() };
        keys.range(mvcc::prefix_bounds(Key::from_bytes(prefix))).collect()
    }

    pub(crate) fn time(&self) -> Timestamp {
        self.time.unwrap_or_else(|| Miss(Lacking::Time).abort())
    }
}
