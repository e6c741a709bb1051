//! Selects ranges of keys, and counts them.

use coracle_store::auth::NameSet;
use coracle_store::window::Miss;
use coracle_store::{HistoryError, Key, ResourceType, Revision, Selection, View};

use crate::App;

/// The number of keys counted per acquisition of the state lock.
const COUNT_BATCH: usize = 2_000;

/// The keys that a request selects.
#[derive(Debug, Clone)]
pub enum KeySelector {
    /// All keys with this prefix.
    Prefix(Vec<u8>),
    /// All keys from the first name up to, but excluding, the second.
    Range(Vec<u8>, Option<Vec<u8>>),
}

impl KeySelector {
    /// The names that permissions are checked against.
    #[must_use]
    pub fn names(&self) -> NameSet {
        NameSet::Range(self.first(), self.end())
    }

    /// The first name of the range.
    #[must_use]
    pub fn start(&self) -> &[u8] {
        match self {
            Self::Prefix(start) | Self::Range(start, _) => start,
        }
    }

    /// The exclusive end of the range. `None` if it extends to the last key.
    #[must_use]
    pub fn end_name(&self) -> Option<Vec<u8>> {
        match self {
            Self::Prefix(prefix) => successor(prefix),
            Self::Range(_, end) => end.clone(),
        }
    }

    #[must_use]
    pub fn are_all(&self) -> bool {
        self.start().is_empty() && self.end_name().is_none()
    }

    /// The selection for watching these keys.
    #[must_use]
    pub fn selection(&self) -> Selection {
        match self {
            Self::Prefix(prefix) => Selection::Prefix([&[ResourceType::KV.0], prefix.as_slice()].concat()),
            Self::Range(start, end) => {
                let end = end.as_deref().map(name);
                Selection::Range {
                    start: name(start),
                    end: end.unwrap_or_else(|| Key::new(ResourceType(ResourceType::KV.0 + 1), &[])),
                }
            }
        }
    }

    /// The first possible key. The empty name is not a key, so the smallest is a single zero byte.
    pub(super) fn first(&self) -> Key {
        match self.start() {
            [] => name(&[0]),
            start => name(start),
        }
    }

    pub(super) fn end(&self) -> Option<Key> {
        self.end_name().as_deref().map(name)
    }
}

fn name(name: &[u8]) -> Key {
    Key::new(ResourceType::KV, name)
}

/// The first name after all names with this prefix; `None` if there is none.
#[must_use]
pub fn successor(prefix: &[u8]) -> Option<Vec<u8>> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return Some(end);
        }
    }
    None
}

/// Counts keys in batches, all at one revision.
///
/// # Errors
/// The revision cannot be read.
pub async fn count(
    app: &App,
    keys: &KeySelector,
    at: Option<Revision>,
) -> Result<(u64, Revision), HistoryError> {
    let mut start = name(keys.start());
    let end = keys.end();
    let mut count = 0;
    let mut reader = app.node.pinned_reader(at);
    loop {
        let read_fn = |view: View<'_>| (count_batch(view, &start, end.as_ref()), view.revision());
        let ((found, next), revision) = reader.read(read_fn).await?;
        count += found as u64;
        let Some(next) = next else { return Ok((count, revision)) };
        start = next;
        tokio::task::yield_now().await;
    }
}

/// Counts one batch of keys. Also returns where the next batch starts, if there is one.
fn count_batch(view: View<'_>, start: &Key, end: Option<&Key>) -> (usize, Option<Key>) {
    let mut found = 0;
    let mut last = None;
    let read = Miss::catch(|| {
        for (key, _) in view.span(start, end).take(COUNT_BATCH) {
            found += 1;
            last = Some(key);
        }
    });
    match read {
        Ok(()) if found < COUNT_BATCH => (found, None),
        Err(miss) if found == 0 => miss.abort(),
        _ => (found, last.map(|last| last.extended(&[&[0]]))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_end_is_the_first_key_after_the_prefix() {
        assert_eq!(successor(b"app/"), Some(b"app0".to_vec()));
        assert_eq!(successor(b"a\xff\xff"), Some(b"b".to_vec()));
        assert_eq!(successor(b"\xff"), None);
        assert_eq!(successor(b""), None);
    }
}
