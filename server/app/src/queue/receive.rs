//! Receives messages from a queue, immediately or after waiting in the queue of receivers.
//!
//! A waiting receiver has a position in a replicated wait queue. Before it responds, it collects its assigned messages
//! with a separate log entry. So nothing is lost if it dies in between, and nothing is delivered twice if the request
//! is retried with its idempotency key.

use std::collections::BTreeMap;
use std::time::Duration;

use coracle_api::{Code, Span};
use coracle_recipes::queue::{
    self, Delivered, Delivery, Item, Nack, Operation, Outcome, Receipt, Receipts, Refusal, Role, Terms,
    Ticket,
};
use coracle_recipes::{self as recipes, Turn};
use coracle_store::command::OpenSession;
use coracle_store::{Attach, Key, Revision, Selection, SessionId, Store};

use super::generation;
use crate::claim::{Claim, Claimed, Missed, Patience, Stakes, Standing, TurnOf};
use crate::hand_out::GiveBack;
use crate::session::{self, TTL_DEFAULT};
use crate::soon::Soon;
use crate::withdrawal::Undo;
use crate::write::Done;
use crate::{App, Caller, Fault, draw_session};

/// A receive request as a [`Claim`] whose grant is the delivered messages.
pub struct Receive {
    asked: queue::Receive,
    /// The receiver's ticket, once it is in the wait queue.
    ticket: Option<Ticket>,
    /// The private session that the deliveries are attached to, if the request names no session.
    private: Option<OpenSession>,
    /// Which of the receipts that the request acknowledged were current.
    acked: Vec<bool>,
}

/// The result of [`receive`]. An empty result is not an error.
#[derive(Default)]
pub struct Received {
    pub delivered: Delivered,
    /// The remaining TTL of the session that the deliveries are attached to, if any.
    pub valid_for: Option<Span>,
    /// A lower bound on the time between the request's arrival and the start of the visibility timeout.
    pub waited: Duration,
    /// For each message that represents a whole generation, the first items of that generation.
    pub batches: BTreeMap<u64, Vec<Item>>,
}

/// Receives the available messages, or those that arrive during the wait. A client that waits without a session gets a
/// private one for its position in the wait queue.
///
/// # Errors
/// The queue does not allow this kind of receive, or the write fails.
pub async fn receive(
    app: &App,
    caller: Caller,
    mut patience: Patience,
    queue: Box<str>,
    terms: Terms,
    acks: Vec<Receipt>,
) -> Result<Soon<Done<Received>>, Fault> {
    let wait = patience.wait.is_some_and(|wait| !wait.is_zero());
    if wait && patience.attach == Attach::None {
        let (attach, private) = session::private(app.epoch(), TTL_DEFAULT);
        (patience.attach, patience.private) = (attach, Some(private));
    }
    let terms = if wait { through(app, terms) } else { terms };
    let asked = queue::Receive { queue: queue.clone(), terms, attach: patience.attach.clone(), wait, acks };
    let private = match &asked.attach {
        Attach::Private(open) if terms.bound => Some(open.clone()),
        _ => None,
    };
    let claim = Receive { asked, ticket: None, private, acked: Vec::new() };
    let (claimed, app) = (app.claim(caller, patience, claim).await?, app.clone());
    Ok(claimed.map(move |done| received(&app, &queue, done)))
}

fn received(app: &App, queue: &str, done: Done<Claimed<Receive>>) -> Done<Received> {
    let Done { revision, replayed, outcome } = done;
    // A receive request cannot keep its position, so this does not happen.
    let Claimed::Granted(delivered, valid) = outcome else {
        return Done { revision, replayed, outcome: Received::default() };
    };
    let valid_for = delivered.session.map(|_| valid.valid_for);
    let outcome = Received { valid_for, waited: valid.waited, ..Received::at_hand(app, queue, delivered) };
    Done { revision, replayed, outcome }
}

/// The generation that a message represents, if it represents one.
fn batch_of(message: &Delivery) -> Option<u64> {
    message.place.as_ref().filter(|place| place.role == Role::Batch).map(|place| place.generation)
}

impl Received {
    /// Adds the items of batch messages from this node's state.
    pub(super) fn at_hand(app: &App, queue: &str, delivered: Delivered) -> Self {
        let first = |number| {
            let found = app.node.read(|store| {
                let slot = queue::slot_of(store.view(), queue, number)?;
                Some(generation::first(store.view(), queue, slot))
            });
            (number, generation::read(&found.unwrap_or_default()).0)
        };
        let batches = delivered.messages.iter().filter_map(batch_of).map(first).collect();
        Self { delivered, batches, ..Self::default() }
    }
}

/// Records in the terms that the receiver waits through this node.
pub(super) fn through(app: &App, terms: Terms) -> Terms {
    Terms { node: app.knows_claims().then(|| app.id()), ..terms }
}

/// The operation that requeues messages without counting their delivery.
pub(super) fn uncounted(queue: Box<str>, receipts: Vec<Receipt>) -> Operation {
    Operation::Nack(Receipts { queue, receipts, all: false }, Nack { uncounted: true, ..Nack::default() })
}

fn receipt(message: &Delivery) -> Receipt {
    Receipt { id: message.id, delivery: message.delivery }
}

/// Builds the undo for a receive or collection whose client has disconnected. It leaves neither an orphaned waiter nor
/// a message that stays hidden until its visibility timeout. A private session is closed too.
pub(super) fn give_back(queue: Box<str>, is_private: bool) -> GiveBack {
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
                uncounted(queue, delivered.messages.iter().map(receipt).collect())
            }
            _ => return None,
        };
        Some(Undo::Program(Box::new(operation.into())))
    })
}

impl Claim for Receive {
    type Grant = Delivered;
    /// The session that waits.
    type Place = SessionId;

    const IS_HANDED: bool = true;

    fn give_back(&self) -> Option<GiveBack> {
        let give_back = give_back(self.asked.queue.clone(), self.private.is_some());
        if !self.asked.terms.at_most_once {
            return Some(give_back);
        }
        // At-most-once messages cannot be requeued. Only a retry can still get them.
        Some(Box::new(|outcome| {
            give_back(outcome).filter(|_| matches!(outcome, recipes::Outcome::Queue(Outcome::Waiting(..))))
        }))
    }

    /// A ticket and its receipts belong to one request, so nothing is shared.
    fn stakes(&self, _: SessionId) -> Stakes {
        Vec::new()
    }

    fn still_has(&mut self, store: &Store, delivered: &mut Delivered) -> bool {
        if !self.asked.terms.at_most_once {
            delivered
                .messages
                .retain(|message| queue::is_current(store.view(), &self.asked.queue, receipt(message)));
        }
        delivered.session = delivered.session.filter(|_| !delivered.messages.is_empty());
        !delivered.messages.is_empty()
    }

    /// Once the receiver has a ticket, it collects what was assigned to it.
    fn operation(&self) -> recipes::Operation {
        match self.ticket {
            Some(ticket) => Operation::Collect(self.asked.queue.clone(), ticket).into(),
            None => Operation::Receive(self.asked.clone()).into(),
        }
    }

    fn withdrawal(&self, _: SessionId) -> recipes::Operation {
        // Without a ticket, this is a no-op.
        let ticket = self.ticket.unwrap_or(Ticket { revision: Revision(0), number: 0 });
        Operation::Leave(self.asked.queue.clone(), ticket).into()
    }

    fn answered(&mut self, outcome: recipes::Outcome) -> Option<TurnOf<Self>> {
        match outcome {
            recipes::Outcome::Queue(Outcome::Delivered(mut delivered)) => {
                if self.acked.is_empty() {
                    self.acked.clone_from(&delivered.acked);
                } else {
                    delivered.acked.clone_from(&self.acked);
                }
                Some(Turn::Granted(delivered))
            }
            recipes::Outcome::Queue(Outcome::Waiting(ticket, session, acked)) => {
                self.ticket = Some(ticket);
                if self.private.is_some() {
                    // As the active consumer, the session outlives its position, and a new session would wait behind
                    // it.
                    self.asked.attach = Attach::Session(session);
                }
                if !acked.is_empty() {
                    self.acked = acked;
                }
                Some(Turn::Waiting(session))
            }
            _ => None,
        }
    }

    fn in_the_way(&self, _: recipes::Refusal) -> Option<Missed> {
        None
    }

    fn watched(&self, _: &Store, _: SessionId) -> Vec<Selection> {
        self.ticket
            .map(|ticket| Selection::Key(queue::watched(&self.asked.queue, ticket)))
            .into_iter()
            .collect()
    }

    /// A receiver that has left the wait queue was either assigned messages or lost its position. The next proposal
    /// tells which.
    fn poll(&mut self, store: &Store, session: SessionId, _: Option<&Key>) -> TurnOf<Self> {
        let turn = self.ticket.map(|ticket| queue::turn(store.view(), &self.asked.queue, ticket));
        if turn == Some(queue::Turn::Waiting) { Turn::Waiting(session) } else { Turn::Gone }
    }

    fn holder(&self, delivered: &Delivered) -> SessionId {
        delivered.session.unwrap_or(SessionId(0))
    }

    /// The position is not computed, because it is never reported.
    fn standing(&self, session: &SessionId) -> Standing {
        Standing { session: *session, position: 1, blockers: Vec::new(), closed_until: None }
    }

    fn missed(&self, _: &App, _: Missed) -> Fault {
        super::fault(&Refusal::TicketGone)
    }

    fn ends(&self, _: &App, delivered: &Delivered) -> bool {
        delivered.session.is_none()
    }

    fn is_told_from_state(&self, delivered: &Delivered) -> bool {
        delivered.messages.iter().any(|message| batch_of(message).is_some())
    }

    fn has_lost_its_place(&self, refused: &Fault) -> bool {
        let tried_its_old_session = self.private.is_some() && matches!(self.asked.attach, Attach::Session(_));
        refused.code == Code::SessionExpired && (self.ticket.is_some() || tried_its_old_session)
    }

    /// The request's receipts are already settled, and its private session may have ended with its last position.
    fn begin_anew(&mut self, app: &App) {
        if self.ticket.take().is_none()
            && let Some(open) = &self.private
        {
            self.asked.attach = Attach::Private(open.clone());
        }
        self.asked.acks.clear();
        if let Attach::Private(open) = &mut self.asked.attach {
            open.id = draw_session(app.epoch());
        }
    }

    fn nothing(&self) -> Option<Delivered> {
        Some(Delivered { acked: self.acked.clone(), ..Delivered::default() })
    }

    fn has_effect(&self) -> bool {
        !self.acked.is_empty()
    }
}
