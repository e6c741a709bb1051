//! The checkpoint: a redb file that holds every row of the state as of one log position.
//!
//! A dedicated thread ([`Checkpointer`]) writes the rows that changed since the last checkpoint, and the node loads the
//! file at startup. The in-memory state is authoritative while the node runs, so no request waits for this module.
//!
//! Invariants: the rows and the [`CheckpointPosition`] change in one durable transaction; the position never goes
//! backwards; a corrupt row is never skipped, but is an error that names the file and the table; a database file is
//! replaced atomically ([`StagedCheckpoint`]).
//!
//! `maintenance::checkpoints` decides when to write, the store produces the rows, and
//! [`crate::storage::snapshot`] defines
//! what peers receive. The tests are in `tests/it/checkpoint`.

mod backend;
mod database;
mod disk_space;
mod error;
mod pointer;
mod position;
mod reserve;
mod rewrite;
mod staged;
mod view;
mod writer;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use coracle_store::checkpoint::{RowSource, Table};

pub use self::backend::DatabaseOpener;
use self::database::Database;
pub(crate) use self::database::{RowRef, Rows, table_name};
use self::disk_space::PlannedUsage;
pub(crate) use self::disk_space::{CheckpointSize, new_file_bytes};
pub use self::error::Error;
pub use self::position::CheckpointPosition;
use self::reserve::SpaceReserve;
pub use self::staged::StagedCheckpoint;
use self::view::ReadView;
pub use self::writer::{Checkpointer, MergeableRows};
use crate::runtime::files;
use crate::runtime::priority;

/// The format version of `CURRENT`, the tables, the row checksum, the position, and the rows themselves.
pub const FORMAT: u32 = 2;

/// Settings of a checkpoint.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// Memory redb may use for its pages.
    pub cache_bytes: usize,
    /// How many bytes may be written between syncs. A checkpoint can dirty hundreds of megabytes. If they were synced
    /// only at the end, they would be queued ahead of the log's next fsync, which a client is waiting for.
    pub unsynced_bytes: u64,
    /// The bytes of disk space that are reserved for writing a checkpoint on a full disk.
    pub reserve_bytes: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self { cache_bytes: 4 * 1024 * 1024, unsynced_bytes: 1024 * 1024, reserve_bytes: 0 }
    }
}

/// A directory with one live database file. All methods block on the disk: never call them on a runtime worker.
pub struct Checkpoint {
    dir: PathBuf,
    options: Options,
    storage: Arc<dyn DatabaseOpener>,
    /// Held during a write or a replacement. Readers do not take it.
    writing: Mutex<()>,
    /// Locked for writing across the parts of a write, and for reading while a view is opened.
    parts: RwLock<()>,
    live: Mutex<LiveFile>,
    next: AtomicU64,
    reserve: SpaceReserve,
    /// The size of all keys and values, known once they have been loaded.
    bytes: AtomicU64,
    /// The disk usage that the write in progress is expected to reach.
    planned_usage: Mutex<Option<PlannedUsage>>,
}

struct LiveFile {
    number: pointer::FileNumber,
    /// Absent after a failed commit, until it is opened again.
    database: Option<Arc<Database>>,
    position: CheckpointPosition,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Checkpoint {
    /// Opens the checkpoint in `dir`, or creates an empty one, and cleans up after a crash.
    ///
    /// # Errors
    /// [`Error::Damaged`], [`Error::Newer`], [`Error::Older`], [`Error::Locked`], [`Error::Full`], [`Error::Io`].
    pub fn open(dir: &Path, options: Options) -> Result<(Self, CheckpointPosition), Error> {
        Self::open_on(Arc::new(files::current()), dir, options)
    }

    /// Like [`Self::open`], but opens database files through `storage`. `CURRENT` and directory operations always use
    /// [`files::current`].
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_on(
        storage: Arc<dyn DatabaseOpener>,
        dir: &Path,
        options: Options,
    ) -> Result<(Self, CheckpointPosition), Error> {
        let found = pointer::recover(dir)?;
        let reserve = SpaceReserve::new(dir, options.reserve_bytes);
        let (number, database) = match found {
            pointer::LiveDatabase::State(number) => {
                let open = || Database::open(pointer::state_file(dir, number), options, &*storage);
                (number, reserve.retry_with_reserve(open)?)
            }
            pointer::LiveDatabase::Empty => {
                let database = Database::create(pointer::new_state_file(dir, 1), options, &*storage)?;
                (1, adopt(dir, database, 1)?)
            }
        };

        let position = database.view()?.position;
        let live = LiveFile { number, database: Some(Arc::new(database)), position: position.clone() };

        let checkpoint = Self {
            dir: dir.to_owned(),
            options,
            storage,
            writing: Mutex::new(()),
            parts: RwLock::new(()),
            live: Mutex::new(live),
            next: AtomicU64::new(number + 1),
            reserve,
            bytes: AtomicU64::new(0),
            planned_usage: Mutex::new(None),
        };
        Ok((checkpoint, position))
    }

    /// Returns the durable position. The log may be purged up to its `applied`, never further.
    #[must_use]
    pub fn position(&self) -> CheckpointPosition {
        lock(&self.live).position.clone()
    }

    /// Writes and removes rows and advances to `position`, in one durable transaction. After an error, either nothing
    /// has changed on disk or, if a sync failed, everything has. Retrying the same write is correct in both cases.
    /// Skipping it and writing later rows is not.
    ///
    /// # Errors
    /// [`Error::Backwards`], [`Error::Full`], [`Error::Io`], [`Error::Damaged`].
    pub fn write(&self, rows: &dyn RowSource, position: &CheckpointPosition) -> Result<(), Error> {
        self.write_extent(rows, position, CheckpointSize::default())
    }

    /// Like [`Self::write`], with a known size. It updates the existing file if enough space for a full rewrite would
    /// remain afterwards, and writes a new file otherwise.
    pub(crate) fn write_extent(
        &self,
        rows: &dyn RowSource,
        position: &CheckpointPosition,
        extent: CheckpointSize,
    ) -> Result<(), Error> {
        let beside = self.in_place_growth(extent);
        let anew = new_file_bytes(extent.state);

        let into_file = || {
            let files = self.total_allocated_bytes() + beside;
            *lock(&self.planned_usage) = Some(PlannedUsage { peak: files, after: files });
            self.write_once(rows, position)
        };
        let into_new = || {
            *lock(&self.planned_usage) =
                Some(PlannedUsage { peak: self.total_allocated_bytes() + anew, after: anew });
            self.rewrite(rows, position)
        };

        let is_full = |result: &Result<(), Error>| matches!(result, Err(Error::Full { .. }));
        let mut result = Err(Error::Full { action: "begin", file: self.dir.clone() });
        // Allow for the log to grow in the meantime.
        if self.available_bytes() >= beside + anew + 2 * extent.log {
            result = into_file();
        }
        if is_full(&result) {
            result = self.with_reserve(into_new);
            *lock(&self.planned_usage) = None;
        }

        // Other programs have filled the disk, but a small in-place update may still fit.
        if is_full(&result) && self.available_bytes() >= 2 * beside {
            result = into_file();
        }

        *lock(&self.planned_usage) = None;
        result
    }

    fn write_once(&self, rows: &dyn RowSource, position: &CheckpointPosition) -> Result<(), Error> {
        let _writing = lock(&self.writing);
        let database = self.database()?;
        self.check_position(position)?;
        let _parts = self.parts.write().unwrap_or_else(PoisonError::into_inner);
        let moved =
            database.write(&mut *rows.rows(&mut priority::pause_if_due), position).inspect_err(|_| {
                // redb accepts nothing after a failed commit, so drop the handle and reopen the file next time.
                lock(&self.live).database = None;
            })?;
        lock(&self.live).position = position.clone();
        self.bytes.store((self.bytes() + moved.written).saturating_sub(moved.replaced), Ordering::Relaxed);
        Ok(())
    }

    /// Runs `attempt`. If the disk is full, releases the reserved space and runs it once more.
    pub(crate) fn with_reserve<T>(&self, attempt: impl FnMut() -> Result<T, Error>) -> Result<T, Error> {
        self.reserve.retry_with_reserve(attempt)
    }

    /// Reserves space for when the disk is full, and returns whether that succeeded. Without the reserve, writes that
    /// grow the state should be rejected.
    pub fn hold_reserve(&self) -> bool {
        self.reserve.hold()
    }

    /// Returns the approximate size of all keys and values in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Verifies every row and passes it to `f`, in table and key order. Memory use stays within the cache size.
    ///
    /// # Errors
    /// [`Error::Damaged`]; [`Error::Row`] with the error of `f`; [`Error::Io`].
    pub fn load<E>(
        &self,
        mut f: impl FnMut(Table, &[u8], &[u8]) -> Result<(), E>,
    ) -> Result<CheckpointPosition, Error>
    where
        E: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let mut bytes = 0;
        let position = self.read_at(
            |_| Ok(()),
            |file, table, key, value| {
                bytes += (key.len() + value.len()) as u64;
                f(table, key, value).map_err(|e| Error::Row {
                    file: file.to_owned(),
                    table: table_name(table),
                    source: e.into(),
                })
            },
        )?;

        self.bytes.store(bytes, Ordering::Relaxed);
        Ok(position)
    }

    /// Like [`Self::load`], for callbacks that return this module's errors. `start` receives the position before the
    /// first row. Other reads and writes may run concurrently.
    pub(crate) fn read_at(
        &self,
        start: impl FnOnce(&CheckpointPosition) -> Result<(), Error>,
        mut f: impl FnMut(&Path, Table, &[u8], &[u8]) -> Result<(), Error>,
    ) -> Result<CheckpointPosition, Error> {
        let (_database, view) = self.view()?;
        start(&view.position)?;
        let mut rows = view.rows();
        while let Some((table, key, value)) = rows.next()? {
            f(view.path(), table, key, value)?;
        }
        drop(rows);
        Ok(view.position)
    }

    /// Returns a view of the last commit, and the handle that keeps its file open.
    fn view(&self) -> Result<(Arc<Database>, ReadView), Error> {
        let _parts = self.parts.read().unwrap_or_else(PoisonError::into_inner);
        let database = self.database()?;
        let view = database.view()?;
        Ok((database, view))
    }

    fn database(&self) -> Result<Arc<Database>, Error> {
        let mut live = lock(&self.live);
        if let Some(database) = &live.database {
            return Ok(database.clone());
        }
        let database = Arc::new(self.open_file(live.number)?);
        live.position = database.view()?.position;
        live.database = Some(database.clone());
        Ok(database)
    }

    fn open_file(&self, number: pointer::FileNumber) -> Result<Database, Error> {
        Database::open(pointer::state_file(&self.dir, number), self.options, &*self.storage)
    }

    /// Allows the next write to belong to another cluster.
    pub(crate) fn leave_cluster(&self) {
        lock(&self.live).position.cluster = 0;
    }

    fn check_position(&self, offered: &CheckpointPosition) -> Result<(), Error> {
        let durable = self.position();
        if durable.cluster != 0 && durable.cluster != offered.cluster {
            return Err(Error::Foreign { expected: durable.cluster, actual: offered.cluster });
        }
        if offered.applied < durable.applied {
            return Err(Error::Backwards { durable: durable.applied, offered: offered.applied });
        }
        Ok(())
    }

    fn take_number(&self) -> pointer::FileNumber {
        self.next.fetch_add(1, Ordering::Relaxed)
    }
}

/// Makes a completed new database file the live one.
fn adopt(dir: &Path, mut database: Database, number: pointer::FileNumber) -> Result<Database, Error> {
    pointer::adopt(dir, number)?;
    database.path = pointer::state_file(dir, number);
    Ok(database)
}
