//! Keeps the superseded methods of service discovery.

use std::future::IntoFuture;
use std::time::Duration;

use coracle_api::{
    Instance, InstanceInfo, InstanceList, InstanceSpec, Picked, PickedInstances, Registration, ServiceConfig,
    ServiceInfo, ServiceInstances, ServiceSpec,
};
use reqwest::Method;

use crate::call::ApiCall;
use crate::kv::RequestFuture;
use crate::recipes::service::{instance_path, service_path};
use crate::session::all_pages;
use crate::{Error, ListQuery, Pick, Service, Services, WatchBuilder, api};

#[doc(hidden)]
impl Service {
    /// Superseded by [`Self::put_instance`].
    pub async fn put(&self, id: &str, body: &Registration, ttl: Option<Duration>) -> Result<Instance, Error> {
        self.client.request_json(self.put_call(id, ttl).json(body)?).await
    }

    /// Renamed to [`Self::put_instance`].
    pub async fn put_v2(
        &self,
        id: &str,
        body: &InstanceSpec,
        ttl: Option<Duration>,
    ) -> Result<InstanceInfo, Error> {
        self.put_instance(id, body, ttl).await
    }

    /// Superseded by [`Self::report_instance`].
    pub async fn report(&self, id: &str, succeeded: bool) -> Result<Instance, Error> {
        self.client.request_json(self.report_call(id, succeeded)).await
    }

    /// Renamed to [`Self::report_instance`].
    pub async fn report_v2(&self, id: &str, succeeded: bool) -> Result<InstanceInfo, Error> {
        self.report_instance(id, succeeded).await
    }

    /// Superseded by [`Self::instances`].
    pub async fn show(&self) -> Result<ServiceInstances, Error> {
        self.client.request_json(ApiCall::get(service_path(&self.name))).await
    }

    /// Renamed to [`Self::instances`].
    pub async fn show_v2(&self) -> Result<InstanceList, Error> {
        self.instances().await
    }

    /// Superseded by [`Self::healthy_instances`].
    pub async fn healthy(&self) -> Result<ServiceInstances, Error> {
        self.client.request_json(ApiCall::get(service_path(&self.name)).flag("healthy", true)).await
    }

    /// Renamed to [`Self::healthy_instances`].
    pub async fn healthy_v2(&self) -> Result<InstanceList, Error> {
        self.healthy_instances().await
    }

    /// Superseded by [`Self::instance_info`].
    pub async fn instance(&self, id: &str) -> Result<Instance, Error> {
        self.client.request_json(ApiCall::get(instance_path(&self.name, id))).await
    }

    /// Renamed to [`Self::instance_info`].
    pub async fn instance_v2(&self, id: &str) -> Result<InstanceInfo, Error> {
        self.instance_info(id).await
    }

    /// Superseded by [`Self::drain_instance`].
    pub async fn drain(&self, id: &str, deadline: Duration) -> Result<Instance, Error> {
        self.client.request_json(self.drain_call(id, deadline)).await
    }

    /// Renamed to [`Self::drain_instance`].
    pub async fn drain_v2(&self, id: &str, deadline: Duration) -> Result<InstanceInfo, Error> {
        self.drain_instance(id, deadline).await
    }

    /// Superseded by [`Self::set_config`].
    pub async fn configure(&self, config: &ServiceConfig) -> Result<api::Service, Error> {
        self.client.request_json(ApiCall::write(Method::PUT, service_path(&self.name)).json(config)?).await
    }

    /// Renamed to [`Self::set_config`].
    pub async fn configure_v2(&self, config: &ServiceSpec) -> Result<ServiceInfo, Error> {
        self.set_config(config).await
    }

    /// Superseded by [`Self::amend_config`].
    pub async fn amend(&self, config: &ServiceConfig) -> Result<api::Service, Error> {
        self.client
            .request_json(
                ApiCall::write(Method::PUT, service_path(&self.name)).flag("merge", true).json(config)?,
            )
            .await
    }

    /// Renamed to [`Self::amend_config`].
    pub async fn amend_v2(&self, config: &ServiceSpec) -> Result<ServiceInfo, Error> {
        self.amend_config(config).await
    }

    /// Superseded by [`Self::watch_instances`].
    pub fn watch(&self) -> WatchBuilder<Instance> {
        WatchBuilder::new(self.client.clone(), ApiCall::get(service_path(&self.name)))
    }

    /// Renamed to [`Self::watch_instances`].
    pub fn watch_v2(&self) -> WatchBuilder<InstanceInfo> {
        self.watch_instances()
    }
}

#[doc(hidden)]
impl Services {
    /// Superseded by [`Self::search`].
    pub fn query(&self) -> ListQuery<api::Service> {
        ListQuery::new(&self.client, "/v1/services")
    }

    /// Renamed to [`Self::search`].
    pub fn query_v2(&self) -> ListQuery<ServiceInfo> {
        self.search()
    }

    /// Superseded by [`Self::search`].
    pub async fn list(&self) -> Result<Vec<api::Service>, Error> {
        self.list_prefix("").await
    }

    /// Superseded by [`Self::search`].
    pub async fn list_prefix(&self, prefix: &str) -> Result<Vec<api::Service>, Error> {
        let prefix = Some(prefix).filter(|it| !it.is_empty());
        all_pages(&self.client, &ApiCall::get("/v1/services").query_some("prefix", prefix)).await
    }
}

#[doc(hidden)]
impl Pick {
    /// Superseded by [`Self::up_to`].
    pub async fn several(self, count: u64) -> Result<Picked, Error> {
        self.client.request_json(self.call.query("n", count.to_string())).await
    }

    /// Renamed to [`Self::up_to`].
    pub async fn several_v2(self, count: u64) -> Result<PickedInstances, Error> {
        self.up_to(count).await
    }
}

/// Superseded by [`Pick::one`].
#[doc(hidden)]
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

#[doc(hidden)]
impl crate::Instance {
    /// Superseded by [`Self::from_spec`].
    pub fn from_registration(body: Registration) -> Self {
        Self::from_spec(body.into())
    }

    /// Renamed to [`Self::from_spec`].
    pub fn from_registration_v2(body: InstanceSpec) -> Self {
        Self::from_spec(body)
    }
}
