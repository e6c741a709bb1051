//! Shortens key names for list cursors, because etcd clients can create keys that are too long for a URL.

use coracle_store::{HistoryError, ResourceType, Revision};
use xxhash_rust::xxh3::xxh3_64;

use crate::App;

/// A name of up to this many bytes is used as it is. A longer one is cut to this length, and followed by its length and
/// hash.
const MAX_VERBATIM: usize = 1024;

/// The cursor form of a key or folder name.
#[must_use]
pub fn cursor_name(name: &[u8]) -> Vec<u8> {
    if name.len() <= MAX_VERBATIM {
        return name.to_vec();
    }
    [&name[..MAX_VERBATIM], &(name.len() as u64).to_be_bytes(), &xxh3_64(name).to_be_bytes()].concat()
}

/// Finds the name that has this cursor form at a revision. `None` if there is none.
///
/// # Errors
/// The revision is compacted or in the future.
pub fn resolve_cursor_name(
    app: &App,
    given: &[u8],
    at: Option<Revision>,
) -> Result<Option<Vec<u8>>, HistoryError> {
    let Some((beginning, rest)) = given.split_at_checked(MAX_VERBATIM).filter(|(_, rest)| !rest.is_empty())
    else {
        return Ok(Some(given.to_vec()));
    };
    let length = rest.first_chunk().and_then(|length| usize::try_from(u64::from_be_bytes(*length)).ok());
    app.node.read(|store| {
        let view = at.map_or_else(|| Ok(store.view()), |at| store.view_at(at))?;
        let mut names =
            view.scan(ResourceType::KV, beginning).filter_map(|(key, _)| key.name().get(..length?));
        Ok(names.find(|name| cursor_name(name) == given).map(<[u8]>::to_vec))
    })
}
