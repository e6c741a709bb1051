//! Rate limits: token buckets that all clients share.

use std::future::IntoFuture;
use std::time::Duration;

use coracle_api as api;
use reqwest::Method;

use crate::call::ApiCall;
use crate::escape::escape;
use crate::kv::RequestFuture;
use crate::{All, Coracle, Error, WatchBuilder};

impl Coracle {
    /// Returns a handle to a rate limit whose bucket refills at `rate`, such as `"100/1m".parse()?`.
    #[must_use]
    pub fn rate(&self, name: impl Into<String>, rate: api::Rate) -> RateLimiter {
        RateLimiter { client: self.clone(), name: name.into(), rate, burst: None }
    }

    /// Returns the API to list, watch, inspect and reset the rate limits that are in use.
    #[must_use]
    pub fn rates(&self) -> All<api::RateLimit> {
        All::new(self.clone(), "/v1/rates")
    }
}

/// A handle to one rate limit. It needs no setup, because each take states the rate. All requests can fail with an
/// [`Error`].
#[derive(Debug, Clone)]
pub struct RateLimiter {
    client: Coracle,
    name: String,
    rate: api::Rate,
    burst: Option<u64>,
}

#[allow(clippy::missing_errors_doc, reason = "documented on the type")]
impl RateLimiter {
    /// Sets the number of tokens in a full bucket. The default is the count of the rate.
    #[must_use]
    pub fn burst(mut self, burst: u64) -> Self {
        self.burst = Some(burst);
        self
    }

    /// Prepares to take one token. A denial is not an error, so check [`api::RateTaken::allowed`].
    pub fn take(&self) -> TakeTokens {
        TakeTokens { limiter: self.clone(), tokens: None, wait: None }
    }

    /// Returns the bucket without taking a token. Fails with `rate_not_found` if it is idle, and therefore full.
    pub async fn show(&self) -> Result<api::RateLimit, Error> {
        self.client.rates().show(&self.name).await
    }

    /// Refills the bucket.
    pub async fn reset(&self) -> Result<api::Deleted, Error> {
        self.client.rates().reset(&self.name).await
    }

    /// Watches the bucket.
    pub fn watch(&self) -> WatchBuilder<api::RateLimit> {
        WatchBuilder::new(self.client.clone(), ApiCall::get(path(&self.name)))
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }
}

#[allow(clippy::missing_errors_doc, reason = "see `Error`")]
impl All<api::RateLimit> {
    /// Like [`RateLimiter::show`], for a caller that does not know the rate.
    pub async fn show(&self, name: &str) -> Result<api::RateLimit, Error> {
        self.client.request_json(ApiCall::get(path(name))).await
    }

    /// Like [`RateLimiter::reset`], for a caller that does not know the rate.
    pub async fn reset(&self, name: &str) -> Result<api::Deleted, Error> {
        self.client.request_json(ApiCall::write(Method::DELETE, path(name))).await
    }
}

fn path(name: &str) -> String {
    format!("/v1/rates/{}", escape(name.as_bytes()))
}

/// A request to take tokens. It is sent when awaited, and takes them at most once however often it is retried.
#[derive(Debug)]
#[must_use = "tokens are taken when this is awaited"]
pub struct TakeTokens {
    limiter: RateLimiter,
    tokens: Option<u64>,
    wait: Option<Duration>,
}

impl TakeTokens {
    /// Sets the number of tokens, from 1 up to the burst. The caller gets all of them or none.
    pub fn tokens(mut self, tokens: u64) -> Self {
        self.tokens = Some(tokens);
        self
    }

    /// Waits up to `wait` for the tokens: at most 10 minutes, for which [`Duration::MAX`] also stands.
    ///
    /// Callers are served in order of arrival. If the tokens would not arrive in time, the take is denied at once.
    /// Otherwise they are reserved, and stay spent even if the future is dropped.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.wait = Some(wait);
        self
    }
}

impl IntoFuture for TakeTokens {
    type Output = Result<api::RateTaken, Error>;
    type IntoFuture = RequestFuture<api::RateTaken>;

    fn into_future(self) -> Self::IntoFuture {
        let RateLimiter { client, name, rate, burst } = self.limiter;
        let call = ApiCall::write(Method::POST, format!("{}/take", path(&name)))
            .query("rate", rate.to_string())
            .query_some("burst", burst)
            .query_some("tokens", self.tokens);
        // The wait is not split into long polls, because the server reserves only tokens that arrive within it.
        let call = self.wait.into_iter().fold(call, ApiCall::waiting);
        Box::pin(async move { client.request_json(call).await })
    }
}
