//! Filters and counts sessions, or the objects of one resource type.

use std::marker::PhantomData;

use coracle_api::{ResultPage, Session, SessionBrief};
use serde::de::DeserializeOwned;

use crate::call::ApiCall;
use crate::session::all_pages;
use crate::{Coracle, Error};

/// A request to list or count the objects that pass some filters.
///
/// ```no_run
/// # async fn example(client: coracle_client::Coracle) -> Result<(), coracle_client::Error> {
/// let contended = client.locks().query().contains("deploy").attention().all().await?;
/// let (queues, _revision) = client.all_queues().query().prefix("mail.").count().await?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
#[must_use = "a query is sent by all(), page() or count()"]
pub struct ListQuery<T> {
    client: Coracle,
    call: ApiCall,
    of: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> ListQuery<T> {
    pub(crate) fn new(client: &Coracle, path: &'static str) -> Self {
        Self { client: client.clone(), call: ApiCall::get(path), of: PhantomData }
    }

    /// Selects the names, or session IDs, that start with `prefix`. It requires permission only on those names.
    pub fn prefix(mut self, prefix: &str) -> Self {
        self.call = self.call.query_some("prefix", Some(prefix).filter(|it| !it.is_empty()));
        self
    }

    /// Selects the names that contain `text`, ignoring case. A session also matches by its ID.
    pub fn contains(mut self, text: &str) -> Self {
        self.call = self.call.query("contains", text);
        self
    }

    /// Selects the objects that an operator should look at, such as locks with waiters or queues with dead letters.
    /// The server rejects this for rate limits, barriers, latches, counters, groups and fences.
    pub fn attention(mut self) -> Self {
        self.call = self.call.flag("attention", true);
        self
    }

    /// Reads the first page, or the page at `cursor`. Only the last page has no `next_cursor`, and any page can be empty.
    ///
    /// # Errors
    /// `cursor_expired` if the first page's revision has been compacted. See [`Error`] for other failures.
    pub async fn page(&self, cursor: Option<&str>) -> Result<ResultPage<T>, Error> {
        self.client.request_json(self.call.clone().query_some("cursor", cursor)).await
    }

    /// Reads all matching objects, sorted by name and at a single revision.
    ///
    /// # Errors
    /// As [`Self::page`].
    pub async fn all(&self) -> Result<Vec<T>, Error> {
        all_pages(&self.client, &self.call).await
    }

    /// Returns the number of matching objects and the revision at which they were counted.
    ///
    /// # Errors
    /// As [`Self::page`].
    pub async fn count(&self) -> Result<(u64, u64), Error> {
        count_all_pages(&self.client, self.call.clone()).await
    }
}

impl ListQuery<Session> {
    /// Returns counts of what is attached to each session, instead of lists.
    pub fn brief(self) -> ListQuery<SessionBrief> {
        ListQuery { client: self.client, call: self.call.flag("brief", true), of: PhantomData }
    }
}

/// Adds up the partial counts of a list. Also returns the revision at which they were counted.
pub(crate) async fn count_all_pages(client: &Coracle, list: ApiCall) -> Result<(u64, u64), Error> {
    let call = list.flag("count_only", true);
    let mut count = 0;
    let mut cursor = None;
    loop {
        let page: ResultPage<()> = client.request_json(call.clone().query_some("cursor", cursor)).await?;
        count += page.count.ok_or_else(|| Error::Protocol("the field count is missing".to_owned()))?;
        cursor = page.next_cursor;
        if cursor.is_none() {
            return Ok((count, page.revision));
        }
    }
}
