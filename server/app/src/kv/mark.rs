//! Where a list of keys goes on, in few bytes: a client of etcd makes keys that are longer than any URL.

use coracle_store::{Family, HistoryError, Revision};
use xxhash_rust::xxh3::xxh3_64;

use crate::App;

/// A name of at most so many bytes is its own mark. Of a longer one it is so many, its length and its hash.
const WHOLE: usize = 1024;

/// The mark of the name of a key or folder.
#[must_use]
pub fn mark(name: &[u8]) -> Vec<u8> {
    if name.len() <= WHOLE {
        return name.to_vec();
    }
    [&name[..WHOLE], &(name.len() as u64).to_be_bytes(), &xxh3_64(name).to_be_bytes()].concat()
}

/// The name with this mark among those of a revision; `None` if there is none.
///
/// # Errors
/// The revision is compacted, or not there yet.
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
