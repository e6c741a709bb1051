//! Proposes the log entries of one receive request, and undoes them if the client disconnects before the response.

use std::time::Duration;

use coracle_api::{ErrorCode, Span};
use coracle_recipes as recipes;
use coracle_recipes::queue::{self, Delivered, KeptPosition, Operation, Outcome, Ticket};
use coracle_store::command::OpenSession;
use coracle_store::{self as store, Action, Attach, Revision, Selection, SessionId, Store};

use super::{QueueReceived, kept_positions, receipt, undo_receive};
use crate::request::delivery::{DeliveryReply, DeliveryUndo, WithoutRoom};
use crate::request::undo::Undo;
use crate::resources::queue::generation::{Batches, batch_of, read_batches};
use crate::{ApiError, App, AppReply, Caller, UndoGuard, generate_session_id};

/// The state of one receive request. Unlike a claim, it shares nothing with other requests of its session, and only the
/// log's replies say what was delivered to it or which position it has.
pub struct QueueReceiver {
    pub app: App,
    pub caller: Caller,
    request: queue::Receive,
    /// The receiver's ticket, once it is in the wait queue.
    ticket: Option<Ticket>,
    /// The private session that the deliveries are attached to, if the request names no session.
    private: Option<OpenSession>,
    /// Which of the receipts that the request acknowledged were current.
    pub acked: Vec<bool>,
    /// The items of the batch messages in the latest delivery.
    batches: Batches,
    /// Whether the position in the wait queue stays when the wait times out.
    pub keeps_position: bool,
    /// Whether the receiver continues the wait of an earlier request.
    is_continued: bool,
    /// The number of entries proposed so far.
    entries: u64,
    /// The time between the request's arrival and its latest proposal.
    waited: Duration,
    /// Undoes the latest entry, until the client gets a response.
    pub undo_guard: UndoGuard,
}

/// What the log replied to a receiver.
pub enum ReceiveStatus {
    Delivered(Delivered),
    /// The receiver is in the wait queue, with this session.
    Waiting(SessionId),
}

impl QueueReceiver {
    /// Creates a receiver that has not proposed anything yet.
    pub fn new(app: &App, caller: Caller, request: queue::Receive) -> Self {
        let private = match &request.attach {
            Attach::Private(open) if request.terms.bound => Some(open.clone()),
            _ => None,
        };
        Self {
            app: app.clone(),
            undo_guard: UndoGuard::new(app, caller.unconditional(), None),
            caller,
            request,
            ticket: None,
            private,
            acked: Vec::new(),
            batches: Batches::new(),
            keeps_position: false,
            is_continued: false,
            entries: 0,
            waited: Duration::ZERO,
        }
    }

    /// Takes over the position that an earlier receive of the session has kept, and returns whether there was one. A
    /// position that cannot serve this request is given up, because nobody would collect its messages.
    pub async fn continue_kept_position(&mut self, session: SessionId) -> Result<bool, ApiError> {
        let find = || self.app.node.read(|store| queue::kept_position(store.view(), &self.request, session));
        // A busy receiver has no position, and does not pay for the read barrier.
        if find().is_none() {
            return Ok(false);
        }

        self.app.read_barrier(self.caller.deadline).await?;
        // A retry finds its position, or its messages, in the stored replies.
        let kept = find().filter(|_| !self.app.has_idempotency_key(&self.caller));
        let Some(KeptPosition { ticket, is_suitable }) = kept else { return Ok(false) };

        let caller = &self.caller;
        let receive = self.operation();
        // `Leave` does not check whose position it removes. The log will reject this request.
        if !self.app.is_authorized(caller, &receive) {
            return Ok(false);
        }

        let leave = recipes::Operation::from(Operation::Leave(self.request.queue.clone(), ticket));
        if !is_suitable || !self.request.acks.is_empty() || !caller.guards.is_empty() {
            self.app.write(caller.unconditional(), leave.encode()).await?;
            return Ok(false);
        }

        self.ticket = Some(ticket);
        self.is_continued = true;
        self.undo_guard.arm(Some(Undo::Program(leave.into())));
        Ok(true)
    }

    /// Proposes the receive or, once the receiver has a ticket, collects what was assigned to it. It starts over if the
    /// receiver has lost its position, or if an earlier request with the same idempotency key requeued the messages.
    pub async fn propose(&mut self) -> Result<AppReply<ReceiveStatus>, ApiError> {
        loop {
            let caller = self.next_entry();
            let DeliveryReply { done, undo_guard, was_undone } = match self
                .app
                .deliver(caller, &self.operation(), self.delivery_undo(), WithoutRoom::Wait)
                .await
            {
                Err(error) if self.is_position_lost(&error) => {
                    // A rejection is not stored, and a retry looks under the request's own key first.
                    if self.is_continued && self.entries == 1 {
                        self.entries = 0;
                    }
                    self.reset();
                    continue;
                }
                Err(error) if self.must_bind(&error) => {
                    self.entries -= 1;
                    self.request.terms.bound = true;
                    continue;
                }
                reply => reply?,
            };

            std::mem::replace(&mut self.undo_guard, undo_guard).disarm();
            let mut done = done.and_then(|outcome| self.record_outcome(outcome))?;
            match &mut done.outcome {
                ReceiveStatus::Delivered(_) if was_undone => {
                    self.reset();
                    continue;
                }
                ReceiveStatus::Delivered(delivered) => {
                    if done.replayed {
                        self.app.node.read(|store| self.retain_current(store, delivered));
                    }
                    // The response reads a batch's items from the state. Do that while the delivery can be undone.
                    if delivered.messages.iter().any(|message| batch_of(message).is_some()) {
                        let read = Box::pin(self.read_batches(delivered, done.revision));
                        self.batches = read.await.map_err(ApiError::with_unknown_effect)?;
                    }
                }
                ReceiveStatus::Waiting(_) if done.replayed => {
                    let leave = Undo::Program(self.leave_operation().into());
                    self.undo_guard.arm(Some(leave));
                }
                ReceiveStatus::Waiting(_) => {}
            }
            return Ok(done);
        }
    }

    async fn read_batches(&self, delivered: &Delivered, revision: Revision) -> Result<Batches, ApiError> {
        self.app.catch_up(revision).await?;
        read_batches(&self.app, &self.request.queue, delivered, revision).await
    }

    /// Leaves the position in the wait queue for the session's next receive, and disarms the undo guard.
    pub fn keep_position(&mut self) {
        self.undo_guard.disarm();
        if let Some(ticket) = self.ticket {
            kept_positions::watch(&self.app, self.caller.unconditional(), self.request.queue.clone(), ticket);
        }
    }

    /// Builds the result, and disarms the undo guard. Nothing may be awaited between this and the response.
    pub fn finish(&mut self, delivered: Delivered, valid_for: Option<Span>) -> QueueReceived {
        self.undo_guard.disarm();
        let received = QueueReceived::new(&self.app, delivered, std::mem::take(&mut self.batches));
        QueueReceived { valid_for, waited: self.waited, ..received }
    }

    /// Leaves the wait queue permanently, and disarms the undo guard once that has succeeded.
    pub async fn leave(&mut self, session: SessionId) -> Result<Revision, ApiError> {
        let operation = if self.undo_guard.closes_session() {
            store::Operation::CloseSession(session)
        } else {
            self.leave_operation().encode()
        };
        // The guard's idempotency key protects a delivery that a retry has taken over. See `App::deliver`.
        let caller = self.undo_guard.caller.clone().with_deadline(self.app.deadline());
        let revision = self.app.propose(caller, Action::One(operation)).await?.revision;
        self.app.catch_up(revision).await?;
        self.undo_guard.disarm();
        Ok(revision)
    }

    /// What to watch while the receiver waits.
    pub fn watch_selections(&self) -> Vec<Selection> {
        let key = self.ticket.map(|ticket| queue::waiter_key(&self.request.queue, ticket));
        key.map(Selection::Key).into_iter().collect()
    }

    /// Whether the receiver is in the wait queue. If not, it was either assigned messages or lost its position, and the
    /// next proposal tells which.
    pub fn is_waiting(&self) -> bool {
        self.ticket.is_some_and(|ticket| {
            let state =
                self.app.node.read(|store| queue::receiver_state(store.view(), &self.request.queue, ticket));
            state == queue::ReceiverState::Waiting
        })
    }

    fn next_entry(&mut self) -> Caller {
        self.entries += 1;
        if self.entries == 1 && !self.is_continued {
            return self.caller.clone();
        }
        self.waited = self.caller.received.elapsed();
        // A retry goes through the same derived keys, and so finds what this request got. Guards apply only to the
        // first entry.
        Caller { guards: Vec::new(), deadline: self.app.deadline(), ..self.caller.part(self.entries - 1) }
    }

    fn operation(&self) -> recipes::Operation {
        match self.ticket {
            Some(ticket) => Operation::Collect(self.request.queue.clone(), ticket).into(),
            None => Operation::Receive(self.request.clone()).into(),
        }
    }

    fn leave_operation(&self) -> recipes::Operation {
        // Without a ticket, this is a no-op.
        let ticket = self.ticket.unwrap_or(Ticket { revision: Revision(0), number: 0 });
        Operation::Leave(self.request.queue.clone(), ticket).into()
    }

    /// Builds the undo for what the next entry delivers.
    fn delivery_undo(&self) -> DeliveryUndo {
        let undo = undo_receive(self.request.queue.clone(), self.private.is_some());
        if !self.request.terms.at_most_once {
            return undo;
        }
        // At-most-once messages cannot be requeued. Only a retry can still get them.
        Box::new(|outcome| {
            undo(outcome).filter(|_| matches!(outcome, recipes::Outcome::Queue(Outcome::Waiting { .. })))
        })
    }

    fn record_outcome(&mut self, outcome: recipes::Outcome) -> Result<ReceiveStatus, ApiError> {
        match outcome {
            recipes::Outcome::Queue(Outcome::Delivered(mut delivered)) => {
                if self.acked.is_empty() {
                    self.acked.clone_from(&delivered.acked);
                } else {
                    delivered.acked.clone_from(&self.acked);
                }
                Ok(ReceiveStatus::Delivered(delivered))
            }
            recipes::Outcome::Queue(Outcome::Waiting { ticket, session, acked }) => {
                self.ticket = Some(ticket);
                if self.private.is_some() {
                    // As the active consumer, the session outlives its position, and a new session would wait behind
                    // it.
                    self.request.attach = Attach::Session(session);
                }
                if !acked.is_empty() {
                    self.acked = acked;
                }
                Ok(ReceiveStatus::Waiting(session))
            }
            _ => Err(ApiError::unexpected_outcome(&"the outcome of another operation")),
        }
    }

    /// Removes the messages of a replayed delivery that have since been settled or have timed out, and updates the
    /// visibility timeout of those that were renewed.
    fn retain_current(&self, store: &Store, delivered: &mut Delivered) {
        if !self.request.terms.at_most_once {
            delivered
                .messages
                .retain(|message| queue::is_current(store.view(), &self.request.queue, receipt(message)));
            for message in &mut delivered.messages {
                message.until = queue::visibility_end(store.view(), &self.request.queue, receipt(message));
            }
        }
        delivered.session = delivered.session.filter(|_| !delivered.messages.is_empty());
    }

    /// Whether the error means that the receiver lost its position, because it did not collect its assignment in time.
    fn is_position_lost(&self, error: &ApiError) -> bool {
        let tried_its_old_session =
            self.private.is_some() && matches!(self.request.attach, Attach::Session(_));
        error.code == ErrorCode::SessionExpired && (self.ticket.is_some() || tried_its_old_session)
    }

    /// Whether the error means that the queue has become `single_active`, and the client's session can be its consumer.
    fn must_bind(&self, error: &ApiError) -> bool {
        error.code == ErrorCode::SessionRequired
            && !self.request.terms.bound
            && matches!(self.request.attach, Attach::Session(_))
    }

    /// Prepares to join the wait queue again. The request's receipts are already settled, and its private session may
    /// have ended with its last position.
    fn reset(&mut self) {
        if self.ticket.take().is_none()
            && let Some(open) = &self.private
        {
            self.request.attach = Attach::Private(open.clone());
        }
        self.request.acks.clear();
        if let Attach::Private(open) = &mut self.request.attach {
            open.id = generate_session_id(self.app.epoch());
        }
    }
}
