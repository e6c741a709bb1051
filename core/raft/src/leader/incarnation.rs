//! The cluster's incarnation: a random id that the leader commits if the state has none.
//!
//! The state has none after a bootstrap, a restore or a recovery, and when it reaches feature level 7. If two leaders
//! each propose one, the first entry wins.

use std::sync::Arc;
use std::time::Duration;

use coracle_store::{Action, Command, Incarnation, Principal};
use openraft::async_runtime::WatchReceiver;
use tokio::time::{sleep, timeout};

use crate::runtime;
use crate::state::inner::NodeInner;
use crate::types::Payload;

const TICK: Duration = Duration::from_millis(250);
/// The longest time that a new leader's first writes wait for the entry.
const ELECTION_WAIT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Covers an upgraded cluster, whose level rises in the middle of a term. Ends once the state has an incarnation.
pub async fn run(node: Arc<NodeInner>) {
    while !node.shared.stopping() && node.shared.read().store.incarnation().is_none() {
        sleep(TICK).await;
        if node.is_leader() && is_missing(&node) {
            propose(&node).await;
        }
    }
}

/// Runs before a new leader accepts requests, so that the first response and the first backup have the incarnation.
pub async fn on_elected(node: &NodeInner) {
    // `NodeInner::is_leader` is still false at this point.
    let is_leader = || node.raft.server_metrics().borrow_watched().current_leader == Some(node.id);
    let committed = async {
        // The first entry of a term may be refused for a moment.
        while is_leader() && is_missing(node) && !propose(node).await {
            sleep(RETRY_INTERVAL).await;
        }
    };
    let _ = timeout(node.timing.with_round_trips(ELECTION_WAIT, 2), committed).await;
}

fn is_missing(node: &NodeInner) -> bool {
    node.shared.read().store.incarnation().is_none()
}

/// Returns whether the entry was committed.
async fn propose(node: &NodeInner) -> bool {
    let principal = Principal("cluster".into());
    let idempotency = None;
    let guards = Vec::new();
    let action = Action::SetIncarnation(Incarnation(runtime::random()));
    let command = Command { principal, idempotency, guards, action };
    let payload = Payload { time: node.shared.clock.stamp(), command: command.encode().into() };
    node.raft.client_write(payload).await.is_ok()
}
