//! Service discovery: registering, listing, picking and watching instances.

pub(crate) mod cache;
mod feed;
mod filter;
mod picker;
mod resolver;

use std::time::Duration;

use coracle_api::{
    Deleted, InstanceInfo, InstanceList, InstanceSpec, PickedInstances, ServiceInfo, ServiceSpec, Span,
};
use reqwest::Method;

use crate::call::ApiCall;
use crate::escape::escape;
use crate::recipes::registration::{RegisterRequest, Registration};
use crate::{Coracle, Error, ListQuery, WatchBuilder};

pub use cache::InstanceCache;
pub use filter::InstanceFilter;
pub use resolver::{ResolvedInstance, Resolver};

/// A handle to one service. All requests can fail with an [`Error`].
#[derive(Debug, Clone)]
pub struct Service {
    pub(crate) client: Coracle,
    pub(crate) name: String,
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
    pub async fn put_instance(
        &self,
        id: &str,
        body: &InstanceSpec,
        ttl: Option<Duration>,
    ) -> Result<InstanceInfo, Error> {
        self.client.request_json(self.put_call(id, ttl).json(body)?).await
    }

    pub(crate) fn put_call(&self, id: &str, ttl: Option<Duration>) -> ApiCall {
        let call = ApiCall::write(Method::PUT, instance_path(&self.name, id));
        match ttl {
            Some(ttl) => call.query("ttl", Span::from(ttl).to_string()),
            None => call.flag("permanent", true),
        }
    }

    /// Picks an instance to call: `c.service("web").pick().one().await?`.
    pub fn pick(&self) -> Pick {
        Pick { client: self.client.clone(), call: ApiCall::get(service_path(&self.name) + "/pick") }
    }

    /// Reports whether a call to an instance succeeded. Consecutive errors eject the instance for all callers.
    pub async fn report_instance(&self, id: &str, succeeded: bool) -> Result<InstanceInfo, Error> {
        self.client.request_json(self.report_call(id, succeeded)).await
    }

    pub(crate) fn report_call(&self, id: &str, succeeded: bool) -> ApiCall {
        let call = ApiCall::write(Method::POST, instance_path(&self.name, id) + "/report");
        call.query("result", if succeeded { "ok" } else { "error" })
    }

    /// Returns all instances, regardless of their status.
    #[doc(alias = "show")]
    pub async fn instances(&self) -> Result<InstanceList, Error> {
        self.client.request_json(ApiCall::get(service_path(&self.name))).await
    }

    /// Returns the healthy instances, or all instances if the response is `degraded`.
    pub async fn healthy_instances(&self) -> Result<InstanceList, Error> {
        self.client.request_json(ApiCall::get(service_path(&self.name)).flag("healthy", true)).await
    }

    /// Returns the instances that match `filter`. If there are none, the list's `warning` may explain why.
    pub async fn instances_matching(&self, filter: &InstanceFilter) -> Result<InstanceList, Error> {
        self.client.request_json(filter.add_to(ApiCall::get(service_path(&self.name)))).await
    }

    /// Waits until at least `min` instances are healthy. Returns false on timeout.
    pub async fn wait_healthy(&self, min: u64, wait: Duration) -> Result<bool, Error> {
        let call = ApiCall::get(service_path(&self.name)).query("min", min.to_string()).waiting(wait);
        Ok(self.client.send(call).await?.status == reqwest::StatusCode::OK)
    }

    /// Returns one instance.
    pub async fn instance_info(&self, id: &str) -> Result<InstanceInfo, Error> {
        self.client.request_json(ApiCall::get(instance_path(&self.name, id))).await
    }

    /// Stops picking an instance, and removes it after `deadline`.
    pub async fn drain_instance(&self, id: &str, deadline: Duration) -> Result<InstanceInfo, Error> {
        self.client.request_json(self.drain_call(id, deadline)).await
    }

    /// Takes an instance out of rotation, whatever it reports, until [`Self::enable_instance`] or its deregistration.
    #[doc(alias = "maintenance")]
    pub async fn disable_instance(&self, id: &str, note: Option<&str>) -> Result<InstanceInfo, Error> {
        let call = ApiCall::write(Method::PUT, instance_path(&self.name, id) + "/maintenance");
        self.client.request_json(note.into_iter().fold(call, |call, note| call.query("note", note))).await
    }

    /// Puts an instance back into rotation.
    pub async fn enable_instance(&self, id: &str) -> Result<InstanceInfo, Error> {
        self.client
            .request_json(ApiCall::write(Method::DELETE, instance_path(&self.name, id) + "/maintenance"))
            .await
    }

    /// Overrides the weight that an instance reports, until [`Self::reset_instance_weight`] or its deregistration.
    pub async fn set_instance_weight(&self, id: &str, weight: u16) -> Result<InstanceInfo, Error> {
        let call = ApiCall::write(Method::PUT, instance_path(&self.name, id) + "/weight");
        self.client.request_json(call.query("weight", weight.to_string())).await
    }

    /// Restores the weight that an instance reports.
    pub async fn reset_instance_weight(&self, id: &str) -> Result<InstanceInfo, Error> {
        self.client
            .request_json(ApiCall::write(Method::DELETE, instance_path(&self.name, id) + "/weight"))
            .await
    }

    pub(crate) fn drain_call(&self, id: &str, deadline: Duration) -> ApiCall {
        let call = ApiCall::write(Method::POST, instance_path(&self.name, id) + "/drain");
        call.query("deadline", Span::from(deadline).to_string())
    }

    pub async fn deregister(&self, id: &str) -> Result<Deleted, Error> {
        self.client.request_json(ApiCall::write(Method::DELETE, instance_path(&self.name, id))).await
    }

    /// Deregisters an instance whose process has failed. If it was the last one, the service stays listed as a problem.
    pub async fn deregister_failed(&self, id: &str, generation: u64) -> Result<Deleted, Error> {
        let call = ApiCall::write(Method::DELETE, instance_path(&self.name, id));
        self.client
            .request_json(call.query("generation", generation.to_string()).query("failed", "true"))
            .await
    }

    /// Changes the service's settings. Those that are `None` keep their values.
    #[doc(alias = "configure")]
    pub async fn set_config(&self, config: &ServiceSpec) -> Result<ServiceInfo, Error> {
        self.reset_config(&[], config).await
    }

    /// The same as [`Self::set_config`].
    pub async fn amend_config(&self, config: &ServiceSpec) -> Result<ServiceInfo, Error> {
        self.set_config(config).await
    }

    /// Like [`Self::set_config`], but first returns the named settings to their defaults. `"all"` names every setting.
    pub async fn reset_config(&self, settings: &[&str], config: &ServiceSpec) -> Result<ServiceInfo, Error> {
        self.client.request_json(ApiCall::settings(service_path(&self.name), settings).json(config)?).await
    }

    /// Resets the configuration to the defaults.
    pub async fn reset(&self) -> Result<Deleted, Error> {
        self.client.request_json(ApiCall::write(Method::DELETE, service_path(&self.name))).await
    }

    /// Watches the instances. Use [`InstanceCache`] to maintain the current set from the updates.
    pub fn watch_instances(&self) -> WatchBuilder<InstanceInfo> {
        self.watch_matching(&InstanceFilter::default())
    }

    /// Like [`Self::watch_instances`], for the instances that match `filter`.
    pub fn watch_matching(&self, filter: &InstanceFilter) -> WatchBuilder<InstanceInfo> {
        WatchBuilder::new(self.client.clone(), filter.add_to(ApiCall::get(service_path(&self.name))))
    }
}

/// The API to list services.
#[derive(Debug, Clone)]
pub struct Services {
    pub(crate) client: Coracle,
}

impl Services {
    pub(crate) fn new(client: Coracle) -> Self {
        Self { client }
    }

    /// Starts a request to list, filter or count services.
    #[doc(alias = "query")]
    pub fn search(&self) -> ListQuery<ServiceInfo> {
        ListQuery::new(&self.client, "/v1/services")
    }
}

/// A request to select instances. Send it with [`Pick::one`] or [`Pick::up_to`].
#[derive(Debug, Clone)]
#[must_use = "a pick is sent by one() or up_to()"]
pub struct Pick {
    pub(crate) client: Coracle,
    pub(crate) call: ApiCall,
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

    /// Considers only instances that match `filter`.
    pub fn matching(mut self, filter: &InstanceFilter) -> Self {
        self.call = filter.add_to(self.call);
        self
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

    /// Picks one instance.
    ///
    /// # Errors
    /// `no_healthy_instance` if there is none. See [`Error`] for other failures.
    pub async fn one(self) -> Result<InstanceInfo, Error> {
        let picked: PickedInstances = self.client.request_json(self.call).await?;
        picked.items.into_iter().next().ok_or_else(|| Error::Protocol("the pick has no instance".to_owned()))
    }

    /// Picks up to `count` distinct instances.
    ///
    /// # Errors
    /// `no_healthy_instance` if there is none. See [`Error`] for other failures.
    #[doc(alias = "several")]
    pub async fn up_to(self, count: u64) -> Result<PickedInstances, Error> {
        self.client.request_json(self.call.query("n", count.to_string())).await
    }
}

pub(crate) fn service_path(name: &str) -> String {
    format!("/v1/services/{}", escape(name.as_bytes()))
}

pub(crate) fn instance_path(name: &str, id: &str) -> String {
    format!("{}/instances/{}", service_path(name), escape(id.as_bytes()))
}
