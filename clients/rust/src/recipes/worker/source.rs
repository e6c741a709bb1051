//! Describes the differences between queues and subscriptions that matter to a worker.

use std::time::Duration;

use coracle_api::queue::{Message, MessageInfo, ReceivedBatch};
use coracle_api::{Gap, ReceiptResult, Span, TopicBatch, TopicDeliveryInfo};
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::Error;
use crate::call::ApiCall;
use crate::recipes::receive::{DeliveryBatch, DeliverySource};
use crate::transport::ApiResponse;

const DEFAULT_VISIBILITY: Duration = Duration::from_secs(30);
const FIRST_DELAY: Duration = Duration::from_secs(1);
const MAX_DELAY: Duration = Duration::from_mins(1);

/// The settings of a queue or subscription that a worker follows.
#[derive(Debug, Clone, Copy)]
pub(super) struct Settings {
    pub visibility: Duration,
    /// Whether the server delays the redelivery of a failed message.
    has_backoff: bool,
}

impl Settings {
    /// Reads the settings. `visibility` overrides the configured timeout.
    pub async fn read<B: WorkBatch>(
        source: &DeliverySource,
        visibility: Option<Duration>,
    ) -> Result<Self, Error> {
        let stored = match source.client.send(ApiCall::get(&*source.path)).await {
            Ok(response) => B::settings(&response)?,
            // The first message creates a queue, and a worker may have no permission to inspect it.
            Err(error) if error.problem().is_some_and(|problem| matches!(problem.status, 403 | 404)) => {
                Self { visibility: DEFAULT_VISIBILITY, has_backoff: false }
            }
            Err(error) => return Err(error),
        };
        Ok(Self { visibility: visibility.unwrap_or(stored.visibility), ..stored })
    }

    /// Returns the delay after a message has failed on its nth delivery. Without any, a short fault would use up all
    /// of its deliveries at once. The jitter keeps messages that failed together from returning together.
    pub fn redelivery_delay(self, deliveries: u64) -> Option<Duration> {
        let factor = 1 << deliveries.saturating_sub(1).min(10);
        let longest = FIRST_DELAY.saturating_mul(factor).min(MAX_DELAY);
        (!self.has_backoff).then(|| longest.mul_f64(rand::random_range(0.67..=1.0)))
    }
}

/// The same settings in a response. The types of `coracle_api` would reject settings that a newer server adds.
#[derive(Deserialize)]
struct StoredSettings {
    visibility: Option<Span>,
    retry: Option<IgnoredAny>,
}

impl From<StoredSettings> for Settings {
    fn from(StoredSettings { visibility, retry }: StoredSettings) -> Self {
        Self {
            visibility: visibility.map_or(DEFAULT_VISIBILITY, Span::as_duration),
            has_backoff: retry.is_some(),
        }
    }
}

/// What a worker needs to renew and settle one delivery.
pub(super) struct DeliveryTerms {
    pub receipt: String,
    pub deliveries: u64,
    /// The revision of the response that delivered it.
    pub revision: u64,
    /// The rest of the visibility timeout, if the server reported it and the delivery was not renewed since.
    pub valid_for: Option<Span>,
}

/// The response to a worker's receive.
pub(super) trait WorkBatch: DeliveryBatch + 'static {
    type Message;

    /// Whether a receive can keep its position in the wait queue for the next one.
    const KEEPS_POSITION: bool;

    /// Parses the response to a `GET` of the queue or subscription.
    fn settings(response: &ApiResponse) -> Result<Settings, Error>;

    fn gap(&self) -> Option<Gap>;

    /// Returns the results for the receipts that the receive acknowledged.
    fn ack_results(&self) -> &[ReceiptResult];

    /// Whether the deliveries end with the session.
    fn is_attached(&self) -> bool;

    fn into_items(self) -> Result<Vec<(Self::Message, DeliveryTerms)>, Error>;

    /// Returns the queue message, which may be a batch.
    fn queue_message(_message: &Self::Message) -> Option<&Message> {
        None
    }
}

impl WorkBatch for ReceivedBatch {
    type Message = MessageInfo;

    const KEEPS_POSITION: bool = true;

    fn settings(response: &ApiResponse) -> Result<Settings, Error> {
        #[derive(Deserialize)]
        struct Queue {
            config: StoredSettings,
        }
        Ok(response.json::<Queue>()?.config.into())
    }

    fn ack_results(&self) -> &[ReceiptResult] {
        &self.acks
    }

    fn is_attached(&self) -> bool {
        self.session.is_some()
    }

    fn gap(&self) -> Option<Gap> {
        None
    }

    fn into_items(self) -> Result<Vec<(MessageInfo, DeliveryTerms)>, Error> {
        let item = |info: MessageInfo| {
            let broadcast =
                "a worker cannot process a barrier queue with delivery=broadcast, which has no receipts";
            let receipt = info.message.receipt.clone().ok_or_else(|| Error::Invalid(broadcast.to_owned()))?;
            let terms = DeliveryTerms {
                receipt,
                deliveries: info.message.deliveries.into(),
                revision: self.revision,
                valid_for: info.valid_for,
            };
            Ok((info, terms))
        };
        self.items.into_iter().map(item).collect()
    }

    fn queue_message(info: &MessageInfo) -> Option<&Message> {
        Some(&info.message)
    }
}

impl WorkBatch for TopicBatch {
    type Message = TopicDeliveryInfo;

    const KEEPS_POSITION: bool = false;

    fn settings(response: &ApiResponse) -> Result<Settings, Error> {
        Ok(response.json::<StoredSettings>()?.into())
    }

    fn ack_results(&self) -> &[ReceiptResult] {
        &self.acks
    }

    fn is_attached(&self) -> bool {
        self.session.is_some()
    }

    fn gap(&self) -> Option<Gap> {
        self.gap
    }

    fn into_items(self) -> Result<Vec<(TopicDeliveryInfo, DeliveryTerms)>, Error> {
        let item = |info: TopicDeliveryInfo| {
            let terms = DeliveryTerms {
                receipt: info.delivery.receipt.clone(),
                deliveries: info.delivery.deliveries,
                revision: self.revision,
                valid_for: info.valid_for,
            };
            (info, terms)
        };
        Ok(self.items.into_iter().map(item).collect())
    }
}

impl DeliveryBatch for TopicBatch {
    fn ends_wait(&self) -> bool {
        !self.items.is_empty() || self.gap.is_some()
    }

    fn receipts(&self) -> Vec<String> {
        self.items.iter().map(|item| item.delivery.receipt.clone()).collect()
    }

    fn retain_renewed(&mut self, is_renewed: impl Fn(&str) -> bool) {
        self.items.retain_mut(|item| {
            item.valid_for = None;
            is_renewed(&item.delivery.receipt)
        });
    }

    fn visibility(&self, requested: Option<Duration>) -> Option<Duration> {
        requested
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_a_minute_unless_the_server_has_a_backoff() {
        let settings = Settings { visibility: DEFAULT_VISIBILITY, has_backoff: false };
        for (nth, seconds) in [(1, 1), (2, 2), (3, 4), (7, 60), (u64::MAX, 60)] {
            let longest = Duration::from_secs(seconds);
            let delays = [(); 20].map(|()| settings.redelivery_delay(nth).unwrap());
            assert!(delays.iter().all(|delay| (longest * 2 / 3..=longest).contains(delay)), "{delays:?}");
            assert!(delays.iter().any(|delay| *delay != delays[0]), "{delays:?}");
        }
        assert_eq!(Settings { has_backoff: true, ..settings }.redelivery_delay(3), None);
    }
}
