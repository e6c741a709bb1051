//! Saves, verifies and rotates backup files, for both the command line and the server.
//!
//! A backup is saved completely or not at all.

mod draft;
mod flaw;
mod intake;
mod lineage;
mod schedule;
mod shelf;

use std::io::{self, Read};
use std::path::{Path, PathBuf};

pub use coracle_raft::snapshot::Contents;
pub use coracle_recipes::word as family_word;
use coracle_store::Verifier;

pub use self::draft::Draft;
pub use self::flaw::Flaw;
pub use self::intake::{Taken, pass_on};
pub(crate) use self::schedule::start;
pub use self::shelf::{Foreign, Saved, Shelf};

/// Why a backup could not be saved or is invalid.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The source stopped sending. A retry may succeed.
    #[error("the download was interrupted: {0}")]
    Source(String),
    #[error(transparent)]
    Flaw(#[from] Flaw),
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
pub fn verify(bytes: impl Read, name: &Path) -> Result<Contents, Error> {
    let mut verifier = Verifier::default();
    let contents = flaw::survey(bytes, name, |table, key, value| verifier.row(table, key, value))?;
    verifier.finish().map_err(|error| Flaw::Rows(error.to_string()))?;
    Ok(contents)
}

/// Opens a backup file for reading.
///
/// # Errors
/// It cannot be read, or is a directory.
pub fn open(file: &Path) -> Result<impl Read + use<>, Error> {
    if file.is_dir() {
        return Err(Flaw::of_directory(file).into());
    }
    std::fs::File::open(file).map(io::BufReader::new).map_err(Error::file("read", file))
}

/// Checks a backup's format and checksums, but not its state hash. This function blocks.
pub(crate) fn check(file: &Path) -> Result<Contents, Error> {
    flaw::survey(open(file)?, file, |_, _, _| Ok(()))
}

/// Rejects a backup whose keys alone exceed this process's memory. Loading it would abort the process.
pub(crate) fn check_memory(contents: &Contents) -> Result<(), String> {
    // A key takes at least this many more bytes in memory than in the file.
    const OVERHEAD: u64 = 64;
    let needed: u64 = contents.families.values().map(|it| it.bytes + it.records * OVERHEAD).sum();
    match coracle_host::memory::available() {
        Some(available) if needed > available => Err(format!(
            "not enough memory to load this backup: restore it with the memory that the node will have, about four \
             times the size of the data data_bytes={needed} memory_bytes={available}"
        )),
        _ => Ok(()),
    }
}
