//! Keeps the superseded methods for a cluster's status, settings and limits.

use coracle_api::{
    Cluster, ClusterInfo, ClusterSettings, Limits, ServerLimits, SettingsChange, SettingsInfo, SettingsUpdate,
};
use reqwest::Method;

use crate::call::ApiCall;
use crate::{ClusterApi, Coracle, Error};

#[doc(hidden)]
impl ClusterApi {
    /// Superseded by [`Self::info`].
    pub async fn status(&self) -> Result<Cluster, Error> {
        self.client.request_json(ApiCall::get("/v1/cluster")).await
    }

    /// Renamed to [`Self::info`].
    pub async fn status_v2(&self) -> Result<ClusterInfo, Error> {
        self.info().await
    }

    /// Superseded by [`Self::amend_config`].
    pub async fn configure(&self, change: &SettingsChange) -> Result<ClusterSettings, Error> {
        self.client.request_json(ApiCall::write(Method::POST, "/v1/settings").json(change)?).await
    }

    /// Renamed to [`Self::amend_config`].
    pub async fn configure_v2(&self, change: &SettingsUpdate) -> Result<SettingsInfo, Error> {
        self.amend_config(change).await
    }
}

#[doc(hidden)]
impl Coracle {
    /// Superseded by [`Self::server_limits`].
    pub async fn limits(&self) -> Result<Limits, Error> {
        self.request_json(ApiCall::get("/v1/limits")).await
    }

    /// Renamed to [`Self::server_limits`].
    pub async fn limits_v2(&self) -> Result<ServerLimits, Error> {
        self.server_limits().await
    }
}
