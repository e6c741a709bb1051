//! Service discovery: registering, listing, picking and watching instances.

mod resolver;
mod seen;
mod v2;

use std::future::IntoFuture;
use std::time::Duration;

use coracle_api::{
    Deleted, Instance, Picked, Registration as RegistrationBody, Service as ServiceView, ServiceConfig,
    ServiceInstances, Span,
};
use reqwest::Method;

use crate::call::ApiCall;
use crate::escape::escape;
use crate::kv::RequestFuture;
use crate::recipes::registration::{RegisterRequest, Registration};
use crate::session::all_pages;
use crate::{Coracle, Error, ListQuery, WatchBuilder};

pub use resolver::{ResolvedInstance, Resolver};
pub use seen::{Seen, SeenV2};

/// A handle to one service. All requests can fail with an [`Error`].
///
/// The methods that return instances have counterparts, such as [`Self::show_v2`], that also return their notes.
#[derive(Debug, Clone)]
pub struct Service {
    client: Coracle,
    name: String,
}

#[allow(clippy::missing_errors_doc, reason = "documented on the type")]
impl Service {
    pub(crate) fn new(client: Coracle, name: String) -> Self {
        Self { client, name }
    }

    /// Registers an instance, described with [`crate::Instance::new`]. It is renewed in the background, and registered
    /// again after a loss.
    pub async fn register(&self, instance: crate::Instance) -> Result<Registration, Error> {
        RegisterRequest::new(self.client.clone(), self.name.clone(), instance).send().await
    }

    /// Registers an instance once, without renewing it. Without a `ttl`, it stays until it is deregistered.
    ///
    /// Superseded by [`Self::put_v2`].
    pub async fn put(
        &self,
        id: &str,
        body: &RegistrationBody,
        ttl: Option<Duration>,
    ) -> Result<Instance, Error> {
        self.client.request_json(self.put_call(id, ttl).json(body)?).await
    }

    fn put_call(&self, id: &str, ttl: Option<Duration>) -> ApiCall {
        let call = ApiCall::write(Method::PUT, instance_path(&self.name, id));
        match ttl {
            Some(ttl) => call.query("ttl", Span::from(ttl).to_string()),
            None => call.flag("permanent", true),
        }
    }

    /// Picks an instance to call: `c.service("web").pick().await?`.
    pub fn pick(&self) -> Pick {
        Pick { client: self.client.clone(), call: ApiCall::get(service_path(&self.name) + "/pick") }
    }

    /// Reports whether a call to an instance succeeded. Consecutive errors eject the instance for all callers.
    ///
    /// Superseded by [`Self::report_v2`].
    pub async fn report(&self, id: &str, succeeded: bool) -> Result<Instance, Error> {
        self.client.request_json(self.report_call(id, succeeded)).await
    }

    fn report_call(&self, id: &str, succeeded: bool) -> ApiCall {
        let call = ApiCall::write(Method::POST, instance_path(&self.name, id) + "/report");
        call.query("result", if succeeded { "ok" } else { "error" })
    }

    /// Returns all instances, regardless of their status.
    ///
    /// Superseded by [`Self::show_v2`].
    pub async fn show(&self) -> Result<ServiceInstances, Error> {
        self.client.request_json(ApiCall::get(service_path(&self.name))).await
    }

    /// Returns the healthy instances, or all instances if the response is `degraded`.
    ///
    /// Superseded by [`Self::healthy_v2`].
    pub async fn healthy(&self) -> Result<ServiceInstances, Error> {
        self.client.request_json(ApiCall::get(service_path(&self.name)).flag("healthy", true)).await
    }

    /// Waits until at least `min` instances are healthy. Returns false on timeout.
    pub async fn wait_healthy(&self, min: u64, wait: Duration) -> Result<bool, Error> {
        let call = ApiCall::get(service_path(&self.name)).query("min", min.to_string()).waiting(wait);
        Ok(self.client.send(call).await?.status == reqwest::StatusCode::OK)
    }

    /// Superseded by [`Self::instance_v2`].
    pub async fn instance(&self, id: &str) -> Result<Instance, Error> {
        self.client.request_json(ApiCall::get(instance_path(&self.name, id))).await
    }

    /// Stops picking an instance, and removes it after `deadline`.
    ///
    /// Superseded by [`Self::drain_v2`].
    pub async fn drain(&self, id: &str, deadline: Duration) -> Result<Instance, Error> {
        self.client.request_json(self.drain_call(id, deadline)).await
    }

    fn drain_call(&self, id: &str, deadline: Duration) -> ApiCall {
        let call = ApiCall::write(Method::POST, instance_path(&self.name, id) + "/drain");
        call.query("deadline", Span::from(deadline).to_string())
    }

    pub async fn deregister(&self, id: &str) -> Result<Deleted, Error> {
        self.client.request_json(ApiCall::write(Method::DELETE, instance_path(&self.name, id))).await
    }

    /// Replaces the service's configuration.
    ///
    /// Superseded by [`Self::configure_v2`].
    pub async fn configure(&self, config: &ServiceConfig) -> Result<ServiceView, Error> {
        self.client.request_json(ApiCall::write(Method::PUT, service_path(&self.name)).json(config)?).await
    }

    /// Like [`Self::configure`], but settings that are `None` stay as they are.
    ///
    /// Superseded by [`Self::amend_v2`].
    pub async fn amend(&self, config: &ServiceConfig) -> Result<ServiceView, Error> {
        self.client
            .request_json(
                ApiCall::write(Method::PUT, service_path(&self.name)).flag("merge", true).json(config)?,
            )
            .await
    }

    /// Resets the configuration to the defaults.
    pub async fn reset(&self) -> Result<Deleted, Error> {
        self.client.request_json(ApiCall::write(Method::DELETE, service_path(&self.name))).await
    }

    /// Watches the instances. Use [`Seen`] to maintain the current set from the updates.
    ///
    /// Superseded by [`Self::watch_v2`].
    pub fn watch(&self) -> WatchBuilder<Instance> {
        WatchBuilder::new(self.client.clone(), ApiCall::get(service_path(&self.name)))
    }
}

/// The API to list services.
#[derive(Debug, Clone)]
pub struct Services {
    client: Coracle,
}

impl Services {
    pub(crate) fn new(client: Coracle) -> Self {
        Self { client }
    }

    /// Lists all services with their instance counts.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn list(&self) -> Result<Vec<ServiceView>, Error> {
        self.list_prefix("").await
    }

    /// Like [`Self::list`], for names that start with `prefix`. It requires permission only on those names.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn list_prefix(&self, prefix: &str) -> Result<Vec<ServiceView>, Error> {
        let prefix = Some(prefix).filter(|it| !it.is_empty());
        all_pages(&self.client, &ApiCall::get("/v1/services").query_some("prefix", prefix)).await
    }

    /// Starts a request to filter or count services.
    ///
    /// Superseded by [`Self::query_v2`].
    pub fn query(&self) -> ListQuery<ServiceView> {
        ListQuery::new(&self.client, "/v1/services")
    }
}

/// A request to select instances. Await it for one instance, or call [`Pick::several`] for more.
#[derive(Debug, Clone)]
#[must_use = "await the pick, or call several()"]
pub struct Pick {
    client: Coracle,
    call: ApiCall,
}

impl Pick {
    fn with(mut self, name: &str, value: impl AsRef<[u8]>) -> Self {
        self.call = self.call.query(name, value);
        self
    }

    /// Picks each instance in turn. This is the default unless the service has a `strategy`.
    pub fn round_robin(self) -> Self {
        self.with("strategy", "round_robin")
    }

    /// Picks at random.
    pub fn random(self) -> Self {
        self.with("strategy", "random")
    }

    /// Picks in proportion to the instances' weights.
    pub fn weighted(self) -> Self {
        self.with("strategy", "weighted")
    }

    /// Picks the less loaded of two instances.
    pub fn least(self) -> Self {
        self.with("strategy", "least")
    }

    /// Picks the same instance for the same `key`.
    pub fn sticky(self, key: &str) -> Self {
        self.with("strategy", "sticky").with("key", key)
    }

    /// Prefers instances in `zone`.
    pub fn zone(self, zone: &str) -> Self {
        self.with("zone", zone)
    }

    /// Considers only instances with this tag.
    pub fn tag(self, tag: &str) -> Self {
        self.with("tag", tag)
    }

    /// Excludes an instance, such as one that has just failed.
    pub fn exclude(self, id: &str) -> Self {
        self.with("exclude", id)
    }

    /// Picks from the responding node's state without contacting the leader.
    pub fn stale(self) -> Self {
        self.with("consistency", "stale")
    }

    /// Waits up to `wait` for an instance to become available.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.call = self.call.waiting(wait);
        self
    }

    /// Picks up to `count` distinct instances.
    ///
    /// Superseded by [`Self::several_v2`].
    ///
    /// # Errors
    /// `no_healthy_instance` if there is none. See [`Error`] for other failures.
    pub async fn several(self, count: u64) -> Result<Picked, Error> {
        self.client.request_json(self.call.query("n", count.to_string())).await
    }
}

impl IntoFuture for Pick {
    type Output = Result<Instance, Error>;
    type IntoFuture = RequestFuture<Instance>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let picked: Picked = self.client.request_json(self.call).await?;
            picked
                .items
                .into_iter()
                .next()
                .ok_or_else(|| Error::Protocol("the pick has no instance".to_owned()))
        })
    }
}

pub(crate) fn service_path(name: &str) -> String {
    format!("/v1/services/{}", escape(name.as_bytes()))
}

pub(crate) fn instance_path(name: &str, id: &str) -> String {
    format!("{}/instances/{}", service_path(name), escape(id.as_bytes()))
}
