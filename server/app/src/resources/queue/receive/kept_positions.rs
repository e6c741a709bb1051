//! Ends a kept position whose receiver does not come back for its messages.
//!
//! If an assignment is not collected in time, the queue concludes that the receiver's node is down, and evicts all
//! receivers of that node. Between two receives, a kept position has no request that would collect. So its node watches
//! it, and gives up that one position before the queue's timeout.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_raft::runtime;
use coracle_recipes as recipes;
use coracle_recipes::queue::{self, COLLECT_TIMEOUT, Operation, ReceiverState, Ticket};
use coracle_store::{InjectedBug, Selection};

use crate::request::undo::Undo;
use crate::wait::wakeup::WakeReason;
use crate::{App, Caller, UndoGuard};

/// How long an assignment waits for the next receive. The rest of the queue's timeout is for the entry that ends it.
const PATIENCE: Duration = Duration::from_millis(COLLECT_TIMEOUT.0 * 3 / 4);

/// The kept positions that this node watches. A ticket is unique across all queues.
#[derive(Default)]
pub struct KeptPositions(Mutex<BTreeSet<Ticket>>);

impl KeptPositions {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<Ticket>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Watches a position until it leaves the wait queue, unless this node already does.
pub(super) fn watch(app: &App, caller: Caller, queue: Box<str>, ticket: Ticket) {
    if InjectedBug::KeptPositionUnwatched.is_on() || !app.kept_positions.lock().insert(ticket) {
        return;
    }

    let app = app.clone();
    runtime::spawn(async move {
        let is_abandoned = is_abandoned(&app, &queue, ticket).await;
        app.kept_positions.lock().remove(&ticket);
        if is_abandoned {
            let leave = recipes::Operation::from(Operation::Leave(queue, ticket));
            drop(UndoGuard::new(&app, caller, Some(Undo::Program(leave.into()))));
        }
    });
}

/// Waits until messages are assigned to the position, and returns whether nobody then collects them.
async fn is_abandoned(app: &App, queue: &str, ticket: Ticket) -> bool {
    let state = || app.node.read(|store| queue::receiver_state(store.view(), queue, ticket));
    let mut watch = app.node.watch(Selection::Key(queue::waiter_key(queue, ticket)));
    while state() == ReceiverState::Waiting {
        if let WakeReason::Evicted(_) = app.wait_for_wakeup(watch.changed(), None).await {
            return false;
        }
    }

    if state() == ReceiverState::Assigned {
        tokio::time::sleep(PATIENCE).await;
    }
    state() == ReceiverState::Assigned
}
