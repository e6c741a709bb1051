//! Topics: logs of messages that every reader can follow, and their durable subscriptions.

mod consume;
mod filter;
mod forwarding;
mod messages;
mod receive;
mod receiver_scan;
mod subscription;
mod watch;

use coracle_api::ErrorCode;
use coracle_recipes::topic::{self, Operation, Outcome, Publish, Retention, TopicDetails};
use coracle_store::Revision;

use super::backlog::{Destination, name_largest};
use crate::request::objects::ObjectReader;
use crate::request::write::AppReply;
use crate::{ApiError, App, Caller};

pub use consume::{SubscriptionConsumer, SubscriptionDelivered, hold};
pub use messages::{TopicMessagePage, TopicReadRequest, TopicStart, message, position, read};
pub use receive::{SubscriptionReceived, receive, receive_detached};
pub use subscription::{
    ListedSubscription, Subscribed, SubscriptionSettled, SubscriptionSnapshot, count_lag, list,
    read as read_subscription, receipts, seek, settle, subscribe, unsubscribe,
};
pub use watch::{TopicSource, watch_messages};

/// Reads and lists topics.
pub static TOPICS: ObjectReader<TopicDetails> = ObjectReader {
    recipe: topic::NAME,
    names: topic::names,
    read: |view, name, _| topic::read(view, name),
    scans_all_keys: false,
};

/// The maximum number of log entries for one delete. It covers more messages than a topic is likely to keep.
const DELETE_ENTRIES: u64 = 100_000;

/// The seqs of the first and the last published message.
#[derive(Debug, Clone, Copy)]
pub struct PublishedRange {
    pub first: u64,
    pub last: u64,
}

/// The result of [`configure`].
#[derive(Debug)]
pub struct TopicConfigured {
    /// The topic had no retention settings before.
    pub is_new: bool,
    pub topic: TopicDetails,
}

/// How many messages and subscriptions were deleted with a topic.
#[derive(Debug, Clone, Copy, Default)]
pub struct TopicDeletion {
    pub messages: u64,
    pub subscriptions: u64,
}

/// Publishes messages atomically and in order.
///
/// # Errors
/// The topic's last seq is not the expected one, or the topic is full.
pub async fn publish(
    app: &App,
    caller: Caller,
    publish: Publish,
) -> Result<AppReply<PublishedRange>, ApiError> {
    let principal = caller.principal.clone();
    let destination = [Destination::Topic(publish.topic.clone())];
    let published = app.run_recipe(caller, Operation::Publish(publish)).await;
    name_largest(app, &principal, &destination, published).await?.and_then(|outcome| match outcome {
        Outcome::Published { first, last } => Ok(PublishedRange { first, last }),
        other => Err(ApiError::unexpected_outcome(&other)),
    })
}

/// Sets the retention of a topic.
///
/// # Errors
/// The write fails (see [`App::write`]).
pub async fn configure(
    app: &App,
    caller: Caller,
    name: &str,
    retention: Retention,
) -> Result<AppReply<TopicConfigured>, ApiError> {
    let done = app.run_recipe(caller, Operation::Configure(name.into(), Some(retention))).await?;
    app.catch_up(done.revision).await?;
    done.and_then(|outcome| {
        let Outcome::Configured { is_new, .. } = outcome else {
            return Err(ApiError::unexpected_outcome(&outcome));
        };
        let topic = app.node.read(|store| topic::read(store.view(), name));
        Ok(TopicConfigured { is_new, topic: topic.ok_or_else(|| not_found(name))? })
    })
}

/// Deletes a topic, in as many log entries as needed.
///
/// # Errors
/// There is no such topic.
pub async fn delete(app: &App, caller: &Caller, name: &str) -> Result<AppReply<TopicDeletion>, ApiError> {
    forwarding::finish(app, caller, |view| topic::is_forwarded(view, name)).await?;

    let mut deleted = AppReply { revision: Revision(0), replayed: false, outcome: TopicDeletion::default() };
    for part in 0..DELETE_ENTRIES {
        let done = match app.run_part(caller, part, Operation::Delete(name.into())).await {
            // A concurrent request deleted the rest.
            Err(error) if part > 0 && error.code == ErrorCode::TopicNotFound => break,
            done => done?,
        };
        let Outcome::Deleted { messages, subscriptions, more } = done.outcome else {
            return Err(ApiError::unexpected_outcome(&done.outcome));
        };

        deleted.replayed |= done.replayed && part == 0;
        deleted.revision = done.revision;
        deleted.outcome.messages += messages;
        deleted.outcome.subscriptions += subscriptions;
        if !more {
            break;
        }
    }
    Ok(deleted)
}

/// The `topic_not_found` error.
#[must_use]
pub fn not_found(name: &str) -> ApiError {
    let detail = format!("no such topic: it has no messages, settings or subscriptions topic={name}");
    ApiError::new(ErrorCode::TopicNotFound, detail).with("topic", name)
}
