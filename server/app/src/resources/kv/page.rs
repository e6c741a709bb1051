//! Reads one page of a key listing: filters the keys, and then groups them into folders.
//!
//! A filtered or grouped page is read in slices at one revision, so that it does not hold up writes. A folder costs at
//! most a few steps and one seek, however many keys it has.

use std::sync::Arc;

use coracle_store::window::Miss;
use coracle_store::{HistoryError, Key, Order, Record, ResourceType, Revision, View};
use tokio::time::Instant;

use super::list::{KeySelector, successor};
use crate::App;
use crate::request::scan::{MAX_SCANNED, MAX_SLICES, SLICE_TIME};
use crate::request::text_filter::TextFilter;

/// The number of a folder's keys that are stepped over before the listing seeks to the folder's end. At a past
/// revision, a seek costs far more than a step.
const FOLDER_STEPS: usize = 32;
/// A page ends once the names of its folders, which are copies, have this many bytes.
const FOLDER_BYTES: usize = 8 * 1024 * 1024;
/// A page also ends once it holds this many bytes of values from the archive, which the state does not share.
const ARCHIVED_BYTES: usize = 16 * 1024 * 1024;

/// The parameters of one page of a key listing.
#[derive(Debug)]
pub struct KeyListQuery<'a> {
    pub keys: &'a KeySelector,
    pub order: Order,
    /// Keys that are equal up to the next delimiter are listed as one folder.
    pub delimiter: Option<&'a [u8]>,
    /// Lists only the keys with this text, and the folders that have such a key. At most [`MAX_SCANNED`] are examined.
    pub contains: Option<&'a TextFilter>,
    /// Continue after this key or folder name.
    pub after: Option<&'a [u8]>,
    pub limit: usize,
    /// Read as of this revision.
    pub at: Option<Revision>,
}

/// One page of a key listing.
#[derive(Debug, Default)]
pub struct KeyListPage {
    pub rows: Vec<KeyListRow>,
    /// There are more keys after [`Self::last_examined`].
    pub more: bool,
    /// The number of keys that were examined. A folder's keys after its first match are not.
    pub scanned: u64,
    /// The last key that was examined, if it did not match.
    rejected: Option<Key>,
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

impl KeyListPage {
    /// The key or folder name after which the next page starts.
    #[must_use]
    pub fn last_examined(&self) -> Option<&[u8]> {
        self.rejected.as_ref().map(Key::name).or_else(|| self.rows.last().map(KeyListRow::name))
    }
}

/// Lists one page of keys and folders.
///
/// # Errors
/// The revision cannot be read.
pub async fn list(app: &App, query: &KeyListQuery<'_>) -> Result<KeyListPage, HistoryError> {
    let page = KeyListPage::default();
    let mut reader = PageReader { query, page, folder_bytes: 0, archived_bytes: 0, slices: 0 };
    // A listing of folders skips most keys.
    let rows = if query.delimiter.is_none() { query.limit.saturating_add(1) } else { 0 };
    let mut state = app.node.pinned_reader(query.at).expecting(rows);
    while !state.read(|view| reader.read_slice(view)).await? {
        tokio::task::yield_now().await;
    }
    Ok(reader.page)
}

struct PageReader<'a> {
    query: &'a KeyListQuery<'a>,
    page: KeyListPage,
    folder_bytes: usize,
    /// The size of the page's values that were read from the archive.
    archived_bytes: usize,
    slices: usize,
}

impl PageReader<'_> {
    /// Reads keys for a short time, or until the loaded rows end. Returns whether the page is complete.
    fn read_slice(&mut self, view: View<'_>) -> bool {
        self.page.revision = view.revision();
        let scanned_before = self.page.scanned;
        let is_complete = match Miss::catch(|| self.seek_and_walk(view)) {
            Ok(is_complete) => is_complete,
            Err(miss) if self.page.scanned == scanned_before => miss.abort(),
            Err(_) => false,
        };
        self.slices += 1;
        is_complete
    }

    /// The start and end of the keys that have not been examined. `None` if there are none.
    fn remaining(&self) -> Option<(Key, Option<Key>)> {
        match (&self.page.rejected, self.query.order) {
            // A slice can end at a rejected key that has the name of a folder, whose other keys may still match.
            (Some(rejected), Order::Ascending) => Some((rejected.extended(&[&[0]]), self.query.keys.end())),
            _ => self.query.range_after(self.page.last_examined().or(self.query.after)),
        }
    }

    fn seek_and_walk(&mut self, view: View<'_>) -> bool {
        let begun = Instant::now();
        while let Some((start, end)) = self.remaining() {
            let keys = view.span(&start, end.as_ref());
            let is_complete = match self.query.order {
                Order::Ascending => self.walk(view, keys, begun),
                Order::Descending => self.walk(view, keys.rev(), begun),
            };
            if is_complete || begun.elapsed() > SLICE_TIME {
                return is_complete;
            }
        }
        true
    }

    /// Returns `true` if the page is complete, and `false` to continue with a seek past the last key or folder.
    fn walk<'k>(
        &mut self,
        view: View<'_>,
        keys: impl Iterator<Item = (&'k Key, &'k Arc<Record>)>,
        begun: Instant,
    ) -> bool {
        let is_sliced = self.query.contains.is_some() || self.query.delimiter.is_some();
        let scanned_before = self.page.scanned;
        let mut steps = 0;

        for (key, record) in keys {
            if matches!(self.page.rows.last(), Some(KeyListRow::Folder(name)) if key.name().starts_with(name))
            {
                steps += 1;
                if steps == FOLDER_STEPS {
                    return false;
                }
                continue;
            }
            steps = 0;

            if self.can_stop_before(key) {
                if self.is_full() {
                    self.page.more = true;
                    return true;
                }
                if is_sliced && self.page.scanned > scanned_before && begun.elapsed() > SLICE_TIME {
                    return false;
                }
            }
            self.examine(view, key, record);
        }
        true
    }

    /// A rejected key such as `a/` has the name of a folder, so resuming after it would skip the rest of that folder.
    fn can_stop_before(&self, next: &Key) -> bool {
        let rejected = self.page.rejected.as_ref().map(Key::name);
        !rejected.is_some_and(|name| next.name().starts_with(name) && self.query.is_folder(name))
    }

    fn is_full(&self) -> bool {
        let is_spent = self.page.scanned >= MAX_SCANNED || self.slices >= MAX_SLICES;
        self.page.rows.len() >= self.query.limit
            || self.folder_bytes > FOLDER_BYTES
            || self.archived_bytes > ARCHIVED_BYTES
            || (is_spent && self.query.contains.is_some())
    }

    fn examine(&mut self, view: View<'_>, key: &Key, record: &Arc<Record>) {
        self.page.scanned += 1;
        let is_match = self.query.contains.is_none_or(|text| text.matches(key.name()));
        self.page.rejected = (!is_match).then(|| key.clone());
        if is_match {
            let folder = self.query.folder(key.name());
            self.folder_bytes += folder.map_or(0, <[u8]>::len);
            if folder.is_none() && view.is_archived() && !view.is_unchanged(key) {
                self.archived_bytes += record.value.len();
            }
            self.page.rows.push(match folder {
                Some(name) => KeyListRow::Folder(name.into()),
                None => KeyListRow::Key(key.clone(), record.clone()),
            });
        }
    }
}

impl KeyListQuery<'_> {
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

    fn is_folder(&self, name: &[u8]) -> bool {
        self.folder(name).is_some_and(|folder| folder.len() == name.len())
    }

    /// The start and end of the keys that follow a key, or all keys of a folder. `None` if the range is empty.
    fn range_after(&self, last: Option<&[u8]>) -> Option<(Key, Option<Key>)> {
        let mut start = self.keys.start().to_vec();
        let mut end = self.keys.end_name();
        // A client can forge a cursor, so it only ever narrows the range that was requested and authorized.
        match (last, self.order) {
            (None, _) => {}
            (Some(last), Order::Descending) => end = end.into_iter().chain([last.to_vec()]).min(),
            (Some(last), Order::Ascending) if self.is_folder(last) => start = start.max(successor(last)?),
            (Some(last), Order::Ascending) => start = start.max([last, b"\0"].concat()),
        }
        let key = |name: &[u8]| Key::new(ResourceType::KV, name);
        end.as_ref().is_none_or(|end| *end > start).then(|| (key(&start), end.as_deref().map(key)))
    }
}
