//! Sends a barrier queue item whose producer waits for, or holds the item until, the release of its generation.

use coracle_api::Span;
use coracle_recipes::queue::barrier::DeliveryMode;
use coracle_recipes::queue::{self, Kind, MessageId, Outcome, OwnItemState, Receipt, Rejection, Send, Sent};
use coracle_store::{Revision, Selection, SessionId, View};
use tokio::time::Instant;

use super::{config, watch_stable};
use crate::error::queue::rejection_error;
use crate::request::write::AppReply;
use crate::stream::hold::{
    HoldOptions, HoldSession, HoldState, HoldStream, HoldStreamFrame, HoldTarget, session_end_reason,
};
use crate::wait::deferred::Deferred;
use crate::wait::wakeup::WakeReason;
use crate::{AdmissionSlot, ApiError, App, Caller};

/// The result of [`send_one`].
pub struct SentMessage {
    pub sent: Sent,
    /// The remaining TTL of the session that the item is attached to, if any.
    pub valid_for: Option<Span>,
}

/// The result of [`send_and_wait`].
pub struct AwaitedItem {
    pub sent: Sent,
    pub sent_at: Revision,
    /// `None` if the queue is no longer a barrier queue. An ordinary message has nothing to wait for.
    pub own: Option<OwnItemState>,
}

/// The result of [`hold_item`].
pub enum HoldItemResult {
    Held(Box<HoldStream<HeldItem>>),
    /// The item had already been sent, and is attached to no session.
    NotHeld(SentMessage),
}

/// An item whose generation has been released.
pub struct ReleasedItem {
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
    request: Send,
) -> Result<AppReply<SentMessage>, ApiError> {
    let caller = caller.renewing(&request.attach);
    let done = send_single(app, caller.clone(), request).await?;
    let valid_for = match done.outcome.session {
        Some(session) => Some(app.grant_validity(&caller, private, session).await),
        None => None,
    };
    Ok(done.map(|sent| SentMessage { sent, valid_for }))
}

async fn send_single(app: &App, caller: Caller, request: Send) -> Result<AppReply<Sent>, ApiError> {
    super::send(app, caller, request).await?.and_then(|sent| match sent.first() {
        Some(sent) => Ok(*sent),
        None => Err(ApiError::unexpected_outcome(&Outcome::Sent(sent))),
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
    request: Send,
) -> Result<Deferred<AppReply<AwaitedItem>>, ApiError> {
    let queue = request.queue.clone();
    if !has_delivery_mode(app, &queue, DeliveryMode::Own) {
        // Never reject because of stale state.
        app.read_barrier(caller.deadline).await?;
        if !has_delivery_mode(app, &queue, DeliveryMode::Own) {
            let what = "wait (only with barrier.delivery=self)";
            return Err(rejection_error(&Rejection::WrongKind(config(app, &queue).kind, what.into())));
        }
    }

    // Admit the waiter before sending, so that a rejection leaves no item behind.
    let place = app.admit_waiter()?;
    let done = send_single(app, caller, request).await?;
    let sent = done.outcome;
    let sent_at = done.revision;
    // The queue may have been reconfigured since the check.
    if sent.generation.is_none() && !sent.duplicate {
        return Ok(Deferred::Ready(done.map(|sent| AwaitedItem { sent, sent_at, own: None })));
    }

    app.catch_up(sent_at).await.map_err(ApiError::with_unknown_effect)?;
    let app = app.clone();
    let end = Instant::now() + wait.as_duration();
    Ok(Deferred::Pending(Box::pin(async move {
        let own =
            wait_for_release(&app, &queue, sent.id, end).await.map_err(ApiError::with_unknown_effect)?;
        drop(place);

        let revision = app.revision();
        if own == OwnItemState::Gone {
            return Err(rejection_error(&Rejection::MessageNotFound(sent.id))
                .at_revision(revision)
                .with_unknown_effect());
        }
        Ok(AppReply { revision, ..done.map(|sent| AwaitedItem { sent, sent_at, own: Some(own) }) })
    })))
}

/// Waits until the producer may process the item, the item is gone, or `end`. Returns the item's state.
async fn wait_for_release(
    app: &App,
    queue: &str,
    id: MessageId,
    end: Instant,
) -> Result<OwnItemState, ApiError> {
    loop {
        let watches = watch_stable(app, |view| item_selections(view, queue, id));
        let own = app.node.read(|store| queue::own_item_state(store.view(), queue, id));
        match own {
            OwnItemState::Gone | OwnItemState::Released { turn: true, .. } => return Ok(own),
            _ if Instant::now() >= end => return Ok(own),
            OwnItemState::Filling { .. } | OwnItemState::Released { .. } => {}
        }
        if let WakeReason::Evicted(why) = app.wait_for_wakeup(watches.changed(), Some(end)).await {
            return Err(why.into());
        }
    }
}

fn item_selections(view: View<'_>, queue: &str, id: MessageId) -> Vec<Selection> {
    queue::own_item_watch_keys(view, queue, id).into_iter().map(Selection::Key).collect()
}

/// Whether a barrier queue has this delivery mode, according to this node's state.
pub(super) fn has_delivery_mode(app: &App, queue: &str, to: DeliveryMode) -> bool {
    config(app, queue).barrier.is_some_and(|barrier| barrier.delivery == to)
}

/// Sends an item that exists as long as the client stays connected, until its generation is released.
///
/// # Errors
/// The queue rejects the item.
pub async fn hold_item(
    app: &App,
    caller: Caller,
    hold: HoldOptions,
    place: AdmissionSlot,
    request: Send,
) -> Result<AppReply<HoldItemResult>, ApiError> {
    let queue = request.queue.clone();
    let alone = caller.unconditional();
    let done = send_single(app, caller, request).await?;
    let sent = done.outcome;
    let revision = done.revision;

    let outcome = match sent.session {
        Some(session) => {
            let opened = HoldSession { session, replayed: done.replayed, wait: None };
            let item = HeldItem { app: app.clone(), queue, id: sent.id, session, revision };
            HoldItemResult::Held(Box::new(HoldStream::open(app, &alone, hold, opened, place, item).await?))
        }
        None => HoldItemResult::NotHeld(SentMessage { sent, valid_for: None }),
    };
    Ok(done.map(|_| outcome))
}

impl HoldTarget for HeldItem {
    type Update = ReleasedItem;

    async fn update(&mut self, holding: &mut HoldState<ReleasedItem>) -> Result<(), ApiError> {
        if !holding.is_granted() {
            holding.acquired(self.revision, None);
            self.app.catch_up(self.revision).await?;
        }

        match self.app.node.read(|store| queue::own_item_state(store.view(), &self.queue, self.id)) {
            OwnItemState::Filling { .. } => {}
            OwnItemState::Released { generation, ordinal, size, delivery, turn } => {
                let is_own = turn && has_delivery_mode(&self.app, &self.queue, DeliveryMode::Own);
                let receipt = is_own.then_some(Receipt { id: self.id, delivery });
                let released = ReleasedItem { id: self.id, generation, ordinal, size, receipt };
                holding.send(HoldStreamFrame::Resource(released));
                holding.end();
            }
            OwnItemState::Gone => {
                let reason = session_end_reason(&self.app, self.session).await;
                holding.lost(reason.unwrap_or("released"), None);
            }
        }
        Ok(())
    }

    async fn changed(&mut self) {
        let watches = watch_stable(&self.app, |view| item_selections(view, &self.queue, self.id));
        // The item may have been released between the last update and the registration of the watches.
        let own = self.app.node.read(|store| queue::own_item_state(store.view(), &self.queue, self.id));
        if matches!(own, OwnItemState::Filling { .. }) {
            watches.changed().await;
        }
    }
}

/// Whether a queue is a barrier queue. The read is linearizable.
///
/// # Errors
/// The leader cannot be reached in time.
pub async fn is_barrier(app: &App, caller: &Caller, queue: &str) -> Result<bool, ApiError> {
    app.read_barrier(caller.deadline).await?;
    Ok(config(app, queue).kind == Kind::Barrier)
}
