//! Keeps an item that names its generation out of all others, so that a producer can resend it at any time.
//!
//! After the release, a resend is a duplicate while its item exists, and for the queue's deduplication window after
//! that. Any other item that is late or early is rejected.

use coracle_store::Rejection as StoreRejection;

use super::{Generation, progress};
use crate::queue::keys::MessageId;
use crate::queue::state::MessageBody;
use crate::queue::txn::QueueTxn;
use crate::queue::{Message, Rejection, Sent, decoded};

impl QueueTxn<'_, '_> {
    /// Checks an item that may enter only the generation `number`. Returns `None` if that generation is filling, and the
    /// earlier send if the item was released with it. `filling_before` is the generation that filled before the request.
    pub fn check_generation(
        &mut self,
        number: u64,
        filling_before: u64,
        message: &Message,
    ) -> Result<Option<Sent>, StoreRejection> {
        let slot = self.head.filling;
        let filling = self.generation(slot);
        if filling.number != number {
            let id = self.released_item(number, message);
            let id =
                id.ok_or(Rejection::GenerationMismatch { requested: number, filling: filling_before })?;
            return Ok(Some(Sent { id, duplicate: true, generation: Some(number), session: None }));
        }
        if filling.remembers_items.is_none() {
            self.save_generation(slot, &Generation { remembers_items: Some(true), ..filling });
        }
        Ok(None)
    }

    /// Keeps an item of the filling generation out of all others, because a resend has named the generation.
    pub fn bind_item(&mut self, id: MessageId) {
        let Some(record) = self.record(id) else { return };
        let mut body: MessageBody<'_> = decoded(&record.value);
        if body.item.as_mut().and_then(|arrival| arrival.is_portable.take()).is_some() {
            self.rewrite_body(id, &body, &record);
        }
    }

    /// Returns the number of the generation that is filling.
    pub fn filling_number(&self) -> u64 {
        self.generation(self.head.filling).number
    }

    /// Forgets the ID of an item that has ended, or remembers it for resends if it was released.
    pub fn end_item_id(&mut self, slot: u64, item: &str) {
        let Some(named) = self.txn.take(&self.keys.named_item(slot, item), coracle_store::Cause::Command)
        else {
            return;
        };
        let generation = self.stored_generation(slot);
        if let Some(generation) =
            generation.filter(|it| it.remembers_items.is_some() && it.released.is_some())
        {
            self.start_window(&dedup_id(generation.number, item), decoded(&named.value));
        }
    }

    fn released_item(&self, number: u64, message: &Message) -> Option<MessageId> {
        let item = message.item.as_deref()?;
        let slot = progress::original_slot(self.txn.view(), &self.keys, number);
        let slot = slot.filter(|slot| self.stored_generation(*slot).is_some_and(|it| it.released.is_some()));
        let unsettled = slot.and_then(|slot| self.txn.get(&self.keys.named_item(slot, item)));
        unsettled
            .map(|record| decoded(&record.value))
            .or_else(|| self.sent_within_window(&dedup_id(number, item)))
    }
}

/// Returns the dedup ID under which a settled item is remembered. The API accepts no ID with a NUL for a barrier queue.
fn dedup_id(generation: u64, item: &str) -> String {
    format!("{generation}\0{item}")
}
