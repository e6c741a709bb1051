//! Shortens key names for list cursors, because etcd clients can create keys that are too long for a URL.

use coracle_store::window::Miss;
use coracle_store::{HistoryError, Key, ResourceType, Revision, View};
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

/// Returns the verbatim part of a cursor form, if it stands for a longer name.
pub(crate) fn shortened_beginning(form: &[u8]) -> Option<&[u8]> {
    (form.len() > MAX_VERBATIM).then(|| &form[..MAX_VERBATIM])
}

/// Finds the name that has this cursor form at a revision. `None` if there is none.
///
/// # Errors
/// The revision cannot be read.
pub async fn resolve_cursor_name(
    app: &App,
    given: &[u8],
    at: Option<Revision>,
) -> Result<Option<Vec<u8>>, HistoryError> {
    let Some((beginning, rest)) = given.split_at_checked(MAX_VERBATIM).filter(|(_, rest)| !rest.is_empty())
    else {
        return Ok(Some(given.to_vec()));
    };

    let length = rest.first_chunk().and_then(|length| usize::try_from(u64::from_be_bytes(*length)).ok());
    let mut reader = app.node.pinned_reader(at);
    let mut start = Key::new(ResourceType::KV, beginning);
    let end = Key::after_prefix(start.as_bytes());

    loop {
        let read_fn = |view: View<'_>| {
            let mut last = None;
            let found = Miss::catch(|| {
                let keys = view.span(&start, end.as_ref()).map(|(key, _)| *last.insert(key));
                let mut names = keys.filter_map(|key| key.name().get(..length?));
                names.find(|name| cursor_name(name) == given).map(<[u8]>::to_vec)
            });
            found.map_err(|miss| last.unwrap_or_else(|| miss.abort()).extended(&[&[0]]))
        };
        match reader.read(read_fn).await? {
            Ok(found) => return Ok(found),
            Err(next) => start = next,
        }
    }
}
