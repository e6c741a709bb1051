//! Latches: counting down, and waiting for the count to reach zero.

use std::time::Duration;

use coracle_api as api;
use reqwest::{Method, StatusCode};
use tokio::time::Instant;

use crate::call::{ApiCall, MAX_LONG_POLL};
use crate::escape::escape;
use crate::{Coracle, Error, WatchBuilder};

/// A handle to one latch. All requests can fail with an [`Error`].
#[derive(Debug, Clone)]
pub struct Latch {
    client: Coracle,
    name: String,
    path: String,
    ttl: Option<api::Span>,
}

#[allow(clippy::missing_errors_doc, reason = "documented on the type")]
impl Latch {
    pub(crate) fn new(client: Coracle, name: String) -> Self {
        let path = format!("/v1/latches/{}", escape(name.as_bytes()));
        Self { client, name, path, ttl: None }
    }

    /// Sets the TTL with which the latch is created: it is deleted this long after the last count-down. By default it
    /// never expires.
    #[must_use]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl.into());
        self
    }

    /// Creates a latch that opens after `count` count-downs. Does nothing if it already exists with the same
    /// configuration.
    pub async fn create(&self, count: u64) -> Result<api::Latch, Error> {
        self.create_with(api::LatchConfig {
            count: Some(count),
            ttl: self.ttl,
            ..api::LatchConfig::default()
        })
        .await
    }

    /// Creates a latch that opens once all `members` have counted down. No other ID can count it down.
    pub async fn create_for<I>(&self, members: I) -> Result<api::Latch, Error>
    where
        I: IntoIterator,
        I::Item: Into<String>,
    {
        let members = members.into_iter().map(Into::into).collect();
        self.create_with(api::LatchConfig { count: None, members, ttl: self.ttl }).await
    }

    async fn create_with(&self, config: api::LatchConfig) -> Result<api::Latch, Error> {
        self.client.request_json(ApiCall::write(Method::PUT, &self.path).json(&config)?).await
    }

    /// Counts down. Each `id` counts only once.
    pub async fn count_down(&self, id: &str) -> Result<api::CountedDown, Error> {
        let call = ApiCall::write(Method::POST, format!("{}/count_down", self.path)).query("id", id);
        self.client.request_json(call).await
    }

    /// Waits until the latch is open, even if it does not exist yet. [`Duration::MAX`] waits indefinitely.
    ///
    /// # Errors
    /// `latch_closed` or `latch_not_found` if the wait times out.
    pub async fn wait(&self, wait: Duration) -> Result<api::Latch, Error> {
        let end = Instant::now().checked_add(wait);
        loop {
            let left = end.map_or(MAX_LONG_POLL, |end| end.saturating_duration_since(Instant::now()));
            let last = left <= MAX_LONG_POLL && end.is_some();
            let call = ApiCall::write(Method::POST, format!("{}/await", self.path))
                .waiting(left.min(MAX_LONG_POLL))
                .flag("keep", !last);
            match self.client.send(call).await {
                Ok(response) if response.status == StatusCode::ACCEPTED => {}
                Ok(response) => return response.json(),
                Err(error) if !last && error.error_code() == Some(api::ErrorCode::LatchNotFound) => {}
                Err(error) => return Err(error),
            }
        }
    }

    pub async fn show(&self) -> Result<api::Latch, Error> {
        self.client.request_json(ApiCall::get(&self.path)).await
    }

    pub async fn delete(&self) -> Result<api::Deleted, Error> {
        self.client.request_json(ApiCall::write(Method::DELETE, &self.path)).await
    }

    /// Watches the latch.
    pub fn watch(&self) -> WatchBuilder<api::Latch> {
        WatchBuilder::new(self.client.clone(), ApiCall::get(&self.path))
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }
}
