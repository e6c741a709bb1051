//! Lets a removed or outdated member with `--auto-replace` join again at its next start.
//! Its files are moved, and not deleted.

use std::path::Path;
use std::{fs, io};

use coracle_raft::storage::{REJECTED, REJOIN, REMOVED, is_node_file, member_key};

/// Records that the files are to be moved. If the mark is lost, the next start sets it again.
pub fn mark(data: &Path) -> io::Result<()> {
    fs::write(data.join(REJOIN), "")
}

/// Empties a marked data directory into a folder inside it. The mark is removed last, so a crash only interrupts this.
pub fn move_files_aside(data: &Path) -> io::Result<()> {
    let mark = data.join(REJOIN);
    let aside = data.join(REMOVED);
    if !mark.exists() {
        return Ok(());
    }

    if aside.join(REJOIN).exists() {
        fs::remove_dir_all(&aside)?;
    }
    fs::create_dir_all(&aside)?;

    for entry in fs::read_dir(data)? {
        let name = entry?.file_name();
        let Some(whole) = name.to_str().map(|name| name.trim_end_matches(".new")) else { continue };
        if name != REJOIN && name != REJECTED && (is_node_file(whole) || whole == member_key::FILE) {
            let target = aside.join(&name);
            if target.is_dir() {
                fs::remove_dir_all(&target)?;
            }
            fs::rename(data.join(name), target)?;
        }
    }
    fs::File::open(data)?.sync_all()?;

    // Until the data has gone, a start without `--auto-replace` must find that it was rejected.
    if data.join(REJECTED).exists() {
        fs::rename(data.join(REJECTED), aside.join(REJECTED))?;
    }
    fs::rename(mark, aside.join(REJOIN))?;
    tracing::warn!(old_files = %aside.display(), "this member was removed, and joins as a new one");
    fs::File::open(data)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_move_leaves_the_rejection_with_the_data() {
        let folders = ["log", "IDENTITY", member_key::FILE];
        for blocked in folders {
            let data = tempfile::tempdir().unwrap();
            let data = data.path();
            fs::write(data.join(REJECTED), "").unwrap();
            for name in folders.into_iter().chain([REMOVED]) {
                fs::create_dir(data.join(name)).unwrap();
            }
            // A folder cannot replace a file.
            let obstacle = data.join(REMOVED).join(blocked);
            fs::write(&obstacle, "").unwrap();
            mark(data).unwrap();
            move_files_aside(data).unwrap_err();
            assert!(data.join(REJECTED).exists());

            fs::remove_file(obstacle).unwrap();
            move_files_aside(data).unwrap();
            assert_eq!(fs::read_dir(data).unwrap().count(), 1);
        }
    }
}
