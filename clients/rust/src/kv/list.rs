//! Reads paginated lists of keys at one revision, and the history of one key.

use std::future::IntoFuture;

use coracle_api::{Entry, KvHistory, KvPage, Prefix};
use futures::stream::{self, Stream};

use crate::call::ApiCall;
use crate::kv::RequestFuture;
use crate::list_query::count_all_pages;
use crate::{Coracle, Error};

/// A request to list the keys with a common prefix.
#[derive(Debug, Clone)]
#[must_use = "a list is read by read_page(), read_all(), entries() or count()"]
pub struct List {
    pub(crate) client: Coracle,
    pub(crate) call: ApiCall,
}

impl List {
    pub(crate) fn new(client: Coracle, prefix: &[u8]) -> Self {
        Self { client, call: ApiCall::get("/v1/kv").query("prefix", prefix) }
    }

    /// Returns keys and their revisions without values.
    pub fn keys_only(mut self) -> Self {
        self.call = self.call.flag("keys_only", true);
        self
    }

    /// Selects the keys that contain `text`, ignoring case. A page can then be short or empty before the last one.
    pub fn contains(mut self, text: &str) -> Self {
        self.call = self.call.query("contains", text);
        self
    }

    /// Sets the page size. The server's default is 100, and its maximum is 1000.
    pub fn limit(mut self, limit: u64) -> Self {
        self.call = self.call.query("limit", limit.to_string());
        self
    }

    /// Groups keys that contain a further `/` into common prefixes, like the subdirectories in a directory listing.
    #[doc(alias = "delimiter")]
    pub fn folder(mut self) -> Self {
        self.call = self.call.query("delimiter", "/");
        self
    }

    /// Lists in descending key order.
    pub fn descending(mut self) -> Self {
        self.call = self.call.query("order", "desc");
        self
    }

    /// Lists the keys as of `revision`. Fails with `compacted` if that revision is no longer retained.
    pub fn revision(mut self, revision: u64) -> Self {
        self.call = self.call.query("revision", revision.to_string());
        self
    }

    /// Reads from the responding node without contacting the leader. The result may be out of date.
    pub fn stale(mut self) -> Self {
        self.call = self.call.query("consistency", "stale");
        self
    }

    /// Reads the first page, or the page at `cursor`.
    ///
    /// # Errors
    /// `cursor_expired` if the first page's revision has been compacted. See [`Error`] for other failures.
    pub async fn read_page(&self, cursor: Option<&str>) -> Result<KvPage, Error> {
        self.client.request_json(self.call.clone().query_some("cursor", cursor)).await
    }

    /// Reads and merges all pages, at the revision of the first.
    ///
    /// # Errors
    /// As [`List::read_page`].
    pub async fn read_all(&self) -> Result<KvPage, Error> {
        let mut list = self.read_page(None).await?;
        while let Some(cursor) = list.next_cursor.take() {
            let page = self.read_page(Some(&cursor)).await?;
            list.items.extend(page.items);
            list.prefixes.extend(page.prefixes);
            list.next_cursor = page.next_cursor;
        }
        Ok(list)
    }

    /// Returns a stream of all pages, read at the revision of the first. It ends after the first error.
    pub fn read_pages(self) -> impl Stream<Item = Result<KvPage, Error>> + Send {
        stream::unfold(Some((self, None::<String>)), |state| async move {
            let (list, cursor) = state?;
            match list.read_page(cursor.as_deref()).await {
                Ok(page) => {
                    let next = page.next_cursor.clone().map(|cursor| (list, Some(cursor)));
                    Some((Ok(page), next))
                }
                Err(error) => Some((Err(error), None)),
            }
        })
    }

    /// Returns the number of keys and the revision at which they were counted.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn count(self) -> Result<(u64, u64), Error> {
        count_all_pages(&self.client, self.call).await
    }

    /// Reads all pages, and returns the keys and the common prefixes.
    ///
    /// # Errors
    /// As [`List::read_page`].
    pub async fn entries(&self) -> Result<(Vec<Entry>, Vec<Prefix>), Error> {
        let list = self.read_all().await?;
        Ok((list.items.into_iter().map(Entry::from).collect(), list.prefixes))
    }
}

/// A request for the retained versions of one key, including deletes, newest last. It is sent when awaited.
#[derive(Debug)]
#[must_use = "a history is read when it is awaited"]
pub struct History {
    client: Coracle,
    call: ApiCall,
    limit: u64,
}

impl History {
    /// The number of versions per request. Each may be up to a megabyte.
    const PAGE: u64 = 100;

    pub(crate) fn new(client: Coracle, key: &[u8]) -> Self {
        Self { client, call: ApiCall::get("/v1/kv").query("key", key).flag("history", true), limit: u64::MAX }
    }

    /// Returns only the newest `limit` versions. By default all are returned.
    pub fn limit(mut self, limit: u64) -> Self {
        self.limit = limit;
        self
    }
}

impl IntoFuture for History {
    type Output = Result<KvHistory, Error>;
    type IntoFuture = RequestFuture<KvHistory>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let page = |left: u64| self.call.clone().query("limit", left.min(Self::PAGE).to_string());
            let mut all: KvHistory = self.client.request_json(page(self.limit)).await?;
            all.items.reverse();
            while let Some(cursor) = &all.next_cursor
                && let left @ 1.. = self.limit.saturating_sub(all.items.len() as u64)
            {
                let older: KvHistory = self.client.request_json(page(left).query("cursor", cursor)).await?;
                all.items.extend(older.items.into_iter().rev());
                all.next_cursor = older.next_cursor;
                all.compact_revision = older.compact_revision;
            }
            all.items.reverse();
            Ok(all)
        })
    }
}
