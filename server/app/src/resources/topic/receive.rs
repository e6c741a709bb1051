//! Receives from a durable subscription, immediately or after waiting for a message.
//!
//! A waiting receiver stores no key. It only watches for new and requeued messages, so the cost of a publish does not
//! depend on the number of waiters. On each node, only the first receiver in the local queue reads and proposes, and
//! the next is woken once it has its result. An entry is proposed only if there is something to deliver, and each entry
//! delivers to one receiver.

use std::time::Duration;

use coracle_api::{ErrorCode, Span};
use coracle_recipes as recipes;
use coracle_recipes::topic::{
    self, Mode, Nack, Operation, Outcome, Receipt, Receive, Received, Settle, SubscriptionName,
};
use coracle_store::command::OpenSession;
use coracle_store::{Attach, InjectedBug, Revision, SessionId};
use tokio::time::Instant;

use super::receiver_scan::{ReceiveReadiness, ReceiverScan};
use crate::app::generate_session_id;
use crate::claim::claiming_session;
use crate::error::rejection::private_session_lost;
use crate::request::delivery::{DeliveryReply, WithoutRoom};
use crate::request::undo::{Undo, UndoGuard};
use crate::request::write::AppReply;
use crate::wait::deferred::Deferred;
use crate::wait::renewals::{RenewalAttempt, SessionRenewer};
use crate::wait::wakeup::WakeReason;
use crate::{ApiError, App, Caller};

/// The result of [`receive`].
#[derive(Debug)]
pub struct SubscriptionReceived {
    pub received: Received,
    /// For each delivery, the time until its visibility timeout ends, if it has one.
    pub visibility_left: Vec<Option<Span>>,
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
) -> Result<Deferred<AppReply<SubscriptionReceived>>, ApiError> {
    run(app, SubscriptionReceiver::new(app, caller, receive), wait).await
}

/// Like [`receive`], but the deliveries are attached to the session only if the subscription is exclusive. Nothing is
/// delivered once this node knows that the session has ended.
///
/// # Errors
/// As [`receive`].
pub async fn receive_detached(
    app: &App,
    caller: Caller,
    receive: Receive,
    wait: Span,
) -> Result<Deferred<AppReply<SubscriptionReceived>>, ApiError> {
    let mut receiving = SubscriptionReceiver::new(app, caller, receive);
    if let Attach::Session(session) = receiving.receive.attach {
        // The session may have just been opened through another node.
        if app.node.read(|store| store.session(session).is_none()) {
            app.read_barrier(receiving.caller.deadline).await?;
        }
        receiving.detached_from = Some(session);
    }
    run(app, receiving, wait).await
}

async fn run(
    app: &App,
    mut receiving: SubscriptionReceiver,
    wait: Span,
) -> Result<Deferred<AppReply<SubscriptionReceived>>, ApiError> {
    if receiving.detached_from.is_none() {
        receiving.caller = receiving.caller.renewing(&receiving.receive.attach);
    }

    let received = receiving.caller.received;
    let idle = if wait.is_zero() { None } else { receiving.confirm_idle().await? };
    let mut answered = match idle {
        Some(empty) => empty,
        None => receiving.propose().await?,
    };
    while answered.should_continue(wait, received) || (receiving.is_behind && !answered.is_final()) {
        answered = receiving.propose().await?;
    }
    if answered.is_final() || wait.is_zero() {
        return receiving.finish(answered).await.map(Deferred::Ready);
    }

    // The request may already have had an effect: acknowledgments, or a session as the exclusive consumer.
    let is_changed = !receiving.settled.is_empty() || !matches!(receiving.receive.attach, Attach::None);
    let mark_unknown_effect =
        move |error: ApiError| if is_changed { error.with_unknown_effect() } else { error };
    let slot = app.admit_waiter().map_err(mark_unknown_effect)?;
    let end = received + wait.as_duration();
    Ok(Deferred::Pending(Box::pin(async move {
        let _place = slot;
        receiving.wait(answered, end).await.map_err(mark_unknown_effect)
    })))
}

/// The state of one receive request.
pub(super) struct SubscriptionReceiver {
    pub app: App,
    pub receive: Receive,
    pub without_room: WithoutRoom,
    caller: Caller,
    /// The number of entries proposed. Each uses a key derived from the request's idempotency key, so that a retry
    /// finds what the request received.
    part: u64,
    settled: Vec<bool>,
    private: Option<ReceiverSession>,
    /// The request's session, if the deliveries are to outlast it.
    detached_from: Option<SessionId>,
    replayed: bool,
    /// An earlier request with this key continued past the last entry, or undid its delivery.
    is_behind: bool,
    /// The messages that an earlier request with this key was delivered, and that have been removed since.
    missed: Option<(u64, u64)>,
    waited: Duration,
    /// Undoes the last entry's delivery unless the client gets the response.
    undo_guard: Option<UndoGuard>,
}

/// The private session of a receive.
struct ReceiverSession {
    open: OpenSession,
    /// Set once something is attached to the session.
    renewal: Option<SessionRenewer>,
}

/// The result of one proposed receive.
pub(super) enum ReceiveAttempt {
    Received(Revision, Received),
    /// Another session is the exclusive consumer.
    Busy(ApiError),
}

impl ReceiveAttempt {
    /// Whether there are deliveries or a gap to respond with.
    fn is_final(&self) -> bool {
        matches!(self, Self::Received(_, got) if !got.deliveries.is_empty() || got.gap.is_some())
    }

    /// Whether another entry should be proposed, because there are more messages to scan.
    fn should_continue(&self, wait: Span, received: Instant) -> bool {
        matches!(self, Self::Received(_, got) if got.more && got.gap.is_none())
            && (wait.is_zero() || received.elapsed() < wait.as_duration())
    }
}

impl SubscriptionReceiver {
    pub fn new(app: &App, caller: Caller, receive: Receive) -> Self {
        let private = match &receive.attach {
            Attach::Private(open) => Some(ReceiverSession { open: open.clone(), renewal: None }),
            Attach::None | Attach::Session(_) | Attach::Keep => None,
        };
        Self {
            app: app.clone(),
            receive,
            without_room: WithoutRoom::Wait,
            caller,
            part: 0,
            settled: Vec::new(),
            private,
            detached_from: None,
            replayed: false,
            is_behind: false,
            missed: None,
            waited: Duration::ZERO,
            undo_guard: None,
        }
    }

    /// Returns the empty result of a receive that would deliver and change nothing, without proposing it.
    async fn confirm_idle(&self) -> Result<Option<ReceiveAttempt>, ApiError> {
        // A busy subscription does not pay for the read barrier.
        if self.idle_revision().is_none() {
            return Ok(None);
        }
        self.app.read_barrier(self.caller.deadline).await?;
        Ok(self.idle_revision().map(|revision| ReceiveAttempt::Received(revision, Received::default())))
    }

    /// Returns this node's revision, if the receive would deliver and change nothing at it.
    fn idle_revision(&self) -> Option<Revision> {
        let now = self.app.node.log_time();
        let idle = self
            .app
            .node
            .read(|store| topic::is_idle(store.view(), &self.receive, now).then(|| store.revision()));
        idle.filter(|_| {
            self.caller.guards.is_empty()
                && !self.app.has_idempotency_key(&self.caller)
                && self.app.is_authorized(&self.caller, &Operation::Receive(self.receive.clone()).into())
        })
    }

    /// Returns the operation to propose. It keeps a session that has ended or is another client's, so that the log rejects
    /// it, or replays what an earlier request was delivered.
    fn operation(&self) -> recipes::Operation {
        let attached: recipes::Operation = Operation::Receive(self.receive.clone()).into();
        let Some(session) = self.detached_from else { return attached };

        let can_detach = self.app.node.read(|store| {
            let subscription = topic::subscription(store.view(), &self.receive.from);
            store.session(session).is_some() && subscription.is_none_or(|it| it.settings.mode == Mode::Shared)
        });
        if can_detach && self.app.is_authorized(&self.caller, &attached) {
            let owner = self.app.node.read(|store| {
                let name = &store.session(session)?.name;
                (!name.is_empty()).then(|| name.clone())
            });
            return Operation::Receive(Receive { attach: Attach::None, owner, ..self.receive.clone() })
                .into();
        }
        attached
    }

    /// Proposes the receive.
    pub async fn propose(&mut self) -> Result<ReceiveAttempt, ApiError> {
        let caller = self.caller.part(self.part).with_deadline(self.app.deadline());
        self.is_behind = false;
        // Messages that are acknowledged on delivery cannot be requeued.
        let from = (!self.receive.ack).then(|| self.receive.from.clone());
        let undo = Box::new(move |outcome: &recipes::Outcome| undo_receive(from?, outcome));
        let operation = self.operation();

        let DeliveryReply { done, undo_guard, was_undone: was_given_back } =
            match self.app.deliver(caller, &operation, undo, self.without_room).await {
                Err(error) if error.code == ErrorCode::SubscriptionBusy => {
                    return Ok(ReceiveAttempt::Busy(error));
                }
                Err(error) if error.code == ErrorCode::SessionExpired && self.private.is_some() => {
                    return Err(private_session_lost(claiming_session(&self.receive.attach)));
                }
                // The subscription has just become exclusive.
                Err(error) if error.code == ErrorCode::SessionRequired && self.detached_from.is_some() => {
                    self.detached_from = None;
                    self.is_behind = true;
                    return Ok(ReceiveAttempt::Received(self.app.revision(), Received::default()));
                }
                handed => handed?,
            };

        // A rejection is not stored, so its idempotency key is still unused and only a success advances the part.
        self.part += 1;
        self.undo_guard = Some(undo_guard);
        let recipes::Outcome::Topic(Outcome::Received(mut got)) = done.outcome else {
            return Err(ApiError::unexpected_outcome(&done.outcome));
        };

        if done.replayed {
            self.replayed = true;
            self.is_behind = was_given_back || self.app.has_idempotency_key(&self.caller.part(self.part));
            Box::pin(self.update_replayed(&mut got)).await.map_err(ApiError::with_unknown_effect)?;
        }
        if self.is_behind && got.deliveries.is_empty() {
            // A later part may have deliveries that nobody has received, so a gap must not end the request here.
            self.missed = topic::merge_gaps(self.missed, got.gap.take());
        } else {
            got.gap = topic::merge_gaps(got.gap, self.missed.take());
        }

        // Receipts are acknowledged once, in the first entry that is not rejected.
        if !self.receive.acks.is_empty() {
            self.receive.acks.clear();
            self.settled.clone_from(&got.acks);
        }
        if let Some(session) = got.session {
            self.adopt_session(session, done.revision, done.replayed).await?;
        }
        Ok(ReceiveAttempt::Received(done.revision, got))
    }

    /// Updates the reply to an earlier request with what has happened to its deliveries since.
    ///
    /// A message that has been removed becomes a gap. Nobody has its receipt, so the deliveries are requeued and received
    /// again, which also lets the subscription record the loss.
    async fn update_replayed(&mut self, got: &mut Received) -> Result<(), ApiError> {
        let Receive { from, ack, .. } = &self.receive;
        let mut missing = got.missing.take().unwrap_or_default();
        self.app.node.read(|store| {
            let is_open = |receipt: Receipt| *ack || topic::is_current(store.view(), from, receipt);
            missing.retain(|receipt| is_open(*receipt) && !InjectedBug::RetryOmitsRemoved.is_on());
            got.deliveries.retain(|it| is_open(it.receipt));
            // The delivery may have been renewed since the first request.
            for delivery in &mut got.deliveries {
                delivery.until = topic::visibility_end(store.view(), from, delivery.receipt);
            }
        });

        let gaps = missing.iter().map(|receipt| Some(receipt.position.as_gap_in(&from.subject)));
        self.missed = gaps.fold(self.missed, topic::merge_gaps);
        if missing.is_empty() || *ack {
            return Ok(());
        }

        missing.extend(got.deliveries.drain(..).map(|delivery| delivery.receipt));
        let caller = self.caller.unconditional().with_deadline(self.app.deadline());
        self.app.run_recipe(caller, requeue_uncounted(from.clone(), missing)).await?;
        self.is_behind = true;
        Ok(())
    }

    /// Returns, for each delivery, the time until its visibility timeout ends.
    pub fn visibility_left(&self, received: &Received) -> Vec<Option<Span>> {
        let Receive { from, visibility, .. } = &self.receive;
        let longest = visibility.or_else(|| {
            received.deliveries.first()?.until?;
            self.app.node.read(|store| Some(topic::subscription(store.view(), from)?.settings.visibility))
        });
        let left = |until| self.app.visibility_left(until, longest);
        received.deliveries.iter().map(|delivery| delivery.until.map(left)).collect()
    }

    /// Records that the client has the last entry's deliveries, so they are not undone.
    pub fn confirm_delivery(&mut self) {
        if let Some(mut undo_guard) = self.undo_guard.take() {
            undo_guard.disarm();
        }
    }

    /// Switches to the session that the entry used, because a retry gets the private session of the earlier request.
    /// That session lives only if something is attached to it: deliveries, or the exclusive consumer's role.
    async fn adopt_session(
        &mut self,
        session: SessionId,
        revision: Revision,
        replayed: bool,
    ) -> Result<(), ApiError> {
        let Some(ReceiverSession { open, renewal }) = &mut self.private else { return Ok(()) };
        self.app.catch_up(revision).await?;
        if self.app.node.read(|store| store.session(session).is_some()) {
            self.receive.attach = Attach::Session(session);
            let own = SessionRenewer::new(session, ttl(open).as_duration(), self.caller.received);
            renewal.get_or_insert(own.resumed_if(replayed));
        } else {
            open.id = generate_session_id(self.app.epoch());
            self.receive.attach = Attach::Private(open.clone());
            *renewal = None;
        }
        Ok(())
    }

    /// Waits until there is something to deliver, or until `end`.
    async fn wait(
        mut self,
        mut answered: ReceiveAttempt,
        end: Instant,
    ) -> Result<AppReply<SubscriptionReceived>, ApiError> {
        let app = self.app.clone();
        let name = self.receive.from.clone();
        let mut line = std::pin::pin!(app.receivers.wait_for_front(local_queue_name(&name)));
        let first = loop {
            match app.wait_for_wakeup(&mut line, Some(self.next_wakeup(end))).await {
                WakeReason::Changed(first) => break first,
                WakeReason::Timeout if Instant::now() >= end => return self.finish(answered).await,
                // Boxed, here and below, so that rare steps do not make every waiter's future larger.
                WakeReason::Timeout => Box::pin(self.renew()).await?,
                WakeReason::Evicted(why) => return Err(why.into()),
            }
        };

        let mut scan = ReceiverScan::new(&app, &name);
        loop {
            let ready = scan.check(&self.receive.attach);
            match ready {
                ReceiveReadiness::Gone | ReceiveReadiness::Yes => {
                    self.waited = self.caller.received.elapsed();
                    answered = Box::pin(self.propose()).await?;
                    if answered.is_final() {
                        drop(first);
                        return Box::pin(self.finish(answered)).await;
                    }
                    if ready == ReceiveReadiness::Yes {
                        continue;
                    }
                }
                ReceiveReadiness::More => {
                    tokio::task::yield_now().await;
                    continue;
                }
                ReceiveReadiness::No => {}
            }

            if let WakeReason::Evicted(why) =
                app.wait_for_wakeup(scan.changed(), Some(self.next_wakeup(end))).await
            {
                return Err(why.into());
            }
            Box::pin(self.renew()).await?;
            if Instant::now() >= end {
                return Box::pin(self.finish(answered)).await;
            }
        }
    }

    /// The next time to wake up: `end`, or an earlier renewal of the private session.
    fn next_wakeup(&self, end: Instant) -> Instant {
        let renewal = self.private.as_ref().and_then(|private| private.renewal.as_ref());
        renewal.map_or(end, |renewal| end.min(renewal.next))
    }

    /// Renews the private session, if it exists and a renewal is due.
    async fn renew(&mut self) -> Result<(), ApiError> {
        let Some(ReceiverSession { renewal, .. }) = &mut self.private else { return Ok(()) };
        let Some(own) = renewal.as_mut().filter(|renewal| renewal.is_due()) else { return Ok(()) };
        let session = own.session;
        if self.app.node.read(|store| store.session(session).is_none()) {
            // Nothing was attached to the session, so it ended with the entry that opened it.
            *renewal = None;
            return Ok(());
        }
        match own.renew(&self.app).await {
            RenewalAttempt::Renewed | RenewalAttempt::RetryLater => Ok(()),
            RenewalAttempt::Lost(_) => Err(private_session_lost(session)),
        }
    }

    async fn finish(mut self, answered: ReceiveAttempt) -> Result<AppReply<SubscriptionReceived>, ApiError> {
        let (revision, received) = match answered {
            ReceiveAttempt::Received(revision, received) => (revision, received),
            ReceiveAttempt::Busy(error) => return Err(error),
        };

        // Also report the session of a receiver that has become the exclusive consumer but has no messages yet.
        let is_own = self.private.is_some() && matches!(self.receive.attach, Attach::Session(_));
        let holds = received.session.filter(|_| is_own || !received.deliveries.is_empty());
        let session = match (holds, self.private.as_ref().map(|private| ttl(&private.open))) {
            (None, _) => None,
            (Some(session), Some(ttl)) if !self.replayed && self.waited.is_zero() => Some((session, ttl)),
            (Some(session), _) => {
                // A session that the request names is its client's to renew, also if the deliveries are detached from it.
                let named = self.detached_from.map_or(Attach::None, Attach::Session);
                let caller = self.caller.clone().renewing(&named);
                Some((session, self.app.grant_validity(&caller, None, session).await))
            }
        };

        self.confirm_delivery();
        let visibility_left = self.visibility_left(&received);
        let outcome = SubscriptionReceived {
            received,
            visibility_left,
            acks: self.settled,
            session,
            waited: self.waited,
        };
        Ok(AppReply { revision, replayed: self.replayed, outcome })
    }
}

fn ttl(open: &OpenSession) -> Span {
    Span::from_millis_saturating(open.ttl.0)
}

/// Builds the undo that requeues the deliveries of a client that has disconnected.
fn undo_receive(from: SubscriptionName, outcome: &recipes::Outcome) -> Option<Undo> {
    let recipes::Outcome::Topic(Outcome::Received(got)) = outcome else { return None };
    let receipts: Vec<Receipt> = got.deliveries.iter().map(|delivery| delivery.receipt).collect();
    (!receipts.is_empty()).then(|| Undo::Program(Box::new(requeue_uncounted(from, receipts).into())))
}

/// The operation that requeues messages without counting their delivery.
pub(super) fn requeue_uncounted(from: SubscriptionName, receipts: Vec<Receipt>) -> Operation {
    Operation::Settle { name: from, receipts, how: Settle::Nack(Nack { uncounted: true, ..Nack::default() }) }
}

/// The name of a subscription's local queue of receivers.
pub(super) fn local_queue_name(name: &SubscriptionName) -> String {
    format!("{}\n{}", name.subject, name.name)
}
