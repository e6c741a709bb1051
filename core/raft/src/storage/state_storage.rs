//! Gives the state machine and the node asynchronous access to checkpoints and snapshots. Blocking work runs on other
//! threads.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use coracle_store::{Delta, FeatureLevel, Loader, Program, RowVerifier, Store};

use crate::runtime::{self, files, priority};
use crate::storage::checkpoint::{
    self, Checkpoint, CheckpointPosition, CheckpointSize, Checkpointer, new_file_bytes,
};
use crate::storage::snapshot::{self, SnapshotDir};
use crate::types::{LogId, SnapshotMeta};

/// The space reserved for a checkpoint on a full disk. On a small disk it is the disk size divided by
/// `RESERVE_DIVISOR`.
const MAX_RESERVE_BYTES: u64 = 16 << 20;
const RESERVE_DIVISOR: u64 = 32;
/// How long to wait before retrying a snapshot installation that failed because the disk was full.
const FULL_RETRY: Duration = Duration::from_secs(1);

/// The on-disk state of a node: its checkpoint, the checkpoint thread and the snapshot files.
pub struct StateStorage {
    checkpoint: Arc<Checkpoint>,
    /// The checkpoint's directory.
    directory: PathBuf,
    spool: SnapshotDir,
    thread: Mutex<Option<Checkpointer<Delta>>>,
    program: fn() -> Box<dyn Program>,
    /// The bytes reserved for a checkpoint on a full disk.
    reserve: u64,
    /// A snapshot is being installed.
    installing: AtomicBool,
    /// A snapshot installation is waiting for disk space.
    install_waits_for_space: AtomicBool,
    /// There is not enough space for the next checkpoint.
    lacks_space: AtomicBool,
    /// There is little more space than the next checkpoint needs.
    low_on_space: AtomicBool,
    /// The available disk space in bytes, as last measured.
    available_bytes: AtomicU64,
    pub metrics: Arc<SnapshotMetrics>,
}

/// Snapshot counters since the node started.
#[derive(Debug, Default)]
pub struct SnapshotMetrics {
    /// Snapshot files written for peers that need purged log entries.
    pub spooled: AtomicU64,
    /// Snapshots received and installed.
    pub installed: AtomicU64,
}

impl StateStorage {
    /// Opens the checkpoint under `data` and loads the store from it. Blocks.
    ///
    /// # Errors
    /// If a file is damaged, unreadable, from another cluster or from a newer version. The message names the file.
    pub fn open(
        data: &Path,
        program: fn() -> Box<dyn Program>,
    ) -> Result<(Arc<Self>, Store, CheckpointPosition), String> {
        // First, because this frees the space of snapshot files that an earlier process left behind.
        let spool = SnapshotDir::open(&data.join("snapshots")).map_err(|error| error.to_string())?;

        let state = data.join(super::data_dir::STATE);
        let files = files::current();
        files.create_dir(&state).map_err(|error| format!("cannot create {}: {error}", state.display()))?;
        let reserve =
            files.space(&state).map_or(0, |disk| (disk.size / RESERVE_DIVISOR).min(MAX_RESERVE_BYTES));
        let options = checkpoint::Options { reserve_bytes: reserve, ..checkpoint::Options::default() };
        let (checkpoint, position) = Checkpoint::open(&state, options).map_err(|error| error.to_string())?;

        let store = if position.applied.is_some() {
            load(&checkpoint, program(), &state)?
        } else {
            Store::new(program(), FeatureLevel::FIRST)
        };

        let checkpoint = Arc::new(checkpoint);
        let thread = Checkpointer::start(checkpoint.clone()).map_err(|error| error.to_string())?;
        let thread = Mutex::new(Some(thread));

        let figures = Arc::default();
        let (installing, waiting, short, tight, room) = Default::default();
        let disk = Self {
            checkpoint,
            directory: state,
            spool,
            thread,
            program,
            reserve,
            installing,
            install_waits_for_space: waiting,
            lacks_space: short,
            low_on_space: tight,
            available_bytes: room,
            metrics: figures,
        };
        Ok((Arc::new(disk), store, position))
    }

    /// Writes a delta to the checkpoint. Returns the applied log ID once the write is durable.
    ///
    /// # Errors
    /// If the checkpoint thread fails. After a [transient](checkpoint::Error::is_transient) error, the next write
    /// includes this delta. After any other error, nothing more may be written.
    pub(crate) async fn write(
        &self,
        delta: Delta,
        position: CheckpointPosition,
        extent: CheckpointSize,
    ) -> Result<Option<LogId>, checkpoint::Error> {
        let (done, written) = tokio::sync::oneshot::channel();
        {
            let thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner);
            let Some(thread) = thread.as_ref() else { return Err(checkpoint::Error::Stopped) };
            thread.submit_extent(delta, position, extent, move |result| {
                let _ = done.send(result);
            });
        }
        written.await.unwrap_or(Err(checkpoint::Error::Stopped))
    }

    pub(crate) fn checkpoint(&self) -> &Checkpoint {
        &self.checkpoint
    }

    /// Allows the next checkpoint to belong to another cluster.
    pub(crate) fn leave_cluster(&self) {
        self.checkpoint.leave_cluster();
    }

    /// Returns the durable checkpoint as a snapshot. The snapshot file is written only if it is read.
    #[must_use]
    pub fn snapshot(self: &Arc<Self>) -> Option<(SnapshotMeta, RaftSnapshotData)> {
        let position = self.checkpoint.position();
        position.applied?;
        let data =
            RaftSnapshotData::Lazy(Arc::new(LazySnapshot { disk: self.clone(), spooled: OnceLock::new() }));
        Some((position.snapshot_meta(), data))
    }

    /// Returns whether the disk has no space for the state to grow.
    #[must_use]
    pub fn is_full(&self) -> bool {
        let thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner);
        self.lacks_space.load(Ordering::Acquire)
            || self.install_waits_for_space.load(Ordering::Acquire)
            || thread.as_ref().is_some_and(Checkpointer::disk_full)
    }

    pub(crate) fn set_installing(&self, is_installing: bool) {
        self.installing.store(is_installing, Ordering::Release);
    }

    /// Returns whether a snapshot is being installed.
    #[must_use]
    pub fn is_installing(&self) -> bool {
        self.installing.load(Ordering::Acquire)
    }

    /// Returns whether disk space is so low that checkpoints should be small and little log should be retained.
    #[must_use]
    pub fn is_low_on_space(&self) -> bool {
        self.low_on_space.load(Ordering::Acquire)
    }

    /// Returns the available disk space in bytes, as last measured.
    #[must_use]
    pub fn available_bytes(&self) -> u64 {
        self.available_bytes.load(Ordering::Acquire)
    }

    /// Compares the available disk space with what the next checkpoint needs, given its size. Blocks.
    pub(crate) fn measure_space(&self, extent: CheckpointSize) {
        let need = new_file_bytes(extent.state);
        let room = self.checkpoint.available_bytes();
        self.available_bytes.store(room, Ordering::Release);
        // Deleted data frees its space only with the next checkpoint, so start that checkpoint early.
        self.low_on_space.store(room < need + 3 * extent.log + 2 * self.reserve, Ordering::Release);
        if !self.lacks_space.swap(room < need, Ordering::AcqRel) && room < need {
            tracing::warn!(
                need,
                room,
                "not enough disk space for the next checkpoint; only writes that free space are accepted"
            );
        }
    }

    /// Returns whether the disk, which has this `space`, is nearly full or cannot hold a checkpoint of `state_bytes`.
    /// Unlike [`Self::measure_space`], it does not affect which writes are accepted. Blocks.
    pub(crate) fn lacks_space_for(&self, state_bytes: u64, space: Option<files::DiskSpace>) -> bool {
        space.is_some_and(|space| space.free < self.reserve)
            || self.checkpoint.available_bytes() < new_file_bytes(state_bytes)
    }

    /// Installs a received snapshot as the checkpoint, without loading it. On a full disk it retries until
    /// `stopping` returns `true`, because openraft treats any error here as fatal.
    ///
    /// # Errors
    /// If the snapshot is damaged or older than the checkpoint. Nothing is replaced in that case.
    pub async fn install(
        self: &Arc<Self>,
        snapshot: RaftSnapshotData,
        stopping: impl Fn() -> bool,
    ) -> io::Result<CheckpointPosition> {
        loop {
            let disk = self.clone();
            let snapshot = snapshot.clone();
            let install = move || priority::in_background("install", || disk.install_blocking(&snapshot))?;
            let installed = runtime::spawn_blocking(install).await.map_err(io::Error::other)?;

            let full = installed.as_ref().is_err_and(files::is_full);
            if full && !self.install_waits_for_space.swap(full, Ordering::AcqRel) {
                tracing::warn!("not enough disk space to install a snapshot; retrying until space is freed");
            }
            if !full || stopping() {
                self.install_waits_for_space.store(false, Ordering::Release);
                return installed;
            }

            tokio::time::sleep(FULL_RETRY).await;
        }
    }

    pub(crate) fn install_blocking(&self, snapshot: &RaftSnapshotData) -> io::Result<CheckpointPosition> {
        let file = snapshot.file()?;
        self.checkpoint.with_reserve(|| {
            let mut verifier = RowVerifier::default();
            let staged = snapshot::stage(&self.checkpoint, &file, |table, key, value| {
                verifier.row(table, key, value)
            })?;
            Ok(match verifier.finish() {
                Ok(()) => Ok(staged.commit()?),
                Err(error) => Err(io::Error::other(error)),
            })
        })?
    }

    /// Builds a store from the checkpoint. Blocks.
    pub(crate) fn load(&self) -> io::Result<Store> {
        load(&self.checkpoint, (self.program)(), &self.directory).map_err(io::Error::other)
    }

    /// Like [`Self::load`], but drops `store` first, which is empty after an error.
    pub(crate) fn reload(&self, store: &mut Store) -> io::Result<()> {
        *store = Store::new((self.program)(), FeatureLevel::FIRST);
        *store = self.load()?;
        Ok(())
    }

    /// Starts receiving a snapshot of `bytes` bytes.
    ///
    /// # Errors
    /// If the file cannot be created or the disk has no space for it.
    pub fn incoming(&self, bytes: u64) -> io::Result<SnapshotReceiver> {
        let file = self.spool.receive(bytes);
        let file = file.inspect_err(|error| tracing::warn!(%error, bytes, "cannot receive a snapshot"))?;
        Ok(SnapshotReceiver { file, offset: 0 })
    }

    /// Writes the submitted deltas and stops the checkpoint thread. Blocks.
    pub fn close(&self) {
        let thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(thread) = thread {
            thread.stop();
        }
    }
}

fn load(checkpoint: &Checkpoint, program: Box<dyn Program>, directory: &Path) -> Result<Store, String> {
    let mut loader = Loader::new(program);
    checkpoint.load(|table, key, value| loader.row(table, key, value)).map_err(|error| error.to_string())?;
    loader.finish().map_err(|error| format!("checkpoint in {} is damaged: {error}", directory.display()))
}

/// The snapshot data that openraft passes around: outgoing (and possibly not written to a file yet), or received.
#[derive(Clone)]
pub enum RaftSnapshotData {
    /// The durable checkpoint at the time of the first read: at or after the position that was announced.
    Lazy(Arc<LazySnapshot>),
    Received(snapshot::SharedSnapshot),
}

/// A snapshot whose file is written when it is first read. Most are announced only so that openraft can purge its log.
pub struct LazySnapshot {
    disk: Arc<StateStorage>,
    spooled: OnceLock<Result<snapshot::SharedSnapshot, String>>,
}

impl LazySnapshot {
    fn spool(&self) -> Result<snapshot::SharedSnapshot, String> {
        let disk = &self.disk;
        let build = || disk.spool.build(&disk.checkpoint, None);
        let file = priority::in_background("spool", build).map_err(|error| error.to_string())?;
        disk.metrics.spooled.fetch_add(1, Ordering::Relaxed);
        file.map_err(|error| error.to_string())
    }
}

impl RaftSnapshotData {
    /// Returns the snapshot file, and writes it first if necessary. Blocks.
    pub fn file(&self) -> io::Result<snapshot::SharedSnapshot> {
        match self {
            Self::Received(file) => Ok(file.clone()),
            Self::Lazy(lazy) => lazy.spooled.get_or_init(|| lazy.spool()).clone().map_err(io::Error::other),
        }
    }

    /// Returns the actual position of the rows, which for a lazy snapshot may be later than the announced one.
    ///
    /// # Errors
    /// If the file cannot be written. Blocks if it has not been written yet.
    pub fn meta(&self) -> io::Result<SnapshotMeta> {
        Ok(self.file()?.meta())
    }
}

/// A snapshot being received.
pub struct SnapshotReceiver {
    pub file: snapshot::IncomingSnapshot,
    /// The number of bytes received.
    pub offset: u64,
}
