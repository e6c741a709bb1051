//! Reads the queue of a forwarding subscription. Messages wait and fail there, so the subscription's own counts look healthy.

use coracle_client::Coracle;
use coracle_client::api::{ErrorCode, SubscriptionInfo};
use serde::Serialize;

#[derive(Serialize)]
pub struct SubscriptionReport {
    #[serde(flatten)]
    pub subscription: SubscriptionInfo,
    /// `None` if the subscription does not forward, or its queue cannot be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<QueueCounts>,
}

#[derive(Clone, Copy, Default, Serialize)]
pub struct QueueCounts {
    /// The number of messages that are not in flight.
    pub queued: u64,
    pub in_flight: u64,
    pub dead: u64,
}

impl SubscriptionReport {
    /// Only warns if the queue cannot be read, because the subscription needs no permission on it.
    pub async fn read(client: &Coracle, subscription: SubscriptionInfo) -> Self {
        let Some(name) = &subscription.forward_to else { return Self { subscription, queue: None } };

        let counts = queue_counts(client, name).await;
        if let Err(error) = &counts {
            report!("coracle: the state of the queue {name:?} is unknown: {error}");
        }
        Self { subscription, queue: counts.ok() }
    }

    /// Formats one of the queue's counts, or `own` for a subscription that does not forward.
    pub fn count(&self, own: u64, of_queue: fn(QueueCounts) -> u64) -> String {
        match self.queue {
            Some(queue) => of_queue(queue).to_string(),
            None if self.subscription.forward_to.is_some() => "?".to_owned(),
            None => own.to_string(),
        }
    }
}

async fn queue_counts(client: &Coracle, name: &str) -> Result<QueueCounts, coracle_client::Error> {
    let find = async |name: &str| match client.queue(name).info().await {
        Err(error) if error.error_code() == Some(ErrorCode::QueueNotFound) => Ok(None),
        found => found.map(Some),
    };

    if let Some(queue) = find(name).await? {
        let queued = queue.length - queue.in_flight;
        return Ok(QueueCounts { queued, in_flight: queue.in_flight, dead: queue.dead });
    }

    // An unconfigured queue does not exist while it is empty, but may have dead letters.
    let dead = find(&format!("{name}.dead")).await?.map_or(0, |letters| letters.length);
    Ok(QueueCounts { dead, ..QueueCounts::default() })
}
