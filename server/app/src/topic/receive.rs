//! Receives from a durable subscription, immediately or after waiting for a message.
//!
//! A waiting receiver stores no key. It only watches for new and requeued messages, so the cost of a publish does not
//! depend on the number of waiters. On each node, only the first receiver in the local queue reads and proposes, and
//! the next is woken once it has its result. An entry is proposed only if there is something to deliver, and each entry
//! delivers to one receiver.

use std::time::Duration;

use coracle_api::{Code, Span};
use coracle_recipes as recipes;
use coracle_recipes::topic::{
    self, Nack, Name, Operation, Outcome, Position, Receipt, Receive, Received, Settle, Subscription,
};
use coracle_store::command::OpenSession;
use coracle_store::{Attach, Revision, SessionId, View};
use tokio::time::Instant;

use crate::app::draw_session;
use crate::hand_out::HandedOut;
use crate::refusal::session_expired;
use crate::renewals::{Renewal, Renewed};
use crate::rest::{Watches, Woken};
use crate::soon::Soon;
use crate::withdrawal::{Undo, Withdrawal};
use crate::write::Done;
use crate::{App, Caller, Fault};

/// The number of messages scanned before the cursor is advanced past those that do not match.
const PASSED: usize = 1_024;

/// The result of [`receive`].
#[derive(Debug)]
pub struct Handed {
    pub received: Received,
    /// Which of the receipts that the request acknowledged were current.
    pub acks: Vec<bool>,
    /// The session that holds the deliveries or the exclusive consumer's role, and its remaining TTL.
    pub session: Option<(SessionId, Span)>,
    /// A lower bound on the time between the request's arrival and the start of the visibility timeout.
    pub waited: Duration,
}

/// Receives messages, waiting up to `wait`. The result may be empty.
///
/// # Errors
/// Another session is the exclusive consumer, too many messages are in flight, or there is no such subscription.
pub async fn receive(
    app: &App,
    caller: Caller,
    receive: Receive,
    wait: Span,
) -> Result<Soon<Done<Handed>>, Fault> {
    let received = caller.received;
    let mut receiving = Receiving::new(app, caller, receive);
    let mut answered = receiving.ask().await?;
    while answered.goes_on(wait, received) || (receiving.is_behind && !answered.is_final()) {
        answered = receiving.ask().await?;
    }
    if answered.is_final() || wait.is_zero() {
        return receiving.answer(answered).await.map(Soon::Now);
    }
    // The request may already have had an effect: acknowledgments, or a session as the exclusive consumer.
    let is_changed = !receiving.settled.is_empty() || !matches!(receiving.receive.attach, Attach::None);
    let told = move |fault: Fault| if is_changed { fault.after_entry() } else { fault };
    let (place, end) = (app.park().map_err(told)?, received + wait.as_duration());
    Ok(Soon::Later(Box::pin(async move {
        let _place = place;
        receiving.wait(answered, end).await.map_err(told)
    })))
}

/// The state of one receive request.
pub(super) struct Receiving {
    pub app: App,
    pub receive: Receive,
    caller: Caller,
    /// The number of entries proposed. Each uses a key derived from the request's idempotency key, so that a retry
    /// finds what the request received.
    part: u64,
    settled: Vec<bool>,
    private: Option<Private>,
    replayed: bool,
    /// An earlier request with this key continued past the last entry, or undid its delivery.
    is_behind: bool,
    waited: Duration,
    /// Undoes the last entry's delivery unless the client gets the response.
    untold: Option<Withdrawal>,
}

/// The private session of a receive.
struct Private {
    open: OpenSession,
    /// Set once something is attached to the session.
    renewal: Option<Renewal>,
}

/// The result of one proposed receive.
pub(super) enum Answered {
    Received(Revision, Received),
    /// Another session is the exclusive consumer.
    Busy(Fault),
}

impl Answered {
    /// Whether there are deliveries or a gap to respond with.
    fn is_final(&self) -> bool {
        matches!(self, Self::Received(_, got) if !got.deliveries.is_empty() || got.gap.is_some())
    }

    /// Whether another entry should be proposed, because there are more messages to scan.
    fn goes_on(&self, wait: Span, received: Instant) -> bool {
        matches!(self, Self::Received(_, got) if got.more && got.gap.is_none())
            && (wait.is_zero() || received.elapsed() < wait.as_duration())
    }
}

impl Receiving {
    pub fn new(app: &App, caller: Caller, receive: Receive) -> Self {
        let private = match &receive.attach {
            Attach::Private(open) => Some(Private { open: open.clone(), renewal: None }),
            Attach::None | Attach::Session(_) | Attach::Keep => None,
        };
        Self {
            app: app.clone(),
            receive,
            caller,
            part: 0,
            settled: Vec::new(),
            private,
            replayed: false,
            is_behind: false,
            waited: Duration::ZERO,
            untold: None,
        }
    }

    /// Proposes the receive.
    pub async fn ask(&mut self) -> Result<Answered, Fault> {
        let caller = self.caller.part(self.part).until(self.app.deadline());
        self.is_behind = false;
        // Messages that are acknowledged on delivery cannot be requeued.
        let from = (!self.receive.ack).then(|| self.receive.from.clone());
        let undo = Box::new(move |outcome: &recipes::Outcome| give_back(from?, outcome));
        let operation = Operation::Receive(self.receive.clone()).into();
        let HandedOut { done, withdrawal, was_given_back } =
            match self.app.hand_out(caller, &operation, undo).await {
                Err(fault) if fault.code == Code::SubscriptionBusy => return Ok(Answered::Busy(fault)),
                handed => handed?,
            };
        // A rejection is not stored, so its idempotency key is still unused and only a success advances the part.
        self.part += 1;
        self.untold = Some(withdrawal);
        let recipes::Outcome::Topic(Outcome::Received(mut got)) = done.outcome else {
            return Err(Fault::odd(&done.outcome));
        };
        if done.replayed {
            self.replayed = true;
            self.is_behind = was_given_back || self.app.remembers(&self.caller.part(self.part));
            let Receive { from, ack, .. } = &self.receive;
            self.app.node.read(|store| {
                got.deliveries.retain(|it| *ack || topic::is_current(store.view(), from, it.receipt));
            });
        }
        // Receipts are acknowledged once, in the first entry that is not rejected.
        if !self.receive.acks.is_empty() {
            self.receive.acks.clear();
            self.settled.clone_from(&got.acks);
        }
        if let Some(session) = got.session {
            self.follow_session(session, done.revision, done.replayed).await?;
        }
        Ok(Answered::Received(done.revision, got))
    }

    /// Records that the client has the last entry's deliveries, so they are not undone.
    pub fn told(&mut self) {
        if let Some(mut untold) = self.untold.take() {
            untold.settle();
        }
    }

    /// Switches to the session that the entry used, because a retry gets the private session of the earlier request.
    /// That session lives only if something is attached to it: deliveries, or the exclusive consumer's role.
    async fn follow_session(
        &mut self,
        session: SessionId,
        revision: Revision,
        replayed: bool,
    ) -> Result<(), Fault> {
        let Some(Private { open, renewal }) = &mut self.private else { return Ok(()) };
        self.app.catch_up(revision).await?;
        if self.app.node.read(|store| store.session(session).is_some()) {
            self.receive.attach = Attach::Session(session);
            let own = Renewal::new(session, ttl(open).as_duration(), self.caller.received);
            renewal.get_or_insert(own.found_again(replayed));
        } else {
            open.id = draw_session(self.app.epoch());
            self.receive.attach = Attach::Private(open.clone());
            *renewal = None;
        }
        Ok(())
    }

    /// Waits until there is something to deliver, or until `end`.
    async fn wait(mut self, mut answered: Answered, end: Instant) -> Result<Done<Handed>, Fault> {
        let (app, name) = (self.app.clone(), self.receive.from.clone());
        let mut line = std::pin::pin!(app.receivers.first(line_of(&name)));
        let first = loop {
            match app.rest(&mut line, Some(self.alarm(end))).await {
                Woken::Changed(first) => break first,
                Woken::Time if Instant::now() >= end => return self.answer(answered).await,
                // Boxed, here and below, so that rare steps do not make every waiter's future larger.
                Woken::Time => Box::pin(self.renew()).await?,
                Woken::Leave(why) => return Err(why.into()),
            }
        };
        let mut watches = Watches::default();
        watches.on(&app.node, vec![topic::messages(&name.subject), topic::wake(&name)]);
        let mut seen = Seen::default();
        loop {
            let ready = app.node.read(|store| seen.look(store.view(), &name, &self.receive.attach));
            match ready {
                Ready::Gone | Ready::Yes => {
                    self.waited = self.caller.received.elapsed();
                    answered = Box::pin(self.ask()).await?;
                    if answered.is_final() {
                        drop(first);
                        return Box::pin(self.answer(answered)).await;
                    }
                    if ready == Ready::Yes {
                        continue;
                    }
                }
                Ready::More => {
                    tokio::task::yield_now().await;
                    continue;
                }
                Ready::No => {}
            }
            if let Woken::Leave(why) = app.rest(watches.changed(), Some(self.alarm(end))).await {
                return Err(why.into());
            }
            Box::pin(self.renew()).await?;
            if Instant::now() >= end {
                return Box::pin(self.answer(answered)).await;
            }
        }
    }

    /// The next time to wake up: `end`, or an earlier renewal of the private session.
    fn alarm(&self, end: Instant) -> Instant {
        let renewal = self.private.as_ref().and_then(|private| private.renewal.as_ref());
        renewal.map_or(end, |renewal| end.min(renewal.next))
    }

    /// Renews the private session, if it exists and a renewal is due.
    async fn renew(&mut self) -> Result<(), Fault> {
        let Some(Private { renewal, .. }) = &mut self.private else { return Ok(()) };
        let Some(own) = renewal.as_mut().filter(|renewal| renewal.is_due()) else { return Ok(()) };
        let session = own.session;
        if self.app.node.read(|store| store.session(session).is_none()) {
            // Nothing was attached to the session, so it ended with the entry that opened it.
            *renewal = None;
            return Ok(());
        }
        match own.renew(&self.app).await {
            Renewed::Good | Renewed::Later => Ok(()),
            Renewed::Lost(_) => Err(session_expired(session)),
        }
    }

    async fn answer(mut self, answered: Answered) -> Result<Done<Handed>, Fault> {
        let (revision, received) = match answered {
            Answered::Received(revision, received) => (revision, received),
            Answered::Busy(fault) => return Err(fault),
        };
        // Also report the session of a receiver that has become the exclusive consumer but has no messages yet.
        let is_own = self.private.is_some() && matches!(self.receive.attach, Attach::Session(_));
        let holds = received.session.filter(|_| is_own || !received.deliveries.is_empty());
        let session = match (holds, self.private.as_ref().map(|private| ttl(&private.open))) {
            (None, _) => None,
            (Some(session), Some(ttl)) if !self.replayed && self.waited.is_zero() => {
                self.app.renewals.note(session, self.caller.received, ttl.as_duration());
                Some((session, ttl))
            }
            (Some(session), _) => Some((session, self.app.valid_for(session).await)),
        };
        self.told();
        let outcome = Handed { received, acks: self.settled, session, waited: self.waited };
        Ok(Done { revision, replayed: self.replayed, outcome })
    }
}

fn ttl(open: &OpenSession) -> Span {
    Span::from_millis_saturating(open.ttl.0)
}

/// Builds the undo that requeues the deliveries of a client that has disconnected.
fn give_back(from: Name, outcome: &recipes::Outcome) -> Option<Undo> {
    let recipes::Outcome::Topic(Outcome::Received(got)) = outcome else { return None };
    let receipts: Vec<Receipt> = got.deliveries.iter().map(|delivery| delivery.receipt).collect();
    (!receipts.is_empty()).then(|| Undo::Program(Box::new(uncounted(from, receipts).into())))
}

/// The operation that requeues messages without counting their delivery.
pub(super) fn uncounted(from: Name, receipts: Vec<Receipt>) -> Operation {
    Operation::Settle(from, receipts, Settle::Nack(Nack { uncounted: true, ..Nack::default() }))
}

/// The name of a subscription's local queue of receivers.
pub(super) fn line_of(name: &Name) -> String {
    format!("{}\n{}", name.subject, name.name)
}

/// Whether a receive should be proposed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ready {
    Yes,
    No,
    /// There is more to scan.
    More,
    /// The subscription no longer exists. A proposal will return that error.
    Gone,
}

/// How far a waiting receiver has scanned.
#[derive(Default)]
pub(super) struct Seen {
    cursor: Position,
    upto: Position,
    passed: usize,
}

impl Seen {
    /// Checks whether a receive would deliver anything. Each message is scanned only once.
    pub fn look(&mut self, view: View<'_>, name: &Name, attach: &Attach) -> Ready {
        let Some(subscription) = topic::subscription(view, name) else { return Ready::Gone };
        let session = match attach {
            Attach::Session(id) => Some(*id),
            Attach::Private(open) => Some(open.id),
            Attach::None | Attach::Keep => None,
        };
        if topic::consumer(view, name).is_some_and(|(consumer, ..)| Some(consumer) != session) {
            return Ready::No;
        }
        self.follow(&subscription);
        let pending = topic::pending(view, name, &subscription, self.upto, PASSED);
        self.upto = pending.upto;
        self.passed += pending.looked;
        if pending.ready || self.passed >= PASSED {
            // Either there is a message, or the cursor should be advanced past messages that do not match.
            self.passed = 0;
            return Ready::Yes;
        }
        if pending.end { Ready::No } else { Ready::More }
    }

    fn follow(&mut self, subscription: &Subscription) {
        let cursor = subscription.cursor;
        if cursor != self.cursor || self.upto == Position::default() {
            *self = Self { cursor, upto: cursor, passed: 0 };
        }
    }
}
