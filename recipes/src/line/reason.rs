//! Records why a hold was broken. The reason is written in the same change as the end of the hold, so that history
//! contains it, and is deleted right afterwards.

use coracle_store::{Cause, Change, ContentType, Family, Key, Txn, Value};

use super::{BROKEN, HOLD, Hold, Line, Terms, broken};
use crate::{names, timer};

impl<T: Terms> Line<T> {
    /// Writes the reason for breaking a hold, and sets a timer that deletes it as soon as timers next fire.
    pub fn note_broken(&self, txn: &mut Txn<'_>, hold: &Hold<T>, reason: &str) {
        if reason.is_empty() {
            return;
        }
        let key = self.key(BROKEN, &hold.numbers());
        timer::set(txn, txn.now(), T::FAMILY, key.name());
        txn.put(key, Value::from(reason.as_bytes()), ContentType::Text, None);
    }
}

/// Returns the reason that `change` records for breaking the hold with the key `hold`.
#[must_use]
pub fn reason_of_break(change: &Change, hold: &Key) -> Option<String> {
    let (_, rest) = names::split(hold.name())?;
    let (&HOLD, numbers) = rest.split_first()? else { return None };
    let object = &hold.name()[..hold.name().len() - rest.len()];
    let note = Key::new(hold.family(), &[object, &[BROKEN], numbers].concat());
    let Some(event) = change.events.iter().find(|event| event.key == note) else {
        return broken::reason(change, &Key::new(hold.family(), object));
    };
    String::from_utf8(event.record.as_ref()?.value.to_vec()).ok()
}

/// Handles a [`BROKEN`] timer by deleting the reason, which is in the history by now.
pub(crate) fn forget_reason(txn: &mut Txn<'_>, family: Family, what: &[u8]) {
    txn.delete(&Key::new(family, what), Cause::Command);
}
