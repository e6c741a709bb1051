//! Requests promotion for a node that joined to become a voter, as soon as it has caught up.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use crate::errors::MemberError;
use crate::messages::PeerQuery;
use crate::state::inner::NodeInner;

const TICK: Duration = Duration::from_millis(500);
/// How long one promotion attempt may take.
const PROMOTE_TIMEOUT: Duration = Duration::from_secs(10);

pub fn request_promotion(node: Arc<NodeInner>) -> impl Future<Output = ()> {
    node.rejoin.awaits_promotion.store(true, Ordering::Release);
    async move {
        until_promoted(&node).await;
        node.rejoin.awaits_promotion.store(false, Ordering::Release);
    }
}

async fn until_promoted(node: &Arc<NodeInner>) {
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut last_logged = None;

    while !node.shared.stopping() {
        tick.tick().await;

        let membership = node.shared.read().membership.clone();
        if membership.voter_ids().any(|id| id == node.id) {
            return;
        }
        // Wait until this node has applied its own admission.
        if membership.membership().get_node(&node.id).is_none() || node.leader().is_none() {
            continue;
        }

        let deadline = Instant::now() + node.timing.with_round_trips(PROMOTE_TIMEOUT, 8);
        let promoted = node.change_members(PeerQuery::Promote(node.id), deadline).await;
        // The leader refuses until the operator acts. Meanwhile this node can serve as a learner.
        if matches!(promoted, Err(MemberError::WouldLoseQuorum | MemberError::Loopback(_))) {
            node.rejoin.awaits_promotion.store(false, Ordering::Release);
        }

        match promoted {
            Ok(_) => {
                tracing::info!("this node has caught up and is now a voter");
                return;
            }
            Err(error) if last_logged.as_ref() != Some(&std::mem::discriminant(&error)) => {
                tracing::info!(reason = ?error, "this node cannot be promoted to a voter yet");
                last_logged = Some(std::mem::discriminant(&error));
            }
            Err(_) => {}
        }
    }
}
