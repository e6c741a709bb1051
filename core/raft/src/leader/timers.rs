//! Fires recipe timers: when the earliest timer is due, the leader appends an entry that advances log time.

use std::sync::Arc;
use std::time::Duration;

use coracle_store::{Action, Command, Principal};
use tokio::time::Instant;

use crate::state::inner::NodeInner;

/// How often timers are checked. A timer fires at most this much late, plus the time to commit the entry.
const TICK: Duration = Duration::from_millis(50);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

pub async fn run(node: Arc<NodeInner>) {
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    loop {
        tick.tick().await;
        if node.shared.stopping() {
            return;
        }

        // One entry fires a limited number of timers, so propose the next one at once while more are due.
        while node.is_leader() && is_due(&node) {
            let command = Command {
                principal: Principal("cluster".into()),
                idempotency: None,
                guards: Vec::new(),
                action: Action::Advance,
            };

            let before = node.shared.read().store.revision();
            match node.propose(command.encode().into(), None, Instant::now() + PROPOSE_TIMEOUT).await {
                Ok((reply, _)) if reply.revision > before => {}
                // The timers have already fired, or the proposal failed. Wait for the next tick instead of spinning.
                Ok(_) | Err(_) => break,
            }
        }
    }
}

fn is_due(node: &NodeInner) -> bool {
    let due = node.shared.read().store.due();
    due.is_some_and(|at| at <= node.shared.clock.stamp())
}
