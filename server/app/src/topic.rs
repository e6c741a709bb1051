//! Topics: logs of messages that every reader can follow, and their durable subscriptions.

mod follow;
mod hold;
mod messages;
mod receive;
mod subscription;

use coracle_api::Code;
use coracle_recipes::topic::{self, Operation, Outcome, Publish, Retention, Shown};
use coracle_store::Revision;

use crate::look::Family;
use crate::write::Done;
use crate::{App, Caller, Fault};

pub use follow::{Messages, follow};
pub use hold::{Consuming, hold};
pub use messages::{Begin, Page, Wanted, message, position, read};
pub use receive::{Handed, receive};
pub use subscription::{
    Listed, Read, Settled, Subscribed, count, list, read as read_subscription, seek, settle, subscribe,
    unsubscribe,
};

/// Reads and lists topics.
pub static TOPICS: Family<Shown> = Family {
    recipe: topic::NAME,
    names: topic::names,
    read: |view, name, _| topic::read(view, name),
    is_whole: false,
};

/// The maximum number of log entries for one delete. It covers more messages than a topic is likely to keep.
const DELETE_ENTRIES: u64 = 100_000;

/// The seqs of the first and the last published message.
#[derive(Debug, Clone, Copy)]
pub struct Published {
    pub first: u64,
    pub last: u64,
}

/// The result of [`configure`].
#[derive(Debug)]
pub struct Configured {
    /// The topic had no retention settings before.
    pub is_new: bool,
    pub topic: Shown,
}

/// How many messages and subscriptions were deleted with a topic.
#[derive(Debug, Clone, Copy, Default)]
pub struct Deleted {
    pub messages: u64,
    pub subscriptions: u64,
}

/// Publishes messages atomically and in order.
///
/// # Errors
/// The topic's last seq is not the expected one, or the topic is full.
pub async fn publish(app: &App, caller: Caller, publish: Publish) -> Result<Done<Published>, Fault> {
    app.run(caller, Operation::Publish(publish)).await?.and_then(|outcome| match outcome {
        Outcome::Published(first, last) => Ok(Published { first, last }),
        other => Err(Fault::odd(&other)),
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
) -> Result<Done<Configured>, Fault> {
    let done = app.run(caller, Operation::Configure(name.into(), Some(retention))).await?;
    app.catch_up(done.revision).await?;
    done.and_then(|outcome| {
        let Outcome::Configured(is_new, _) = outcome else { return Err(Fault::odd(&outcome)) };
        let topic = app.node.read(|store| topic::read(store.view(), name));
        Ok(Configured { is_new, topic: topic.ok_or_else(|| not_found(name))? })
    })
}

/// Deletes a topic, in as many log entries as needed.
///
/// # Errors
/// There is no such topic.
pub async fn delete(app: &App, caller: &Caller, name: &str) -> Result<Done<Deleted>, Fault> {
    let mut deleted = Done { revision: Revision(0), replayed: false, outcome: Deleted::default() };
    for part in 0..DELETE_ENTRIES {
        let caller = caller.part(part).until(app.deadline());
        let done = match app.run(caller, Operation::Delete(name.into())).await {
            // A concurrent request deleted the rest.
            Err(fault) if part > 0 && fault.code == Code::TopicNotFound => break,
            done => done?,
        };
        let Outcome::Deleted(messages, subscriptions, more) = done.outcome else {
            return Err(Fault::odd(&done.outcome));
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
pub fn not_found(name: &str) -> Fault {
    let detail = format!("no such topic: it has no messages, settings or subscriptions topic={name}");
    Fault::new(Code::TopicNotFound, detail).with("topic", name)
}

/// Converts a topic or subscription rejection into an API error.
#[must_use]
pub fn fault(refusal: &topic::Refusal) -> Fault {
    use topic::Refusal;
    match refusal {
        Refusal::NoSubject(text) => {
            let detail = format!("invalid topic name or pattern: use parts separated by dots; in a pattern, * and > replace whole parts actual={text:?}");
            Fault::argument("name", detail)
        }
        Refusal::Stale => Fault::new(Code::ReceiptStale, "the receipt is stale: its message was already settled, or has been redelivered"),
        Refusal::LastSeq(actual) => {
            let detail = format!("precondition failed: the topic has a different last seq last_seq={actual}");
            Fault::new(Code::SeqMismatch, detail).with("last_seq", actual)
        }
        // The counts were redacted for a principal without read permission.
        Refusal::Full(0, 0) => Fault::new(Code::TopicFull, "the topic is full: the publish would exceed its retention limits"),
        Refusal::Full(messages, bytes) => {
            let detail = format!("the topic is full: the publish would exceed its retention limits messages={messages} bytes={bytes}");
            Fault::new(Code::TopicFull, detail).with("messages", messages).with("bytes", bytes)
        }
        Refusal::TooLarge => {
            Fault::new(Code::TooLarge, "the publish is larger than the topic's whole retention; publish less at once, or raise the retention limit=retention")
                .with("limit", "retention")
        }
        Refusal::NoTopic => {
            Fault::new(Code::TopicNotFound, "no such topic: it has no messages, settings or subscriptions")
        }
        Refusal::NoSubscription => Fault::new(Code::SubscriptionNotFound, "no such subscription"),
        Refusal::Consumed(session, since) => {
            let detail = format!("the subscription is exclusive, and another session is its consumer session={session} since={since}");
            Fault::new(Code::SubscriptionBusy, detail)
                .with("session", session.to_string())
                .with("since", since.0)
        }
        Refusal::NeedsSession => Fault::new(
            Code::SessionRequired,
            "an exclusive subscription identifies its consumer by session; give session or ttl",
        ),
        Refusal::TooManyInFlight(most) => {
            let detail = format!("too many deliveries are in flight; ack or nack some first max={most}");
            Fault::new(Code::TooManyInFlight, detail).with("max", most)
        }
        Refusal::TooManySubscriptions(most) => {
            let detail = format!(
                "the topic has too many subscriptions; delete unused ones (see their last_read), or share one between consumers limit=subscriptions_per_topic max={most}"
            );
            Fault::new(Code::TooLarge, detail).with("limit", "subscriptions_per_topic").with("max", most)
        }
    }
}
