//! What a starting member must complete before the next member may be restarted.
//!
//! A linearizable read shows that this node reaches the leader and has its state. It does not show that the other
//! members can find this node again after their own restart, or that a joining node counts toward the quorum.

use std::sync::atomic::Ordering;

use crate::state::inner::NodeInner;

impl NodeInner {
    /// What is still missing, or `None` once the node has taken its place in the cluster.
    pub fn why_not_rejoined(&self) -> Option<String> {
        if self.rejoin.is_complete.load(Ordering::Acquire) {
            return None;
        }
        let missing = self.missing_step();
        self.rejoin.is_complete.store(missing.is_none(), Ordering::Release);
        missing
    }

    fn missing_step(&self) -> Option<String> {
        if self.leader().is_none() {
            return Some("no contact with a leader yet".to_owned());
        }

        let membership = self.shared.read().membership.clone();
        let Some(recorded) = membership.membership().get_node(&self.id) else {
            return Some("this node has not applied its own admission yet".to_owned());
        };
        if self.rejoin.awaits_promotion.load(Ordering::Acquire) {
            return Some("this node is a learner, and has asked to be promoted to a voter".to_owned());
        }

        if membership.membership().nodes().count() == 1 {
            return None;
        }

        let announced = self.notices.lock().get(&self.id).and_then(|own| own.updated_member(recorded));
        if let Some(new) = announced.filter(|new| new.peer != recorded.peer || new.client != recorded.client)
        {
            return Some(format!(
                "the cluster has not recorded this node's addresses yet peer={} client={}",
                new.peer, new.client
            ));
        }

        // The only voter serves without its learners, so it does not wait for one that is down.
        let can_be_reached = membership.membership().voter_ids().any(|id| id != self.id)
            || self.peers.ids().into_iter().any(|id| self.peers.connected_address(id).is_some());
        (can_be_reached && self.notices.listens_elsewhere() && !self.is_reached_at_announced_address()).then(
            || {
                format!(
                    "no member has reached this node at its recorded peer address yet peer={}",
                    recorded.peer
                )
            },
        )
    }
}
