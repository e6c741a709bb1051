//! Proposes entries that deliver something, such as messages. A delivery either reaches a connected client or is
//! undone.
//!
//! With an idempotency key, two requests can know of one such entry: the first, whose client has disconnected, and its
//! retry. The first undoes the delivery under a key derived from the entry's key, and the retry consumes that same
//! derived key before it responds. A key is applied only once, so either the retry has the messages and nothing is
//! undone, or it learns that they were returned.

use coracle_raft::node::Circumstance;
use coracle_raft::{traced, world};
use coracle_recipes as recipes;
use coracle_store::{Action, Flaw, Outcome};

use crate::withdrawal::{Undo, Withdrawal};
use crate::{App, Caller, Done, Fault};

/// Builds the undo for what an entry has delivered, if it delivered anything.
pub type GiveBack = Box<dyn FnOnce(&recipes::Outcome) -> Option<Undo> + Send>;

/// The result of [`App::deliver`].
pub struct HandedOut {
    pub done: Done<recipes::Outcome>,
    /// Disarm this when the client gets the response.
    pub withdrawal: Withdrawal,
    /// The delivery went to an earlier request with this idempotency key, which undid it.
    pub was_given_back: bool,
}

impl App {
    /// Proposes an operation that delivers something. If the reply is replayed, this node has caught up on return, so
    /// the caller can check which parts of the delivery are still current.
    ///
    /// # Errors
    /// As [`App::write`].
    pub(crate) async fn hand_out(
        &self,
        caller: Caller,
        operation: &recipes::Operation,
        give_back: GiveBack,
    ) -> Result<HandedOut, Fault> {
        let (app, operation) = (self.clone(), operation.encode());
        // A separate task outlives a client that disconnects. Its result is then dropped, which undoes the delivery.
        let task = world::spawn(traced::scope(traced::current(), async move {
            let back = caller.taking_back();
            let done = app.write(caller, operation).await?.any_recipe()?;
            // Only the first request knows whether its client got the response, so a replay undoes nothing.
            let stays = done.replayed || Flaw::GoneCallerKeepsMessage.is_on();
            let undo = if stays { None } else { give_back(&done.outcome) };
            Ok::<_, Fault>(HandedOut {
                done,
                withdrawal: Withdrawal::new(&app, back, undo),
                was_given_back: false,
            })
        }));
        let mut handed = task.await.map_err(|_| Fault::from(Circumstance::ShuttingDown).after_entry())??;
        if handed.done.replayed && !Flaw::GivenBackDespiteRetry.is_on() {
            Box::pin(self.take_over(&mut handed)).await.map_err(Fault::after_entry)?;
        }
        Ok(handed)
    }

    async fn take_over(&self, handed: &mut HandedOut) -> Result<(), Fault> {
        let back = &mut handed.withdrawal.caller;
        let reply = self.propose(back.clone(), Action::Noop).await?;
        handed.was_given_back = reply.result != Ok(Outcome::None);
        *back = back.unconditional();
        self.barrier(back.deadline).await
    }
}
