//! The key of a member: drawn when its data directory is new, and known to the cluster by its public half.
//!
//! With it a member proves who it is when it speaks from another address, and when it asks again to be admitted. The secret
//! half never leaves the directory.

use std::io;
use std::path::Path;

use minicbor::bytes::ByteArray;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};

use crate::files;
use crate::opening::{create_private, put};
use crate::world;

/// Its name in the data directory: 32 secret bytes, readable to the owner alone.
pub const FILE: &str = "KEY";

/// The half that everybody may know.
pub type PublicKey = ByteArray<32>;
pub type Signature = ByteArray<64>;

/// The key in a data directory.
#[derive(Debug)]
pub struct Key(Ed25519KeyPair);

impl Key {
    /// Whether a node has ever been started on this directory.
    pub(crate) fn is_in(data: &Path) -> bool {
        files::current().open_as(&data.join(FILE), files::Open::Read).is_ok()
    }

    /// Read it, or draw one if there is none; a directory that is not there yet is made.
    ///
    /// # Errors
    /// As the file system says; if the file is no key.
    pub fn of(data: &Path) -> io::Result<Self> {
        let path = data.join(FILE);
        let secret = match files::read(&*files::current(), &path) {
            Ok(secret) => secret,
            Err(error) if error.kind() == io::ErrorKind::NotFound => draw(data)?.to_vec(),
            Err(error) => return Err(error),
        };
        let damaged = |_| io::Error::new(io::ErrorKind::InvalidData, format!("{} is no key", path.display()));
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

/// Whether the owner of this key has signed this text.
#[must_use]
pub fn signed(by: &PublicKey, text: &[u8], signature: &Signature) -> bool {
    UnparsedPublicKey::new(&ED25519, &by[..]).verify(text, &signature[..]).is_ok()
}

/// Files of a start that was cut short, before the directory had an identity, and those of a fresh volume: it is as good
/// as empty.
#[must_use]
pub fn is_trace(name: &std::ffi::OsStr) -> bool {
    // These close a new cluster, and so are there before it.
    let of_founders = ["ADMIN", "admin.token", "peer.secret"];
    let whole = name.to_str().map(|name| name.strip_suffix(".new").unwrap_or(name));
    ["LOCK", "IDENTITY.new", FILE, "KEY.new"].iter().any(|trace| name == *trace)
        || whole.is_some_and(|name| of_founders.contains(&name))
        || is_of_volume(name)
}

/// Whether a node makes what has this name in its directory.
#[must_use]
pub fn is_of_a_node(name: &std::ffi::OsStr) -> bool {
    (is_trace(name) && !is_of_volume(name)) || name.to_str().is_some_and(crate::opening::is_forgotten)
}

/// What file systems and tools put into a directory that people call empty.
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
        assert!(Key::of(here.path()).unwrap_err().to_string().contains("no key"));
    }
}
