//! Receives messages from a queue, immediately or after waiting in the queue of receivers.
//!
//! A waiting receiver has a position in a replicated wait queue. Before it responds, it collects its assigned messages
//! with a separate log entry. So nothing is lost if it dies in between, and nothing is delivered twice if the request
//! is retried with its idempotency key.

use std::collections::BTreeMap;
use std::time::Duration;

use coracle_api::{Code, Span};
use coracle_recipes::queue::{
    self, BarrierMessageRole, Delivered, Delivery, MessageDetails, Nack, Operation, Outcome,
    QueueReceiveOptions, Receipt, Receipts, Rejection, Ticket,
};
use coracle_recipes::{self as recipes, ClaimState};
use coracle_store::command::OpenSession;
use coracle_store::{Attach, Key, Revision, Selection, SessionId, Store};

use super::generation;
use crate::claim::{Claim, ClaimResult, ClaimStatusOf, ClaimedResources, WaitOptions, WaitPosition};
use crate::error::claim::ClaimConflict;
use crate::error::queue::rejection_error;
use crate::request::delivery::DeliveryUndo;
use crate::request::undo::Undo;
use crate::request::write::AppReply;
use crate::resources::session::{self, TTL_DEFAULT};
use crate::wait::deferred::Deferred;
use crate::{ApiError, App, Caller, generate_session_id};

/// A receive request as a [`Claim`] whose grant is the delivered messages.
pub struct ReceiveClaim {
    request: queue::Receive,
    /// The receiver's ticket, once it is in the wait queue.
    ticket: Option<Ticket>,
    /// The private session that the deliveries are attached to, if the request names no session.
    private: Option<OpenSession>,
    /// Which of the receipts that the request acknowledged were current.
    acked: Vec<bool>,
}

/// The result of [`receive`]. An empty result is not an error.
#[derive(Default)]
pub struct QueueReceived {
    pub delivered: Delivered,
    /// The remaining TTL of the session that the deliveries are attached to, if any.
    pub valid_for: Option<Span>,
    /// A lower bound on the time between the request's arrival and the start of the visibility timeout.
    pub waited: Duration,
    /// For each message that represents a whole generation, the first items of that generation.
    pub batches: BTreeMap<u64, Vec<MessageDetails>>,
}

/// Receives the available messages, or those that arrive during the wait. A client that waits without a session gets a
/// private one for its position in the wait queue.
///
/// # Errors
/// The queue does not allow this kind of receive, or the write fails.
pub async fn receive(
    app: &App,
    caller: Caller,
    mut options: WaitOptions,
    queue: Box<str>,
    terms: QueueReceiveOptions,
    acks: Vec<Receipt>,
) -> Result<Deferred<AppReply<QueueReceived>>, ApiError> {
    let wait = options.wait.is_some_and(|wait| !wait.is_zero());
    if wait && options.attach == Attach::None {
        let (attach, private) = session::private(app.epoch(), TTL_DEFAULT);
        (options.attach, options.private) = (attach, Some(private));
    }
    let terms = if wait { with_this_node(app, terms) } else { terms };
    let asked = queue::Receive { queue: queue.clone(), terms, attach: options.attach.clone(), wait, acks };
    let private = match &asked.attach {
        Attach::Private(open) if terms.bound => Some(open.clone()),
        _ => None,
    };
    let claim = ReceiveClaim { request: asked, ticket: None, private, acked: Vec::new() };
    let (claimed, app) = (app.claim(caller, options, claim).await?, app.clone());
    Ok(claimed.map(move |done| received(&app, &queue, done)))
}

fn received(app: &App, queue: &str, done: AppReply<ClaimResult<ReceiveClaim>>) -> AppReply<QueueReceived> {
    let AppReply { revision, replayed, outcome } = done;
    // A receive request cannot keep its position, so this does not happen.
    let ClaimResult::Granted(delivered, valid) = outcome else {
        return AppReply { revision, replayed, outcome: QueueReceived::default() };
    };
    let valid_for = delivered.session.map(|_| valid.valid_for);
    let outcome = QueueReceived {
        valid_for,
        waited: valid.waited,
        ..QueueReceived::with_batches(app, queue, delivered)
    };
    AppReply { revision, replayed, outcome }
}

/// The generation that a message represents, if it represents one.
fn batch_of(message: &Delivery) -> Option<u64> {
    message
        .generation_info
        .as_ref()
        .filter(|place| place.role == BarrierMessageRole::Batch)
        .map(|place| place.generation)
}

impl QueueReceived {
    /// Adds the items of batch messages from this node's state.
    pub(super) fn with_batches(app: &App, queue: &str, delivered: Delivered) -> Self {
        let first = |number| {
            let found = app.node.read(|store| {
                let slot = queue::slot_of(store.view(), queue, number)?;
                Some(generation::first_items(store.view(), queue, slot))
            });
            (number, generation::decode_items(&found.unwrap_or_default()).0)
        };
        let batches = delivered.messages.iter().filter_map(batch_of).map(first).collect();
        Self { delivered, batches, ..Self::default() }
    }
}

/// Records in the terms that the receiver waits through this node.
pub(super) fn with_this_node(app: &App, terms: QueueReceiveOptions) -> QueueReceiveOptions {
    QueueReceiveOptions { node: app.tracks_claims().then(|| app.id()), ..terms }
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
            Outcome::Waiting(_, session, _)
            | Outcome::Delivered(Delivered { session: Some(session), .. })
                if is_private =>
            {
                return Some(Undo::Close(*session));
            }
            Outcome::Waiting(ticket, ..) => Operation::Leave(queue, *ticket),
            Outcome::Delivered(delivered) if !delivered.messages.is_empty() => {
                requeue_uncounted(queue, delivered.messages.iter().map(receipt).collect())
            }
            _ => return None,
        };
        Some(Undo::Program(Box::new(operation.into())))
    })
}

impl Claim for ReceiveClaim {
    type Grant = Delivered;
    /// The session that waits.
    type Position = SessionId;

    const IS_DELIVERY: bool = true;

    fn delivery_undo(&self) -> Option<DeliveryUndo> {
        let give_back = undo_receive(self.request.queue.clone(), self.private.is_some());
        if !self.request.terms.at_most_once {
            return Some(give_back);
        }
        // At-most-once messages cannot be requeued. Only a retry can still get them.
        Some(Box::new(|outcome| {
            give_back(outcome).filter(|_| matches!(outcome, recipes::Outcome::Queue(Outcome::Waiting(..))))
        }))
    }

    /// A ticket and its receipts belong to one request, so nothing is shared.
    fn claimed_resources(&self, _: SessionId) -> ClaimedResources {
        Vec::new()
    }

    fn revalidate_grant(&mut self, store: &Store, delivered: &mut Delivered) -> bool {
        if !self.request.terms.at_most_once {
            delivered
                .messages
                .retain(|message| queue::is_current(store.view(), &self.request.queue, receipt(message)));
        }
        delivered.session = delivered.session.filter(|_| !delivered.messages.is_empty());
        !delivered.messages.is_empty()
    }

    /// Once the receiver has a ticket, it collects what was assigned to it.
    fn operation(&self) -> recipes::Operation {
        match self.ticket {
            Some(ticket) => Operation::Collect(self.request.queue.clone(), ticket).into(),
            None => Operation::Receive(self.request.clone()).into(),
        }
    }

    fn withdraw_operation(&self, _: SessionId) -> recipes::Operation {
        // Without a ticket, this is a no-op.
        let ticket = self.ticket.unwrap_or(Ticket { revision: Revision(0), number: 0 });
        Operation::Leave(self.request.queue.clone(), ticket).into()
    }

    fn status_from_outcome(&mut self, outcome: recipes::Outcome) -> Option<ClaimStatusOf<Self>> {
        match outcome {
            recipes::Outcome::Queue(Outcome::Delivered(mut delivered)) => {
                if self.acked.is_empty() {
                    self.acked.clone_from(&delivered.acked);
                } else {
                    delivered.acked.clone_from(&self.acked);
                }
                Some(ClaimState::Granted(delivered))
            }
            recipes::Outcome::Queue(Outcome::Waiting(ticket, session, acked)) => {
                self.ticket = Some(ticket);
                if self.private.is_some() {
                    // As the active consumer, the session outlives its position, and a new session would wait behind
                    // it.
                    self.request.attach = Attach::Session(session);
                }
                if !acked.is_empty() {
                    self.acked = acked;
                }
                Some(ClaimState::Waiting(session))
            }
            _ => None,
        }
    }

    fn conflict_from_rejection(&self, _: recipes::Rejection) -> Option<ClaimConflict> {
        None
    }

    fn watch_selections(&self, _: &Store, _: SessionId) -> Vec<Selection> {
        self.ticket
            .map(|ticket| Selection::Key(queue::waiter_key(&self.request.queue, ticket)))
            .into_iter()
            .collect()
    }

    /// A receiver that has left the wait queue was either assigned messages or lost its position. The next proposal
    /// tells which.
    fn current_status(&mut self, store: &Store, session: SessionId, _: Option<&Key>) -> ClaimStatusOf<Self> {
        let turn = self.ticket.map(|ticket| queue::receiver_state(store.view(), &self.request.queue, ticket));
        if turn == Some(queue::ReceiverState::Waiting) {
            ClaimState::Waiting(session)
        } else {
            ClaimState::Gone
        }
    }

    fn holder(&self, delivered: &Delivered) -> SessionId {
        delivered.session.unwrap_or(SessionId(0))
    }

    /// The position is not computed, because it is never reported.
    fn wait_position(&self, session: &SessionId) -> WaitPosition {
        WaitPosition { session: *session, position: 1, blockers: Vec::new(), closed_until: None }
    }

    fn not_granted_error(&self, _: &App, _: ClaimConflict) -> ApiError {
        rejection_error(&Rejection::TicketGone)
    }

    fn ends_on_grant(&self, _: &App, delivered: &Delivered) -> bool {
        delivered.session.is_none()
    }

    fn response_needs_state(&self, delivered: &Delivered) -> bool {
        delivered.messages.iter().any(|message| batch_of(message).is_some())
    }

    fn is_position_lost(&self, refused: &ApiError) -> bool {
        let tried_its_old_session =
            self.private.is_some() && matches!(self.request.attach, Attach::Session(_));
        refused.code == Code::SessionExpired && (self.ticket.is_some() || tried_its_old_session)
    }

    /// The request's receipts are already settled, and its private session may have ended with its last position.
    fn reset_for_retry(&mut self, app: &App) {
        if self.ticket.take().is_none()
            && let Some(open) = &self.private
        {
            self.request.attach = Attach::Private(open.clone());
        }
        self.request.acks.clear();
        if let Attach::Private(open) = &mut self.request.attach {
            open.id = generate_session_id(app.epoch());
        }
    }

    fn timeout_result(&self) -> Option<Delivered> {
        Some(Delivered { acked: self.acked.clone(), ..Delivered::default() })
    }

    fn has_lasting_effect(&self) -> bool {
        !self.acked.is_empty()
    }
}
