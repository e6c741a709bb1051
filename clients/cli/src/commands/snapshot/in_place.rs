//! Replaces a stopped node's data directory without changing its path: `--in-place` and the `reset` command.
//!
//! The new directory is completed beside the old one first. The old one is then renamed, and is never deleted.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use clap::builder::{PathBufValueParser, TypedValueParser};
use coracle_server::{REMOVED, config};
use rustix::fs::{CWD, FlockOperation, RenameFlags, flock, renameat_with};
use tempfile::TempDir;

use super::owner::DirectoryOwner;
use crate::support::exit::Failure;

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:
  coracle reset --data /var/lib/coracle

Use this on the other members after `recover` or `snapshot restore`, and then start them with --join. The old \
directory is kept as DIR.old-N. Its files peer.secret and admin.token are copied to the new one.")]
pub struct ResetArgs {
    /// Data directory of a node that is not running
    #[arg(long, value_name = "DIR", value_parser = PathBufValueParser::new().try_map(config::path))]
    data: PathBuf,
}

pub async fn reset(ResetArgs { data }: ResetArgs) -> Result<(), Failure> {
    let is_empty = fs::read_dir(&data).into_iter().flatten().flatten().all(|it| it.file_name() == REMOVED);
    if is_empty || !has_node_files(&data).map_err(Failure::Other)? {
        report!("coracle: nothing was moved, because there is no node's data in {}", data.display());
        if !is_empty {
            return Ok(());
        }
    }
    // This folder keeps the reset members from bootstrapping an empty cluster before the recovered one has started.
    let mark = async |data: &Path| {
        fs::create_dir_all(data.join(REMOVED)).map_err(|error| format!("{error} data={}", data.display()))
    };
    create(&data, !is_empty, mark).await.map_err(Failure::Other)
}

/// Creates the data directory `data` with `fill`. With `in_place`, a node's files in it are no obstacle.
pub async fn create<T>(
    data: &Path,
    in_place: bool,
    fill: impl AsyncFnOnce(&Path) -> Result<T, String>,
) -> Result<T, String> {
    let owner = DirectoryOwner::of(data);
    let failed = |error: io::Error| format!("cannot replace the directory: {error} data={}", data.display());
    let filled = if in_place && has_node_files(data)? {
        let data = data.canonicalize().map_err(failed)?;
        let new = prepare(&data).map_err(failed)?;
        let filled = fill(new.path()).await?;
        swap(&data, &new).map_err(failed)?;
        filled
    } else {
        fill(data).await?
    };
    owner.hand_over();
    Ok(filled)
}

/// A node that only waited to join has a key, and a damaged directory may lack any of these files.
fn has_node_files(data: &Path) -> Result<bool, String> {
    ["IDENTITY", "KEY", "HIGH-WATER", "log/lock", "peer.secret", REMOVED]
        .iter()
        .try_fold(false, |found, name| data.join(name).try_exists().map(|exists| found || exists))
        .map_err(|error| format!("cannot read the directory: {error} data={}", data.display()))
}

fn prepare(data: &Path) -> io::Result<TempDir> {
    // Not held yet, because `recover` takes the same lock.
    lock(data)?;
    let parent = data.parent().unwrap_or(data);
    if parent.metadata()?.dev() != data.metadata()?.dev() {
        return Err(io::Error::other("a mount point cannot be renamed, so move its contents away yourself"));
    }
    tempfile::Builder::new()
        .prefix("coracle-unfinished-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(parent)
}

fn swap(data: &Path, new: &TempDir) -> io::Result<()> {
    let _lock = lock(data)?;
    let new = new.path();
    for name in ["peer.secret", "admin.token"].iter().filter(|name| data.join(name).exists()) {
        // Root must not copy a link's target into a file that the node's user can read.
        if let Ok(target) = data.join(name).read_link() {
            std::os::unix::fs::symlink(target, new.join(name))?;
        } else {
            fs::copy(data.join(name), new.join(name))?;
            File::open(new.join(name))?.sync_all()?;
        }
    }
    File::open(new)?.sync_all()?;
    let mut names = (1..u32::MAX).map(|number| data.with_added_extension(format!("old-{number}")));
    let old = names.find(|name| name.symlink_metadata().is_err()).ok_or(io::ErrorKind::AlreadyExists)?;
    replace(data, new, &old)?;
    report!("coracle: the previous data is now in {}. Never start a node on it", old.display());
    File::open(data.join(".."))?.sync_all()
}

/// Moves `data` to `old`, and `new` to `data`. If this process were killed while `data` does not exist, a node that
/// started there could bootstrap an empty cluster. So the directories are exchanged in one step.
fn replace(data: &Path, new: &Path, old: &Path) -> io::Result<()> {
    fs::rename(new, old)?;
    if renameat_with(CWD, data, CWD, old, RenameFlags::EXCHANGE).is_ok() {
        return Ok(());
    }
    // Some file systems, such as NFS, cannot exchange.
    fs::rename(old, new)?;
    fs::rename(data, old)?;
    fs::rename(new, data)
        .map_err(|error| io::Error::other(format!("{error}; the previous data is now in {}", old.display())))
}

/// Takes the lock that a running node holds.
fn lock(data: &Path) -> io::Result<Option<File>> {
    let file = match File::options().write(true).open(data.join("log/lock")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Err(rustix::io::Errno::WOULDBLOCK) => {
            Err(io::Error::other("a node is running on it, so stop that first"))
        }
        locked => Ok(locked.map(|()| Some(file))?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_data_directory_exists_throughout_its_replacement() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("data");
        let new = folder.path().join("new");
        fs::create_dir(&data).unwrap();
        fs::write(data.join("0"), "").unwrap();
        let replace_repeatedly = || {
            for round in 0..200 {
                let old = folder.path().join(format!("old-{round}"));
                fs::create_dir(&new).unwrap();
                fs::write(new.join((round + 1).to_string()), "").unwrap();
                replace(&data, &new, &old).unwrap();
                assert!(old.join(round.to_string()).exists());
            }
        };
        std::thread::scope(|scope| {
            let replacing = scope.spawn(replace_repeatedly);
            while !replacing.is_finished() {
                assert!(data.exists());
            }
        });
        assert!(data.join("200").exists());
    }
}
