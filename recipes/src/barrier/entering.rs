//! Admits the waiting parties of a double barrier. All of them count as inside at once, but their records are updated
//! in batches, and each party is notified by the entry that updates its record.

use coracle_store::{Cause, Key, Level, Txn};

use super::room::{LINE, Room};
use super::state::{Entering, State};
use super::{Config, FAMILY, Kind};
use crate::sweep;

/// The tag of the timer that admits the next batch.
pub(super) const ENTER: u8 = b'e';

impl Room {
    /// Admits the waiting parties if no generation is running and enough have arrived. `comer` is the party that has
    /// just arrived. It is admitted in this entry, without waiting for its batch.
    pub fn let_in(&self, txn: &mut Txn<'_>, config: Config, state: &mut State, comer: Option<&str>) {
        if config.kind != Kind::Double || state.running() || state.waiting < config.parties {
            return;
        }
        let most = if config.exact { config.parties } else { state.waiting };
        let line = self.places(txn.view(), state.front());
        let places = line.take(usize::try_from(most).unwrap_or(usize::MAX));
        let Some(last) = places.last().and_then(|(place, _)| self.arrival_of(place)) else { return };
        state.entering = Some(Entering { last, next: 0 });
        (state.inside, state.waiting) = (most, state.waiting - most);
        state.came = (txn.level() >= Level::TWO).then_some(most);
        if let Some(id) = comer.filter(|_| most > sweep::step(txn) as u64) {
            self.enter_at(txn, id, most - 1);
        }
        self.enter_some(txn, state);
    }

    /// Updates the records of the next batch of admitted parties.
    pub fn enter_some(&self, txn: &mut Txn<'_>, state: &mut State) {
        let Some(Entering { last, mut next }) = state.entering else { return };
        let most = sweep::step(txn);
        let line = self.places(txn.view(), state.begin());
        let line = line.take_while(|(place, _)| self.arrival_of(place) <= Some(last));
        let ids: Vec<String> =
            line.take(most).map(|(_, index)| String::from_utf8_lossy(&index.value).into_owned()).collect();
        for id in &ids {
            self.enter_at(txn, id, next);
            next += 1;
        }
        state.entering = (ids.len() == most).then_some(Entering { last, next });
        if state.entering.is_some() {
            sweep::go_on(txn, FAMILY, &[self.object().name(), &[ENTER]].concat());
        }
    }

    /// Moves one party from the wait queue to the inside, with this arrival index.
    fn enter_at(&self, txn: &mut Txn<'_>, id: &str, index: u64) {
        let Some((_, mut entrant, session)) = self.find(txn.view(), id) else { return };
        txn.delete(&self.place_key(entrant.arrival), Cause::Command);
        entrant.inside = Some(index);
        self.write(txn, id, session, &entrant);
    }

    fn arrival_of(&self, place: &Key) -> Option<(u64, u64)> {
        let (revision, rest) = place.as_bytes()[self.part(LINE).as_bytes().len()..].split_first_chunk()?;
        Some((u64::from_be_bytes(*revision), u64::from_be_bytes(*rest.first_chunk()?)))
    }
}
