//! The file in a data directory that asks the node for an administrator. It holds the hash of a token, never the token.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use coracle_api::auth::Secret;
use coracle_app::access::admin;
use coracle_raft::identity::Identity;
use rustix::process::geteuid;
use serde::{Deserialize, Serialize};

pub const FILE: &str = "ADMIN";

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Request {
    /// Only for a cluster that nobody has used. Until that is decided, the node lets nobody in.
    pub is_founding: bool,
    /// None at a founder that leaves it to another.
    pub digest: Option<[u8; 32]>,
    /// The token was drawn by this node.
    pub is_drawn: bool,
}

impl Request {
    pub fn read(data: &Path) -> io::Result<Option<Self>> {
        let path = data.join(FILE);
        let found = match path.symlink_metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            found => found?,
        };
        // A directory may be open to others.
        if !found.is_file() || ![0, geteuid().as_raw()].contains(&found.uid()) {
            return Err(io::Error::other("it is not a file of the node's user, or of root"));
        }
        Ok(Some(serde_json::from_slice(&fs::read(path)?)?))
    }

    pub fn write(&self, data: &Path, owner: Option<u32>) -> io::Result<()> {
        write_private(&data.join(FILE), &serde_json::to_string(self)?, owner)
    }

    /// Unless another has taken its place.
    pub fn remove(&self, data: &Path) -> io::Result<()> {
        if Self::read(data)?.as_ref() == Some(self) {
            fs::remove_file(data.join(FILE))?;
            File::open(data)?.sync_all()?;
        }
        Ok(())
    }
}

/// A line, whole or not at all, for its owner alone. The draft has one name, so that a crash leaves nothing for good.
pub fn write_private(path: &Path, line: &str, owner: Option<u32>) -> io::Result<()> {
    let draft = path.with_added_extension("new");
    drop(fs::remove_file(&draft));
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&draft)?;
    // The unit of systemd ends a node that makes this call at all.
    if owner.is_some() {
        std::os::unix::fs::fchown(&file, owner, None)?;
    }
    writeln!(file, "{line}")?;
    file.sync_all()?;
    fs::rename(&draft, path)?;
    File::open(path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new(".")))?.sync_all()
}

/// Ask the node of this directory to make `token` that of the administrator, now or at its next start. Root may ask for
/// any user's node.
///
/// # Errors
/// It is no node's directory, or not ours to write.
pub fn rescue(data: &Path, token: &Secret) -> Result<(), String> {
    let failed = |error: io::Error| {
        format!("{error}: run this as the node's user, or as root data={}", data.display())
    };
    let owner = match data.join("IDENTITY").metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(format!("this is not the data directory of a node data={}", data.display()));
        }
        found => found.map_err(failed)?.uid(),
    };
    if !geteuid().is_root() && geteuid().as_raw() != owner {
        return Err(failed(io::ErrorKind::PermissionDenied.into()));
    }
    Identity::read(data)?;
    let request = Request { is_founding: false, digest: Some(*admin::digest(token)), is_drawn: false };
    request.write(data, Some(owner)).map_err(failed)
}

/// Whether the node of this directory has yet to do what it was asked.
#[must_use]
pub fn is_asked(data: &Path) -> bool {
    data.join(FILE).exists()
}
