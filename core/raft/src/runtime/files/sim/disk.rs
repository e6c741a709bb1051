//! The state of a simulated disk, and the logic that lets an operation take effect fully, partly or not at all.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rand::RngExt;
use rand::rngs::SmallRng;

use super::contents::FileContents;
use super::pages::PageChange;
use super::{DataLoss, Operation};

/// Identifies a file independently of its name, like an inode number.
pub(super) type FileId = u64;

#[derive(Debug)]
pub(super) struct SimDiskState {
    random: SmallRng,
    /// Incremented at each restart. Handles from an earlier generation are invalid, because their process has died.
    pub(super) generation: u64,
    pub(super) files: BTreeMap<FileId, FileContents>,
    /// The file of each handle.
    pub(super) open: Vec<FileId>,
    pub(super) directories: BTreeSet<PathBuf>,
    pub(super) names: BTreeMap<PathBuf, FileId>,
    pub(super) durable_names: BTreeMap<PathBuf, FileId>,
    unsynced_names: Vec<NameChange>,
    pub(super) locks: BTreeSet<PathBuf>,
    pub(super) operations: u64,
    pub(super) crash_at: Option<u64>,
    pub(super) crashed: bool,
    pub(super) failing: Vec<(Operation, u64, io::ErrorKind)>,
    pub(super) failed: u64,
    pub(super) capacity: Option<u64>,
    pub(super) is_copy_on_write: bool,
    pub(super) sync_latency: Duration,
}

#[derive(Debug)]
pub(super) enum NameChange {
    Set(PathBuf, FileId),
    Rename(PathBuf, PathBuf),
    /// Removes this path and everything under it.
    Remove(PathBuf),
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<PathBuf, FileId>) {
        match self {
            Self::Set(path, file) => drop(names.insert(path.clone(), *file)),
            Self::Rename(from, to) => {
                if let Some(file) = names.remove(from) {
                    names.insert(to.clone(), file);
                }
            }
            Self::Remove(path) => names.retain(|name, _| !name.starts_with(path)),
        }
    }
}

impl SimDiskState {
    pub(super) fn new(random: SmallRng) -> Self {
        Self {
            random,
            generation: 0,
            files: BTreeMap::new(),
            open: Vec::new(),
            directories: BTreeSet::new(),
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            unsynced_names: Vec::new(),
            locks: BTreeSet::new(),
            operations: 0,
            crash_at: None,
            crashed: false,
            failing: Vec::new(),
            failed: 0,
            capacity: None,
            is_copy_on_write: false,
            sync_latency: Duration::ZERO,
        }
    }

    pub(super) fn copy(&self) -> Self {
        Self {
            files: self.names.values().map(|file| (*file, self.files[file].copy())).collect(),
            directories: self.directories.clone(),
            names: self.names.clone(),
            durable_names: self.names.clone(),
            capacity: self.capacity,
            ..Self::new(self.random.clone())
        }
    }

    pub(super) fn restart(&mut self, loss: DataLoss) {
        self.generation += 1;
        self.open.clear();
        self.locks.clear();
        self.crashed = false;
        let (kept, names) = match loss {
            DataLoss::Nothing => return self.free_unreachable_files(),
            DataLoss::Some => (
                [0.0, 0.1, 0.5, 0.9][self.random.random_range(0..4)],
                self.random.random_range(0..=self.unsynced_names.len()),
            ),
            DataLoss::All => (0.0, 0),
        };
        self.unsynced_names.truncate(names);
        self.sync_names();
        for file in self.files.values_mut() {
            file.lose_power(kept, &mut self.random);
        }
    }

    pub(super) fn check_alive(&self, generation: u64) -> io::Result<()> {
        if self.crashed || self.generation != generation {
            return Err(io::Error::other("the simulated machine has crashed"));
        }
        Ok(())
    }

    /// Counts an operation. If the machine crashes during it, it takes partial effect and fails at its
    /// [end](Self::end).
    pub(super) fn begin(&mut self, operation: Operation) -> io::Result<()> {
        if self.crash_at == Some(self.operations) {
            self.crashed = true;
            return Ok(());
        }
        self.operations += 1;
        self.may_fail(operation)
    }

    pub(super) fn may_fail(&mut self, operation: Operation) -> io::Result<()> {
        if let Some(at) = self.failing.iter().position(|(failing, ..)| *failing == operation) {
            match &mut self.failing[at].1 {
                0 => {
                    self.failed += 1;
                    return Err(self.failing.remove(at).2.into());
                }
                before => *before -= 1,
            }
        }
        Ok(())
    }

    /// Returns how many steps of the current operation take effect.
    pub(super) fn completed_steps(&mut self, steps: usize) -> usize {
        if self.crashed { self.random.random_range(0..=steps) } else { steps }
    }

    pub(super) fn end(&self) -> io::Result<()> {
        self.check_alive(self.generation)
    }

    pub(super) fn used(&self) -> u64 {
        let files: BTreeSet<&FileId> = self.names.values().chain(&self.open).collect();
        files.into_iter().map(|file| self.files[file].visible.allocated_bytes() as u64).sum()
    }

    pub(super) fn check_space(&self, more: usize) -> io::Result<()> {
        if more > 0 && self.capacity.is_some_and(|capacity| self.used() + more as u64 > capacity) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    pub(super) fn find(&self, path: &Path) -> io::Result<FileId> {
        Ok(*self.names.get(path).ok_or(io::ErrorKind::NotFound)?)
    }

    pub(super) fn find_dir(&self, dir: &Path) -> io::Result<()> {
        if self.directories.contains(dir) { Ok(()) } else { Err(io::ErrorKind::NotFound.into()) }
    }

    /// Adds an empty file that has no name yet.
    pub(super) fn add(&mut self) -> FileId {
        let file = self.files.last_key_value().map_or(0, |(last, _)| last + 1);
        self.files.insert(file, FileContents::default());
        file
    }

    pub(super) fn file(&mut self, file: FileId) -> &mut FileContents {
        self.files.get_mut(&file).expect("a file is kept while it has a name or a handle")
    }

    pub(super) fn set_len(&mut self, operation: Operation, file: FileId, length: usize) -> io::Result<()> {
        self.begin(operation)?;
        if self.completed_steps(1) == 1 {
            self.file(file).change(PageChange::Length(length));
        }
        self.end()
    }

    pub(super) fn change_name(&mut self, operation: Operation, change: NameChange) -> io::Result<()> {
        self.begin(operation)?;
        if self.completed_steps(1) == 1 {
            change.apply(&mut self.names);
            self.unsynced_names.push(change);
        }
        self.end()
    }

    /// Makes all earlier name changes durable, in every directory, because the file system has a single journal.
    pub(super) fn sync_names(&mut self) {
        for change in self.unsynced_names.drain(..) {
            change.apply(&mut self.durable_names);
        }
        self.names.clone_from(&self.durable_names);
        self.free_unreachable_files();
    }

    pub(super) fn close(&mut self, file: FileId) {
        if let Some(at) = self.open.iter().position(|open| *open == file) {
            self.open.swap_remove(at);
        }
        if !self.names.values().any(|named| *named == file) {
            self.free_unreachable_files();
        }
    }

    /// Frees the files that have no handle and no name, and cannot regain one after a power failure.
    fn free_unreachable_files(&mut self) {
        let mut kept: BTreeSet<&FileId> = self.durable_names.values().chain(&self.open).collect();
        for change in &self.unsynced_names {
            if let NameChange::Set(_, file) = change {
                kept.insert(file);
            }
        }
        self.files.retain(|file, _| kept.contains(file));
    }
}
