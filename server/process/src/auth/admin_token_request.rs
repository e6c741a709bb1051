//! The file in a data directory that tells the node to install an admin token. It holds only the token's hash.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

use coracle_api::auth::Secret;
use coracle_app::auth::admin;
use coracle_raft::storage::identity::NodeIdentity;
use rustix::process::geteuid;
use serde::{Deserialize, Serialize};

pub const FILE: &str = "ADMIN";

/// Lets the node read a file that another user creates. The node itself passes `None`: the systemd unit's system call
/// filter would kill it for calling `fchown`.
type GrantAccess<'a> = Option<&'a dyn Fn(&File) -> io::Result<()>>;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AdminTokenRequest {
    /// The request applies only to an unused cluster. Until the node knows whether that is so, it admits no client.
    pub is_bootstrap: bool,
    /// The token's hash. `None` on an initial member that leaves the token to another member.
    pub digest: Option<[u8; 32]>,
    /// This node generated the token.
    pub is_drawn: bool,
}

impl AdminTokenRequest {
    pub fn read(data: &Path) -> io::Result<Option<Self>> {
        let path = data.join(FILE);
        let found = match path.symlink_metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            found => found?,
        };
        // The directory may be writable by other users.
        if !found.is_file() || ![0, geteuid().as_raw()].contains(&found.uid()) {
            return Err(io::Error::other("it is not a regular file owned by the node's user or by root"));
        }
        Ok(Some(serde_json::from_slice(&fs::read(path)?)?))
    }

    pub fn write(&self, data: &Path, access: GrantAccess<'_>) -> io::Result<()> {
        write_private(&data.join(FILE), &serde_json::to_string(self)?, access)
    }

    /// Deletes the file, unless another request has replaced this one.
    pub fn remove(&self, data: &Path) -> io::Result<()> {
        if Self::read(data)?.as_ref() == Some(self) {
            fs::remove_file(data.join(FILE))?;
            File::open(data)?.sync_all()?;
        }
        Ok(())
    }
}

/// Atomically writes one line to a file of mode 0600. The temporary name is fixed, so a crash leaves no permanent
/// litter.
pub fn write_private(path: &Path, line: &str, access: GrantAccess<'_>) -> io::Result<()> {
    let temp = path.with_added_extension("new");
    drop(fs::remove_file(&temp));
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temp)?;
    access.map_or(Ok(()), |grant| grant(&file))?;
    writeln!(file, "{line}")?;
    file.sync_all()?;
    fs::rename(&temp, path)?;
    File::open(path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new(".")))?.sync_all()
}

/// Tells the node that owns this data directory to make `token` the admin token, now or at its next start. Root may do
/// this for any user's node.
///
/// # Errors
/// The directory is not a node's data directory, or this user may not write to it.
pub fn request_admin_token(data: &Path, token: &Secret) -> Result<(), String> {
    let failed = |error: io::Error| {
        format!("{error}: run this as the node's user, or as root data={}", data.display())
    };
    let identity = match data.join("IDENTITY").metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(format!("this is not the data directory of a node data={}", data.display()));
        }
        found => found.map_err(failed)?,
    };

    // A node makes its own files private. So this one uses another user's files through their group, as on a
    // Kubernetes volume after a change of the user ID, and its user is unknown.
    let is_shared = identity.mode() & 0o020 != 0;
    if !is_shared && !geteuid().is_root() && geteuid().as_raw() != identity.uid() {
        return Err(failed(io::ErrorKind::PermissionDenied.into()));
    }
    NodeIdentity::read(data)?;

    let request =
        AdminTokenRequest { is_bootstrap: false, digest: Some(*admin::digest(token)), is_drawn: false };
    let access = |file: &File| match (is_shared, geteuid().is_root()) {
        (true, true) => file.set_permissions(fs::Permissions::from_mode(0o644)),
        (false, true) => std::os::unix::fs::fchown(file, Some(identity.uid()), None),
        (_, false) => Ok(()),
    };
    request.write(data, Some(&access)).map_err(failed)
}

/// Whether the data directory has a request that its node has not applied yet.
#[must_use]
pub fn is_admin_token_pending(data: &Path) -> bool {
    data.join(FILE).exists()
}
