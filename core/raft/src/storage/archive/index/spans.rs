//! Indexes the keys of messages in bulk.
//!
//! A block has many such keys, and they are adjacent. So the index has one [`Span`] for each block, object and kind of
//! key, and a lookup reads the blocks whose spans overlap its range.

use std::io;

use coracle_store::{Key, cbor};
use minicbor::{Decode, Encode};

use super::{KeyRange, PAGE_BYTES};
use crate::storage::archive::frame::{FrameFile, UnwrittenFrames};

/// The least and the greatest of some keys that have events in a block.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(in crate::storage::archive) struct Span {
    #[n(0)]
    pub first: Key,
    #[n(1)]
    pub last: Key,
    /// The position of the block in its segment.
    #[n(2)]
    pub block: u32,
}

/// A frame of spans in an index file.
#[derive(Debug, Encode, Decode)]
pub(super) struct SpanPage {
    /// The least and the greatest key of its spans.
    #[n(0)]
    first: Key,
    #[n(1)]
    last: Key,
    #[n(2)]
    pub offset: u64,
}

impl Span {
    pub fn overlaps(&self, range: &KeyRange) -> bool {
        range.overlaps(&self.first, &self.last)
    }
}

impl SpanPage {
    pub fn overlaps(&self, range: &KeyRange) -> bool {
        range.overlaps(&self.first, &self.last)
    }
}

/// Encodes the spans in pages from `offset` on, and then the list of those pages. Returns where the list starts and ends.
pub(super) fn encode(
    file: &FrameFile,
    mut offset: u64,
    mut spans: Vec<&Span>,
    frames: &mut UnwrittenFrames,
) -> io::Result<(u64, u64)> {
    spans.sort_by(|one, other| one.first.cmp(&other.first));

    let mut pages = Vec::new();
    let mut rest = &spans[..];
    while let Some(first) = rest.first() {
        let mut bytes = 0;
        let is_in_page = |span: &&&Span| {
            let has_room = bytes < PAGE_BYTES;
            bytes += span.first.as_bytes().len() + span.last.as_bytes().len() + size_of::<u64>();
            has_room
        };
        let (page, later) = rest.split_at(rest.iter().take_while(is_in_page).count());

        let last = page.iter().map(|span| &span.last).max().unwrap_or(&first.last);
        pages.push(SpanPage { first: first.first.clone(), last: last.clone(), offset });
        offset = file.encode(offset, &cbor::to_vec(page), frames)?;
        rest = later;
        crate::runtime::priority::pause_if_due();
    }

    Ok((offset, file.encode(offset, &cbor::to_vec(&pages), frames)?))
}
