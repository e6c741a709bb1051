//! Streams a queue's messages to a consumer for as long as it stays connected.
//!
//! The stream claims the role of consumer: on a `single_active` queue it waits until it is the active one. At most
//! `max` messages are in flight at a time, and each settled message makes room for the next. The deliveries are
//! attached to the stream's session, so they return to the queue when it ends.

use coracle_api::{Code, Span};
use coracle_recipes::Verb;
use coracle_recipes::queue::{
    self, Delivered, OneConsumer, Operation, Outcome, Receive, Terms, Ticket, Turn,
};
use coracle_store::command::OpenSession;
use coracle_store::{Attach, Revision, Selection, SessionId, View};

use super::receive::{give_back, through, uncounted};
use super::{Received, watching};
use crate::claim::{Blocker, Standing};
use crate::hand_out::HandedOut;
use crate::hold::{Frame, Held, Hold, Holding, Opened, Stream, Told};
use crate::session;
use crate::withdrawal::Withdrawal;
use crate::write::Done;
use crate::{Admitted, App, Caller, Fault};

/// The [`HoldTarget`] for a queue consumer.
pub struct Consuming {
    app: App,
    queue: Box<str>,
    terms: Terms,
    session: SessionId,
    /// The revision at which the session was opened.
    revision: Revision,
    /// The consumer's ticket, while it is in the wait queue.
    ticket: Option<Ticket>,
    /// Leaves the wait queue when the stream is dropped. The session may live on, and nothing would collect its
    /// messages.
    place: Option<Withdrawal>,
    told: Told,
}

/// The parameters of [`consume`].
pub struct Consume {
    pub queue: Box<str>,
    pub terms: Terms,
    /// The session to open for the stream.
    pub open: OpenSession,
    /// How long to wait to become the active consumer. `None` waits indefinitely.
    pub wait: Option<Span>,
}

/// Opens a stream that consumes a queue for as long as the client stays connected.
///
/// # Errors
/// The session cannot be opened.
pub async fn consume(
    app: &App,
    caller: Caller,
    hold: Hold,
    place: Admitted,
    wanted: Consume,
) -> Result<Done<Stream<Consuming>>, Fault> {
    let Consume { queue, terms, open, wait } = wanted;
    let (terms, alone) = (through(app, terms), caller.unconditional());
    let Done { revision, replayed, outcome: (session, _) } = session::open(app, caller, open).await?;
    if replayed {
        // It is unknown how much of the first stream arrived, so redeliver everything that it has not settled.
        let unsettled = app.node.read(|store| queue::receipts(store.view(), &queue, session));
        for receipts in unsettled.chunks(queue::RECEIVE) {
            app.run(alone.clone(), uncounted(queue.clone(), receipts.to_vec())).await?;
        }
    }
    let told = Told::default();
    let consuming =
        Consuming { app: app.clone(), queue, terms, session, revision, ticket: None, place: None, told };
    let stream =
        Stream::open(app, &alone, hold, Opened { session, replayed, wait }, place, consuming).await?;
    Ok(Done { revision, replayed, outcome: stream })
}

impl Held for Consuming {
    type News = Received;

    async fn look(&mut self, holding: &mut Holding<Received>) -> Result<(), Fault> {
        let mut got = match self.ticket {
            Some(ticket) if self.turn(ticket) != Turn::Waiting => {
                self.ticket = None;
                let collect = Operation::Collect(self.queue.clone(), ticket);
                match self.ask(holding, collect).await {
                    // The collection came too late, or the session has ended, which the next proposal will report.
                    Err(fault) if fault.code == Code::SessionExpired => None,
                    got => got?,
                }
            }
            _ => None,
        };
        let room = self.room();
        if got.is_none() && self.ticket.is_none() && room > 0 {
            let receive = Receive {
                queue: self.queue.clone(),
                terms: Terms { max: room, ..self.terms },
                attach: Attach::Session(self.session),
                wait: true,
                acks: Vec::new(),
            };
            got = self.ask(holding, Operation::Receive(receive)).await?;
        }
        self.stand(holding);
        if let Some(delivered) = got.filter(|delivered| !delivered.messages.is_empty()) {
            holding.send(Frame::Own(Received::at_hand(&self.app, &self.queue, delivered)));
        }
        Ok(())
    }

    async fn changed(&mut self) {
        let watches = watching(&self.app, |view| self.watched(view));
        // The state may have changed between the last update and the registration of the watches.
        let is_due = match self.ticket {
            Some(ticket) => self.turn(ticket) != Turn::Waiting,
            None => self.room() > 0,
        };
        if !is_due {
            watches.changed().await;
        }
    }
}

impl Consuming {
    fn turn(&self, ticket: Ticket) -> Turn {
        self.app.node.read(|store| queue::turn(store.view(), &self.queue, ticket))
    }

    /// How many more messages the consumer may have in flight.
    fn room(&self) -> u32 {
        let flights =
            self.app.node.read(|store| queue::flights(store.view(), &self.queue, self.session).len());
        self.terms.max.saturating_sub(u32::try_from(flights).unwrap_or(u32::MAX))
    }

    /// What wakes the stream: an assignment or free capacity, and a change of the active consumer.
    fn watched(&self, view: View<'_>) -> Vec<Selection> {
        let mut keys = match self.ticket {
            Some(ticket) => vec![queue::watched(&self.queue, ticket)],
            None => queue::flights(view, &self.queue, self.session),
        };
        keys.push(queue::watched_consumer(&self.queue));
        keys.into_iter().map(Selection::Key).collect()
    }

    /// Receives available messages or collects assigned ones. `None` means that the consumer is now in the wait queue.
    async fn ask(
        &mut self,
        holding: &Holding<Received>,
        operation: Operation,
    ) -> Result<Option<Delivered>, Fault> {
        let (queue, caller) = (self.queue.clone(), holding.caller.clone().until(self.app.deadline()));
        let HandedOut { done, mut withdrawal, .. } =
            self.app.hand_out(caller, &operation.into(), give_back(queue, false)).await?;
        self.app.catch_up(done.revision).await?;
        if let Some(mut before) = self.place.take() {
            before.settle();
        }
        match Operation::outcome(done.outcome) {
            Some(Outcome::Delivered(delivered)) => {
                withdrawal.settle();
                Ok(Some(delivered))
            }
            Some(Outcome::Waiting(ticket, ..)) => {
                (self.ticket, self.place) = (Some(ticket), Some(withdrawal));
                Ok(None)
            }
            other => Err(Fault::odd(&other)),
        }
    }

    /// Reports that the stream has become a consumer, or its position while it waits.
    fn stand(&mut self, holding: &mut Holding<Received>) {
        let (has_one, consumer) = self.app.node.read(|store| {
            let view = store.view();
            (queue::config(view, &self.queue).single_active, queue::consumer(view, &self.queue))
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
                let again = self.told.again();
                let standing = again.unwrap_or_else(|| self.told.note(self.place(consumer)));
                holding.send(Frame::Waiting(standing));
            }
        }
    }

    /// The position behind the active consumer. The cost is linear in the number of waiters ahead.
    fn place(&self, consumer: Option<OneConsumer>) -> Standing {
        let blocker = |it: OneConsumer| Blocker::new(it.session, it.since, it.at);
        let ahead = self.app.node.read(|store| queue::ahead(store.view(), &self.queue, self.ticket));
        let blockers = consumer.map(blocker).into_iter().collect();
        Standing { session: self.session, position: ahead + 1, blockers, closed_until: None }
    }
}
