//! Writes files atomically and with their final mode. An existing file is replaced only on request.

use std::fs::Permissions;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::support::exit::Failure;

/// The mode of a new file: readable by its owner only, or by all users.
#[derive(Clone, Copy)]
pub enum FileMode {
    Owner = 0o600,
    All = 0o644,
}

/// Fails, with `advice` in the message, if one of `files` exists. Call it for all files before writing the first.
pub fn ensure_absent<'a>(files: impl IntoIterator<Item = &'a PathBuf>, advice: &str) -> Result<(), Failure> {
    match files.into_iter().find(|file| file.symlink_metadata().is_ok()) {
        Some(file) => Err(Failure::Other(format!("{} already exists: {advice}", file.display()))),
        None => Ok(()),
    }
}

/// Writes `text` to a temporary file, syncs it and renames it to `path`.
pub fn write(path: &Path, text: &str, access: FileMode, replaces: bool) -> Result<(), Failure> {
    let write = || -> io::Result<()> {
        let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let mut draft = tempfile::Builder::new();
        let draft = draft.prefix(".coracle-").permissions(Permissions::from_mode(access as u32));
        // Keep only the error kind: the message would name the temporary file, which would confuse the user.
        let mut file = draft.tempfile_in(dir).map_err(|error| error.kind())?;
        file.write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        if replaces { file.persist(path) } else { file.persist_noclobber(path) }?;
        Ok(())
    };
    write().map_err(|error| path_error(path, error))
}

pub fn path_error(path: &Path, reason: impl std::fmt::Display) -> Failure {
    Failure::Other(format!("{reason} path={}", path.display()))
}
