//! Work queues, whose messages are processed once and in order, and barrier queues, whose items are released together.

mod consume;
mod generation;
mod item;
mod messages;
mod operate;
mod receive;

use coracle_api::{Code, Span};
use coracle_recipes::queue::{
    self, Config, Consumer, Kind, MessageId, Nack, Operation, Outcome, Progress, Receipts, Refusal, Send,
    Sent, Statistics,
};
use coracle_store::{Millis, Selection, View};

use crate::look::Family;
use crate::rest::Watches;
use crate::write::Done;
use crate::{App, Caller, Fault};

pub use consume::{Consume, Consuming, consume};
pub use generation::{Generation, is_for_all, not_for_all, read_generation};
pub use item::{
    Awaited, HeldItem, HeldOrNot, Released, SentOne, hold_item, is_barrier, send_and_wait, send_one,
};
pub use messages::{MessageRead, Messages, dead_letters, read_message};
pub use operate::{
    Configured, Controlled, Redrive, configure, control, delete, pause, purge, redrive, transfer,
};
pub use receive::{Received, receive};

/// A queue as clients see it.
pub struct Shown {
    pub statistics: Statistics,
    /// Set for a barrier queue.
    pub progress: Option<Progress>,
    /// The first receivers in the wait queue. Set only when a single queue is read.
    pub consumers: Option<Vec<Consumer>>,
}

/// Lists queues, without their waiting receivers.
pub static QUEUES: Family<Shown> =
    Family { recipe: queue::NAME, names: queue::list, read: without_line, is_whole: false };

/// Reads one queue, with its waiting receivers.
pub static QUEUE: Family<Shown> =
    Family { recipe: queue::NAME, names: queue::list, read: with_line, is_whole: false };

/// The maximum number of waiting receivers in a response.
const CONSUMERS: usize = 100;

fn without_line(view: View<'_>, name: &str, _: usize) -> Option<Shown> {
    let statistics = queue::read(view, name)?;
    Some(Shown { statistics, progress: queue::progress(view, name), consumers: None })
}

fn with_line(view: View<'_>, name: &str, most: usize) -> Option<Shown> {
    let consumers = Some(queue::consumers(view, name, CONSUMERS));
    Some(Shown { consumers, ..without_line(view, name, most)? })
}

/// Which receipts were current, in request order, and the new visibility timeout if the request set one.
pub struct Settled {
    pub current: Vec<bool>,
    pub visibility: Option<Millis>,
}

/// Sends messages atomically and in order.
///
/// # Errors
/// The queue rejects the messages, for example because it is full.
pub async fn send(app: &App, caller: Caller, wanted: Send) -> Result<Done<Vec<Sent>>, Fault> {
    app.run(caller, Operation::Send(wanted)).await?.and_then(|outcome| match outcome {
        Outcome::Sent(sent) => Ok(sent),
        other => Err(Fault::odd(&other)),
    })
}

/// Acknowledges deliveries, which removes their messages.
///
/// # Errors
/// A receipt is stale, and the request required all to be current.
pub async fn ack(app: &App, caller: Caller, receipts: Receipts) -> Result<Done<Settled>, Fault> {
    settle(app, caller, Operation::Ack(receipts)).await
}

/// Returns delivered messages to the queue.
///
/// # Errors
/// As [`ack`].
pub async fn nack(app: &App, caller: Caller, receipts: Receipts, nack: Nack) -> Result<Done<Settled>, Fault> {
    settle(app, caller, Operation::Nack(receipts, nack)).await
}

/// Restarts the visibility timeout of deliveries.
///
/// # Errors
/// As [`ack`].
pub async fn renew(
    app: &App,
    caller: Caller,
    receipts: Receipts,
    visibility: Option<Millis>,
) -> Result<Done<Settled>, Fault> {
    settle(app, caller, Operation::Renew(receipts, visibility)).await
}

async fn settle(app: &App, caller: Caller, operation: Operation) -> Result<Done<Settled>, Fault> {
    app.run(caller, operation).await?.and_then(|outcome| match outcome {
        Outcome::Settled(current, visibility) => Ok(Settled { current, visibility }),
        other => Err(Fault::odd(&other)),
    })
}

/// Removes one message in any state. Returns the number removed.
///
/// # Errors
/// There is no such message.
pub async fn remove(app: &App, caller: Caller, queue: &str, id: MessageId) -> Result<Done<u64>, Fault> {
    let done = app.run(caller, Operation::Remove(queue.into(), id)).await?;
    Ok(moved(done)?.map(|(removed, _)| removed))
}

/// How many messages were moved or removed, and whether there may be more.
fn moved(done: Done<Outcome>) -> Result<Done<(u64, bool)>, Fault> {
    done.and_then(|outcome| match outcome {
        Outcome::Moved(count, more) => Ok((count, more)),
        other => Err(Fault::odd(&other)),
    })
}

/// The configuration in force, as this node knows it.
fn config(app: &App, name: &str) -> Config {
    app.node.read(|store| queue::config(store.view(), name))
}

/// Watches the selections that `what` returns. They can change during registration, so this repeats until they are
/// stable.
fn watching(app: &App, what: impl Fn(View<'_>) -> Vec<Selection>) -> Watches {
    let mut watches = Watches::default();
    while watches.on(&app.node, app.node.read(|store| what(store.view()))) {}
    watches
}

/// The `queue_not_found` error.
#[must_use]
pub fn not_found(name: &str) -> Fault {
    Fault::new(
        Code::QueueNotFound,
        format!("no such queue: it has no messages and no configuration queue={name}"),
    )
    .with("queue", name)
}

/// Converts a queue rejection into an API error. Receipts in a rejection do not name their queue, so they are reported
/// as message IDs.
#[must_use]
pub fn fault(refusal: &Refusal) -> Fault {
    match refusal {
        // The counts were redacted for a principal without read permission.
        Refusal::Full(0, 0) => Fault::new(Code::QueueFull, "the queue is full"),
        Refusal::Full(length, max) => {
            let detail = format!("the queue is full length={length} max={max}");
            Fault::new(Code::QueueFull, detail).with("length", length).with("max", max)
        }
        Refusal::ReceiptStale(receipt) => {
            let detail = format!(
                "the receipt is stale: its delivery was already settled, timed out or never existed id={}",
                receipt.id
            );
            Fault::new(Code::ReceiptStale, detail)
                .with("id", receipt.id.to_string())
                .with("delivery", receipt.delivery.0)
        }
        Refusal::MessageNotFound(id) => {
            Fault::new(Code::MessageNotFound, format!("the queue has no such message id={id}"))
                .with("id", id.to_string())
        }
        Refusal::WrongKind(kind, what) => {
            let kind = kind_word(*kind);
            let detail = format!("{what} is not supported by this kind of queue kind={kind}");
            Fault::new(Code::QueueKindMismatch, detail).with("kind", kind).with("what", what)
        }
        Refusal::SessionRequired => Fault::new(
            Code::SessionRequired,
            "the queue is single_active and identifies its consumer by session; give session, ttl or hold=true",
        ),
        Refusal::TooManyWaiters(max) => {
            Fault::new(Code::TooManyWaiters, format!("the wait queue is full; retry later max={max}"))
                .with("max", max)
        }
        Refusal::NotEmpty(length) => {
            let detail = format!("the kind of a queue can be changed only while it is empty length={length}");
            Fault::new(Code::QueueNotEmpty, detail).with("length", length)
        }
        Refusal::TicketGone => Fault::new(
            Code::SessionExpired,
            "the receiver is no longer in the wait queue: it left, or its session ended",
        ),
        Refusal::NotActive(active) => {
            let active = active.map(|session| session.to_string());
            let shown = active.as_deref().unwrap_or("none");
            Fault::new(
                Code::NotConsumer,
                format!("the session is not the queue's active consumer consumer={shown}"),
            )
            .with("consumer", active)
        }
        Refusal::SignalUnknown(name) => {
            Fault::argument("signal", format!("the queue does not wait for this signal signal={name}"))
        }
        Refusal::NotInCharge(claim) => {
            let detail =
                format!("only the holder of the configured claim can control the queue claim={claim}");
            Fault::new(Code::FenceStale, detail).with("claim", claim)
        }
        Refusal::DelayPastRetention(delay, most) => too_late(*delay, "retention", *most),
        Refusal::DelayPastTtl(delay, most) => too_late(*delay, "ttl", *most),
        Refusal::NotFound => Fault::new(Code::QueueNotFound, "no such queue"),
    }
}

fn too_late(delay: Millis, bound: &str, most: Millis) -> Fault {
    let [delay, most] = [delay, most].map(|span| Span::from_millis_saturating(span.0));
    let advice = format!("shorten the delay, or raise the {bound}, which starts when the message is sent");
    Fault::argument(
        "delay",
        format!("the message would be dropped before it is due: {advice} delay={delay} {bound}={most}"),
    )
}

/// The API name of a kind of queue.
fn kind_word(kind: Kind) -> &'static str {
    match kind {
        Kind::Fifo => "fifo",
        Kind::Priority => "priority",
        Kind::Barrier => "barrier",
    }
}
