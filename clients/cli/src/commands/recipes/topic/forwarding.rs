//! Reads the queue of a forwarding subscription. Messages wait and fail there, so the subscription's own counts look healthy.

use std::collections::{BTreeMap, BTreeSet};

use coracle_client::Coracle;
use coracle_client::api::{ErrorCode, SubscriptionInfo};
use futures::stream::{self, StreamExt};
use serde::Serialize;

/// The number of queues that are read at once.
const CONCURRENT_READS: usize = 16;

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
    pub fn new(subscription: SubscriptionInfo, queues: &BTreeMap<String, QueueCounts>) -> Self {
        let queue = subscription.forward_to.as_ref().and_then(|name| queues.get(name)).copied();
        Self { subscription, queue }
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

/// Only warns about a queue that cannot be read, because a subscription needs no permission on it.
pub async fn read_queues(
    client: &Coracle,
    subscriptions: &[SubscriptionInfo],
) -> BTreeMap<String, QueueCounts> {
    let names: BTreeSet<String> = subscriptions.iter().filter_map(|it| it.forward_to.clone()).collect();
    let reads = stream::iter(names).map(|name| async move { (queue_counts(client, &name).await, name) });
    let mut reads = reads.buffered(CONCURRENT_READS);

    let mut queues = BTreeMap::new();
    while let Some((counts, name)) = reads.next().await {
        match counts {
            Ok(counts) => {
                queues.insert(name, counts);
            }
            Err(error) => report!("coracle: the state of the queue {name:?} is unknown: {error}"),
        }
    }
    queues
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
