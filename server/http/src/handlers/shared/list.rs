//! Paginates lists. All pages of a list show the state at the revision of the first page.
//!
//! A list is read as of a given revision, so later pages need only the history and no server-side state.

use coracle_app::request::objects::{ListNames, ObjectBatch, ObjectLister, ReadObject};
use coracle_store::{HistoryError, Selection};
use serde::Serialize;

use crate::handlers::prelude::*;
use crate::response::cursor::{self, ListCursor};
use crate::response::json;

/// The default and the maximum number of items in a page.
pub const ITEMS_DEFAULT: u64 = 100;
pub const ITEMS_MAX: u64 = 1000;
/// A page ends with the item that takes it past this size, and its cursor leads to the rest.
pub const PAGE_BYTES: usize = 8 * 1024 * 1024;

pub const LIMIT: Param =
    number(1, ITEMS_MAX).or(ITEMS_DEFAULT).description("Maximum number of items in a page. Defaults to 100.");
pub const CURSOR: Param = param().description("The `next_cursor` of the previous page.");
pub const REVISION: Param = param().description("Read the state as of this revision.");

params! { struct PageParams {
    limit: usize = LIMIT,
    cursor: Option<String> = CURSOR.problems(&[ErrorCode::Compacted, ErrorCode::CursorExpired]),
    revision: Option<Revision> = REVISION,
}}

/// The page of a list that `limit`, `cursor` and `revision` select.
pub struct Pagination {
    pub limit: usize,
    cursor: Option<ListCursor>,
    /// The revision at which a first page is read, unless it is the latest.
    pub at: Option<Revision>,
    /// Identifies the list. See [`cursor::list_hash`].
    hash: u64,
}

/// One page of a list.
pub struct ListPage<T> {
    pub items: Vec<T>,
    pub next_cursor: Option<String>,
    pub revision: Revision,
    /// The number of objects that a filter examined.
    pub scanned: Option<u64>,
}

impl Pagination {
    /// `parts` must include the resource type and every filter, so that a cursor works only for the list it came from.
    pub fn new(
        PageParams { limit, cursor, revision: at }: PageParams,
        parts: &[&[u8]],
    ) -> HandlerResult<Self> {
        let hash = cursor::list_hash(parts);
        let cursor = cursor.map(|text| ListCursor::decode(&text, hash)).transpose()?;
        if cursor.is_some() && at.is_some() {
            let detail = "cannot be combined with revision, because a cursor includes its revision";
            return Err(bad_query("cursor", detail));
        }
        Ok(Self { limit, cursor, at, hash })
    }

    /// Waits until the list can be read. Returns the 304 response if a long poll saw no change.
    pub async fn prepare_read(
        &self,
        call: &mut Context,
        selection: Selection,
        read: ReadOptions,
    ) -> HandlerResult<Option<UntypedReply>> {
        if self.cursor.is_none() && self.at.is_none() {
            return call.prepare_read(selection, read).await;
        }
        if read.poll.is_some() {
            let detail = "cannot be combined with cursor or revision, because a past revision never changes";
            return Err(bad_query("wait", detail));
        }
        self.await_freshness(call, &selection, read.freshness).await?;
        Ok(None)
    }

    /// Waits until this node can read the page. A later page needs only the revision of the first one.
    pub async fn await_freshness(
        &self,
        call: &Context,
        what: &Selection,
        freshness: Freshness,
    ) -> HandlerResult<()> {
        let min_revision = self.cursor.as_ref().map(|cursor| cursor.revision);
        let of_first = Freshness { stale: true, max_stale: None, min_revision };
        call.await_freshness(what, if self.cursor.is_some() { of_first } else { freshness }).await
    }

    /// Reads the page in slices at a single revision, yielding between slices.
    pub async fn page<T: Serialize>(
        &self,
        call: &Context,
        many: &ObjectLister<impl ListNames, impl ReadObject<T>>,
    ) -> HandlerResult<ListPage<T>> {
        self.page_sized(call, many, json::size).await
    }

    /// Like [`Self::page`], for items that are converted before they are serialized. `size` estimates an item's bytes.
    pub async fn page_sized<T>(
        &self,
        call: &Context,
        many: &ObjectLister<impl ListNames, impl ReadObject<T>>,
        size: fn(&T) -> usize,
    ) -> HandlerResult<ListPage<T>> {
        let read = || self.read_page(call, many, size);
        Ok(call.state.read_with_room(read, |(_, bytes)| *bytes).await?.0)
    }

    /// Also returns the size of the page's items.
    async fn read_page<T>(
        &self,
        call: &Context,
        many: &ObjectLister<impl ListNames, impl ReadObject<T>>,
        size: fn(&T) -> usize,
    ) -> HandlerResult<(ListPage<T>, usize)> {
        let mut after = self.after_name()?.map(str::to_owned);
        let mut items = Vec::new();
        let mut left = self.limit;
        let mut bytes = 0;
        let mut reader = call.state.pinned_reader(self.pinned_revision());

        loop {
            let slice = many.read_batch(&mut reader, after.as_deref(), left).await;
            let ObjectBatch { items: some, mut more, revision, .. } =
                slice.map_err(|error| self.history_error(error))?;

            left -= some.len();
            for (name, shown) in some {
                if bytes > PAGE_BYTES {
                    more = true;
                    break;
                }
                bytes += shown.as_ref().map_or(0, size);
                items.extend(shown);
                after = Some(name);
            }

            if !more || left == 0 || bytes > PAGE_BYTES {
                let last = after.filter(|_| more).map(String::into_bytes);
                let next_cursor = self.next_cursor(revision, last);
                return Ok((ListPage { items, next_cursor, revision, scanned: None }, bytes));
            }
            tokio::task::yield_now().await;
        }
    }

    /// Converts a history error. With a cursor, a compacted revision becomes `cursor_expired`.
    pub fn history_error(&self, error: HistoryError) -> HttpError {
        match error {
            HistoryError::Compacted(oldest) if self.cursor.is_some() => cursor::expired(oldest),
            error => error.into(),
        }
    }

    /// Returns the revision to read at, or `None` for the latest.
    pub fn pinned_revision(&self) -> Option<Revision> {
        self.cursor.as_ref().map(|cursor| cursor.revision).or(self.at)
    }

    /// Returns the last name on the previous page.
    pub fn after(&self) -> Option<&[u8]> {
        self.cursor.as_ref().map(|cursor| &*cursor.last)
    }

    /// Like [`Self::after`], for a list whose names are text.
    pub fn after_name(&self) -> HandlerResult<Option<&str>> {
        let after = self.after().map(std::str::from_utf8).transpose();
        after.map_err(|_| bad_query("cursor", "the cursor does not belong to this list"))
    }

    /// Returns the cursor for the page after `last`, or `None` if there is no further page.
    pub fn next_cursor(&self, revision: Revision, last: Option<Vec<u8>>) -> Option<String> {
        last.map(|last| ListCursor { revision, list: self.hash, last }.encode())
    }
}

impl<T> ListPage<T> {
    /// Replaces the page's items, keeping its cursor and revision.
    pub fn with_items<U>(self, items: Vec<U>) -> ListPage<U> {
        let Self { next_cursor, revision, scanned, .. } = self;
        ListPage { items, next_cursor, revision, scanned }
    }
}

impl<T: Serialize> ListPage<T> {
    pub fn reply(self) -> Reply<api::ResultPage<T>> {
        let mut page = api::ResultPage::new(self.items, self.next_cursor, self.revision.0);
        page.scanned = self.scanned;
        Reply::read(self.revision, &page)
    }

    /// Builds the response of a list that has no filters.
    pub fn unfiltered_reply(self) -> Reply<api::Page<T>> {
        let Self { items, next_cursor, revision, .. } = self;
        Reply::read(revision, &api::Page { items, next_cursor, revision: revision.0 })
    }
}

/// Estimates the size of a page of stored keys, from the bytes of each one's name and values.
pub fn page_bytes(items: impl Iterator<Item = usize>) -> usize {
    /// An item's revisions and other fields.
    const FIELD_BYTES: usize = 128;
    items.map(|bytes| bytes + FIELD_BYTES).sum::<usize>().min(PAGE_BYTES + limits::VALUE_BYTES)
}

/// The result of a list with `count_only=true`.
pub struct ListCount {
    pub count: u64,
    pub scanned: u64,
    pub next_cursor: Option<String>,
    pub revision: Revision,
}

impl ListCount {
    pub fn reply<T: Serialize>(self) -> Reply<api::ResultPage<T>> {
        let mut page = api::ResultPage::new(Vec::new(), self.next_cursor, self.revision.0);
        page.count = Some(self.count);
        page.scanned = Some(self.scanned);
        Reply::read(self.revision, &page)
    }
}
