//! Records why a hold was broken. The reason is written in the same change as the end of the hold, so that history
//! contains it, and is deleted right afterwards.

use coracle_store::{Cause, Change, ContentType, Key, ResourceType, Txn, Value};

use super::{BROKEN, ClaimTerms, HOLD, Hold, WaitQueue, bulk_break};
use crate::shared::{names, timer};

impl<T: ClaimTerms> WaitQueue<T> {
    /// Writes the reason for breaking a hold, and sets a timer that deletes it as soon as timers next fire.
    pub fn record_break_reason(&self, txn: &mut Txn<'_>, hold: &Hold<T>, reason: &str) {
        if reason.is_empty() {
            return;
        }
        let key = self.key(BROKEN, &hold.key_suffix());
        timer::set(txn, txn.now(), T::RESOURCE_TYPE, key.name());
        txn.put(key, Value::from(reason.as_bytes()), ContentType::Text, None);
    }
}

/// Returns the reason that `change` records for breaking the hold with the key `hold`.
#[must_use]
pub fn break_reason(change: &Change, hold: &Key) -> Option<String> {
    let (_, rest) = names::split(hold.name())?;
    let (&HOLD, numbers) = rest.split_first()? else { return None };
    let object = &hold.name()[..hold.name().len() - rest.len()];
    let note = Key::new(hold.resource_type(), &[object, &[BROKEN], numbers].concat());
    let Some(event) = change.events.iter().find(|event| event.key == note) else {
        return bulk_break::reason(change, &Key::new(hold.resource_type(), object));
    };
    String::from_utf8(event.record.as_ref()?.value.to_vec()).ok()
}

/// Handles a [`BROKEN`] timer by deleting the reason, which is in the history by now.
pub(crate) fn delete_break_reason(txn: &mut Txn<'_>, resource_type: ResourceType, what: &[u8]) {
    txn.delete(&Key::new(resource_type, what), Cause::Command);
}
