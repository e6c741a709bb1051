//! Streams a queue's messages to a consumer for as long as it stays connected.
//!
//! The stream claims the role of consumer: on a `single_active` queue it waits until it is the active one. At most
//! `max` messages are in flight at a time, and each settled message makes room for the next. The deliveries are
//! attached to the stream's session, so they return to the queue when it ends.

use coracle_api::{ErrorCode, Span};
use coracle_recipes::RecipeOperation;
use coracle_recipes::queue::{
    self, ActiveConsumer, Operation, Outcome, QueueReceiveOptions, Receive, ReceiverState, Ticket,
};
use coracle_store::command::OpenSession;
use coracle_store::{Attach, Revision, Selection, SessionId, View};

use super::generation::read_batches;
use super::receive::{requeue_uncounted, undo_receive, with_this_node};
use super::{QueueReceived, watch_stable};
use crate::claim::WaitPosition;
use crate::error::claim::Blocker;
use crate::request::delivery::{DeliveryReply, WithoutRoom};
use crate::request::undo::UndoGuard;
use crate::request::write::AppReply;
use crate::resources::session;
use crate::stream::hold::{
    HoldOptions, HoldSession, HoldState, HoldStream, HoldStreamFrame, HoldTarget, PositionCache,
};
use crate::{AdmissionSlot, ApiError, App, Caller};

/// The [`HoldTarget`] for a queue consumer.
pub struct QueueConsumer {
    app: App,
    queue: Box<str>,
    terms: QueueReceiveOptions,
    owner: Option<Box<str>>,
    session: SessionId,
    /// The revision at which the session was opened.
    revision: Revision,
    /// The consumer's ticket, while it is in the wait queue.
    ticket: Option<Ticket>,
    /// Leaves the wait queue when the stream is dropped. The session may live on, and nothing would collect its
    /// messages.
    place: Option<UndoGuard>,
    position: PositionCache,
}

/// The parameters of [`consume`].
pub struct ConsumeRequest {
    pub queue: Box<str>,
    pub terms: QueueReceiveOptions,
    /// The session to open for the stream.
    pub open: OpenSession,
    /// How long to wait to become the active consumer. `None` waits indefinitely.
    pub wait: Option<Span>,
    /// A human-readable name of the consumer.
    pub owner: Option<Box<str>>,
}

/// Opens a stream that consumes a queue for as long as the client stays connected.
///
/// # Errors
/// The session cannot be opened.
pub async fn consume(
    app: &App,
    caller: Caller,
    hold: HoldOptions,
    place: AdmissionSlot,
    request: ConsumeRequest,
) -> Result<AppReply<HoldStream<QueueConsumer>>, ApiError> {
    let ConsumeRequest { queue, terms, open, wait, owner } = request;
    let terms = with_this_node(app, terms);

    let alone = caller.unconditional();
    let AppReply { revision, replayed, outcome: (session, _) } = session::open(app, caller, open).await?;
    if replayed {
        // It is unknown how much of the first stream arrived, so redeliver everything that it has not settled.
        let unsettled = app.node.read(|store| queue::receipts(store.view(), &queue, session));
        for receipts in unsettled.chunks(queue::MAX_RECEIVE_BATCH) {
            app.run_recipe(alone.clone(), requeue_uncounted(queue.clone(), receipts.to_vec())).await?;
        }
    }

    let position_cache = PositionCache::default();
    let consuming = QueueConsumer {
        app: app.clone(),
        queue,
        terms,
        owner,
        session,
        revision,
        ticket: None,
        place: None,
        position: position_cache,
    };
    let stream =
        HoldStream::open(app, &alone, hold, HoldSession { session, replayed, wait }, place, consuming)
            .await?;
    Ok(AppReply { revision, replayed, outcome: stream })
}

impl HoldTarget for QueueConsumer {
    type Update = QueueReceived;

    async fn update(&mut self, holding: &mut HoldState<QueueReceived>) -> Result<(), ApiError> {
        let mut got = match self.ticket {
            Some(ticket) if self.ticket_status(ticket) != ReceiverState::Waiting => {
                self.ticket = None;
                let collect = Operation::Collect(self.queue.clone(), ticket);
                match self.propose(holding, collect).await {
                    // The collection came too late, or the session has ended, which the next proposal will report.
                    Err(error) if error.code == ErrorCode::SessionExpired => None,
                    got => got.inspect_err(|_| self.ticket = Some(ticket))?,
                }
            }
            _ => None,
        };

        let room = self.free_capacity();
        if got.is_none() && self.ticket.is_none() && room > 0 {
            let receive = Receive {
                queue: self.queue.clone(),
                terms: QueueReceiveOptions { max: room, ..self.terms },
                attach: Attach::Session(self.session),
                wait: true,
                acks: Vec::new(),
                owner: self.owner.clone(),
            };
            got = self.propose(holding, Operation::Receive(receive)).await?;
        }

        self.report_status(holding);
        if let Some(received) = got.filter(|received| !received.delivered.messages.is_empty()) {
            holding.send(HoldStreamFrame::Resource(received));
        }
        Ok(())
    }

    async fn changed(&mut self) {
        let watches = watch_stable(&self.app, |view| self.watch_selections(view));
        // The state may have changed between the last update and the registration of the watches.
        let is_due = match self.ticket {
            Some(ticket) => self.ticket_status(ticket) != ReceiverState::Waiting,
            None => self.free_capacity() > 0,
        };
        if !is_due {
            watches.changed().await;
        }
    }
}

impl QueueConsumer {
    fn ticket_status(&self, ticket: Ticket) -> ReceiverState {
        self.app.node.read(|store| queue::receiver_state(store.view(), &self.queue, ticket))
    }

    /// How many more messages the consumer may have in flight.
    fn free_capacity(&self) -> u32 {
        let flights =
            self.app.node.read(|store| queue::in_flight_keys(store.view(), &self.queue, self.session).len());
        self.terms.max.saturating_sub(u32::try_from(flights).unwrap_or(u32::MAX))
    }

    /// What wakes the stream: an assignment or free capacity, and a change of the active consumer.
    fn watch_selections(&self, view: View<'_>) -> Vec<Selection> {
        let mut keys = match self.ticket {
            Some(ticket) => vec![queue::waiter_key(&self.queue, ticket)],
            None => queue::in_flight_keys(view, &self.queue, self.session),
        };
        keys.push(queue::active_consumer_key(&self.queue));
        keys.into_iter().map(Selection::Key).collect()
    }

    /// Receives available messages or collects assigned ones. `None` means that the consumer is now in the wait queue.
    async fn propose(
        &mut self,
        holding: &HoldState<QueueReceived>,
        operation: Operation,
    ) -> Result<Option<QueueReceived>, ApiError> {
        let queue = self.queue.clone();
        let caller = holding.caller.clone().with_deadline(self.app.deadline());
        let DeliveryReply { done, mut undo_guard, .. } = self
            .app
            .deliver(caller, &operation.into(), undo_receive(queue, false), WithoutRoom::Fail)
            .await?;
        self.app.catch_up(done.revision).await?;

        if let Some(mut before) = self.place.take() {
            before.disarm();
        }
        match Operation::outcome(done.outcome) {
            Some(Outcome::Delivered(delivered)) => {
                let batches =
                    Box::pin(read_batches(&self.app, &self.queue, &delivered, done.revision)).await?;
                undo_guard.disarm();
                Ok(Some(QueueReceived::new(&self.app, delivered, batches)))
            }
            Some(Outcome::Waiting { ticket, .. }) => {
                self.ticket = Some(ticket);
                self.place = Some(undo_guard);
                Ok(None)
            }
            other => Err(ApiError::unexpected_outcome(&other)),
        }
    }

    /// Reports that the stream has become a consumer, or its position while it waits.
    fn report_status(&mut self, holding: &mut HoldState<QueueReceived>) {
        let (has_one, consumer) = self.app.node.read(|store| {
            let view = store.view();
            (queue::config(view, &self.queue).single_active, queue::active_consumer(view, &self.queue))
        });
        let token = match consumer {
            _ if !has_one => Some(self.revision),
            Some(consumer) if consumer.session == self.session => Some(consumer.since),
            _ => None,
        };

        match token {
            Some(_) if holding.is_granted() => {}
            Some(token) => holding.acquired(token, None),
            None => {
                holding.set_granted(false);
                let again = self.position.cached();
                let wait_position = again.unwrap_or_else(|| self.position.store(self.place(consumer)));
                holding.send(HoldStreamFrame::Waiting(wait_position));
            }
        }
    }

    /// The position behind the active consumer. The cost is linear in the number of waiters ahead.
    fn place(&self, consumer: Option<ActiveConsumer>) -> WaitPosition {
        let blocker = |it: ActiveConsumer| Blocker::new(it.session, it.since, it.at);
        let ahead = self.app.node.read(|store| queue::count_ahead(store.view(), &self.queue, self.ticket));
        let blockers = consumer.map(blocker).into_iter().collect();
        WaitPosition { session: self.session, position: ahead + 1, blockers, closed_until: None }
    }
}
