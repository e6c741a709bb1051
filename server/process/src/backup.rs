//! Saves, verifies and rotates backup files, for both the command line and the server.
//!
//! A backup is saved completely or not at all.

mod copy;
mod diagnosis;
mod lineage;
mod rotation;
mod schedule;
mod temp_file;

use std::io::{self, Read};
use std::path::{Path, PathBuf};

pub use coracle_raft::storage::snapshot::SnapshotSummary;
pub use coracle_recipes::resource_type_name as family_word;
use coracle_store::RowVerifier;

pub use self::copy::{CopyProgress, copy_checked};
pub use self::diagnosis::InvalidBackup;
pub use self::rotation::{BackupDirectory, ForeignBackups, SavedBackup};
pub(crate) use self::schedule::start;
pub use self::temp_file::TempBackup;

/// Why a backup could not be saved or is invalid.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The source stopped sending. A retry may succeed.
    #[error("the download was interrupted: {0}")]
    Source(String),
    #[error(transparent)]
    Invalid(#[from] InvalidBackup),
    #[error("cannot {action}: {source} path={}", path.display())]
    File { action: &'static str, path: PathBuf, source: io::Error },
}

impl Error {
    /// Adapter for `map_err`.
    fn file<'a>(action: &'static str, path: &'a Path) -> impl Fn(io::Error) -> Self + 'a {
        move |source| Self::File { action, path: path.to_owned(), source }
    }
}

/// Verifies a backup's checksums, and that its rows produce the state hash that it records.
///
/// Memory use does not depend on the size of the backup. `name` appears in errors. This function blocks.
///
/// # Errors
/// The backup is invalid or cannot be read.
pub fn verify(bytes: impl Read, name: &Path) -> Result<SnapshotSummary, Error> {
    let mut verifier = RowVerifier::default();
    let contents = diagnosis::scan(bytes, name, |table, key, value| verifier.row(table, key, value))?;
    verifier.finish().map_err(|error| InvalidBackup::InvalidRows(error.to_string()))?;
    Ok(contents)
}

/// Opens a backup file for reading.
///
/// # Errors
/// It cannot be read, or is a directory.
pub fn open(file: &Path) -> Result<impl Read + use<>, Error> {
    if file.is_dir() {
        return Err(InvalidBackup::of_directory(file).into());
    }
    std::fs::File::open(file).map(io::BufReader::new).map_err(Error::file("read", file))
}

/// Checks a backup's format and checksums, but not its state hash. This function blocks.
pub(crate) fn check(file: &Path) -> Result<SnapshotSummary, Error> {
    diagnosis::scan(open(file)?, file, |_, _, _| Ok(()))
}

/// Rejects a backup whose keys alone exceed this process's memory. Loading it would abort the process.
pub(crate) fn check_memory(contents: &SnapshotSummary) -> Result<(), String> {
    // A key takes at least this many more bytes in memory than in the file.
    const OVERHEAD: u64 = 64;
    let needed: u64 = contents.resource_types.values().map(|it| it.bytes + it.records * OVERHEAD).sum();
    match coracle_host::memory::available() {
        Some(available) if needed > available => Err(format!(
            "not enough memory to load this backup: restore it with the memory that the node will have, about four \
             times the size of the data data_bytes={needed} memory_bytes={available}"
        )),
        _ => Ok(()),
    }
}
