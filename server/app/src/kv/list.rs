//! Keys in their order: in pages, by folders, or only counted.

use std::sync::Arc;

use coracle_store::access::Names;
use coracle_store::{Family, HistoryError, Key, Order, Range, Record, Revision, Selection, Store};

use crate::App;

/// Keys counted under one hold of the state's lock.
const COUNTED: usize = 2_000;
/// Keys looked at before folders are skipped, of which most of them may be in one.
const AT_ONCE: usize = 32;
/// A page ends once the names of its folders, which are copies, have this many bytes.
const FOLDER_BYTES: usize = 8 * 1024 * 1024;

/// Keys that are asked for, by their names.
#[derive(Debug, Clone)]
pub enum Keys {
    /// Those that begin with this.
    Prefix(Vec<u8>),
    /// Those from one name on, before another one.
    Range(Vec<u8>, Option<Vec<u8>>),
}

/// Which of them are listed, and how.
#[derive(Debug)]
pub struct List<'a> {
    pub keys: &'a Keys,
    pub order: Order,
    /// Keys that share all up to the next delimiter are one folder.
    pub delimiter: Option<&'a [u8]>,
    /// Go on behind this name of a key or folder.
    pub after: Option<&'a [u8]>,
    pub limit: usize,
    /// As it was at this revision.
    pub at: Option<Revision>,
}

/// What is listed of the keys.
#[derive(Debug)]
pub struct Listed {
    pub rows: Vec<Row>,
    /// There are more behind the last.
    pub more: bool,
    pub revision: Revision,
}

#[derive(Debug)]
pub enum Row {
    Key(Key, Arc<Record>),
    /// The beginning that keys share, with the delimiter.
    Folder(Box<[u8]>),
}

impl Row {
    #[must_use]
    pub fn name(&self) -> &[u8] {
        match self {
            Self::Key(key, _) => key.name(),
            Self::Folder(name) => name,
        }
    }
}

impl Keys {
    /// As rules see them.
    #[must_use]
    pub fn names(&self) -> Names {
        Names::Range(self.first(), self.end())
    }

    /// The name they begin at.
    #[must_use]
    pub fn start(&self) -> &[u8] {
        match self {
            Self::Prefix(start) | Self::Range(start, _) => start,
        }
    }

    /// The name behind the last; `None` at the end of all keys.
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

    /// What to watch for them.
    #[must_use]
    pub fn selection(&self) -> Selection {
        match self {
            Self::Prefix(prefix) => Selection::Prefix([&[Family::KV.0], prefix.as_slice()].concat()),
            Self::Range(start, end) => {
                let end = end.as_deref().map(name);
                Selection::Range(name(start), end.unwrap_or_else(|| Key::new(Family(Family::KV.0 + 1), &[])))
            }
        }
    }

    /// The first key there can be: the empty name is none, and one zero byte comes next.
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
    Key::new(Family::KV, name)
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

/// List keys and folders.
///
/// # Errors
/// The revision is compacted, or not there yet.
pub fn list(app: &App, list: &List<'_>) -> Result<Listed, HistoryError> {
    app.node.read(|store| list.page(store))
}

/// How many keys there are, counted a slice at a time, all of one revision.
///
/// # Errors
/// The revision is compacted, or not there yet.
pub async fn count(
    app: &App,
    keys: &Keys,
    mut at: Option<Revision>,
) -> Result<(u64, Revision), HistoryError> {
    let (mut start, end, mut count) = (name(keys.start()), keys.end(), 0);
    loop {
        let (found, last, revision) = app.node.read(|store| {
            let view = at.map_or_else(|| Ok(store.view()), |at| store.view_at(at))?;
            let (mut found, mut last) = (0, None);
            for (key, _) in view.span(&start, end.as_ref()).take(COUNTED) {
                (found, last) = (found + 1, Some(key));
            }
            Ok((found, last.cloned(), view.revision()))
        })?;
        count += found as u64;
        at = Some(revision);
        match last.filter(|_| found == COUNTED) {
            Some(last) => start = last.within(&[&[0]]),
            None => return Ok((count, revision)),
        }
        tokio::task::yield_now().await;
    }
}

impl List<'_> {
    fn page(&self, store: &Store) -> Result<Listed, HistoryError> {
        let revision = self.at.unwrap_or_else(|| store.revision());
        let (mut start, mut end) = (self.keys.start().to_vec(), self.keys.end_name());
        if let Some(last) = self.after {
            self.skip(last, &mut start, &mut end);
            // Anybody can make a cursor: it never leads out of the keys that were asked for, and allowed.
            start = start.max(self.keys.start().to_vec());
            end = end.into_iter().chain(self.keys.end_name()).min();
        }
        let (mut rows, mut folder_bytes) = (Vec::new(), 0);
        while end.as_ref().is_none_or(|end| *end > start) {
            // One more than there is room for says that there are more.
            let left = (self.limit - rows.len()).max(1);
            let range = Range {
                start: name(&start),
                end: end.as_deref().map(name),
                order: self.order,
                limit: if self.delimiter.is_some() { left.min(AT_ONCE) } else { left },
                at: self.at,
            };
            let page = store.range(&range)?;
            if (rows.len() == self.limit || folder_bytes > FOLDER_BYTES) && !page.items.is_empty() {
                return Ok(Listed { rows, more: true, revision });
            }
            let mut is_folder = false;
            for (key, record) in page.items {
                let folder = self.folder(key.name()).map(Box::<[u8]>::from);
                folder_bytes += folder.as_ref().map_or(0, |name| name.len());
                is_folder = folder.is_some();
                rows.push(folder.map_or_else(|| Row::Key(key, record), Row::Folder));
                if is_folder {
                    break;
                }
            }
            match rows.last() {
                Some(last) if is_folder || page.more => self.skip(last.name(), &mut start, &mut end),
                _ => break,
            }
        }
        Ok(Listed { rows, more: false, revision })
    }

    /// The part of a name up to and with the first delimiter after the prefix.
    fn folder<'n>(&self, name: &'n [u8]) -> Option<&'n [u8]> {
        let delimiter = self.delimiter?;
        let from = match self.keys {
            Keys::Prefix(prefix) => prefix.len(),
            Keys::Range(..) => 0,
        };
        let found = memchr::memmem::find(name.get(from..)?, delimiter)?;
        Some(&name[..from + found + delimiter.len()])
    }

    /// Go on behind a key, or behind all keys of a folder.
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
