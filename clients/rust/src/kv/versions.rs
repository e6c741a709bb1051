//! Lists, compares, rolls back and purges the versions that keys keep under a versioned prefix.

use std::future::IntoFuture;
use std::time::Duration;

use coracle_api::{Deleted, KeyDiff, KeyVersions, RolledBack, Span, VersionPolicies, VersionPolicy};
use reqwest::Method;

use crate::call::ApiCall;
use crate::kv::RequestFuture;
use crate::{Coracle, Error, Fence, Kv};

/// The largest page that the server returns.
const PAGE: u64 = 1000;
const POLICIES: &str = "/v1/versions/policies";

impl Kv {
    /// Returns a handle to the versions of one key under a versioned prefix.
    pub fn versions(&self, key: impl AsRef<[u8]>) -> Versions {
        Versions { client: self.client.clone(), parameter: "key", name: key.as_ref().to_vec() }
    }

    /// Returns a handle to the versions of all keys that start with `prefix`, which lies within one versioned prefix.
    pub fn prefix_versions(&self, prefix: impl AsRef<[u8]>) -> Versions {
        Versions { parameter: "prefix", ..self.versions(prefix) }
    }

    /// Makes the keys under `prefix` keep their last versions, or replaces the prefix's policy.
    pub fn set_version_policy(&self, prefix: impl AsRef<[u8]>) -> SetVersionPolicy {
        let call = ApiCall::settings(POLICIES, &[]).query("prefix", prefix);
        SetVersionPolicy { client: self.client.clone(), call }
    }

    /// Lists the versioned prefixes that the caller may read.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn version_policies(&self) -> Result<Vec<VersionPolicy>, Error> {
        Ok(self.client.request_json::<VersionPolicies>(ApiCall::get(POLICIES)).await?.items)
    }

    /// Stops keeping versions under `prefix`, and removes them. The keys stay. `deleted` is 0 if there was no policy.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn delete_version_policy(&self, prefix: impl AsRef<[u8]>) -> Result<Deleted, Error> {
        self.client.request_json(ApiCall::write(Method::DELETE, POLICIES).query("prefix", prefix)).await
    }
}

/// The versions of one key or prefix. Its requests fail with `invalid_argument` if no policy covers it.
///
/// ```no_run
/// # async fn example(client: coracle_client::Coracle) -> Result<(), coracle_client::Error> {
/// let config = client.kv().prefix_versions("config/");
/// let diff = config.diff(41).await?;
/// config.rollback(41).if_unchanged_since(diff.to).comment("undo the release").await?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
#[must_use = "creating the handle sends no request"]
pub struct Versions {
    client: Coracle,
    /// `key` or `prefix`.
    parameter: &'static str,
    name: Vec<u8>,
}

impl Versions {
    /// Lists the versions, newest first.
    pub fn list(&self) -> ListVersions {
        let call = self.scoped(ApiCall::get("/v1/versions"));
        ListVersions { client: self.client.clone(), call, limit: u64::MAX }
    }

    /// Lists the keys that differ between revision `from` and now. Fails with `compacted` if a needed version is gone.
    pub fn diff(&self, from: u64) -> DiffVersions {
        let call = self.scoped(ApiCall::get("/v1/versions/diff")).query("from", from.to_string());
        DiffVersions { client: self.client.clone(), call }
    }

    /// Gives each key the value that it had at `revision`, atomically, and deletes the keys that were created since.
    /// Fails with `compacted` if a needed version is gone.
    pub fn rollback(&self, revision: u64) -> Rollback {
        let call = self.scoped(ApiCall::write(Method::POST, "/v1/versions/rollback"));
        Rollback { client: self.client.clone(), call: call.query("revision", revision.to_string()) }
    }

    /// Removes all versions except the current ones. `deleted` is their number.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn purge(&self) -> Result<Deleted, Error> {
        self.client.request_json(self.scoped(ApiCall::write(Method::DELETE, "/v1/versions"))).await
    }

    fn scoped(&self, call: ApiCall) -> ApiCall {
        call.query(self.parameter, &self.name)
    }
}

/// A request to list versions. Awaiting it reads all pages, up to [`Self::limit`].
#[derive(Debug)]
#[must_use = "versions are listed when this is awaited"]
pub struct ListVersions {
    client: Coracle,
    call: ApiCall,
    limit: u64,
}

impl ListVersions {
    /// Returns only the newest `limit` versions, which must be at least 1. If there are more, `next_cursor` is set.
    pub fn limit(mut self, limit: u64) -> Self {
        self.limit = limit;
        self
    }

    /// Starts with the versions at or before `revision`.
    pub fn revision(mut self, revision: u64) -> Self {
        self.call = self.call.query("revision", revision.to_string());
        self
    }

    /// Omits the values.
    pub fn keys_only(mut self) -> Self {
        self.call = self.call.flag("keys_only", true);
        self
    }
}

impl IntoFuture for ListVersions {
    type Output = Result<KeyVersions, Error>;
    type IntoFuture = RequestFuture<KeyVersions>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let page = |left: u64| self.call.clone().query("limit", left.min(PAGE).to_string());
            let mut all: KeyVersions = self.client.request_json(page(self.limit)).await?;
            while let Some(cursor) = &all.next_cursor
                && let left @ 1.. = self.limit.saturating_sub(all.items.len() as u64)
            {
                let older: KeyVersions = self.client.request_json(page(left).query("cursor", cursor)).await?;
                all.items.extend(older.items);
                all.next_cursor = older.next_cursor;
            }
            Ok(all)
        })
    }
}

/// A request to compare two revisions. Awaiting it reads all pages.
#[derive(Debug)]
#[must_use = "a diff is read when it is awaited"]
pub struct DiffVersions {
    client: Coracle,
    call: ApiCall,
}

impl DiffVersions {
    /// Compares with `revision` instead of the current state.
    pub fn to(mut self, revision: u64) -> Self {
        self.call = self.call.query("to", revision.to_string());
        self
    }
}

impl IntoFuture for DiffVersions {
    type Output = Result<KeyDiff, Error>;
    type IntoFuture = RequestFuture<KeyDiff>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let call = self.call.query("limit", PAGE.to_string());
            let mut all: KeyDiff = self.client.request_json(call.clone()).await?;
            while let Some(cursor) = &all.next_cursor {
                let page: KeyDiff = self.client.request_json(call.clone().query("cursor", cursor)).await?;
                all.items.extend(page.items);
                all.next_cursor = page.next_cursor;
            }
            Ok(all)
        })
    }
}

/// A rollback. It is sent when awaited.
#[derive(Debug)]
#[must_use = "a rollback is sent when it is awaited"]
pub struct Rollback {
    client: Coracle,
    call: ApiCall,
}

impl Rollback {
    /// Fails with `revision_mismatch` if a selected key has changed after `revision`, such as the `to` of a diff.
    pub fn if_unchanged_since(mut self, revision: u64) -> Self {
        self.call = self.call.query("if_unchanged_since", revision.to_string());
        self
    }

    /// Stores a comment with the versions that the rollback creates.
    pub fn comment(mut self, comment: &str) -> Self {
        self.call = self.call.comment(comment);
        self
    }

    /// Requires that the claim is still held. Otherwise the request fails with `fence_stale`. Can be called repeatedly.
    pub fn fence(mut self, fence: Fence) -> Self {
        self.call = self.call.fences(&[fence]);
        self
    }
}

impl IntoFuture for Rollback {
    type Output = Result<RolledBack, Error>;
    type IntoFuture = RequestFuture<RolledBack>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.client.request_json(self.call).await })
    }
}

/// A request to set a prefix's policy. It is sent when awaited, and resets the settings that it omits.
#[derive(Debug)]
#[must_use = "a policy is set when this is awaited"]
pub struct SetVersionPolicy {
    client: Coracle,
    call: ApiCall,
}

impl SetVersionPolicy {
    /// Sets the number of versions per key, including the current one. The default is 20.
    pub fn keep(mut self, versions: u64) -> Self {
        self.call = self.call.query("keep", versions.to_string());
        self
    }

    /// Sets how long a deleted key keeps its versions. The default is 30 days.
    pub fn keep_deleted(mut self, time: Duration) -> Self {
        self.call = self.call.query("keep_deleted", Span::from(time).to_string());
        self
    }
}

impl IntoFuture for SetVersionPolicy {
    type Output = Result<VersionPolicy, Error>;
    type IntoFuture = RequestFuture<VersionPolicy>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.client.request_json(self.call).await })
    }
}
