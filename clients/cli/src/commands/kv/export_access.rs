//! Sets the mode and owner of the files and directories that `kv export` writes.
//!
//! Directories stay with the exporting user. An application that owned one could replace its contents with links, and so
//! make an export by root write elsewhere.

use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use nix::unistd::{Group, User};

#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub struct FileAccess {
    /// Octal mode of the files, such as 0640 [default: 0600, which the group cannot read, or the mode of an existing file]
    #[arg(long, value_name = "MODE", value_parser = parse_mode)]
    mode: Option<u32>,
    /// Owner of the files, by name or number: USER, USER:GROUP or :GROUP [default: this user, or the owner of an existing file]
    #[arg(long, value_name = "OWNER", value_parser = parse_owner)]
    owner: Option<FileOwner>,
}

#[derive(Debug, Clone, Copy, Default)]
struct FileOwner {
    user: Option<u32>,
    group: Option<u32>,
}

fn parse_mode(text: &str) -> Result<u32, &'static str> {
    let mode = u32::from_str_radix(text, 8).ok().filter(|mode| (0o400..=0o777).contains(mode));
    mode.filter(|_| !text.starts_with('+')).ok_or("expected an octal mode from 0400 to 0777, such as 0640")
}

fn parse_owner(text: &str) -> Result<FileOwner, String> {
    if text.is_empty() || text.ends_with(':') {
        return Err("expected USER, USER:GROUP or :GROUP".to_owned());
    }
    let id = |kind: &str, name: &str, find: fn(&str) -> Option<u32>| {
        let found = || find(name).or(name.parse().ok()).ok_or(format!("no such {kind}: {name}"));
        (!name.is_empty()).then(found).transpose()
    };
    let (user, group) = text.split_once(':').unwrap_or((text, ""));
    Ok(FileOwner {
        user: id("user", user, |name| Some(User::from_name(name).ok()??.uid.as_raw()))?,
        group: id("group", group, |name| Some(Group::from_name(name).ok()??.gid.as_raw()))?,
    })
}

impl FileAccess {
    pub fn is_given(self) -> bool {
        self.mode.is_some() || self.owner.is_some()
    }

    pub fn matches(self, file: &Metadata) -> bool {
        let FileOwner { user, group } = self.owner.unwrap_or_default();
        [(self.mode, file.mode() & 0o7777), (user, file.uid()), (group, file.gid())]
            .into_iter()
            .all(|(wanted, actual)| wanted.is_none_or(|wanted| wanted == actual))
    }

    /// Sets a new file's owner and mode. What the options leave open is taken from the file that it replaces.
    pub fn apply(self, file: &File, replaced: Option<&Metadata>) -> io::Result<()> {
        if let Some(replaced) = replaced {
            // Only root may give a file away, and some file systems have no modes.
            let _ = fchown(file, Some(replaced.uid()), Some(replaced.gid()));
        }
        if let Some(FileOwner { user, group }) = self.owner {
            fchown(file, user, group)
                .map_err(|error| io::Error::other(format!("cannot set --owner: {error}")))?;
        }
        match (self.mode, replaced) {
            (Some(mode), _) => file.set_permissions(Permissions::from_mode(mode))?,
            (None, Some(replaced)) => {
                drop(file.set_permissions(Permissions::from_mode(replaced.mode() & 0o777)));
            }
            (None, None) => {}
        }
        Ok(())
    }

    /// Creates a directory and its missing parents. An existing one is never changed, because it may hold other files.
    pub fn create_directory(self, path: &Path) -> io::Result<()> {
        if let Some(parent) = path.parent().filter(|it| !it.as_os_str().is_empty() && !it.exists()) {
            self.create_directory(parent)?;
        }
        let is_new = match fs::DirBuilder::new().mode(0o700).create(path) {
            Err(_) if path.is_dir() => false,
            created => created.map(|()| true)?,
        };

        let directory = fs::metadata(path)?;
        let has_other_readers = self.mode.is_some_and(|mode| mode & 0o044 != 0)
            || self.owner.and_then(|it| it.user).is_some_and(|user| user != directory.uid());
        if has_other_readers && is_new {
            // Keep an inherited set-group-ID bit.
            fs::set_permissions(path, Permissions::from_mode(directory.mode() | 0o755))?;
        } else if has_other_readers && directory.mode() & 0o011 == 0 {
            report!(
                "coracle: warning: only its owner can enter this directory; change that with chmod path={}",
                path.display()
            );
        }
        Ok(())
    }
}
