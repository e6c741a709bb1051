//! A member's signing key. It is generated with the data directory, and the cluster knows the public key.
//!
//! A member uses the key to prove its identity when it announces a new address, and when it repeats a request to
//! join. The private key never leaves the data directory.

use std::io;
use std::path::Path;

use minicbor::bytes::ByteArray;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};

use crate::runtime::{self, files};
use crate::storage::data_dir::{REMOVED, create_private, is_node_file, write_atomically};
use crate::types::PublicKey;

/// The name of the key file in the data directory. It holds 32 secret bytes, and only the owner can read it.
pub const FILE: &str = "KEY";

pub type Signature = ByteArray<64>;

/// The Ed25519 key pair of a data directory.
#[derive(Debug)]
pub struct MemberKey(Ed25519KeyPair);

impl MemberKey {
    /// Returns whether the directory has a key, which means that a node has been started on it before.
    pub(crate) fn exists_in(data: &Path) -> bool {
        files::current().open_as(&data.join(FILE), files::OpenMode::Read).is_ok()
    }

    /// Reads the key, or generates one if there is none. Creates the directory if it does not exist.
    ///
    /// # Errors
    /// If the file cannot be read or written, or does not contain a valid key.
    pub fn read_or_generate(data: &Path) -> io::Result<Self> {
        let path = data.join(FILE);
        let secret = match files::read(&*files::current(), &path) {
            Ok(secret) => secret,
            Err(error) if error.kind() == io::ErrorKind::NotFound => generate(data)?.to_vec(),
            Err(error) => return Err(error),
        };
        let damaged = |_| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!("{} does not contain a valid key", path.display()),
            )
        };
        Ed25519KeyPair::from_seed_unchecked(&secret).map(Self).map_err(damaged)
    }

    #[must_use]
    pub fn public(&self) -> PublicKey {
        let mut bytes = [0; 32];
        bytes.copy_from_slice(self.0.public_key().as_ref());
        bytes.into()
    }

    #[must_use]
    pub fn sign(&self, text: &[u8]) -> Signature {
        let mut bytes = [0; 64];
        bytes.copy_from_slice(self.0.sign(text).as_ref());
        bytes.into()
    }
}

fn generate(data: &Path) -> io::Result<[u8; 32]> {
    create_private(data)?;
    let secret: [u8; 32] = runtime::random();
    write_atomically(data, FILE, &secret)?;
    Ok(secret)
}

/// Returns whether `signature` is a valid signature of `text` by this key.
#[must_use]
pub fn verify_signature(by: &PublicKey, text: &[u8], signature: &Signature) -> bool {
    UnparsedPublicKey::new(&ED25519, &by[..]).verify(text, &signature[..]).is_ok()
}

/// The file in which a node keeps the public keys of its JWT issuer.
pub const JWT_KEYS: &str = "jwt-keys.json";

/// Returns whether a directory still counts as empty if it has this entry. That is true of the files of a start that
/// was interrupted before the identity was written, of a removed member's old files, and of those of a fresh volume.
#[must_use]
pub fn is_ignorable_file(name: &std::ffi::OsStr) -> bool {
    // These enable authentication for a new cluster, so they exist before it is bootstrapped.
    let bootstrap_files = ["ADMIN", "admin.token", "peer.secret"];
    let whole = name.to_str().map(|name| name.strip_suffix(".new").unwrap_or(name));
    ["LOCK", "IDENTITY.new", FILE, "KEY.new", REMOVED].iter().any(|trace| name == *trace)
        || whole.is_some_and(|name| bootstrap_files.contains(&name) || name == JWT_KEYS)
        || is_volume_metadata(name)
}

/// Returns whether this entry keeps a directory without an identity from becoming a new node's. What is left of an
/// earlier node or of a restore always does.
#[must_use]
pub fn prevents_first_start(name: &std::ffi::OsStr, allows_foreign_files: bool) -> bool {
    let is_own = is_created_by_node(name) || name == super::data_dir::RESTORING;
    !is_ignorable_file(name) && (is_own || !allows_foreign_files)
}

/// Returns whether a node creates an entry with this name in its data directory.
#[must_use]
pub fn is_created_by_node(name: &std::ffi::OsStr) -> bool {
    (is_ignorable_file(name) && !is_volume_metadata(name)) || name.to_str().is_some_and(is_node_file)
}

/// Returns whether file systems or tools create this entry in an otherwise empty directory.
pub(crate) fn is_volume_metadata(name: &std::ffi::OsStr) -> bool {
    let of_file_systems =
        ["lost+found", ".snapshot", ".snapshots", ".zfs", ".fseventsd", ".Spotlight-V100", ".Trashes"];
    of_file_systems.iter().chain(&[".DS_Store", ".gitkeep", ".gitignore", ".keep"]).any(|it| name == *it)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_persists_and_verifies_only_its_own_signatures() {
        let here = tempfile::tempdir().unwrap();
        let there = tempfile::tempdir().unwrap();
        let signature = MemberKey::read_or_generate(here.path()).unwrap().sign(b"n1 is at h:1");
        let key = MemberKey::read_or_generate(here.path()).unwrap();
        let other = MemberKey::read_or_generate(there.path()).unwrap();
        assert!(verify_signature(&key.public(), b"n1 is at h:1", &signature));
        assert!(!verify_signature(&key.public(), b"n1 is at h:2", &signature));
        assert!(!verify_signature(&other.public(), b"n1 is at h:1", &signature));
        std::fs::write(here.path().join(FILE), "short").unwrap();
        assert!(MemberKey::read_or_generate(here.path()).unwrap_err().to_string().contains("valid key"));
    }
}
