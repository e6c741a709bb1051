//! Deletes a barrier queue that has been unused for its `ttl`. Requires feature level 12.
//!
//! The TTL starts again with every write, and runs only while the deletion would lose nothing and hide no loss.

use super::barrier::DeliveryMode;
use super::txn::QueueTxn;
use super::{delete, size, timers};
use crate::EventCause;
use crate::event_detail::explain;
use crate::losses::{self, Object};

impl QueueTxn<'_, '_> {
    pub fn restart_ttl(&mut self) {
        let ttl = self.config.ttl.filter(|_| self.is_unused());
        self.head.expires = ttl.map(|ttl| self.txn.now().after(ttl));
        if self.head.expires == self.before.expires {
            return;
        }

        if let Some(at) = self.before.expires {
            timers::clear_queue_expiry(self.txn, &self.keys, at);
        }
        if let Some(at) = self.head.expires {
            timers::set_queue_expiry(self.txn, &self.keys, at);
        }
    }

    /// Handles the timer of the TTL. Dead letters need their queue for a redrive, so they start it again.
    pub fn expire_queue(self) {
        if self.head.expires.is_none_or(|at| at > self.txn.now()) {
            return;
        }

        if size::dead_letter_bytes(self.txn.view(), &self.keys, &self.config) > 0 {
            return self.finish();
        }

        let deleted = delete::delete(self.txn, &self.keys.name());
        debug_assert!(deleted.is_ok(), "a configured queue can be deleted");
        explain(self.txn, &self.keys.config(), EventCause::Expired, "");
    }

    fn is_unused(&self) -> bool {
        // Nothing acknowledges the items of a broadcast.
        let is_broadcast =
            self.config.barrier.as_ref().is_some_and(|it| it.delivery == DeliveryMode::Broadcast);
        let filling = self.generation(self.head.filling);
        let pending = if is_broadcast { filling.live } else { self.head.length() };

        pending == 0
            && filling.signals.is_empty()
            && self.head.waiting == 0
            && !self.config.paused
            && losses::read(self.txn.view(), &Object::Queue(self.keys.name().into())).is_none()
    }
}
