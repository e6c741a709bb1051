//! The wait queue of receivers. Ready messages are assigned to the receiver that has waited longest.

use coracle_store::{ContentType, Key, SessionId};

use super::delivery::DeliveryFailure;
use super::keys::Ticket;
use super::state::{Assignment, InFlightMessage, ReceiverRecord};
use super::txn::QueueTxn;
use super::{COLLECT_TIMEOUT, decoded, encoded, legacy, receive, timers};

/// The cost that assignment may add to an entry that is over budget, so that the first receivers are served without
/// delay.
const MIN_ASSIGN_BUDGET: usize = 500;

impl QueueTxn<'_, '_> {
    /// Assigns ready messages to waiting receivers, in arrival order.
    pub fn assign(&mut self) {
        self.activate_first_waiter();

        let before = self.txn.cost();
        while self.head.waiting > 0 && self.next_ready().is_some() {
            if self.is_over_budget() && self.txn.cost() - before > MIN_ASSIGN_BUDGET {
                return self.schedule_continuation();
            }

            let Some((key, waiter)) = self.next_waiter() else { break };
            let Some(ticket) = Ticket::from_bytes(&key.as_bytes()[self.keys.waiters().as_bytes().len()..])
            else {
                break;
            };

            let messages = self.assign_messages(&waiter, ticket);
            // Only expired messages were left.
            if messages.is_empty() {
                break;
            }

            self.delete(&key);
            self.head.waiting -= 1;

            let session = waiter.session;
            let collect = if self.txn.level().short_collect_timeout() {
                COLLECT_TIMEOUT
            } else {
                legacy::COLLECT_TIMEOUT
            };
            let until = self.txn.now().after(collect);
            timers::set_collect_timeout(self.txn, &self.keys, ticket, until);
            let assignment = encoded(Assignment { waiter, messages, until });
            self.txn.put(self.keys.assignment(ticket), assignment, ContentType::Binary, Some(session));
        }
    }

    /// Evicts one batch of a node's receivers, after the node failed to collect an assignment. Each of them would
    /// otherwise delay a message by the same timeout. If the node is alive, they notice and join the queue again.
    pub fn evict_receivers_of_node(&mut self, node: u64) {
        let line = self
            .txn
            .view()
            .with_prefix(self.keys.waiters())
            .take(crate::shared::incremental::batch_size(self.txn));
        let theirs =
            line.filter(|(_, record)| decoded::<ReceiverRecord>(&record.value).terms.node == Some(node));
        for key in theirs.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.delete(&key);
            self.head.waiting -= 1;
        }
    }

    fn next_waiter(&self) -> Option<(Key, ReceiverRecord)> {
        let view = self.txn.view();
        let key = if self.config.single_active {
            view.attached_under(self.active_consumer()?, self.keys.waiters().as_bytes()).next()?
        } else {
            view.forward_from_prefix(self.keys.waiters()).next()?.0
        };

        let mut waiter: ReceiverRecord = decoded(&view.get(key)?.value);
        if self.config.single_active && self.txn.level().binds_waiting_consumers() {
            // The receiver may have waited since before the queue became `single_active`.
            waiter.terms.bound |= view.session(waiter.session).is_some_and(|session| !session.private);
        }
        Some((key.clone(), waiter))
    }

    /// Returns the active consumer of a `single_active` queue.
    pub fn active_consumer(&self) -> Option<SessionId> {
        self.txn.get(&self.keys.active())?.session()
    }

    pub fn activate(&mut self, session: SessionId) {
        if self.active_consumer() == Some(session) {
            return;
        }
        let since = encoded(self.txn.now());
        self.txn.put(self.keys.active(), since, ContentType::Binary, Some(session));
    }

    /// Makes the first waiter the active consumer if there is none.
    fn activate_first_waiter(&mut self) {
        if self.config.single_active && self.head.waiting > 0 && self.active_consumer().is_none() {
            let first = self.txn.view().forward_from_prefix(self.keys.waiters()).next();
            if let Some(session) = first.and_then(|(_, record)| record.session()) {
                self.activate(session);
            }
        }
    }

    /// Replaces an active consumer that let a message time out. Its messages are requeued, and the first waiter from
    /// another session takes over. If there is none, nothing changes. (In `RabbitMQ` #17317, such a queue stalled
    /// forever.)
    pub fn replace_active_consumer(&mut self, session: SessionId) {
        let mut flights = Vec::new();
        let mut next = None;
        let view = self.txn.view();
        for key in view.attached_under(session, self.keys.all_in_flight().as_bytes()) {
            flights.extend(view.get(key).map(|record| decoded::<InFlightMessage>(&record.value)));
        }

        for (_, record) in view.with_prefix(self.keys.waiters()) {
            if record.session() != Some(session) {
                next = record.session();
                break;
            }
        }
        let Some(next) = next else { return };

        for in_flight in flights {
            self.fail_delivery(in_flight, &DeliveryFailure { revoked: true, ..DeliveryFailure::default() });
        }
        self.revoke_assignments(session);
        self.activate(next);
    }

    /// Requeues a session's uncollected assignments, and returns its receivers to their old wait queue positions.
    pub fn revoke_assignments(&mut self, session: SessionId) {
        if !self.txn.level().revokes_assignments() {
            return;
        }

        let view = self.txn.view();
        let prefix = self.keys.assignments();
        let assignment = |key: &Key| {
            let ticket = Ticket::from_bytes(&key.as_bytes()[prefix.as_bytes().len()..])?;
            Some((key.clone(), ticket, decoded::<Assignment>(&view.get(key)?.value)))
        };
        let parcels: Vec<_> =
            view.attached_under(session, prefix.as_bytes()).filter_map(assignment).collect();

        for (key, ticket, assignment) in parcels {
            self.delete(&key);
            receive::requeue_assignment(self, ticket, &assignment);
            let waiter = encoded(&assignment.waiter);
            self.txn.put(self.keys.waiter(ticket), waiter, ContentType::Binary, Some(session));
            self.txn.record_owner_as_waiter(&self.keys.waiter(ticket));
            self.head.waiting += 1;
        }
    }
}
