//! Stores the bytes of a simulated file in pages that are shared between its versions. Zeros take no memory.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, LazyLock};

pub(super) const PAGE: usize = 4096;

type Page = Arc<[u8]>;

static ZEROS: LazyLock<Page> = LazyLock::new(|| Arc::from([0; PAGE]));

/// One version of a file. A page uses disk space once it is reserved or written. The other pages are holes.
#[derive(Debug, Clone, Default)]
pub(super) struct Pages {
    length: usize,
    written: BTreeMap<usize, Page>,
    /// The number of reserved pages at the start of the file.
    reserved: usize,
    /// The number of written pages after the reserved ones.
    written_past_reserved: usize,
}

/// A modification that turns one version of a file into the next.
#[derive(Debug, Clone)]
pub(super) enum PageChange {
    /// Copies this byte range of the file, which lies within one page, from the given page.
    Write(Range<usize>, Page),
    Length(usize),
    Reserve(usize),
}

/// Splits `range` at each multiple of `unit`.
pub(super) fn split_at_multiples(mut range: Range<usize>, unit: usize) -> impl Iterator<Item = Range<usize>> {
    std::iter::from_fn(move || {
        let piece = range.start..((range.start / unit + 1) * unit).min(range.end);
        range.start = piece.end;
        (!piece.is_empty()).then_some(piece)
    })
}

/// Returns the number of the page that contains `piece`, and the range within that page.
fn page_and_range(piece: &Range<usize>) -> (usize, Range<usize>) {
    (piece.start / PAGE, piece.start % PAGE..piece.start % PAGE + piece.len())
}

impl Pages {
    pub(super) fn len(&self) -> usize {
        self.length
    }

    /// Returns the disk space that the file occupies, in bytes.
    pub(super) fn allocated_bytes(&self) -> usize {
        (self.reserved + self.written_past_reserved) * PAGE
    }

    /// Returns the additional bytes that filling the holes in `range` would take.
    pub(super) fn holes(&self, range: Range<usize>) -> usize {
        let pages = (range.start / PAGE).max(self.reserved)..range.end.div_ceil(PAGE).max(self.reserved);
        (pages.len() - self.written.range(pages).count()) * PAGE
    }

    pub(super) fn read(&self, into: &mut [u8], offset: usize) -> usize {
        let count = into.len().min(self.length.saturating_sub(offset));
        for piece in split_at_multiples(offset..offset + count, PAGE) {
            let (number, within) = page_and_range(&piece);
            into[piece.start - offset..piece.end - offset].copy_from_slice(&self.page(number)[within]);
        }
        count
    }

    pub(super) fn to_vec(&self) -> Vec<u8> {
        let mut bytes = vec![0; self.length];
        self.read(&mut bytes, 0);
        bytes
    }

    /// Returns the page that contains `piece`, with `bytes` written there.
    pub(super) fn with(&self, piece: &Range<usize>, bytes: &[u8]) -> Page {
        let (number, within) = page_and_range(piece);
        let mut page = self.page(number).clone();
        if page[within.clone()] != *bytes {
            Arc::make_mut(&mut page)[within].copy_from_slice(bytes);
        }
        page
    }

    pub(super) fn apply(&mut self, change: &PageChange) {
        match *change {
            PageChange::Write(ref piece, ref page) => return self.write(piece, page),
            PageChange::Length(length) => {
                self.length = length;
                self.reserved = self.reserved.min(length.div_ceil(PAGE));
                self.written.split_off(&length.div_ceil(PAGE));
                if let Some(last) = self.written.get_mut(&(length / PAGE)) {
                    Arc::make_mut(last)[length % PAGE..].fill(0);
                }
            }
            PageChange::Reserve(length) => {
                self.length = self.length.max(length);
                self.reserved = self.reserved.max(length.div_ceil(PAGE));
            }
        }
        self.written_past_reserved = self.written.range(self.reserved..).count();
    }

    fn write(&mut self, piece: &Range<usize>, new: &Page) {
        let (number, within) = page_and_range(piece);
        let old = self.page(number);
        let same_around =
            old[..within.start] == new[..within.start] && old[within.end..] == new[within.end..];
        let page = if same_around { new.clone() } else { self.with(piece, &new[within]) };
        if number >= self.reserved {
            self.written_past_reserved += usize::from(self.written.insert(number, page).is_none());
        } else if !Arc::ptr_eq(old, &page) {
            self.written.insert(number, page);
        }
        self.length = self.length.max(piece.end);
    }

    fn page(&self, number: usize) -> &Page {
        self.written.get(&number).unwrap_or(&ZEROS)
    }
}
