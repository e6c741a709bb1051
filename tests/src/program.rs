//! Locates the binary under test, the binaries of earlier releases, and other programs.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use coracle_test_support::skip;

static SELECTED: OnceLock<PathBuf> = OnceLock::new();

/// Makes [`path`] return `program`, for a tool that takes it as an option. Only the first call has an effect.
pub fn select(program: PathBuf) {
    let _ = SELECTED.set(program);
}

/// `CORACLE_BIN`, or the `coracle` that `cargo build -p coracle` left beside the running test, of the same profile.
///
/// # Panics
/// If the binary does not exist.
#[must_use]
pub fn path() -> PathBuf {
    if let Some(path) = SELECTED.get() {
        return path.clone();
    }
    if let Some(path) = std::env::var_os("CORACLE_BIN") {
        return PathBuf::from(path);
    }
    let test = std::env::current_exe().expect("a running test has a path");
    // Cargo puts a test program into `build/PACKAGE/HASH/out`.
    let found =
        test.ancestors().skip(1).take(5).map(|folder| folder.join("coracle")).find(|path| path.is_file());
    found.unwrap_or_else(|| {
        panic!("no coracle beside {}: run `cargo build -p coracle` first, or set CORACLE_BIN", test.display())
    })
}

/// A release that clusters can be upgraded from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Release {
    pub version: &'static str,
    /// The highest feature level that it supports.
    pub level: u64,
    /// The folder in `tests/fixtures` with data that it wrote.
    pub fixtures: &'static str,
}

include!(concat!(env!("OUT_DIR"), "/releases.rs"));

impl Release {
    pub const LAST: Self = Self::ALL[Self::ALL.len() - 1];

    /// Its binary in the directory `CORACLE_OLD_BINS`. If that variable is unset, reports the test as skipped and returns
    /// `None`.
    ///
    /// # Panics
    /// If the directory lacks the binary, or if skipping is forbidden.
    #[must_use]
    pub fn binary(self) -> Option<PathBuf> {
        let Some(directory) = std::env::var_os("CORACLE_OLD_BINS").filter(|path| !path.is_empty()) else {
            skip::missing("the released binaries: export CORACLE_OLD_BINS=$(tests/old-binary/build)");
            return None;
        };
        let binary = Path::new(&directory).join(format!("coracle-{}", self.version));
        assert!(binary.is_file(), "{} does not exist: run tests/old-binary/build", binary.display());
        Some(binary)
    }
}

/// Finds another program, or reports the test as skipped.
#[must_use]
pub fn installed(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path).chain([PathBuf::from("/usr/sbin")]);
    let found = folders.map(|folder| folder.join(program)).find(|file| file.is_file());
    if found.is_none() {
        skip::missing(program);
    }
    found
}
