//! ② Topics: messages for all who follow, and durable subscriptions.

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

/// How topics are read.
pub static TOPICS: Family<Shown> = Family {
    recipe: topic::NAME,
    names: topic::names,
    read: |view, name, _| topic::read(view, name),
    is_whole: false,
};

/// Entries of one delete: more messages than a topic is ever likely to keep.
const DELETE_ENTRIES: u64 = 100_000;

/// The seqs that messages have got.
#[derive(Debug, Clone, Copy)]
pub struct Published {
    pub first: u64,
    pub last: u64,
}

/// What became of the bounds of a topic.
#[derive(Debug)]
pub struct Configured {
    /// It had none before.
    pub is_new: bool,
    pub topic: Shown,
}

/// What went with a topic.
#[derive(Debug, Clone, Copy, Default)]
pub struct Deleted {
    pub messages: u64,
    pub subscriptions: u64,
}

/// Publish messages, one after the other, all or none.
///
/// # Errors
/// Somebody else has published, or the topic is full.
pub async fn publish(app: &App, caller: Caller, publish: Publish) -> Result<Done<Published>, Fault> {
    app.run(caller, Operation::Publish(publish)).await?.and_then(|outcome| match outcome {
        Outcome::Published(first, last) => Ok(Published { first, last }),
        other => Err(Fault::odd(&other)),
    })
}

/// Set the bounds of a topic.
///
/// # Errors
/// What can go wrong with any change.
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

/// Forget a topic, in as many entries as it takes.
///
/// # Errors
/// There is none.
pub async fn delete(app: &App, caller: &Caller, name: &str) -> Result<Done<Deleted>, Fault> {
    let mut deleted = Done { revision: Revision(0), replayed: false, outcome: Deleted::default() };
    for part in 0..DELETE_ENTRIES {
        let caller = caller.part(part).until(app.deadline());
        let done = match app.run(caller, Operation::Delete(name.into())).await {
            // Somebody else took the rest.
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

/// There is no such topic.
#[must_use]
pub fn not_found(name: &str) -> Fault {
    let detail = format!("no message, no settings and no subscription under this name topic={name}");
    Fault::new(Code::TopicNotFound, detail).with("topic", name)
}

/// Why a topic or subscription was not changed.
#[must_use]
pub fn fault(refusal: &topic::Refusal) -> Fault {
    use topic::Refusal;
    match refusal {
        Refusal::NoSubject(text) => {
            let detail = format!("tokens with dots between them; * and > stand for tokens actual={text:?}");
            Fault::argument("name", detail)
        }
        Refusal::Stale => Fault::new(Code::ReceiptStale, "settled before, or handed out again since"),
        Refusal::LastSeq(actual) => {
            let detail = format!("somebody has published since last_seq={actual}");
            Fault::new(Code::SeqMismatch, detail).with("last_seq", actual)
        }
        // To somebody who may not read it.
        Refusal::Full(0, 0) => Fault::new(Code::TopicFull, "the topic would keep more than it may"),
        Refusal::Full(messages, bytes) => {
            let detail = format!("the topic would keep more than it may messages={messages} bytes={bytes}");
            Fault::new(Code::TopicFull, detail).with("messages", messages).with("bytes", bytes)
        }
        Refusal::TooLarge => {
            Fault::new(Code::TooLarge, "more in one publish than the topic keeps at all limit=retention")
                .with("limit", "retention")
        }
        Refusal::NoTopic => {
            Fault::new(Code::TopicNotFound, "no message, no settings and no subscription under this name")
        }
        Refusal::NoSubscription => Fault::new(Code::SubscriptionNotFound, "no such subscription"),
        Refusal::Consumed(session, since) => {
            let detail = format!("another session receives session={session} since={since}");
            Fault::new(Code::SubscriptionBusy, detail)
                .with("session", session.to_string())
                .with("since", since.0)
        }
        Refusal::NeedsSession => Fault::new(
            Code::SessionRequired,
            "an exclusive subscription is received from with session or ttl",
        ),
        Refusal::TooManyInFlight(most) => {
            let detail = format!("acknowledge or give back first max={most}");
            Fault::new(Code::TooManyInFlight, detail).with("max", most)
        }
        Refusal::TooManySubscriptions(most) => {
            let detail = format!(
                "delete those that nobody reads any more, by their last_read, or receive from one together \
                 limit=subscriptions_per_topic max={most}"
            );
            Fault::new(Code::TooLarge, detail).with("limit", "subscriptions_per_topic").with("max", most)
        }
    }
}
