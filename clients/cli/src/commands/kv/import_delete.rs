//! Selects the keys that `kv import --delete` removes: those that an import could have written, and whose files are gone.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use coracle_client::api::ListedEntry;

use crate::commands::kv::exclude::ImportFilter;
use crate::commands::kv::file_tree::{ScannedTree, export_target};

pub fn stale_keys(
    stored: &[ListedEntry],
    prefix: &[u8],
    root: &Path,
    tree: &ScannedTree,
    filter: &ImportFilter,
) -> Vec<Vec<u8>> {
    let skipped: HashSet<_> = tree.skipped.iter().map(|(path, _)| path.as_path()).collect();
    let is_stale = |key: &&[u8]| {
        let name = &key[prefix.len()..];
        let path = Path::new(OsStr::from_bytes(name));
        tree.entries.binary_search_by(|file| file.key[..].cmp(key)).is_err()
            && export_target(name).is_ok()
            && !path.iter().any(|part| part.as_bytes().starts_with(b".."))
            && filter.skip_reason(root, path).is_none()
            && !root.join(path).ancestors().any(|path| skipped.contains(path))
    };

    // A key with a session stands for a live client.
    let permanent = stored.iter().filter(|entry| entry.session.is_none());
    permanent.map(|entry| entry.key.as_bytes()).filter(is_stale).map(<[u8]>::to_vec).collect()
}
