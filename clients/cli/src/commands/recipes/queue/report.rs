//! Reads a queue together with its busy consumers, its largest groups and the subscriptions that feed it, for `queue show`.

use std::collections::BTreeMap;

use coracle_client::api::queue::{MessageCount, MessageInfo, MessageState, QueueInfo, Sources};
use coracle_client::api::{ErrorCode, Instant};
use coracle_client::{Error, Queue};
use serde::Serialize;

use crate::support::bytes_arg::readable;

/// The number of messages in flight that are searched for their consumers.
const MAX_EXAMINED: u64 = 1000;

#[derive(Serialize)]
pub struct QueueReport {
    #[serde(flatten)]
    pub queue: QueueInfo,
    busy_consumers: Vec<BusyConsumer>,
    sources: Sources,
    /// The count of the oldest messages, if some are blocked behind their group.
    #[serde(skip_serializing_if = "Option::is_none")]
    oldest_messages: Option<MessageCount>,
}

#[derive(Serialize)]
struct BusyConsumer {
    /// Its name, or else its session's ID.
    owner: String,
    in_flight: u64,
    /// The start of its oldest delivery.
    since: Instant,
}

impl QueueReport {
    pub async fn read(handle: &Queue) -> Result<Self, Error> {
        let queue = match handle.info().await {
            Err(error) if error.error_code() == Some(ErrorCode::QueueNotFound) => {
                report_sources(handle).await;
                return Err(error);
            }
            queue => queue?,
        };

        let search = handle.search().state(MessageState::InFlight).preview(0).limit(MAX_EXAMINED);
        let messages = if queue.in_flight > 0 { search.await? } else { Vec::new() };
        let sources = handle.sources().await?;
        let oldest_messages =
            if queue.blocked > 0 { Some(handle.search().count_part(None).await?) } else { None };

        Ok(Self { queue, busy_consumers: busy_consumers(messages), sources, oldest_messages })
    }

    /// Returns a table row for each consumer that has a name, each large group and each source.
    pub fn fields(&self) -> Vec<(&'static str, String)> {
        let mut fields = Vec::new();
        for BusyConsumer { owner, in_flight, since } in &self.busy_consumers {
            fields.push(("busy", format!("{} with {in_flight} since {since}", readable(owner.as_bytes()))));
        }

        let idle = self.queue.consumers.iter().flatten().filter_map(|it| it.owner.as_ref());
        fields.extend(idle.map(|owner| ("idle", readable(owner.as_bytes()))));

        fields.extend(self.oldest_messages.iter().flat_map(super::bulk::group_fields));
        fields.extend(describe(&self.sources).map(|source| ("source", source)));
        fields
    }
}

/// Names the sources of a queue that does not exist at the moment, because it is empty and not configured.
async fn report_sources(handle: &Queue) {
    for source in handle.sources().await.iter().flat_map(describe) {
        report!("coracle: the queue is empty and not configured, but has a source: {source}");
    }
}

fn describe(sources: &Sources) -> impl Iterator<Item = String> {
    let listed = sources.items.iter().map(|source| {
        let filter = source.filter.as_ref().map_or_default(|it| format!(", only {it}"));
        readable(format!("{} {}{filter}", source.topic, source.name).as_bytes())
    });

    let unlisted = sources.total.saturating_sub(sources.items.len() as u64);
    listed.chain((unlisted > 0).then(|| format!("{unlisted} not listed")))
}

/// Groups messages in flight by their consumers, the one with the oldest delivery first.
fn busy_consumers(messages: Vec<MessageInfo>) -> Vec<BusyConsumer> {
    let mut by_owner = BTreeMap::new();
    for MessageInfo { owner, message, .. } in messages {
        let session = message.session.map(|session| session.to_string());
        let Some(owner) = owner.or(session) else { continue };
        let Some(since) = message.since else { continue };

        let consumer = by_owner.entry(owner.clone()).or_insert(BusyConsumer { owner, in_flight: 0, since });
        consumer.in_flight += 1;
        consumer.since = consumer.since.min(since);
    }

    let mut consumers: Vec<_> = by_owner.into_values().collect();
    consumers.sort_by_key(|consumer| consumer.since);
    consumers
}
