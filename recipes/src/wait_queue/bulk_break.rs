//! Breaks more holds than one entry can delete. A marker invalidates all holds up to a fencing token, and later entries
//! delete their keys.
//!
//! The marker is the bare key `h`, which sorts before all holds. Reading the first hold therefore finds it, and no
//! extra lookup is needed when there is no marker.

use coracle_store::{Cause, Change, ContentType, Key, Rejection as StoreRejection, Revision, Txn, View};
use minicbor::{Decode, Encode};

use super::{ClaimKeyKind, ClaimTerms, HOLD, Hold, WaitQueue, decoded};
use crate::encode_value;
use crate::shared::incremental;

/// Marks all holds up to a fencing token as broken, although their keys still exist.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct BreakMarker {
    #[n(0)]
    pub upto: Revision,
    #[n(1)]
    pub reason: Box<str>,
}

impl<T: ClaimTerms> WaitQueue<T> {
    pub(super) fn break_marker(&self, view: View<'_>) -> Option<BreakMarker> {
        view.get(&self.part(HOLD)).map(|record| decoded(&record.value))
    }

    /// Returns whether a stored hold is still valid, meaning that no break marker covers its token.
    pub fn is_hold_valid(&self, view: View<'_>, token: Revision) -> bool {
        self.break_marker(view).is_none_or(|broken| token > broken.upto)
    }

    /// Returns whether a key is a broken hold that awaits cleanup.
    pub fn is_logically_deleted(view: View<'_>, key: &Key) -> bool {
        matches!(Self::parse_key(key), Some((line, _, ClaimKeyKind::Hold(token))) if !line.is_hold_valid(view, token))
    }

    /// Breaks all holds. Readers see the effect immediately. The caller must write the counts.
    ///
    /// # Errors
    /// Returns [`StoreRejection::DuplicateKey`] in the same case as [`Self::end_hold`].
    pub fn break_all(&self, txn: &mut Txn<'_>, reason: &str) -> Result<(), StoreRejection> {
        let Some((key, last)) = self.holds(txn.view()).next_back() else { return Ok(()) };
        if txn.is_new_token(last.token) {
            return Err(StoreRejection::DuplicateKey(key.clone()));
        }
        self.write_break_marker(txn, &BreakMarker { upto: last.token, reason: reason.into() });
        Ok(())
    }

    fn write_break_marker(&self, txn: &mut Txn<'_>, broken: &BreakMarker) {
        txn.put(self.part(HOLD), encode_value(broken), ContentType::Binary, None);
        incremental::schedule_continuation(txn, T::RESOURCE_TYPE, &self.timer_payload(&[HOLD]));
    }

    /// Deletes one batch of broken holds, and calls `ended` for each so that the recipe can clean up.
    pub fn delete_broken_batch(&self, txn: &mut Txn<'_>, ended: impl Fn(&mut Txn<'_>, &Hold<T>)) {
        let Some(broken) = self.break_marker(txn.view()) else { return };
        let first = self.key(HOLD, &[0]);
        let end = self.key_after_token(broken.upto);
        let over = txn.view().span(&first, Some(&end)).take(incremental::batch_size(txn));
        let over: Vec<(Key, Hold<T>)> =
            over.map(|(key, record)| (key.clone(), decoded(&record.value))).collect();
        if over.is_empty() {
            txn.delete(&self.part(HOLD), Cause::Command);
            return;
        }
        for (key, hold) in &over {
            txn.delete(key, Cause::Broken);
            ended(txn, hold);
        }
        // Rewrite the marker with every batch, so that history has the reason in the same change as each deletion.
        self.write_break_marker(txn, &broken);
    }

    /// Returns the key at which holds with tokens greater than `token` start.
    pub(super) fn key_after_token(&self, token: Revision) -> Key {
        self.key(HOLD, &token.next().0.to_be_bytes())
    }
}

/// Returns the reason that `change` records for a bulk break of the object with this key prefix.
pub(super) fn reason(change: &Change, object: &Key) -> Option<String> {
    let mark = object.extended(&[&[HOLD]]);
    let event = change.events.iter().find(|event| event.key == mark)?;
    let broken: BreakMarker = decoded(&event.record.as_ref().or(event.previous.as_ref())?.value);
    (!broken.reason.is_empty()).then(|| broken.reason.into())
}
