//! Proposes entries that deliver something, such as messages. A delivery either reaches a connected client or is
//! undone.
//!
//! With an idempotency key, two requests can know of one such entry: the first, whose client has disconnected, and its
//! retry. The first undoes the delivery under a key derived from the entry's key, and the retry consumes that same
//! derived key before it responds. A key is applied only once, so either the retry has the messages and nothing is
//! undone, or it learns that they were returned.

use coracle_raft::node::Unavailable;
use coracle_raft::runtime;
use coracle_raft::telemetry::request_trace;
use coracle_recipes::{self as recipes, queue, topic};
use coracle_store::{Action, InjectedBug, Outcome, View};

use crate::request::body_budget::take_room;
use crate::request::undo::{Undo, UndoGuard};
use crate::{ApiError, App, AppReply, Caller};

/// Builds the undo for what an entry has delivered, if it delivered anything.
pub type DeliveryUndo = Box<dyn FnOnce(&recipes::Outcome) -> Option<Undo> + Send>;

/// What a delivery does while there is no room for its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WithoutRoom {
    Wait,
    /// A hold stream must keep renewing its session, so it tries again later instead.
    Fail,
}

/// The result of [`App::deliver`].
pub struct DeliveryReply {
    pub done: AppReply<recipes::Outcome>,
    /// Disarm this when the client gets the response.
    pub undo_guard: UndoGuard,
    /// The delivery went to an earlier request with this idempotency key, which undid it.
    pub was_undone: bool,
}

impl App {
    /// Proposes an operation that delivers something. If the reply is replayed, this node has caught up on return, so
    /// the caller can check which parts of the delivery are still current.
    ///
    /// # Errors
    /// As [`App::write`], or there is no room for the response.
    pub(crate) async fn deliver(
        &self,
        mut caller: Caller,
        operation: &recipes::Operation,
        build_undo: DeliveryUndo,
        without_room: WithoutRoom,
    ) -> Result<DeliveryReply, ApiError> {
        // The reply has copies of the messages, and cannot be rejected once they are delivered.
        let bytes = self.node.read(|store| expected_bytes(store.view(), operation));
        if !self.try_room(bytes) {
            if without_room == WithoutRoom::Fail {
                return Err(self.no_room(bytes));
            }
            Box::pin(self.await_room(bytes)).await?;
            caller = caller.with_deadline(self.deadline());
        }

        let delivery = self.propose_delivery(caller, operation, build_undo).await;
        if !delivery.as_ref().is_ok_and(|delivery| has_messages(&delivery.done.outcome)) {
            drop(take_room());
        }
        delivery
    }

    async fn propose_delivery(
        &self,
        caller: Caller,
        operation: &recipes::Operation,
        build_undo: DeliveryUndo,
    ) -> Result<DeliveryReply, ApiError> {
        let app = self.clone();
        let operation = operation.encode();
        // A separate task outlives a client that disconnects. Its result is then dropped, which undoes the delivery.
        let task = runtime::spawn(request_trace::scope(request_trace::current(), async move {
            let undo_caller = caller.for_undo();
            let done = app.write(caller, operation).await?.any_recipe()?;
            // Only the first request knows whether its client got the response, so a replay undoes nothing.
            let is_kept = done.replayed || InjectedBug::GoneCallerKeepsMessage.is_on();
            let undo = if is_kept { None } else { build_undo(&done.outcome) };
            Ok::<_, ApiError>(DeliveryReply {
                done,
                undo_guard: UndoGuard::new(&app, undo_caller, undo),
                was_undone: false,
            })
        }));

        let mut delivery =
            task.await.map_err(|_| ApiError::from(Unavailable::ShuttingDown).with_unknown_effect())??;
        if delivery.done.replayed && !InjectedBug::GivenBackDespiteRetry.is_on() {
            Box::pin(self.take_over_delivery(&mut delivery)).await.map_err(ApiError::with_unknown_effect)?;
        }
        Ok(delivery)
    }

    async fn take_over_delivery(&self, delivery: &mut DeliveryReply) -> Result<(), ApiError> {
        let undo_caller = &mut delivery.undo_guard.caller;
        let reply = self.propose(undo_caller.clone(), Action::Noop).await?;
        delivery.was_undone = reply.result != Ok(Outcome::None);
        *undo_caller = undo_caller.unconditional();
        self.read_barrier(undo_caller.deadline).await
    }
}

/// Estimates the size of the messages that an operation would deliver now.
fn expected_bytes(view: View<'_>, operation: &recipes::Operation) -> usize {
    match operation {
        recipes::Operation::Queue(queue::Operation::Receive(it)) => {
            queue::expected_bytes(view, &it.queue, Some(it.terms.max))
        }
        recipes::Operation::Queue(queue::Operation::Collect(name, _)) => {
            queue::expected_bytes(view, name, None)
        }
        recipes::Operation::Topic(topic::Operation::Receive(it)) => topic::expected_bytes(view, it),
        _ => 0,
    }
}

fn has_messages(outcome: &recipes::Outcome) -> bool {
    match outcome {
        recipes::Outcome::Queue(queue::Outcome::Delivered(it)) => !it.messages.is_empty(),
        recipes::Outcome::Topic(topic::Outcome::Received(it)) => !it.deliveries.is_empty(),
        _ => false,
    }
}
