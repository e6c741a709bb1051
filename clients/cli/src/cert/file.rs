//! Files that appear whole, with their mode, and take the place of another only when that is wanted.

use std::fs::Permissions;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::exit::Failure;

/// Who may read it.
#[derive(Clone, Copy)]
pub enum Access {
    Owner = 0o600,
    All = 0o644,
}

/// Asked of all files before the first is written.
pub fn vacant<'a>(files: impl IntoIterator<Item = &'a PathBuf>, advice: &str) -> Result<(), Failure> {
    match files.into_iter().find(|file| file.symlink_metadata().is_ok()) {
        Some(file) => Err(Failure::Other(format!("{} is there already: {advice}", file.display()))),
        None => Ok(()),
    }
}

pub fn write(path: &Path, text: &str, access: Access, replaces: bool) -> Result<(), Failure> {
    let write = || -> io::Result<()> {
        let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let mut draft = tempfile::Builder::new();
        let draft = draft.prefix(".coracle-").permissions(Permissions::from_mode(access as u32));
        // Its own words name a file that nobody has asked for.
        let mut file = draft.tempfile_in(dir).map_err(|error| error.kind())?;
        file.write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        if replaces { file.persist(path) } else { file.persist_noclobber(path) }?;
        Ok(())
    };
    write().map_err(|error| failed(path, error))
}

pub fn failed(path: &Path, reason: impl std::fmt::Display) -> Failure {
    Failure::Other(format!("{reason} path={}", path.display()))
}
