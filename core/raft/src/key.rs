//! A member's signing key. It is generated with the data directory, and the cluster knows the public key.
//!
//! A member uses the key to prove its identity when it announces a new address, and when it repeats a request to
//! join. The private key never leaves the data directory.

use std::io;
use std::path::Path;

use minicbor::bytes::ByteArray;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};

use crate::files;
use crate::opening::{create_private, put};
use crate::world;

/// The name of the key file in the data directory. It holds 32 secret bytes, and only the owner can read it.
pub const FILE: &str = "KEY";

/// An Ed25519 public key.
pub type PublicKey = ByteArray<32>;
pub type Signature = ByteArray<64>;

/// The Ed25519 key pair of a data directory.
#[derive(Debug)]
pub struct Key(Ed25519KeyPair);

impl Key {
    /// Returns whether the directory has a key, which means that a node has been started on it before.
    pub(crate) fn is_in(data: &Path) -> bool {
        files::current().open_as(&data.join(FILE), files::Open::Read).is_ok()
    }

    /// Reads the key, or generates one if there is none. Creates the directory if it does not exist.
    ///
    /// # Errors
    /// If the file cannot be read or written, or does not contain a valid key.
    pub fn of(data: &Path) -> io::Result<Self> {
        let path = data.join(FILE);
        let secret = match files::read(&*files::current(), &path) {
            Ok(secret) => secret,
            Err(error) if error.kind() == io::ErrorKind::NotFound => draw(data)?.to_vec(),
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

fn draw(data: &Path) -> io::Result<[u8; 32]> {
    create_private(data)?;
    let secret: [u8; 32] = world::random();
    put(data, FILE, &secret)?;
    Ok(secret)
}

/// Returns whether `signature` is a valid signature of `text` by this key.
#[must_use]
pub fn signed(by: &PublicKey, text: &[u8], signature: &Signature) -> bool {
    UnparsedPublicKey::new(&ED25519, &by[..]).verify(text, &signature[..]).is_ok()
}

/// Returns whether a directory still counts as empty if it has this entry. That is true of the files of a start that
/// was interrupted before the identity was written, and of the files of a fresh volume.
#[must_use]
pub fn is_trace(name: &std::ffi::OsStr) -> bool {
    // These enable authentication for a new cluster, so they exist before it is bootstrapped.
    let of_founders = ["ADMIN", "admin.token", "peer.secret"];
    let whole = name.to_str().map(|name| name.strip_suffix(".new").unwrap_or(name));
    ["LOCK", "IDENTITY.new", FILE, "KEY.new"].iter().any(|trace| name == *trace)
        || whole.is_some_and(|name| of_founders.contains(&name))
        || is_of_volume(name)
}

/// Returns whether a node creates an entry with this name in its data directory.
#[must_use]
pub fn is_of_a_node(name: &std::ffi::OsStr) -> bool {
    (is_trace(name) && !is_of_volume(name)) || name.to_str().is_some_and(crate::opening::is_forgotten)
}

/// Returns whether file systems or tools create this entry in an otherwise empty directory.
pub(crate) fn is_of_volume(name: &std::ffi::OsStr) -> bool {
    let of_file_systems =
        ["lost+found", ".snapshot", ".snapshots", ".zfs", ".fseventsd", ".Spotlight-V100", ".Trashes"];
    of_file_systems.iter().chain(&[".DS_Store", ".gitkeep", ".gitignore", ".keep"]).any(|it| name == *it)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_keeps_its_key_and_only_that_key_signs() {
        let (here, there) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let signature = Key::of(here.path()).unwrap().sign(b"n1 is at h:1");
        let (key, other) = (Key::of(here.path()).unwrap(), Key::of(there.path()).unwrap());
        assert!(signed(&key.public(), b"n1 is at h:1", &signature));
        assert!(!signed(&key.public(), b"n1 is at h:2", &signature));
        assert!(!signed(&other.public(), b"n1 is at h:1", &signature));
        std::fs::write(here.path().join(FILE), "short").unwrap();
        assert!(Key::of(here.path()).unwrap_err().to_string().contains("valid key"));
    }
}
