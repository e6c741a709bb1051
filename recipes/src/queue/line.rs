//! The wait queue of receivers. Ready messages are assigned to the receiver that has waited longest.

use coracle_store::{ContentType, Key, Level, SessionId};

use super::delivery::Failure;
use super::desk::Desk;
use super::keys::Ticket;
use super::state::{Flight, Parcel, Waiter};
use super::{COLLECT, decoded, encoded, former, receive, time};

/// The cost that assignment may add to an entry that is over budget, so that the first receivers are served without
/// delay.
const SHARE: usize = 500;

impl Desk<'_, '_> {
    /// Assigns ready messages to waiting receivers, in arrival order.
    pub fn assign(&mut self) {
        self.find_active();
        let before = self.txn.cost();
        while self.head.waiting > 0 && self.front().is_some() {
            if self.is_enough() && self.txn.cost() - before > SHARE {
                return self.go_on();
            }
            let Some((key, waiter)) = self.next_waiter() else { break };
            let Some(ticket) = Ticket::from_bytes(&key.as_bytes()[self.keys.waiters().as_bytes().len()..])
            else {
                break;
            };
            let messages = self.pack(waiter.terms, waiter.session, ticket);
            // Only expired messages were left.
            if messages.is_empty() {
                break;
            }
            self.delete(&key);
            self.head.waiting -= 1;
            let session = waiter.session;
            let collect = if self.txn.level() < Level::THREE { former::COLLECT } else { COLLECT };
            let until = self.txn.now().after(collect);
            time::set_parcel(self.txn, &self.keys, ticket, until);
            let parcel = encoded(Parcel { waiter, messages, until });
            self.txn.put(self.keys.parcel(ticket), parcel, ContentType::Binary, Some(session));
        }
    }

    /// Evicts one batch of a node's receivers, after the node failed to collect an assignment. Each of them would
    /// otherwise delay a message by the same timeout. If the node is alive, they notice and join the queue again.
    pub fn dismiss(&mut self, node: u64) {
        let line = self.txn.view().under(self.keys.waiters()).take(crate::sweep::step(self.txn));
        let theirs = line.filter(|(_, record)| decoded::<Waiter>(&record.value).terms.node == Some(node));
        for key in theirs.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.delete(&key);
            self.head.waiting -= 1;
        }
    }

    fn next_waiter(&self) -> Option<(Key, Waiter)> {
        let view = self.txn.view();
        let key = if self.config.single_active {
            view.attached_under(self.active()?, self.keys.waiters().as_bytes()).next()?
        } else {
            view.front(self.keys.waiters()).next()?.0
        };
        Some((key.clone(), decoded(&view.get(key)?.value)))
    }

    /// Returns the active consumer of a `single_active` queue.
    pub fn active(&self) -> Option<SessionId> {
        self.txn.get(&self.keys.active())?.session
    }

    pub fn activate(&mut self, session: SessionId) {
        if self.active() == Some(session) {
            return;
        }
        let since = encoded(self.txn.now());
        self.txn.put(self.keys.active(), since, ContentType::Binary, Some(session));
    }

    /// Makes the first waiter the active consumer if there is none.
    fn find_active(&mut self) {
        if self.config.single_active && self.head.waiting > 0 && self.active().is_none() {
            let first = self.txn.view().front(self.keys.waiters()).next();
            if let Some(session) = first.and_then(|(_, record)| record.session) {
                self.activate(session);
            }
        }
    }

    /// Replaces an active consumer that let a message time out. Its messages are requeued, and the first waiter from
    /// another session takes over. If there is none, nothing changes. (In `RabbitMQ` #17317, such a queue stalled
    /// forever.)
    pub fn depose(&mut self, session: SessionId) {
        let mut flights = Vec::new();
        let mut next = None;
        let view = self.txn.view();
        for key in view.attached_under(session, self.keys.flights().as_bytes()) {
            flights.extend(view.get(key).map(|record| decoded::<Flight>(&record.value)));
        }
        for (_, record) in view.under(self.keys.waiters()) {
            if record.session != Some(session) {
                next = record.session;
                break;
            }
        }
        let Some(next) = next else { return };
        for flight in flights {
            self.fail(flight, &Failure { taken: true, ..Failure::default() });
        }
        self.recall(session);
        self.activate(next);
    }

    /// Requeues a session's uncollected assignments, and returns its receivers to their old wait queue positions.
    pub fn recall(&mut self, session: SessionId) {
        if self.is_former() {
            return;
        }
        let view = self.txn.view();
        let prefix = self.keys.parcels();
        let parcel = |key: &Key| {
            let ticket = Ticket::from_bytes(&key.as_bytes()[prefix.as_bytes().len()..])?;
            Some((key.clone(), ticket, decoded::<Parcel>(&view.get(key)?.value)))
        };
        let parcels: Vec<_> = view.attached_under(session, prefix.as_bytes()).filter_map(parcel).collect();
        for (key, ticket, parcel) in parcels {
            self.delete(&key);
            receive::give_back(self, ticket, &parcel);
            let waiter = encoded(&parcel.waiter);
            self.txn.put(self.keys.waiter(ticket), waiter, ContentType::Binary, Some(session));
            self.txn.record_owner_as_waiter(&self.keys.waiter(ticket));
            self.head.waiting += 1;
        }
    }
}
