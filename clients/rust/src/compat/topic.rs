//! Keeps the superseded methods of subscriptions.

use std::future::IntoFuture;
use std::time::Duration;

use coracle_api::{SettledMany, Subscription as View, SubscriptionConfig, TopicReceived};

use crate::call::ApiCall;
use crate::kv::RequestFuture;
use crate::session::all_pages;
use crate::{Error, Nack, Receive, Subscription, Topic};

#[doc(hidden)]
impl Topic {
    /// Superseded by [`Self::list_subscriptions`].
    pub async fn subscriptions(&self) -> Result<Vec<View>, Error> {
        all_pages(&self.client, &ApiCall::get(self.path("/subscriptions"))).await
    }
}

#[doc(hidden)]
impl Subscription {
    /// Superseded by [`Self::set_config`].
    pub async fn configure(&self, config: &SubscriptionConfig) -> Result<View, Error> {
        self.topic.client.request_json(self.put_call().json(config)?).await
    }

    /// Superseded by [`Self::declare`].
    pub async fn amend(&self, config: &SubscriptionConfig) -> Result<View, Error> {
        self.topic.client.request_json(self.put_call().flag("merge", true).json(config)?).await
    }

    /// Superseded by [`Self::info`].
    pub async fn show(&self) -> Result<View, Error> {
        self.topic.client.request_json(ApiCall::get(self.path(""))).await
    }

    /// Superseded by [`Self::seek_to`].
    pub async fn seek(&self, to: impl ToString) -> Result<View, Error> {
        self.topic.client.request_json(self.seek_call(to.to_string())).await
    }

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
}

/// Superseded by [`Receive::batch`].
#[doc(hidden)]
impl IntoFuture for Receive<Subscription> {
    type Output = Result<TopicReceived, Error>;
    type IntoFuture = RequestFuture<TopicReceived>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            Ok(self.source.delivery_source().receive(&self.options, Vec::new(), |_| {}).await?.0)
        })
    }
}
