//! Shortens key names for list cursors, because etcd clients can create keys that are too long for a URL.

use coracle_store::{Family, HistoryError, Revision};
use xxhash_rust::xxh3::xxh3_64;

use crate::App;

/// A name of up to this many bytes is used as it is. A longer one is cut to this length, and followed by its length and
/// hash.
const WHOLE: usize = 1024;

/// The cursor form of a key or folder name.
#[must_use]
pub fn mark(name: &[u8]) -> Vec<u8> {
    if name.len() <= WHOLE {
        return name.to_vec();
    }
    [&name[..WHOLE], &(name.len() as u64).to_be_bytes(), &xxh3_64(name).to_be_bytes()].concat()
}

/// Finds the name that has this cursor form at a revision. `None` if there is none.
///
/// # Errors
/// The revision is compacted or in the future.
pub fn marked(app: &App, given: &[u8], at: Option<Revision>) -> Result<Option<Vec<u8>>, HistoryError> {
    let Some((beginning, rest)) = given.split_at_checked(WHOLE).filter(|(_, rest)| !rest.is_empty()) else {
        return Ok(Some(given.to_vec()));
    };
    let length = rest.first_chunk().and_then(|length| usize::try_from(u64::from_be_bytes(*length)).ok());
    app.node.read(|store| {
        let view = at.map_or_else(|| Ok(store.view()), |at| store.view_at(at))?;
        let mut names = view.scan(Family::KV, beginning).filter_map(|(key, _)| key.name().get(..length?));
        Ok(names.find(|name| mark(name) == given).map(<[u8]>::to_vec))
    })
}
