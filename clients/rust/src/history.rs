//! Searches the cluster's history for past events.

use std::future::IntoFuture;

use coracle_api::{History, Instant};

use crate::call::ApiCall;
use crate::kv::RequestFuture;
use crate::{Coracle, Error};

/// The largest page that the server returns.
const PAGE: usize = 1000;

impl Coracle {
    /// Lists past events of all resource types, newest first.
    pub fn history(&self) -> HistorySearch {
        HistorySearch { client: self.clone(), call: ApiCall::get("/v1/history"), limit: 100, cursor: None }
    }
}

/// A search for past events. Awaiting it reads pages until it has [`Self::limit`] events or the history ends.
#[derive(Debug)]
#[must_use = "a search does nothing until it is awaited"]
pub struct HistorySearch {
    client: Coracle,
    call: ApiCall,
    limit: usize,
    cursor: Option<String>,
}

impl HistorySearch {
    /// Includes only these resource types, such as `locks` and `queues`. The default is all.
    pub fn families(mut self, families: &[&str]) -> Self {
        self.call = self.call.query_some("family", (!families.is_empty()).then(|| families.join(",")));
        self
    }

    /// Includes only names and keys that start with `prefix`.
    pub fn prefix(mut self, prefix: &str) -> Self {
        self.call = self.call.query("prefix", prefix);
        self
    }

    /// Includes only the object with exactly this name: the key for `kv`, or the ID for `sessions`.
    pub fn name(mut self, name: &str) -> Self {
        self.call = self.call.query("name", name);
        self
    }

    /// Includes only the events of this message, instance, member or subscription.
    pub fn item(mut self, item: &str) -> Self {
        self.call = self.call.query("item", item);
        self
    }

    /// Includes only these operations, such as `acquired` and `broken`. The default is all.
    pub fn ops(mut self, ops: &[&str]) -> Self {
        self.call = self.call.query_some("op", (!ops.is_empty()).then(|| ops.join(",")));
        self
    }

    /// Includes only the changes that this user or token made, such as `user:ann`.
    pub fn principal(mut self, principal: &str) -> Self {
        self.call = self.call.query("principal", principal);
        self
    }

    /// Starts with the events at or before this time, instead of the newest. The search fails with `compacted` if the
    /// history does not reach back that far.
    pub fn until(mut self, time: Instant) -> Self {
        self.call = self.call.query("until", time.to_string());
        self
    }

    /// Sets the maximum number of events, which must be at least 1. The default is 100.
    pub fn limit(mut self, limit: usize) -> Self {
        self.limit = limit;
        self
    }

    /// Continues a search with the same filters at its `next_cursor`.
    pub fn cursor(mut self, cursor: impl Into<String>) -> Self {
        self.cursor = Some(cursor.into());
        self
    }

    async fn page(&self, cursor: Option<&str>, limit: usize) -> Result<History, Error> {
        let call = self.call.clone().query("limit", limit.min(PAGE).to_string()).query_some("cursor", cursor);
        self.client.request_json(call).await
    }
}

impl IntoFuture for HistorySearch {
    type Output = Result<History, Error>;
    type IntoFuture = RequestFuture<History>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let mut all = self.page(self.cursor.as_deref(), self.limit).await?;
            while let Some(cursor) = &all.next_cursor
                && let left @ 1.. = self.limit.saturating_sub(all.items.len())
            {
                let older = self.page(Some(cursor), left).await?;
                all.items.extend(older.items);
                all.scanned += older.scanned;
                all.next_cursor = older.next_cursor;
                all.compact_revision = older.compact_revision;
                all.since = older.since;
            }
            Ok(all)
        })
    }
}
