//! Inspects and manages semaphores. Permits are acquired like locks, with [`crate::Acquire`].

use coracle_api::{PermitsBroken, Renewed, Semaphore, SemaphoreConfig, SessionId};
use reqwest::Method;

use crate::call::ApiCall;
use crate::claim_target::{ClaimRoutes, ClaimTarget};
use crate::session::all_pages;
use crate::{Coracle, Error, ListQuery, WatchBuilder};

pub(crate) static SEMAPHORES: ClaimRoutes =
    ClaimRoutes { name: "semaphores", acquire_verb: "acquire", release_verb: "release" };

/// The API to inspect and manage semaphores. All requests can fail with an [`Error`].
#[derive(Debug, Clone)]
pub struct Semaphores {
    client: Coracle,
}

#[allow(clippy::missing_errors_doc, reason = "documented on the type")]
impl Semaphores {
    pub(crate) fn new(client: Coracle) -> Self {
        Self { client }
    }

    pub async fn list(&self) -> Result<Vec<Semaphore>, Error> {
        self.list_prefix("").await
    }

    /// Like [`Self::list`], for names that start with `prefix`. It requires permission only on those names.
    pub async fn list_prefix(&self, prefix: &str) -> Result<Vec<Semaphore>, Error> {
        let prefix = Some(prefix).filter(|it| !it.is_empty());
        all_pages(&self.client, &ApiCall::get("/v1/semaphores").query_some("prefix", prefix)).await
    }

    /// Starts a request to filter or count semaphores.
    pub fn query(&self) -> ListQuery<Semaphore> {
        ListQuery::new(&self.client, "/v1/semaphores")
    }

    /// Returns a semaphore's limit, its holders, and its waiters in order.
    pub async fn show(&self, name: &str) -> Result<Semaphore, Error> {
        self.client.request_json(ApiCall::get(path(name, ""))).await
    }

    /// Sets the limit. Lowering it revokes no permits, but nothing is granted until the held permits fit under the new
    /// limit.
    pub async fn set_limit(&self, name: &str, limit: u64) -> Result<Semaphore, Error> {
        self.client
            .request_json(ApiCall::write(Method::PUT, path(name, "")).json(&SemaphoreConfig { limit })?)
            .await
    }

    /// Forcibly ends all holds. Their fencing tokens become invalid immediately.
    pub async fn break_holds(&self, name: &str, reason: &str) -> Result<PermitsBroken, Error> {
        self.client.request_json(ApiCall::write(Method::DELETE, path(name, "")).query("reason", reason)).await
    }

    /// Transfers the permits of one session to another.
    pub async fn transfer(&self, name: &str, from: SessionId, to: SessionId) -> Result<Renewed, Error> {
        let call = ApiCall::write(Method::POST, path(name, "transfer"));
        self.client.request_json(call.query("session", from.to_string()).query("to", to.to_string())).await
    }

    /// Watches one semaphore.
    pub fn watch(&self, name: &str) -> WatchBuilder<Semaphore> {
        WatchBuilder::new(self.client.clone(), ApiCall::get(path(name, "")))
    }
}

fn path(name: &str, verb: &str) -> String {
    ClaimTarget::new(&SEMAPHORES, name).path(verb)
}
