//! Keeps the superseded methods of queues.

use std::time::Duration;

use coracle_api::queue::{Message, MessageInfo, QueueConfig, QueueInfo};
use coracle_api::{Deleted, SettledMany};
use reqwest::Method;

use crate::call::ApiCall;
use crate::{All, Coracle, Error, Nack, Queue, WatchBuilder, api};

#[doc(hidden)]
impl Coracle {
    /// Superseded by [`Self::all_queues`].
    #[must_use]
    pub fn queues(&self) -> All<api::queue::Queue> {
        All::new(self.clone(), "/v1/queues")
    }

    /// Renamed to [`Self::all_queues`].
    #[must_use]
    pub fn queues_v2(&self) -> All<api::queue::QueueInfo> {
        self.all_queues()
    }
}

#[doc(hidden)]
impl Queue {
    /// Superseded by [`Self::ack_all`].
    pub async fn ack(&self, receipts: Vec<String>) -> Result<SettledMany, Error> {
        self.delivery_source().ack(receipts).await
    }

    /// Superseded by [`Self::nack_all`].
    pub async fn nack(&self, receipts: Vec<String>, nack: &Nack) -> Result<SettledMany, Error> {
        self.delivery_source().nack(receipts, nack).await
    }

    /// Superseded by [`Self::renew_all`].
    pub async fn renew(
        &self,
        receipts: Vec<String>,
        visibility: Option<Duration>,
    ) -> Result<SettledMany, Error> {
        self.delivery_source().renew(receipts, visibility).await
    }

    /// Renamed to [`Self::renew_all`].
    pub async fn renew_v2(
        &self,
        receipts: Vec<String>,
        visibility: Option<Duration>,
    ) -> Result<coracle_api::ReceiptResults, Error> {
        self.renew_all(receipts, visibility).await
    }

    /// Superseded by [`Self::info`].
    pub async fn show(&self) -> Result<api::queue::Queue, Error> {
        self.client.request_json(ApiCall::get(self.path(""))).await
    }

    /// Renamed to [`Self::info`].
    pub async fn show_v2(&self) -> Result<QueueInfo, Error> {
        self.info().await
    }

    /// Superseded by [`Self::message_info`].
    pub async fn message(&self, id: &str) -> Result<Message, Error> {
        self.client.request_json(ApiCall::get(self.message_path(id))).await
    }

    /// Renamed to [`Self::message_info`].
    pub async fn message_v2(&self, id: &str) -> Result<MessageInfo, Error> {
        self.message_info(id).await
    }

    /// Superseded by [`Self::cancel_waiting`].
    pub async fn cancel(&self, dedup_id: &str) -> Result<Deleted, Error> {
        self.client.request_json(self.cancel_call(dedup_id)).await
    }

    /// Superseded by [`Self::watch_info`].
    pub fn watch(&self) -> WatchBuilder<api::queue::Queue> {
        WatchBuilder::new(self.client.clone(), ApiCall::get(self.path("")))
    }

    /// Renamed to [`Self::watch_info`].
    pub fn watch_v2(&self) -> WatchBuilder<QueueInfo> {
        self.watch_info()
    }

    /// Superseded by [`Self::set_config`].
    pub async fn configure(&self, config: &QueueConfig) -> Result<api::queue::Queue, Error> {
        self.client.request_json(ApiCall::write(Method::PUT, self.path("")).json(config)?).await
    }

    /// Superseded by [`Self::set_config`].
    pub async fn configure_v2(&self, config: &QueueConfig) -> Result<QueueInfo, Error> {
        self.client.request_json(ApiCall::write(Method::PUT, self.path("")).json(config)?).await
    }
}
