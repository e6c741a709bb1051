//! Keeps the superseded methods of subscriptions.

use std::future::IntoFuture;
use std::time::Duration;

use coracle_api::{SettledMany, TopicReceived};

use crate::kv::RequestFuture;
use crate::{Error, Nack, Receive, Subscription};

#[doc(hidden)]
impl Subscription {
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
