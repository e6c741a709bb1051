//! The counterparts of the service calls that use the successor types, which have all fields.

use std::time::Duration;

use coracle_api::{InstanceV2, PickedV2, RegistrationV2, ServiceConfigV2, ServiceInstancesV2, ServiceV2};
use reqwest::Method;

use super::{Pick, Service, Services, instance_path, service_path};
use crate::call::ApiCall;
use crate::{Error, ListQuery, WatchBuilder};

#[allow(clippy::missing_errors_doc, reason = "documented on the type")]
impl Service {
    /// Like [`Self::put`], with the instance's note.
    pub async fn put_v2(
        &self,
        id: &str,
        body: &RegistrationV2,
        ttl: Option<Duration>,
    ) -> Result<InstanceV2, Error> {
        self.client.request_json(self.put_call(id, ttl).json(body)?).await
    }

    /// Like [`Self::report`], with the instance's note.
    pub async fn report_v2(&self, id: &str, succeeded: bool) -> Result<InstanceV2, Error> {
        self.client.request_json(self.report_call(id, succeeded)).await
    }

    /// Like [`Self::show`], with the instances' notes.
    pub async fn show_v2(&self) -> Result<ServiceInstancesV2, Error> {
        self.client.request_json(ApiCall::get(service_path(&self.name))).await
    }

    /// Like [`Self::healthy`], with the instances' notes.
    pub async fn healthy_v2(&self) -> Result<ServiceInstancesV2, Error> {
        self.client.request_json(ApiCall::get(service_path(&self.name)).flag("healthy", true)).await
    }

    /// Like [`Self::instance`], with the instance's note.
    pub async fn instance_v2(&self, id: &str) -> Result<InstanceV2, Error> {
        self.client.request_json(ApiCall::get(instance_path(&self.name, id))).await
    }

    /// Like [`Self::drain`], with all fields of the instance.
    pub async fn drain_v2(&self, id: &str, deadline: Duration) -> Result<InstanceV2, Error> {
        self.client.request_json(self.drain_call(id, deadline)).await
    }

    /// Like [`Self::configure`], with the strategy. A strategy of `None` keeps the current one.
    pub async fn configure_v2(&self, config: &ServiceConfigV2) -> Result<ServiceV2, Error> {
        self.client.request_json(ApiCall::write(Method::PUT, service_path(&self.name)).json(config)?).await
    }

    /// Like [`Self::amend`], with the strategy.
    pub async fn amend_v2(&self, config: &ServiceConfigV2) -> Result<ServiceV2, Error> {
        let call = ApiCall::write(Method::PUT, service_path(&self.name)).flag("merge", true);
        self.client.request_json(call.json(config)?).await
    }

    /// Like [`Self::watch`], with the instances' notes. Use [`SeenV2`](crate::SeenV2) to maintain the current set.
    pub fn watch_v2(&self) -> WatchBuilder<InstanceV2> {
        WatchBuilder::new(self.client.clone(), ApiCall::get(service_path(&self.name)))
    }
}

impl Services {
    /// Like [`Self::query`], with the services' strategies.
    pub fn query_v2(&self) -> ListQuery<ServiceV2> {
        ListQuery::new(&self.client, "/v1/services")
    }
}

impl Pick {
    /// Like [`Self::several`], with the instances' notes.
    ///
    /// # Errors
    /// `no_healthy_instance` if there is none. See [`Error`] for other failures.
    pub async fn several_v2(self, count: u64) -> Result<PickedV2, Error> {
        self.client.request_json(self.call.query("n", count.to_string())).await
    }
}
