//! Receiving for as long as somebody listens.
//!
//! What is claimed is to be a consumer: of a queue with one consumer the stream waits until it is the one. At most `max`
//! messages are unsettled at a time; each one that is settled makes room for the next. They depend on the session of the
//! stream: when it goes, so do they, back to the queue.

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

/// See the module.
pub struct Consuming {
    app: App,
    queue: Box<str>,
    terms: Terms,
    session: SessionId,
    /// Of the session.
    revision: Revision,
    /// Its place in the line, while it is there.
    ticket: Option<Ticket>,
    /// Leaves that place when the stream is dropped: the session may live on, and nobody would collect.
    place: Option<Withdrawal>,
    told: Told,
}

/// What is consumed, and how.
pub struct Consume {
    pub queue: Box<str>,
    pub terms: Terms,
    /// The session that it lives with.
    pub open: OpenSession,
    /// How long to wait until it is the one consumer, if not for as long as it takes.
    pub wait: Option<Span>,
}

/// Consume a queue for as long as somebody listens.
///
/// # Errors
/// The session is not opened.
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
        // Nobody knows how much of the first stream arrived: what it has not settled is delivered again.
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
                    // It came too late; or the session has ended, as the next request will tell.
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
        // Something may have happened between the look and the registration.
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

    /// How many more it may have in flight.
    fn room(&self) -> u32 {
        let flights =
            self.app.node.read(|store| queue::flights(store.view(), &self.queue, self.session).len());
        self.terms.max.saturating_sub(u32::try_from(flights).unwrap_or(u32::MAX))
    }

    /// What wakes it: its turn or that it has room again, and who is the one consumer.
    fn watched(&self, view: View<'_>) -> Vec<Selection> {
        let mut keys = match self.ticket {
            Some(ticket) => vec![queue::watched(&self.queue, ticket)],
            None => queue::flights(view, &self.queue, self.session),
        };
        keys.push(queue::watched_consumer(&self.queue));
        keys.into_iter().map(Selection::Key).collect()
    }

    /// Take what is there, or what it was assigned; `None`: it has a place in the line.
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

    /// Say whether it consumes, if that is new.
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

    /// Behind the one consumer. Costs the places ahead.
    fn place(&self, consumer: Option<OneConsumer>) -> Standing {
        let blocker = |it: OneConsumer| Blocker::new(it.session, it.since, it.at);
        let ahead = self.app.node.read(|store| queue::ahead(store.view(), &self.queue, self.ticket));
        let blockers = consumer.map(blocker).into_iter().collect();
        Standing { session: self.session, position: ahead + 1, blockers, closed_until: None }
    }
}
