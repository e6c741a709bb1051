//! Sends a barrier queue item whose producer waits for, or holds the item until, the release of its generation.

use coracle_api::Span;
use coracle_recipes::queue::barrier::HandOut;
use coracle_recipes::queue::{self, Kind, MessageId, Outcome, Own, Receipt, Refusal, Send, Sent};
use coracle_store::{Revision, Selection, SessionId, View};
use tokio::time::Instant;

use super::{config, fault, watching};
use crate::hold::{Frame, Held, Hold, Holding, Opened, Stream, end_of};
use crate::rest::Woken;
use crate::soon::Soon;
use crate::write::Done;
use crate::{Admitted, App, Caller, Fault};

/// The result of [`send_one`].
pub struct SentOne {
    pub sent: Sent,
    /// The remaining TTL of the session that the item is attached to, if any.
    pub valid_for: Option<Span>,
}

/// The result of [`send_and_wait`].
pub struct Awaited {
    pub sent: Sent,
    pub sent_at: Revision,
    /// `None` if the queue is no longer a barrier queue. An ordinary message has nothing to wait for.
    pub own: Option<Own>,
}

/// The result of [`hold_item`].
pub enum HeldOrNot {
    Held(Box<Stream<HeldItem>>),
    /// The item had already been sent, and is attached to no session.
    Not(SentOne),
}

/// An item whose generation has been released.
pub struct Released {
    pub id: MessageId,
    pub generation: u64,
    pub ordinal: u64,
    pub size: u64,
    /// Set if the queue delivers each item to its own producer.
    pub receipt: Option<Receipt>,
}

/// The [`HoldTarget`] for an item that exists as long as its producer stays connected.
pub struct HeldItem {
    app: App,
    queue: Box<str>,
    id: MessageId,
    session: SessionId,
    /// The revision at which the item was sent.
    revision: Revision,
}

/// Sends one message.
///
/// # Errors
/// The queue rejects the message.
pub async fn send_one(
    app: &App,
    caller: Caller,
    private: Option<(SessionId, Span)>,
    wanted: Send,
) -> Result<Done<SentOne>, Fault> {
    let received = caller.received;
    let done = one(app, caller, wanted).await?;
    let valid_for = match done.outcome.session {
        Some(session) => Some(app.first_validity(private, session, received).await),
        None => None,
    };
    Ok(done.map(|sent| SentOne { sent, valid_for }))
}

async fn one(app: &App, caller: Caller, wanted: Send) -> Result<Done<Sent>, Fault> {
    super::send(app, caller, wanted).await?.and_then(|sent| match sent.first() {
        Some(sent) => Ok(*sent),
        None => Err(Fault::odd(&Outcome::Sent(sent))),
    })
}

/// Sends an item, and waits up to `wait` until its producer may process it. The item stays in the queue either way, so
/// an error after the send has an unknown effect.
///
/// # Errors
/// The queue does not deliver items to their producers or rejects the item, or the item was removed.
pub async fn send_and_wait(
    app: &App,
    caller: Caller,
    wait: Span,
    wanted: Send,
) -> Result<Soon<Done<Awaited>>, Fault> {
    let queue = wanted.queue.clone();
    if !hands_out(app, &queue, HandOut::Own) {
        // Never reject because of stale state.
        app.barrier(caller.deadline).await?;
        if !hands_out(app, &queue, HandOut::Own) {
            let what = "wait (only with barrier.delivery=self)";
            return Err(fault(&Refusal::WrongKind(config(app, &queue).kind, what.into())));
        }
    }
    // Admit the waiter before sending, so that a rejection leaves no item behind.
    let place = app.park()?;
    let done = one(app, caller, wanted).await?;
    let (sent, sent_at) = (done.outcome, done.revision);
    // The queue may have been reconfigured since the check.
    if sent.generation.is_none() && !sent.duplicate {
        return Ok(Soon::Now(done.map(|sent| Awaited { sent, sent_at, own: None })));
    }
    app.catch_up(sent_at).await.map_err(Fault::after_entry)?;
    let (app, end) = (app.clone(), Instant::now() + wait.as_duration());
    Ok(Soon::Later(Box::pin(async move {
        let own = turn(&app, &queue, sent.id, end).await.map_err(Fault::after_entry)?;
        drop(place);
        let revision = app.revision();
        if own == Own::Gone {
            return Err(fault(&Refusal::MessageNotFound(sent.id)).at_revision(revision).after_entry());
        }
        Ok(Done { revision, ..done.map(|sent| Awaited { sent, sent_at, own: Some(own) }) })
    })))
}

/// Waits until the producer may process the item, the item is gone, or `end`. Returns the item's state.
async fn turn(app: &App, queue: &str, id: MessageId, end: Instant) -> Result<Own, Fault> {
    loop {
        let watches = watching(app, |view| watched(view, queue, id));
        let own = app.node.read(|store| queue::own(store.view(), queue, id));
        match own {
            Own::Gone | Own::Released { turn: true, .. } => return Ok(own),
            _ if Instant::now() >= end => return Ok(own),
            Own::Filling(..) | Own::Released { .. } => {}
        }
        if let Woken::Leave(why) = app.rest(watches.changed(), Some(end)).await {
            return Err(why.into());
        }
    }
}

fn watched(view: View<'_>, queue: &str, id: MessageId) -> Vec<Selection> {
    queue::watched_own(view, queue, id).into_iter().map(Selection::Key).collect()
}

/// Whether a barrier queue has this delivery mode, according to this node's state.
pub(super) fn hands_out(app: &App, queue: &str, to: HandOut) -> bool {
    config(app, queue).barrier.is_some_and(|barrier| barrier.delivery == to)
}

/// Sends an item that exists as long as the client stays connected, until its generation is released.
///
/// # Errors
/// The queue rejects the item.
pub async fn hold_item(
    app: &App,
    caller: Caller,
    hold: Hold,
    place: Admitted,
    wanted: Send,
) -> Result<Done<HeldOrNot>, Fault> {
    let queue = wanted.queue.clone();
    let alone = caller.unconditional();
    let done = one(app, caller, wanted).await?;
    let (sent, revision) = (done.outcome, done.revision);
    let outcome = match sent.session {
        Some(session) => {
            let opened = Opened { session, replayed: done.replayed, wait: None };
            let item = HeldItem { app: app.clone(), queue, id: sent.id, session, revision };
            HeldOrNot::Held(Box::new(Stream::open(app, &alone, hold, opened, place, item).await?))
        }
        None => HeldOrNot::Not(SentOne { sent, valid_for: None }),
    };
    Ok(done.map(|_| outcome))
}

impl Held for HeldItem {
    type News = Released;

    async fn look(&mut self, holding: &mut Holding<Released>) -> Result<(), Fault> {
        if !holding.is_granted() {
            holding.acquired(self.revision, None);
            self.app.catch_up(self.revision).await?;
        }
        match self.app.node.read(|store| queue::own(store.view(), &self.queue, self.id)) {
            Own::Filling(..) => {}
            Own::Released { generation, ordinal, size, delivery, turn } => {
                let is_own = turn && hands_out(&self.app, &self.queue, HandOut::Own);
                let receipt = is_own.then_some(Receipt { id: self.id, delivery });
                let released = Released { id: self.id, generation, ordinal, size, receipt };
                holding.send(Frame::Own(released));
                holding.finish();
            }
            Own::Gone => holding.lost(end_of(&self.app, self.session).unwrap_or("released"), None),
        }
        Ok(())
    }

    async fn changed(&mut self) {
        let watches = watching(&self.app, |view| watched(view, &self.queue, self.id));
        // The item may have been released between the last update and the registration of the watches.
        let own = self.app.node.read(|store| queue::own(store.view(), &self.queue, self.id));
        if matches!(own, Own::Filling(..)) {
            watches.changed().await;
        }
    }
}

/// Whether a queue is a barrier queue. The read is linearizable.
///
/// # Errors
/// The leader cannot be reached in time.
pub async fn is_barrier(app: &App, caller: &Caller, queue: &str) -> Result<bool, Fault> {
    app.barrier(caller.deadline).await?;
    Ok(config(app, queue).kind == Kind::Barrier)
}
