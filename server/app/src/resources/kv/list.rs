//! Lists keys in order, in pages and optionally grouped into folders, and counts them.

use std::sync::Arc;

use coracle_store::auth::NameSet;
use coracle_store::{HistoryError, Key, Order, RangeRead, Record, ResourceType, Revision, Selection, Store};

use crate::App;

/// The number of keys counted per acquisition of the state lock.
const COUNT_BATCH: usize = 2_000;
/// The number of keys read at once with a delimiter. It is small because most of them may be in one folder, which is
/// skipped.
const FOLDER_BATCH: usize = 32;
/// A page ends once the names of its folders, which are copies, have this many bytes.
const FOLDER_BYTES: usize = 8 * 1024 * 1024;

/// The keys that a request selects.
#[derive(Debug, Clone)]
pub enum KeySelector {
    /// All keys with this prefix.
    Prefix(Vec<u8>),
    /// All keys from the first name up to, but excluding, the second.
    Range(Vec<u8>, Option<Vec<u8>>),
}

/// The parameters of one page of a key listing.
#[derive(Debug)]
pub struct KeyListQuery<'a> {
    pub keys: &'a KeySelector,
    pub order: Order,
    /// Keys that are equal up to the next delimiter are listed as one folder.
    pub delimiter: Option<&'a [u8]>,
    /// Continue after this key or folder name.
    pub after: Option<&'a [u8]>,
    pub limit: usize,
    /// Read as of this revision.
    pub at: Option<Revision>,
}

/// One page of a key listing.
#[derive(Debug)]
pub struct KeyListPage {
    pub rows: Vec<KeyListRow>,
    /// There are more rows after the last one.
    pub more: bool,
    pub revision: Revision,
}

#[derive(Debug)]
pub enum KeyListRow {
    Key(Key, Arc<Record>),
    /// The prefix that the folder's keys share, including the delimiter.
    Folder(Box<[u8]>),
}

impl KeyListRow {
    #[must_use]
    pub fn name(&self) -> &[u8] {
        match self {
            Self::Key(key, _) => key.name(),
            Self::Folder(name) => name,
        }
    }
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
                Selection::Range(
                    name(start),
                    end.unwrap_or_else(|| Key::new(ResourceType(ResourceType::KV.0 + 1), &[])),
                )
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

/// Lists one page of keys and folders.
///
/// # Errors
/// The revision is compacted or in the future.
pub fn list(app: &App, list: &KeyListQuery<'_>) -> Result<KeyListPage, HistoryError> {
    app.node.read(|store| list.page(store))
}

/// Counts keys in batches, all at one revision.
///
/// # Errors
/// The revision is compacted or in the future.
pub async fn count(
    app: &App,
    keys: &KeySelector,
    mut at: Option<Revision>,
) -> Result<(u64, Revision), HistoryError> {
    let (mut start, end, mut count) = (name(keys.start()), keys.end(), 0);
    loop {
        let (found, last, revision) = app.node.read(|store| {
            let view = at.map_or_else(|| Ok(store.view()), |at| store.view_at(at))?;
            let (mut found, mut last) = (0, None);
            for (key, _) in view.span(&start, end.as_ref()).take(COUNT_BATCH) {
                (found, last) = (found + 1, Some(key));
            }
            Ok((found, last.cloned(), view.revision()))
        })?;
        count += found as u64;
        at = Some(revision);
        match last.filter(|_| found == COUNT_BATCH) {
            Some(last) => start = last.extended(&[&[0]]),
            None => return Ok((count, revision)),
        }
        tokio::task::yield_now().await;
    }
}

impl KeyListQuery<'_> {
    fn page(&self, store: &Store) -> Result<KeyListPage, HistoryError> {
        let revision = self.at.unwrap_or_else(|| store.revision());
        let (mut start, mut end) = (self.keys.start().to_vec(), self.keys.end_name());
        if let Some(last) = self.after {
            self.skip(last, &mut start, &mut end);
            // A client can forge a cursor, so clamp it to the range that was requested and authorized.
            start = start.max(self.keys.start().to_vec());
            end = end.into_iter().chain(self.keys.end_name()).min();
        }
        let (mut rows, mut folder_bytes) = (Vec::new(), 0);
        while end.as_ref().is_none_or(|end| *end > start) {
            // When the page is full, read one more key to find out whether there are more.
            let left = (self.limit - rows.len()).max(1);
            let range = RangeRead {
                start: name(&start),
                end: end.as_deref().map(name),
                order: self.order,
                limit: if self.delimiter.is_some() { left.min(FOLDER_BATCH) } else { left },
                at: self.at,
            };
            let page = store.range(&range)?;
            if (rows.len() == self.limit || folder_bytes > FOLDER_BYTES) && !page.items.is_empty() {
                return Ok(KeyListPage { rows, more: true, revision });
            }
            let mut is_folder = false;
            for (key, record) in page.items {
                let folder = self.folder(key.name()).map(Box::<[u8]>::from);
                folder_bytes += folder.as_ref().map_or(0, |name| name.len());
                is_folder = folder.is_some();
                rows.push(folder.map_or_else(|| KeyListRow::Key(key, record), KeyListRow::Folder));
                if is_folder {
                    break;
                }
            }
            match rows.last() {
                Some(last) if is_folder || page.more => self.skip(last.name(), &mut start, &mut end),
                _ => break,
            }
        }
        Ok(KeyListPage { rows, more: false, revision })
    }

    /// The part of a name up to and including the first delimiter after the prefix.
    fn folder<'n>(&self, name: &'n [u8]) -> Option<&'n [u8]> {
        let delimiter = self.delimiter?;
        let from = match self.keys {
            KeySelector::Prefix(prefix) => prefix.len(),
            KeySelector::Range(..) => 0,
        };
        let found = memchr::memmem::find(name.get(from..)?, delimiter)?;
        Some(&name[..from + found + delimiter.len()])
    }

    /// Narrows the range to continue after a key, or after all keys of a folder.
    fn skip(&self, last: &[u8], start: &mut Vec<u8>, end: &mut Option<Vec<u8>>) {
        let is_folder = self.folder(last).is_some_and(|folder| folder.len() == last.len());
        match self.order {
            Order::Descending => *end = Some(last.to_vec()),
            Order::Ascending if is_folder => match successor(last) {
                Some(next) => *start = next,
                None => *end = Some(Vec::new()),
            },
            Order::Ascending => *start = [last, b"\0"].concat(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_prefix() {
        assert_eq!(successor(b"app/"), Some(b"app0".to_vec()));
        assert_eq!(successor(b"a\xff\xff"), Some(b"b".to_vec()));
        assert_eq!(successor(b"\xff"), None);
        assert_eq!(successor(b""), None);
    }
}
