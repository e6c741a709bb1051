//! Admits the waiting parties of a double barrier. All of them count as inside at once, but their records are updated
//! in batches, and each party is notified by the entry that updates its record.

use coracle_store::{Cause, Key, Txn};

use super::lifecycle::{BarrierHandle, WAIT_QUEUE};
use super::state::{PendingAdmission, State};
use super::{Config, Kind, RESOURCE_TYPE};
use crate::shared::incremental;

/// The tag of the timer that admits the next batch.
pub(super) const ENTER: u8 = b'e';

impl BarrierHandle {
    /// Admits the waiting parties if no generation is running and enough have arrived. `comer` is the party that has
    /// just arrived. It is admitted in this entry, without waiting for its batch.
    pub fn admit_waiters(&self, txn: &mut Txn<'_>, config: Config, state: &mut State, comer: Option<&str>) {
        if config.kind != Kind::Double || state.is_running() || state.waiting < config.parties {
            return;
        }
        let most = if config.exact { config.parties } else { state.waiting };
        let line = self.queue_entries(txn.view(), state.waiters_start());
        let places = line.take(usize::try_from(most).unwrap_or(usize::MAX));
        let Some(last) = places.last().and_then(|(place, _)| self.arrival_of(place)) else { return };
        state.entering = Some(PendingAdmission { last, next: 0 });
        state.inside = most;
        state.waiting -= most;
        state.entered = txn.level().counts_entered_parties().then_some(most);
        if let Some(id) = comer.filter(|_| most > incremental::batch_size(txn) as u64) {
            self.admit_party(txn, id, most - 1);
        }
        self.admit_batch(txn, state);
    }

    /// Updates the records of the next batch of admitted parties.
    pub fn admit_batch(&self, txn: &mut Txn<'_>, state: &mut State) {
        let Some(PendingAdmission { last, mut next }) = state.entering else { return };
        let most = incremental::batch_size(txn);
        let line = self.queue_entries(txn.view(), state.queue_start());
        let line = line.take_while(|(place, _)| self.arrival_of(place) <= Some(last));
        let ids: Vec<String> =
            line.take(most).map(|(_, index)| String::from_utf8_lossy(&index.value).into_owned()).collect();

        for id in &ids {
            self.admit_party(txn, id, next);
            next += 1;
        }

        state.entering = (ids.len() == most).then_some(PendingAdmission { last, next });
        if state.entering.is_some() {
            incremental::schedule_continuation(
                txn,
                RESOURCE_TYPE,
                &[self.object_prefix().name(), &[ENTER]].concat(),
            );
        }
    }

    /// Moves one party from the wait queue to the inside, with this arrival index.
    fn admit_party(&self, txn: &mut Txn<'_>, id: &str, index: u64) {
        let Some((_, mut party, session)) = self.find(txn.view(), id) else { return };
        txn.delete(&self.queue_key(party.arrival), Cause::Command);
        party.inside = Some(index);
        self.write_party(txn, id, session, &party);
    }

    fn arrival_of(&self, place: &Key) -> Option<(u64, u64)> {
        let (revision, rest) =
            place.as_bytes()[self.part(WAIT_QUEUE).as_bytes().len()..].split_first_chunk()?;
        Some((u64::from_be_bytes(*revision), u64::from_be_bytes(*rest.first_chunk()?)))
    }
}
