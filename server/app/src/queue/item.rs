//! Items of a barrier queue that somebody stands for: waited for or held until their generation is released.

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

/// One message that was sent.
pub struct SentOne {
    pub sent: Sent,
    /// How long the session is good for that the item lives with, if it lives with one.
    pub valid_for: Option<Span>,
}

/// What came of an item for which its producer waits.
pub struct Awaited {
    pub sent: Sent,
    pub sent_at: Revision,
    /// `None`: it is no item by now, and an ordinary message waits for nothing.
    pub own: Option<Own>,
}

/// What came of an item that its producer holds.
pub enum HeldOrNot {
    Held(Box<Stream<HeldItem>>),
    /// It had been sent before, and lives with nobody.
    Not(SentOne),
}

/// An item that is released.
pub struct Released {
    pub id: MessageId,
    pub generation: u64,
    pub ordinal: u64,
    pub size: u64,
    /// Where each producer gets its own item.
    pub receipt: Option<Receipt>,
}

/// An item that lives as long as somebody listens.
pub struct HeldItem {
    app: App,
    queue: Box<str>,
    id: MessageId,
    session: SessionId,
    /// At which it was sent.
    revision: Revision,
}

/// Send one message.
///
/// # Errors
/// The queue does not take it.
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

/// Send an item and wait until its producer may go on with it, at most so long. It stays in any case: an error says that it
/// may be there.
///
/// # Errors
/// Items of this queue are not given back to their producers; or the queue does not take it; or it has gone.
pub async fn send_and_wait(
    app: &App,
    caller: Caller,
    wait: Span,
    wanted: Send,
) -> Result<Soon<Done<Awaited>>, Fault> {
    let queue = wanted.queue.clone();
    if !hands_out(app, &queue, HandOut::Own) {
        // A no is never of the past.
        app.barrier(caller.deadline).await?;
        if !hands_out(app, &queue, HandOut::Own) {
            let what = "wait (only with barrier.delivery=self)";
            return Err(fault(&Refusal::WrongKind(config(app, &queue).kind, what.into())));
        }
    }
    // Before the item is there: a refusal leaves nothing behind.
    let place = app.park()?;
    let done = one(app, caller, wanted).await?;
    let (sent, sent_at) = (done.outcome, done.revision);
    // The queue may have become another since the look.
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

/// How the item stands when its producer may go on, it is gone, or the time is up.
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

/// Whether the items of a queue go to these, as this node knows it.
pub(super) fn hands_out(app: &App, queue: &str, to: HandOut) -> bool {
    config(app, queue).barrier.is_some_and(|barrier| barrier.delivery == to)
}

/// Send an item that lives as long as somebody listens, until its generation is released.
///
/// # Errors
/// The queue does not take it.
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
        // It may have been released between the look and the registration.
        let own = self.app.node.read(|store| queue::own(store.view(), &self.queue, self.id));
        if matches!(own, Own::Filling(..)) {
            watches.changed().await;
        }
    }
}

/// Whether a queue is a barrier queue, as of now.
///
/// # Errors
/// Nobody could be asked in time.
pub async fn is_barrier(app: &App, caller: &Caller, queue: &str) -> Result<bool, Fault> {
    app.barrier(caller.deadline).await?;
    Ok(config(app, queue).kind == Kind::Barrier)
}
