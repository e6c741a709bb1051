//! Paginates lists. All pages of a list show the state at the revision of the first page.
//!
//! A [`Many`] is read as of a given revision, so later pages need only the history and no server-side state.

use coracle_api as api;
use coracle_app::look::{self, Many, Slice};
use coracle_app::read::Freshness;
use coracle_store::{HistoryError, Revision, Selection};
use http::StatusCode;
use serde::Serialize;

use crate::ask::call::Call;
use crate::ask::read::Format;
use crate::door::message::Response;
use crate::say::cursor::{self, Cursor};
use crate::say::problem::{Answer, Refused, bad_query};
use crate::say::{json, respond};

/// The default and the maximum number of items in a page.
pub const ITEMS_DEFAULT: u64 = 100;
pub const ITEMS_MAX: u64 = 1000;
/// A page ends with the item that takes it past this size, and its cursor leads to the rest.
pub const PAGE_BYTES: usize = 8 * 1024 * 1024;

/// The page of a list that `limit`, `cursor` and `revision` select.
pub struct Listing {
    pub limit: usize,
    cursor: Option<Cursor>,
    at: Option<Revision>,
    /// Identifies the list. See [`cursor::list_hash`].
    hash: u64,
}

/// One page of a list.
pub struct Listed<T> {
    pub items: Vec<T>,
    next_cursor: Option<String>,
    pub revision: Revision,
}

impl Listing {
    /// Parses the pagination parameters. `parts` must include the resource type and every filter, so that a cursor
    /// works only for the list it came from.
    ///
    /// A watch has its own `limit`, so call [`super::watch::parse_if_requested`] first.
    pub fn of(call: &mut Call, parts: &[&[u8]]) -> Answer<Self> {
        let limit = call.query.number("limit", 1..=ITEMS_MAX)?.unwrap_or(ITEMS_DEFAULT);
        let hash = cursor::list_hash(parts);
        let cursor = call.query.text("cursor")?.map(|text| Cursor::decode(&text, hash)).transpose()?;
        let at = call.query.number("revision", 0..=u64::MAX)?.map(Revision);
        if cursor.is_some() && at.is_some() {
            return Err(bad_query(
                "cursor",
                "cannot be combined with revision, because a cursor includes its revision",
            ));
        }
        Ok(Self { limit: usize::try_from(limit).unwrap_or(usize::MAX), cursor, at, hash })
    }

    /// Parses the remaining parameters and waits until the list can be read. Returns the 304 response if a long poll
    /// saw no change.
    pub async fn ready(&self, call: &mut Call, selection: Selection) -> Answer<Option<Response>> {
        if self.cursor.is_none() && self.at.is_none() {
            return Ok(call.ready(selection).await?.map(respond::not_modified));
        }
        let reading = call.reading()?;
        let poll = call.long_poll()?;
        call.format(&[("json", Format::Json)])?;
        call.query.done()?;
        if poll.is_some() {
            return Err(bad_query(
                "wait",
                "cannot be combined with cursor or revision, because a past revision never changes",
            ));
        }
        self.settle(call, &selection, reading).await?;
        Ok(None)
    }

    /// Waits until this node can read the page. A later page needs only the revision of the first one.
    pub async fn settle(&self, call: &Call, what: &Selection, reading: Freshness) -> Answer<()> {
        let of_first =
            |cursor: &Cursor| Freshness { stale: true, max_stale: None, min_revision: Some(cursor.revision) };
        call.settle(what, self.cursor.as_ref().map_or(reading, of_first)).await
    }

    /// Reads the page in slices at a single revision, yielding between slices.
    pub async fn page<T: Serialize, N, S>(&self, call: &Call, many: &Many<N, S>) -> Answer<Listed<T>>
    where
        N: look::Names,
        S: look::Show<T>,
    {
        self.page_sized(call, many, json::size).await
    }

    /// Like [`Self::page`], for items that are converted before they are serialized. `size` estimates an item's bytes.
    pub async fn page_sized<T, N, S>(
        &self,
        call: &Call,
        many: &Many<N, S>,
        size: fn(&T) -> usize,
    ) -> Answer<Listed<T>>
    where
        N: look::Names,
        S: look::Show<T>,
    {
        let after = self.after().map(std::str::from_utf8).transpose();
        let mut after = after
            .map_err(|_| bad_query("cursor", "the cursor does not belong to this list"))?
            .map(str::to_owned);
        let (mut items, mut at, mut left) = (Vec::new(), self.pinned(), self.limit);
        let mut bytes = 0;
        loop {
            let slice = many.slice(&call.edge, at, after.as_deref(), left).await;
            let Slice { items: some, mut more, revision, .. } = slice.map_err(|error| self.gone(error))?;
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
                return Ok(Listed { items, next_cursor: self.next(revision, last), revision });
            }
            at = Some(revision);
            tokio::task::yield_now().await;
        }
    }

    /// Converts a history error. With a cursor, a compacted revision becomes `cursor_expired`.
    pub fn gone(&self, error: HistoryError) -> Refused {
        match error {
            HistoryError::Compacted(oldest) if self.cursor.is_some() => cursor::expired(oldest),
            error => error.into(),
        }
    }

    /// Returns the revision to read at, or `None` for the latest.
    pub fn pinned(&self) -> Option<Revision> {
        self.cursor.as_ref().map(|cursor| cursor.revision).or(self.at)
    }

    /// Returns the last name on the previous page.
    pub fn after(&self) -> Option<&[u8]> {
        self.cursor.as_ref().map(|cursor| &*cursor.last)
    }

    /// Returns the cursor for the page after `last`, or `None` if there is no further page.
    pub fn next(&self, revision: Revision, last: Option<Vec<u8>>) -> Option<String> {
        last.map(|last| Cursor { revision, list: self.hash, last }.encode())
    }
}

impl<T> Listed<T> {
    /// Replaces the page's items, keeping its cursor and revision.
    pub fn with<U>(self, items: Vec<U>) -> Listed<U> {
        let Self { next_cursor, revision, .. } = self;
        Listed { items, next_cursor, revision }
    }
}

impl<T: Serialize> Listed<T> {
    pub fn answer(self) -> Response {
        let Self { items, next_cursor, revision } = self;
        respond::json(StatusCode::OK, revision, &api::Page { items, next_cursor, revision: revision.0 })
    }
}
