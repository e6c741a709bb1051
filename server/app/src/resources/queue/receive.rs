//! Receives messages from a queue, immediately or after waiting in the queue of receivers.
//!
//! A waiting receiver has a position in a replicated wait queue. Before it responds, it collects its assigned messages
//! with a separate log entry. So nothing is lost if it dies in between, and nothing is delivered twice if the request
//! is retried with its idempotency key.

mod kept_positions;
mod receiver;
mod waiter;

use std::time::Duration;

use coracle_api::{Effect, Span};
use coracle_recipes as recipes;
use coracle_recipes::queue::{
    self, Delivered, Delivery, Nack, Operation, Outcome, QueueReceiveOptions, Receipt, Receipts,
};
use coracle_store::{Attach, SessionId};

use super::generation::Batches;
use crate::claim::{WaitLoop, WaitOptions};
use crate::request::delivery::DeliveryUndo;
use crate::request::undo::Undo;
use crate::request::write::AppReply;
use crate::resources::session::{self, TTL_DEFAULT};
use crate::wait::deferred::Deferred;
use crate::{ApiError, App, Caller};
pub(crate) use kept_positions::KeptPositions;
use receiver::{QueueReceiver, ReceiveStatus};
use waiter::ReceiveWaiter;

/// The parameters of [`receive`].
pub struct ReceiveRequest {
    pub queue: Box<str>,
    pub terms: QueueReceiveOptions,
    /// Receipts to acknowledge in the same log entry.
    pub acks: Vec<Receipt>,
    /// A human-readable name of the receiver.
    pub owner: Option<Box<str>>,
}

/// The result of [`receive`]. An empty result is not an error.
#[derive(Default)]
pub struct QueueReceived {
    pub delivered: Delivered,
    /// The remaining TTL of the session that the deliveries are attached to, if any.
    pub valid_for: Option<Span>,
    /// For each message, the time until its visibility timeout ends, if it has one.
    pub visibility_left: Vec<Option<Span>>,
    /// A lower bound on the time between the request's arrival and the start of the visibility timeout.
    pub waited: Duration,
    /// For each message that represents a whole generation, the items of that generation.
    pub batches: Batches,
}

/// Receives the available messages, or those that arrive during the wait. A client that waits without a session gets a
/// private one for its position in the wait queue.
///
/// With `options.keep` and a session of the client, the position outlasts the wait, and the next such receive continues
/// from it without writing. One that does not wait gives the position up.
///
/// With a session of the client, the deliveries of a `single_active` queue are bound whatever the terms say, because they
/// must end before the next consumer starts.
///
/// # Errors
/// The queue does not allow this kind of receive, or the write fails.
pub async fn receive(
    app: &App,
    caller: Caller,
    mut options: WaitOptions,
    request: ReceiveRequest,
) -> Result<Deferred<AppReply<QueueReceived>>, ApiError> {
    let ReceiveRequest { queue, mut terms, acks, mut owner } = request;

    if !terms.bound
        && let Attach::Session(session) = options.attach
    {
        terms.bound = app.node.read(|store| queue::config(store.view(), &queue).single_active);
        if owner.is_none() {
            owner = default_owner(app, &caller, session).await?;
        }
    }

    let wait = options.wait.is_some_and(|wait| !wait.is_zero());
    if wait && options.attach == Attach::None {
        let (attach, private) = session::private(app.epoch(), TTL_DEFAULT);
        options.attach = attach;
        options.private = Some(private);
    }
    let terms = if wait { with_this_node(app, terms) } else { terms };

    let caller = if terms.bound { caller.renewing(&options.attach) } else { caller };
    let request = queue::Receive { queue, terms, attach: options.attach.clone(), wait, acks, owner };
    let arrival = caller.received;
    let mut receiver = QueueReceiver::new(app, caller, request);
    let kept_by = match options.attach {
        Attach::Session(session) if options.keep => Some(session),
        _ => None,
    };
    receiver.keeps_position = wait && kept_by.is_some();

    if let Some(session) = kept_by
        && receiver.continue_kept_position(session).await?
    {
        let wait_loop = WaitLoop::new(&options, session, arrival, false);
        return ReceiveWaiter::new(receiver, wait_loop, session, false).start(app.revision()).await;
    }

    let AppReply { revision, replayed, outcome } = receiver.propose().await.inspect_err(|error| {
        if error.effect == Effect::None {
            receiver.undo_guard.disarm();
        }
    })?;
    match outcome {
        ReceiveStatus::Delivered(delivered) => {
            let valid_for = match delivered.session {
                Some(session) => Some(app.grant_validity(&receiver.caller, options.private, session).await),
                None => None,
            };
            let outcome = receiver.finish(delivered, valid_for);
            Ok(Deferred::Ready(AppReply { revision, replayed, outcome }))
        }
        ReceiveStatus::Waiting(session) => {
            let wait_loop = WaitLoop::new(&options, session, arrival, replayed);
            ReceiveWaiter::new(receiver, wait_loop, session, replayed).start(revision).await
        }
    }
}

/// Returns the name of the session, because a detached delivery does not refer to it, and may outlast it.
async fn default_owner(app: &App, caller: &Caller, session: SessionId) -> Result<Option<Box<str>>, ApiError> {
    // The session may have just been opened through another node.
    if app.node.read(|store| store.session(session).is_none()) {
        app.read_barrier(caller.deadline).await?;
    }

    Ok(app.node.read(|store| {
        let name = &store.session(session)?.name;
        (!name.is_empty()).then(|| name.clone())
    }))
}

impl QueueReceived {
    /// Completes a delivery with the time left for each message.
    pub(super) fn new(app: &App, delivered: Delivered, batches: Batches) -> Self {
        let left = |message: &Delivery| {
            let until = message.until?;
            Some(app.visibility_left(until, message.since.map(|since| until.since(since))))
        };
        let visibility_left = delivered.messages.iter().map(left).collect();
        Self { delivered, visibility_left, batches, ..Self::default() }
    }
}

/// Records in the terms that the receiver waits through this node.
pub(super) fn with_this_node(app: &App, terms: QueueReceiveOptions) -> QueueReceiveOptions {
    QueueReceiveOptions { node: Some(app.id()), ..terms }
}

/// The operation that requeues messages without counting their delivery.
pub(super) fn requeue_uncounted(queue: Box<str>, receipts: Vec<Receipt>) -> Operation {
    Operation::Nack(Receipts { queue, receipts, all: false }, Nack { uncounted: true, ..Nack::default() })
}

fn receipt(message: &Delivery) -> Receipt {
    Receipt { id: message.id, delivery: message.delivery }
}

/// Builds the undo for a receive or collection whose client has disconnected. It leaves neither an orphaned waiter nor
/// a message that stays hidden until its visibility timeout. A private session is closed too.
pub(super) fn undo_receive(queue: Box<str>, is_private: bool) -> DeliveryUndo {
    Box::new(move |outcome| {
        let recipes::Outcome::Queue(outcome) = outcome else { return None };
        let operation = match outcome {
            Outcome::Waiting { session, .. }
            | Outcome::Delivered(Delivered { session: Some(session), .. })
                if is_private =>
            {
                return Some(Undo::Close(*session));
            }
            Outcome::Waiting { ticket, .. } => Operation::Leave(queue, *ticket),
            Outcome::Delivered(delivered) if !delivered.messages.is_empty() => {
                requeue_uncounted(queue, delivered.messages.iter().map(receipt).collect())
            }
            _ => return None,
        };
        Some(Undo::Program(Box::new(operation.into())))
    })
}
