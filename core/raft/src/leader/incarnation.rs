//! The cluster's incarnation: a random id that the leader commits if the state has none.
//!
//! The state has none after a bootstrap, a restore or a recovery, and when it reaches feature level 7. If two leaders
//! each propose one, the first entry wins.

use std::sync::Arc;
use std::time::Duration;

use coracle_store::{Action, Command, Incarnation, Level, Principal};
use openraft::async_runtime::WatchReceiver;
use tokio::time::{sleep, timeout};

use crate::inner::Inner;
use crate::types::Payload;
use crate::world;

const TICK: Duration = Duration::from_millis(250);
/// The longest time that a new leader's first writes wait for the entry.
const AT_FIRST: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_millis(10);

/// Covers an upgraded cluster, whose level rises in the middle of a term. Ends once the state has an incarnation.
pub async fn run(node: Arc<Inner>) {
    while !node.shared.stopping() && node.shared.read().store.incarnation().is_none() {
        sleep(TICK).await;
        if node.leads() && is_missing(&node) {
            propose(&node).await;
        }
    }
}

/// Runs before a new leader accepts requests, so that the first response and the first backup have the incarnation.
pub async fn first(node: &Inner) {
    // `NodeInner::is_leader` is still false at this point.
    let is_leader = || node.raft.server_metrics().borrow_watched().current_leader == Some(node.id);
    let committed = async {
        // The first entry of a term may be refused for a moment.
        while is_leader() && is_missing(node) && !propose(node).await {
            sleep(RETRY).await;
        }
    };
    let _ = timeout(node.timing.with_round_trips(AT_FIRST, 2), committed).await;
}

fn is_missing(node: &Inner) -> bool {
    let store = &node.shared.read().store;
    store.level() >= Level::SEVEN && store.incarnation().is_none()
}

/// Returns whether the entry was committed.
async fn propose(node: &Inner) -> bool {
    let (principal, idempotency, guards) = (Principal("cluster".into()), None, Vec::new());
    let action = Action::SetIncarnation(Incarnation(world::random()));
    let command = Command { principal, idempotency, guards, action };
    let payload = Payload { time: node.shared.clock.stamp(), command: command.encode().into() };
    node.raft.client_write(payload).await.is_ok()
}
