//! ① ⑦ Lists: pages that all show the revision of the first one.
//!
//! A [`Many`] is read as of the revision of a view, so later pages need nothing but the history.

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

/// Items of a page, unless asked otherwise, and at most.
pub const ITEMS_DEFAULT: u64 = 100;
pub const ITEMS_MAX: u64 = 1000;
/// A page ends with the item that takes it past this size, and its cursor leads to the rest.
pub const PAGE_BYTES: usize = 8 * 1024 * 1024;

/// `limit`, `cursor` and `revision`: which page of which list.
pub struct Listing {
    pub limit: usize,
    cursor: Option<Cursor>,
    at: Option<Revision>,
    /// What makes it the same list: see [`cursor::list_hash`].
    hash: u64,
}

/// One page.
pub struct Listed<T> {
    pub items: Vec<T>,
    next_cursor: Option<String>,
    pub revision: Revision,
}

impl Listing {
    /// The parameters of a list that is made by `parts`: its family and every filter, so that a cursor goes on with the
    /// list it came from. A watch has a `limit` of its own: ask for that first ([`crate::forms::watch::asked`]).
    pub fn of(call: &mut Call, parts: &[&[u8]]) -> Answer<Self> {
        let limit = call.query.number("limit", 1..=ITEMS_MAX)?.unwrap_or(ITEMS_DEFAULT);
        let hash = cursor::list_hash(parts);
        let cursor = call.query.text("cursor")?.map(|text| Cursor::decode(&text, hash)).transpose()?;
        let at = call.query.number("revision", 0..=u64::MAX)?.map(Revision);
        if cursor.is_some() && at.is_some() {
            return Err(bad_query("cursor", "not together with revision: a cursor has its revision"));
        }
        Ok(Self { limit: usize::try_from(limit).unwrap_or(usize::MAX), cursor, at, hash })
    }

    /// Take the rest of the parameters and bring the node to where the list can be read, after the wait that is asked
    /// for. `Some`: nothing in the selection has changed.
    pub async fn ready(&self, call: &mut Call, selection: Selection) -> Answer<Option<Response>> {
        if self.cursor.is_none() && self.at.is_none() {
            return Ok(call.ready(selection).await?.map(respond::not_modified));
        }
        let reading = call.reading()?;
        let poll = call.long_poll()?;
        call.format(&[("json", Format::Json)])?;
        call.query.done()?;
        if poll.is_some() {
            return Err(bad_query("wait", "not together with cursor or revision: the past does not change"));
        }
        self.settle(call, &selection, reading).await?;
        Ok(None)
    }

    /// A later page needs only the revision of the first one.
    pub async fn settle(&self, call: &Call, what: &Selection, reading: Freshness) -> Answer<()> {
        let of_first =
            |cursor: &Cursor| Freshness { stale: true, max_stale: None, min_revision: Some(cursor.revision) };
        call.settle(what, self.cursor.as_ref().map_or(reading, of_first)).await
    }

    /// Read the page, a slice at a time, all of one revision.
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
        let mut after =
            after.map_err(|_| bad_query("cursor", "not a cursor of this list"))?.map(str::to_owned);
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

    /// Why a page cannot be read.
    pub fn gone(&self, error: HistoryError) -> Refused {
        match error {
            HistoryError::Compacted(oldest) if self.cursor.is_some() => cursor::expired(oldest),
            error => error.into(),
        }
    }

    /// The revision that the page is to show, if it is not the newest.
    pub fn pinned(&self) -> Option<Revision> {
        self.cursor.as_ref().map(|cursor| cursor.revision).or(self.at)
    }

    /// The last name of the page before.
    pub fn after(&self) -> Option<&[u8]> {
        self.cursor.as_ref().map(|cursor| &*cursor.last)
    }

    /// The cursor of the next page behind `last`, if there is more.
    pub fn next(&self, revision: Revision, last: Option<Vec<u8>>) -> Option<String> {
        last.map(|last| Cursor { revision, list: self.hash, last }.encode())
    }
}

impl<T> Listed<T> {
    /// The same page with other items.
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
