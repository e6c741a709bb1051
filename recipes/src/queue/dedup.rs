//! Deduplicates sends. A `dedup_id` is remembered for the queue's window, even after its message is settled.

use coracle_store::{Cause, Timestamp, Txn};
use minicbor::{Decode, Encode};

use super::desk::Desk;
use super::keys::MessageId;
use super::{decoded, encoded, time};
use crate::names;

/// A reserved dedup ID that no send can use. Its record invalidates all dedup IDs from earlier revisions.
const ALL: &str = "";

/// The record of a send within its deduplication window.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
struct Duplicate {
    #[n(0)]
    id: MessageId,
    #[n(1)]
    until: Timestamp,
}

impl Desk<'_, '_> {
    /// Returns the message that was sent with this dedup ID within the window, if any.
    pub fn duplicate_of(&self, dedup_id: &str) -> Option<MessageId> {
        let known = self.remembered(dedup_id)?;
        let is_forgotten =
            || self.remembered(ALL).is_some_and(|deleted| known.id.revision < deleted.id.revision);
        (known.until > self.txn.now() && !is_forgotten()).then_some(known.id)
    }

    pub fn remember(&mut self, dedup_id: &str, id: MessageId) {
        let until = self.txn.now().after(self.config.dedup_window);
        time::set_window(self.txn, &self.keys, dedup_id, until);
        self.put(self.keys.dedup(dedup_id), encoded(Duplicate { id, until }));
    }

    /// Invalidates all dedup IDs when the queue is deleted, so that later sends to the same name are not duplicates.
    pub fn forget_sends(&mut self) {
        if self.txn.view().front(self.keys.dedups()).next().is_some() {
            self.remember(ALL, MessageId { revision: self.txn.revision(), number: 0 });
        }
    }

    fn remembered(&self, dedup_id: &str) -> Option<Duplicate> {
        self.txn.get(&self.keys.dedup(dedup_id)).map(|record| decoded(&record.value))
    }
}

/// Deletes a dedup record if its window has ended.
pub(super) fn end_window(txn: &mut Txn<'_>, queue: &str, dedup_id: &[u8]) {
    let Some((dedup_id, _)) = names::split(dedup_id) else { return };
    let mut desk = Desk::open(txn, queue);
    let Some(known) = desk.remembered(&dedup_id).filter(|known| known.until <= desk.txn.now()) else {
        return;
    };
    if dedup_id == ALL && desk.txn.view().front(desk.keys.dedups()).nth(1).is_some() {
        // Keep the marker, because the remaining records may be older and have a longer window.
        return desk.remember(ALL, known.id);
    }
    desk.txn.delete(&desk.keys.dedup(&dedup_id), Cause::Command);
}
