//! Counters: atomic addition, ID allocation, reads and writes.

use std::future::IntoFuture;
use std::ops::RangeInclusive;

use coracle_api as api;
use reqwest::Method;

use crate::call::ApiCall;
use crate::escape::escape;
use crate::kv::RequestFuture;
use crate::{Coracle, Error, Fence, WatchBuilder};

/// A handle to one counter. A counter that was never written has the value 0.
#[derive(Debug, Clone)]
pub struct Counter {
    client: Coracle,
    path: String,
}

#[allow(clippy::missing_errors_doc, reason = "see `Error`")]
impl Counter {
    pub(crate) fn new(client: Coracle, name: &str) -> Self {
        Self { client, path: format!("/v1/counters/{}", escape(name.as_bytes())) }
    }

    /// Adds `delta`, which may be negative.
    pub fn add(&self, delta: i64) -> AddToCounter {
        let call =
            ApiCall::write(Method::POST, format!("{}/add", self.path)).query("delta", delta.to_string());
        AddToCounter { client: self.client.clone(), call, fences: Vec::new() }
    }

    /// Reserves the next `count` numbers exclusively for the caller.
    pub async fn reserve(&self, count: u32) -> Result<RangeInclusive<i64>, Error> {
        let api::Counted { value, previous, .. } = self.add(count.into()).await?;
        Ok(previous + 1..=value)
    }

    /// Sets the value.
    pub fn set(&self, value: i64) -> SetCounter {
        let call = ApiCall::write(Method::PUT, &self.path).body(value.to_string().into(), api::TEXT);
        SetCounter { client: self.client.clone(), call, fences: Vec::new() }
    }

    pub async fn get(&self) -> Result<api::Counter, Error> {
        self.client.request_json(ApiCall::get(&self.path)).await
    }

    /// Deletes the counter. It restarts at 0, so IDs that were reserved earlier may be issued again.
    pub async fn delete(&self) -> Result<api::Counted, Error> {
        self.client.request_json(ApiCall::write(Method::DELETE, &self.path)).await
    }

    /// Watches the counter.
    pub fn watch(&self) -> WatchBuilder<api::Counter> {
        WatchBuilder::new(self.client.clone(), ApiCall::get(&self.path))
    }
}

/// A request to add to a counter. It is sent when awaited.
#[derive(Debug)]
#[must_use = "an addition is sent when it is awaited"]
pub struct AddToCounter {
    client: Coracle,
    call: ApiCall,
    fences: Vec<Fence>,
}

impl AddToCounter {
    /// Fails the request with `out_of_range` if the result would be below `min`.
    pub fn min(mut self, min: i64) -> Self {
        self.call = self.call.query("min", min.to_string());
        self
    }

    /// Fails the request with `out_of_range` if the result would be above `max`.
    pub fn max(mut self, max: i64) -> Self {
        self.call = self.call.query("max", max.to_string());
        self
    }

    /// Applies the write only if the claim is still held.
    pub fn fence(mut self, fence: Fence) -> Self {
        self.fences.push(fence);
        self
    }
}

/// A request to set a counter. It is sent when awaited.
#[derive(Debug)]
#[must_use = "a value is set when it is awaited"]
pub struct SetCounter {
    client: Coracle,
    call: ApiCall,
    fences: Vec<Fence>,
}

impl SetCounter {
    /// Requires that the counter was last changed at `revision`. Otherwise the request fails with `revision_mismatch`.
    pub fn if_match(mut self, revision: u64) -> Self {
        self.call = self.call.header("if-match", format!("\"{revision}\""));
        self
    }

    /// Requires that the counter was never written. Otherwise the request fails with `revision_mismatch`.
    pub fn if_absent(mut self) -> Self {
        self.call = self.call.header("if-none-match", "*");
        self
    }

    /// Applies the write only if the claim is still held.
    pub fn fence(mut self, fence: Fence) -> Self {
        self.fences.push(fence);
        self
    }
}

impl IntoFuture for AddToCounter {
    type Output = Result<api::Counted, Error>;
    type IntoFuture = RequestFuture<api::Counted>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.client.request_json(self.call.fences(&self.fences)).await })
    }
}

impl IntoFuture for SetCounter {
    type Output = Result<api::Counted, Error>;
    type IntoFuture = RequestFuture<api::Counted>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.client.request_json(self.call.fences(&self.fences)).await })
    }
}
