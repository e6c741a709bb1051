//! Manages `CURRENT`, the small file that names the live database file, and the names of the database files.
//!
//! A database is built under a `.new` name, synced and renamed. Then `CURRENT` is replaced by a rename, and the old
//! database is unlinked. A crash between any two steps leaves either the old or the new state complete, and
//! [`recover`] removes the leftovers. An unreferenced database file is removed only if `CURRENT` exists and names
//! another one, so state is never deleted because the pointer was lost.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::{Error, FORMAT};
use crate::runtime::files::{self, OpenMode};

const CURRENT: &str = "CURRENT";
const CURRENT_NEW: &str = "CURRENT.new";

/// The sequence number of a database file. Each replacement uses the next one.
pub(super) type FileNumber = u64;

pub(super) fn state_file(dir: &Path, number: FileNumber) -> PathBuf {
    dir.join(format!("state-{number}.redb"))
}

/// The name under which a database file is built.
pub(super) fn new_state_file(dir: &Path, number: FileNumber) -> PathBuf {
    dir.join(format!("state-{number}.redb.new"))
}

fn number_of(name: &str) -> Option<FileNumber> {
    name.strip_prefix("state-")?.strip_suffix(".redb")?.parse().ok()
}

/// The live database file that [`recover`] found, if any.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum LiveDatabase {
    Empty,
    State(FileNumber),
}

/// Completes or undoes a replacement that a crash interrupted, and returns the live database file.
pub(super) fn recover(dir: &Path) -> Result<LiveDatabase, Error> {
    let files = files::current();
    files.create_dir(dir).map_err(Error::io("create directory", dir))?;
    let current = dir.join(CURRENT);
    let pending = dir.join(CURRENT_NEW);

    let mut states = Vec::new();
    let mut leftovers = Vec::new();
    for name in files.list(dir).map_err(Error::io("list", dir))? {
        if let Some(number) = number_of(&name) {
            states.push(number);
        } else if name.starts_with("state-") && name.ends_with(".redb.new") {
            leftovers.push(dir.join(name));
        }
    }

    let number = match read(&current)? {
        Some(number) => number,
        // The very first database was complete and only the pointer's rename was missing.
        None => match read(&pending) {
            Ok(Some(number)) if states == [number] => {
                files.rename(&pending, &current).map_err(Error::io("rename", &pending))?;
                number
            }
            _ if states.is_empty() => {
                leftovers.push(pending);
                remove(dir, &leftovers)?;
                return Ok(LiveDatabase::Empty);
            }
            _ => return Err(Error::damaged(&current, "pointer", "missing, although database files exist")),
        },
    };
    if !states.contains(&number) {
        return Err(Error::damaged(&state_file(dir, number), "file", "missing, but CURRENT names it"));
    }

    leftovers.push(pending);
    leftovers.extend(states.into_iter().filter(|other| *other != number).map(|other| state_file(dir, other)));
    remove(dir, &leftovers)?;
    Ok(LiveDatabase::State(number))
}

/// Renames a completed database file and durably points `CURRENT` to it. If the disk is full, the old file stays live.
/// After any other error either file may be live, so nothing more may be written to them.
pub(super) fn adopt(dir: &Path, number: FileNumber) -> Result<(), Error> {
    let pending = dir.join(CURRENT_NEW);
    let files = files::current();
    let file = files.open_as(&pending, OpenMode::Truncate).map_err(Error::io("create", &pending))?;
    file.write_at(&[text(number).as_bytes()], 0).map_err(Error::io("write", &pending))?;
    file.sync_all().map_err(Error::io("sync", &pending))?;
    let built = new_state_file(dir, number);
    files.rename(&built, &state_file(dir, number)).map_err(Error::io("rename", &built))?;
    sync_dir(dir)?;
    files.rename(&pending, &dir.join(CURRENT)).map_err(Error::io("rename", &pending))?;
    sync_dir(dir).map_err(|e| match e {
        Error::Full { action, file } => {
            Error::Io { action, file, source: std::io::Error::other("no space left") }
        }
        e => e,
    })
}

/// Removes a database file that has not become the live one.
pub(super) fn discard(dir: &Path, number: FileNumber) {
    let _ = files::current().remove(&new_state_file(dir, number));
    if matches!(read(&dir.join(CURRENT)), Ok(Some(current)) if current != number) {
        let _ = files::current().remove(&state_file(dir, number));
    }
}

fn text(number: FileNumber) -> String {
    let line = format!("coracle checkpoint format={FORMAT} state={number}");
    format!("{line} crc={:08x}\n", crc32c::crc32c(line.as_bytes()))
}

fn read(path: &Path) -> Result<Option<FileNumber>, Error> {
    let bytes = match files::read(&*files::current(), path) {
        Ok(bytes) => bytes,
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(Error::io("read", path)(e)),
    };
    let line = String::from_utf8_lossy(&bytes);
    let field =
        |name: &str| line.split_whitespace().find_map(|word| word.strip_prefix(name)?.parse::<u64>().ok());
    if let Some(found) = field("format=").and_then(|found| u32::try_from(found).ok()) {
        Error::check_format(path, found, FORMAT)?;
    }
    match field("state=") {
        Some(number) if line == text(number) => Ok(Some(number)),
        _ => Err(Error::damaged(path, "pointer", "unreadable")),
    }
}

fn sync_dir(dir: &Path) -> Result<(), Error> {
    files::current().sync_dir(dir).map_err(Error::io("sync", dir))
}

fn remove(dir: &Path, files: &[PathBuf]) -> Result<(), Error> {
    for file in files {
        match files::current().remove(file) {
            Err(e) if e.kind() != ErrorKind::NotFound => return Err(Error::io("remove", file)(e)),
            _ => {}
        }
    }
    sync_dir(dir)
}
