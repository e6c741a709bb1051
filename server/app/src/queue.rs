//! ② Queues: messages that are worked on once, in order; and barrier queues, whose items wait for each other.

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

/// A queue as it is looked at.
pub struct Shown {
    pub statistics: Statistics,
    /// Of a barrier queue.
    pub progress: Option<Progress>,
    /// The first of the receivers in line, where it is looked at alone.
    pub consumers: Option<Vec<Consumer>>,
}

/// How queues are read where many are.
pub static QUEUES: Family<Shown> =
    Family { recipe: queue::NAME, names: queue::list, read: without_line, is_whole: false };

/// How one queue is read.
pub static QUEUE: Family<Shown> =
    Family { recipe: queue::NAME, names: queue::list, read: with_line, is_whole: false };

/// Receivers shown of a line.
const CONSUMERS: usize = 100;

fn without_line(view: View<'_>, name: &str, _: usize) -> Option<Shown> {
    let statistics = queue::read(view, name)?;
    Some(Shown { statistics, progress: queue::progress(view, name), consumers: None })
}

fn with_line(view: View<'_>, name: &str, most: usize) -> Option<Shown> {
    let consumers = Some(queue::consumers(view, name, CONSUMERS));
    Some(Shown { consumers, ..without_line(view, name, most)? })
}

/// Which deliveries were current, in the order asked, and how long they are nobody else's now, if that was asked.
pub struct Settled {
    pub current: Vec<bool>,
    pub visibility: Option<Millis>,
}

/// Send messages: all or none, one behind the other.
///
/// # Errors
/// The queue does not take them.
pub async fn send(app: &App, caller: Caller, wanted: Send) -> Result<Done<Vec<Sent>>, Fault> {
    app.run(caller, Operation::Send(wanted)).await?.and_then(|outcome| match outcome {
        Outcome::Sent(sent) => Ok(sent),
        other => Err(Fault::odd(&other)),
    })
}

/// Acknowledge deliveries: their messages are done.
///
/// # Errors
/// A delivery is settled, and all were to be current.
pub async fn ack(app: &App, caller: Caller, receipts: Receipts) -> Result<Done<Settled>, Fault> {
    settle(app, caller, Operation::Ack(receipts)).await
}

/// Give deliveries back.
///
/// # Errors
/// As [`ack`].
pub async fn nack(app: &App, caller: Caller, receipts: Receipts, nack: Nack) -> Result<Done<Settled>, Fault> {
    settle(app, caller, Operation::Nack(receipts, nack)).await
}

/// Let the visibility of deliveries begin anew.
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

/// Take one message out, whatever its state: how many that were.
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

/// Watch what there is to watch, which may be another while it is registered.
fn watching(app: &App, what: impl Fn(View<'_>) -> Vec<Selection>) -> Watches {
    let mut watches = Watches::default();
    while watches.on(&app.node, app.node.read(|store| what(store.view()))) {}
    watches
}

/// There is no such queue.
#[must_use]
pub fn not_found(name: &str) -> Fault {
    Fault::new(Code::QueueNotFound, format!("the queue has nothing and is not configured queue={name}"))
        .with("queue", name)
}

/// Why a queue did not do it. The receipts of a refusal name no queue, so they are given as ids.
#[must_use]
pub fn fault(refusal: &Refusal) -> Fault {
    match refusal {
        // To somebody who may not read it.
        Refusal::Full(0, 0) => Fault::new(Code::QueueFull, "the queue takes no more"),
        Refusal::Full(length, max) => {
            let detail = format!("the queue takes no more length={length} max={max}");
            Fault::new(Code::QueueFull, detail).with("length", length).with("max", max)
        }
        Refusal::ReceiptStale(receipt) => {
            let detail = format!("the delivery is settled, timed out or never was id={}", receipt.id);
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
            let detail = format!("{what} is not for this kind of queue kind={kind}");
            Fault::new(Code::QueueKindMismatch, detail).with("kind", kind).with("what", what)
        }
        Refusal::SessionRequired => {
            Fault::new(Code::SessionRequired, "the queue has one consumer, known by its session")
        }
        Refusal::TooManyWaiters(max) => {
            Fault::new(Code::TooManyWaiters, format!("the line is as long as a line may be max={max}"))
                .with("max", max)
        }
        Refusal::NotEmpty(length) => {
            let detail = format!("the kind changes while the queue is empty length={length}");
            Fault::new(Code::QueueNotEmpty, detail).with("length", length)
        }
        Refusal::TicketGone => {
            Fault::new(Code::SessionExpired, "the receiver has left the line, with its session or by itself")
        }
        Refusal::NotActive(active) => {
            let active = active.map(|session| session.to_string());
            let shown = active.as_deref().unwrap_or("none");
            Fault::new(Code::NotConsumer, format!("the session is not the consumer consumer={shown}"))
                .with("consumer", active)
        }
        Refusal::SignalUnknown(name) => {
            Fault::argument("signal", format!("the queue waits for no such signal signal={name}"))
        }
        Refusal::NotInCharge(claim) => {
            let detail = format!("only the holder of a claim controls the queue claim={claim}");
            Fault::new(Code::FenceStale, detail).with("claim", claim)
        }
        Refusal::DelayPastRetention(delay, most) => too_late(*delay, "retention", *most),
        Refusal::DelayPastTtl(delay, most) => too_late(*delay, "ttl", *most),
        Refusal::NotFound => Fault::new(Code::QueueNotFound, "there is nothing of that name"),
    }
}

fn too_late(delay: Millis, bound: &str, most: Millis) -> Fault {
    let [delay, most] = [delay, most].map(|span| Span::from_millis_saturating(span.0));
    let advice = format!("shorten the delay, or raise the {bound}, which counts from the send");
    Fault::argument(
        "delay",
        format!("the message would be dropped before it is due: {advice} delay={delay} {bound}={most}"),
    )
}

/// As in the wire's words.
fn kind_word(kind: Kind) -> &'static str {
    match kind {
        Kind::Fifo => "fifo",
        Kind::Priority => "priority",
        Kind::Barrier => "barrier",
    }
}
