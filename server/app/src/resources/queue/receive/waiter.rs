//! Takes a queued receiver to its result: waits for an assignment and collects it, and leaves the wait queue on timeout
//! or error.

use coracle_recipes::queue::Delivered;
use coracle_store::{InjectedBug, Revision, SessionId};

use super::QueueReceived;
use super::receiver::{QueueReceiver, ReceiveStatus};
use crate::claim::{WaitLoop, leave_before_reporting};
use crate::error::rejection::session_expired;
use crate::wait::deferred::Deferred;
use crate::wait::wakeup::WaiterWatches;
use crate::{ApiError, AppReply};

/// A queued receiver whose client is waiting. Thousands exist at once, so the futures that end the wait are boxed.
pub struct ReceiveWaiter {
    receiver: QueueReceiver,
    wait_loop: WaitLoop,
    watches: WaiterWatches,
    /// The session that has the position in the wait queue.
    session: SessionId,
    replayed: bool,
}

type ReceiveResult = Result<AppReply<QueueReceived>, ApiError>;

impl ReceiveWaiter {
    pub fn new(receiver: QueueReceiver, wait_loop: WaitLoop, session: SessionId, replayed: bool) -> Self {
        Self { receiver, wait_loop, watches: WaiterWatches::default(), session, replayed }
    }

    /// Starts waiting, if this node can admit another waiter.
    ///
    /// # Errors
    /// The node has too many waiters, in which case the receiver leaves the wait queue, or it does not apply `revision`
    /// in time.
    pub async fn start(mut self, revision: Revision) -> Result<Deferred<AppReply<QueueReceived>>, ApiError> {
        self.receiver.app.catch_up(revision).await?;
        if !InjectedBug::GrantWithoutWaking.is_on() {
            self.watch_position();
        }
        match self.receiver.app.admit_waiter() {
            Ok(slot) => self.wait_loop.slot = Some(slot),
            Err(full) => return Err(self.give_up(full).await),
        }
        Ok(Deferred::Pending(Box::pin(self.run())))
    }

    fn watch_position(&mut self) {
        self.watches.set(&self.receiver.app.node, self.receiver.watch_selections());
    }

    async fn run(mut self) -> ReceiveResult {
        let error = match self.wait().await {
            Ok(reply) => return Ok(reply),
            Err(error) => leave_before_reporting(&self.receiver.app, &self.receiver.undo_guard, error)?,
        };
        Err(Box::pin(self.give_up(error)).await)
    }

    /// Waits for messages or the timeout, and builds the result.
    async fn wait(&mut self) -> ReceiveResult {
        loop {
            if self.receiver.is_waiting() {
                if !self.wait_loop.next_change(&self.receiver.app, &self.watches).await? {
                    return Box::pin(self.on_timeout()).await;
                }
            } else if let Some(reply) = Box::pin(self.collect()).await? {
                return Ok(reply);
            }
        }
    }

    /// Collects the assignment of a receiver that has left the wait queue. Returns `None` if it has to wait again.
    async fn collect(&mut self) -> Result<Option<AppReply<QueueReceived>>, ApiError> {
        let is_alive = self.receiver.app.node.read(|store| store.session(self.session).is_some());
        // A private session ends with its last position. A retry receives what the earlier request was delivered.
        if !is_alive && !self.replayed && self.wait_loop.renewal.is_none() {
            return Err(session_expired(self.session));
        }

        let AppReply { revision, replayed, outcome } = self.receiver.propose().await?;
        self.replayed |= replayed;
        match outcome {
            ReceiveStatus::Delivered(delivered) => {
                let mut valid_for = None;
                if let Some(session) = delivered.session {
                    self.wait_loop.set_session(session, replayed);
                    let ttl =
                        self.wait_loop.ttl_at_grant(&self.receiver.app, &self.receiver.caller, session).await;
                    // The delivered messages may stay in flight until the session has definitely ended.
                    valid_for = Some(ttl.map_err(ApiError::with_unknown_effect)?);
                }
                let outcome = self.receiver.finish(delivered, valid_for);
                Ok(Some(AppReply { revision, replayed: self.replayed, outcome }))
            }
            ReceiveStatus::Waiting(session) => {
                self.wait_loop.set_session(session, replayed);
                self.receiver.app.catch_up(revision).await?;
                self.session = session;
                self.watch_position();
                Ok(None)
            }
        }
    }

    /// Leaves the wait queue unless the position is kept, and returns no messages, which is not an error.
    async fn on_timeout(&mut self) -> ReceiveResult {
        self.wait_loop.slot = None;
        let revision = if self.receiver.keeps_position {
            self.receiver.keep_position();
            self.receiver.app.revision()
        } else {
            self.receiver.leave(self.session).await?
        };
        let delivered = Delivered { acked: self.receiver.acked.clone(), ..Delivered::default() };
        let outcome = QueueReceived { delivered, ..QueueReceived::default() };
        Ok(AppReply { revision, replayed: self.replayed, outcome })
    }

    /// Leaves the wait queue because of `error`, and returns it with the effect that the request has had.
    async fn give_up(&mut self, error: ApiError) -> ApiError {
        // If leaving fails, the undo guard keeps trying in the background. Acknowledgments are never undone.
        let has_left = self.receiver.leave(self.session).await.is_ok();
        if has_left && self.receiver.acked.is_empty() { error } else { error.with_unknown_effect() }
    }
}
