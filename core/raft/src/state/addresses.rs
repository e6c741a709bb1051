//! The addresses that members have announced, and this node's progress in rejoining its cluster after a start.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

use crate::messages::notice::AddressNotice;
use crate::types::NodeId;

/// The latest address notice of each member, including this node's own.
#[derive(Debug, Default)]
pub struct AddressNotices {
    notices: Mutex<BTreeMap<NodeId, AddressNotice>>,
    /// This node's listen address, if it differs from the recorded one. Announced only if the recorded one fails.
    elsewhere: Mutex<Option<String>>,
    /// The address at which each other member has reached this node.
    found: Mutex<BTreeMap<NodeId, String>>,
    /// Signals a newer notice, so that it is sent or recorded without waiting for the next periodic exchange.
    pub changed: Notify,
}

impl AddressNotices {
    pub fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, AddressNotice>> {
        self.notices.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn found(&self) -> MutexGuard<'_, BTreeMap<NodeId, String>> {
        self.found.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn record_reached_at(&self, by: NodeId, at: String) {
        self.found().insert(by, at);
    }

    #[must_use]
    pub fn is_reached_by_any(&self) -> bool {
        !self.found().is_empty()
    }

    /// Whether this node listens on another address than the recorded one, which may or may not still lead to it.
    #[must_use]
    pub fn listens_elsewhere(&self) -> bool {
        self.elsewhere().is_some()
    }

    pub fn elsewhere(&self) -> MutexGuard<'_, Option<String>> {
        self.elsewhere.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn insert(&self, notice: AddressNotice) {
        let mut notices = self.lock();
        if notices.get(&notice.id).is_none_or(|known| known.since < notice.since) {
            notices.insert(notice.id, notice);
            self.changed.notify_one();
        }
    }
}

#[derive(Debug, Default)]
pub struct RejoinState {
    /// The node joined as a voter, and the leader has neither promoted it nor refused to.
    pub awaits_promotion: AtomicBool,
    /// Later changes of address do not take a serving node out of its load balancer.
    pub is_complete: AtomicBool,
}
