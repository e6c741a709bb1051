//! ② Receiving: at once, or after a wait in the line of receivers.
//!
//! A receiver that waits has a place in the replicated line. What it is assigned it collects by an entry of its own before
//! it answers: so nothing is lost if it dies in between, and nothing is delivered twice if the call is retried with its
//! idempotency key.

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

/// A receive as a claim: what is granted are messages.
pub struct Receive {
    asked: queue::Receive,
    /// Its place in the line, once it has one.
    ticket: Option<Ticket>,
    /// The session that is opened for its messages to depend on, if it names none.
    private: Option<OpenSession>,
    /// Which of the receipts it came with were current.
    acked: Vec<bool>,
}

/// What a receiver gets. Nothing is no fault.
#[derive(Default)]
pub struct Received {
    pub delivered: Delivered,
    /// How long the session is good for that the messages depend on, if they depend on one.
    pub valid_for: Option<Span>,
    /// How long the request had been here when their time began, or less.
    pub waited: Duration,
    /// The items of the generations for which a message stands, the first of each.
    pub batches: BTreeMap<u64, Vec<Item>>,
}

/// Receive messages: what there is, or what comes while the caller waits. Who waits without a session gets one for its
/// place in the line.
///
/// # Errors
/// It may not receive in this way, or something else goes wrong.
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
    // Nobody can ask for a place to be kept.
    let Claimed::Granted(delivered, valid) = outcome else {
        return Done { revision, replayed, outcome: Received::default() };
    };
    let valid_for = delivered.session.map(|_| valid.valid_for);
    let outcome = Received { valid_for, waited: valid.waited, ..Received::at_hand(app, queue, delivered) };
    Done { revision, replayed, outcome }
}

/// The generation for which a message stands, if it stands for one.
fn batch_of(message: &Delivery) -> Option<u64> {
    message.place.as_ref().filter(|place| place.role == Role::Batch).map(|place| place.generation)
}

impl Received {
    /// With the items that this node knows.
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

/// The terms of one that waits through this node.
pub(super) fn through(app: &App, terms: Terms) -> Terms {
    Terms { node: app.knows_claims().then(|| app.id()), ..terms }
}

/// Gives messages back as if nobody had had them.
pub(super) fn uncounted(queue: Box<str>, receipts: Vec<Receipt>) -> Operation {
    Operation::Nack(Receipts { queue, receipts, all: false }, Nack { uncounted: true, ..Nack::default() })
}

fn receipt(message: &Delivery) -> Receipt {
    Receipt { id: message.id, delivery: message.delivery }
}

/// What gives back what a receive (or a collection) got whose caller is gone: it leaves neither a ghost in the line nor a
/// message that waits for its visibility to end. A session that was opened for it alone goes too.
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
        // Such messages cannot go back. Only a retry can still have them.
        Some(Box::new(|outcome| {
            give_back(outcome).filter(|_| matches!(outcome, recipes::Outcome::Queue(Outcome::Waiting(..))))
        }))
    }

    /// Its ticket is its own, and so are its receipts.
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

    /// In line, it collects what it was assigned.
    fn operation(&self) -> recipes::Operation {
        match self.ticket {
            Some(ticket) => Operation::Collect(self.asked.queue.clone(), ticket).into(),
            None => Operation::Receive(self.asked.clone()).into(),
        }
    }

    fn withdrawal(&self, _: SessionId) -> recipes::Operation {
        // Where it has none there is nothing to leave.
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
                    // As a queue's one consumer it outlives its place, and another one would wait behind it.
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

    /// Out of the line, it has been assigned something, or has lost its place: that the log knows.
    fn poll(&mut self, store: &Store, session: SessionId, _: Option<&Key>) -> TurnOf<Self> {
        let turn = self.ticket.map(|ticket| queue::turn(store.view(), &self.asked.queue, ticket));
        if turn == Some(queue::Turn::Waiting) { Turn::Waiting(session) } else { Turn::Gone }
    }

    fn holder(&self, delivered: &Delivered) -> SessionId {
        delivered.session.unwrap_or(SessionId(0))
    }

    /// How many are ahead is not counted: nobody is told.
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

    /// The receipts that it came with are settled, and its own session may have gone with its last place.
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
