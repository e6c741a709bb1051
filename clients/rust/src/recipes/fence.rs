//! Checks fencing tokens on behalf of an external store that cannot check them itself.

use coracle_api as api;
use reqwest::Method;

use crate::call::ApiCall;
use crate::escape::escape;
use crate::{Coracle, Error, WatchBuilder};

/// A handle to a fence, which records the highest fencing token seen for a resource. All requests can fail with an
/// [`Error`].
#[derive(Debug, Clone)]
pub struct FencedResource {
    client: Coracle,
    path: String,
}

#[allow(clippy::missing_errors_doc, reason = "documented on the type")]
impl FencedResource {
    pub(crate) fn new(client: Coracle, name: &str) -> Self {
        Self { client, path: format!("/v1/fences/{}", escape(name.as_bytes())) }
    }

    /// Accepts `token` unless a higher one has been seen. In that case it fails with `fence_stale`, and the token's
    /// holder must not write.
    pub async fn check(&self, token: u64) -> Result<api::FencePassed, Error> {
        let call =
            ApiCall::write(Method::POST, format!("{}/check", self.path)).query("token", token.to_string());
        self.client.request_json(call).await
    }

    /// Returns the highest token seen, which is 0 if the fence was never checked.
    pub async fn show(&self) -> Result<api::Fence, Error> {
        self.client.request_json(ApiCall::get(&self.path)).await
    }

    /// Deletes the fence, discarding the recorded token.
    pub async fn delete(&self) -> Result<api::Deleted, Error> {
        self.client.request_json(ApiCall::write(Method::DELETE, &self.path)).await
    }

    /// Watches the fence.
    pub fn watch(&self) -> WatchBuilder<api::Fence> {
        WatchBuilder::new(self.client.clone(), ApiCall::get(&self.path))
    }
}
