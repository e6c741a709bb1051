//! The keys and state transitions of one barrier: parties arrive, wait, enter and leave, and generations start and end.

use std::sync::Arc;

use coracle_store::limits::KEY_OVERHEAD;
use coracle_store::{
    Cause, ContentType, Flaw, Key, Level, Millis, Record, Refusal as StoreRefusal, SessionId, Timestamp, Txn,
    Value, View,
};
use minicbor::{Decode, Encode};

use super::state::{Entrant, Stage, State};
use super::{Config, FAMILY, Kind, Outcome, Party, Passed, Place, Turn, Why};
use crate::line::ahead;
use crate::{declared, lasting, names, sweep, timer};

pub(super) const CONFIG: u8 = b'c';
pub(super) const STATE: u8 = b's';
pub(super) const MEMBER: u8 = b'm';
pub(super) const OUT: u8 = b'o';
pub(super) const LINE: u8 = b'w';

/// A handle to one barrier, identified by its key prefix (resource type byte and name).
pub(super) struct Room {
    prefix: Vec<u8>,
}

impl Room {
    pub fn new(name: &str) -> Self {
        Self { prefix: [&[FAMILY.0][..], &names::closed(name)].concat() }
    }

    /// Returns the prefix of all of the barrier's keys, including the resource type byte.
    pub fn prefix(&self) -> &[u8] {
        &self.prefix
    }

    pub fn prefix_of(&self, part: u8) -> Vec<u8> {
        [&self.prefix[..], &[part]].concat()
    }

    pub fn state_key(&self) -> Key {
        self.key(STATE, &[])
    }

    pub fn member(&self, id: &str) -> Key {
        self.key(MEMBER, &names::closed(id))
    }

    pub fn out(&self, id: &str) -> Key {
        self.key(OUT, &names::closed(id))
    }

    pub fn config(&self, view: View<'_>) -> Option<Config> {
        view.get(&self.key(CONFIG, &[])).map(|record| decoded(record))
    }

    pub fn state(&self, view: View<'_>) -> State {
        view.get(&self.state_key()).map(|record| decoded(record)).unwrap_or_default()
    }

    /// Returns a party's stage, record and session.
    pub fn find(&self, view: View<'_>, id: &str) -> Option<(Stage, Entrant, Option<SessionId>)> {
        if let Some(record) = view.get(&self.member(id)).filter(|record| self.state(view).has(record)) {
            let entrant: Entrant = decoded(record);
            let stage = if entrant.inside.is_some() { Stage::Inside } else { Stage::Waiting };
            return Some((stage, entrant, record.session));
        }
        let record = view.get(&self.out(id)).filter(|record| self.state(view).has_out(record))?;
        Some((Stage::Out, decoded(record), record.session))
    }

    /// Returns all parties that wait or are inside, sorted by ID.
    pub fn members<'a>(&self, view: View<'a>) -> impl Iterator<Item = Party> + use<'a> {
        let (prefix, state) = (self.prefix_of(MEMBER), self.state(view));
        let skip = prefix.len();
        view.scan(FAMILY, &prefix[1..]).filter_map(move |(key, record)| {
            let (id, _) = names::split(&key.as_bytes()[skip..]).filter(|_| state.has(record))?;
            let entrant: Entrant = decoded(record);
            // A party that is being admitted gets its index in a later entry.
            let inside = entrant.inside.or_else(|| state.is_entering(&entrant).then_some(0));
            Some(Party { id, session: record.session, since: entrant.since, inside })
        })
    }

    /// Returns the waiting parties in arrival order.
    pub fn line<'a>(&'a self, view: View<'a>) -> impl Iterator<Item = Party> + 'a {
        self.places(view, self.state(view).front()).filter_map(move |(_, index)| {
            let id = String::from_utf8_lossy(&index.value).into_owned();
            let record = view.get(&self.member(&id))?;
            let Entrant { since, inside, .. } = decoded(record);
            Some(Party { id, session: record.session, since, inside })
        })
    }

    /// Returns the wait queue entries after the arrival `behind`, in arrival order.
    pub fn places<'a>(
        &self,
        view: View<'a>,
        behind: (u64, u64),
    ) -> impl DoubleEndedIterator<Item = (&'a Key, &'a Arc<Record>)> + use<'a> {
        let (first, end) = (self.place_key(behind).within(&[&[0]]), Key::after_prefix(&self.prefix_of(LINE)));
        view.span(&first, end.as_ref())
    }

    /// Returns the state of a party that waits or is inside.
    pub fn turn(
        &self,
        view: View<'_>,
        config: Config,
        id: &str,
        session: Option<SessionId>,
        entrant: &Entrant,
    ) -> Turn {
        match self.outcome(view, config, id, session, entrant) {
            Outcome::Passed(passed) => Turn::Granted(Ok(passed)),
            Outcome::Waiting(place) => Turn::Waiting(place),
            _ => Turn::Gone,
        }
    }

    /// Builds the reply for a party that waits or is inside. The cost is the distance to the nearer end of the queue.
    pub fn outcome(
        &self,
        view: View<'_>,
        config: Config,
        id: &str,
        session: Option<SessionId>,
        entrant: &Entrant,
    ) -> Outcome {
        let state = self.state(view);
        if let Some(index) = entrant.inside {
            let (id, generation) = (id.into(), state.generation);
            return Outcome::Passed(Passed { id, session, generation, index: Some(index) });
        }
        if state.is_entering(entrant) {
            return Outcome::Waiting(place(&state, config, id, session, entrant, 1));
        }
        let own = self.place_key(entrant.arrival);
        let line = self.places(view, state.front());
        let ahead = ahead(line.map(|(key, _)| key), &own, || state.waiting);
        Outcome::Waiting(place(&state, config, id, session, entrant, ahead + 1))
    }

    /// Rejects a new party if it would exceed the quota.
    pub fn make_room(&self, txn: &Txn<'_>, id: &str) -> Result<(), StoreRefusal> {
        // Up to three keys: the party's record, its wait queue entry and a timer.
        txn.make_room(3 * (KEY_OVERHEAD + self.prefix.len() + id.len() + 32))
    }

    /// Creates or reconfigures the barrier. It must have no parties.
    pub fn configure(
        &self,
        txn: &mut Txn<'_>,
        config: Config,
        members: &[Box<str>],
        ttl: Option<Millis>,
    ) -> Result<(), StoreRefusal> {
        let mut state = self.state(txn.view());
        if state.generation == 0 {
            let now = txn.revision();
            (state.generation, state.first) = (now.0, now.0);
            // A barrier with the same name may have been deleted, with keys that still await cleanup.
            let is_left = |part| txn.view().front(self.part(part)).next().is_some();
            if [MEMBER, LINE, OUT].into_iter().any(is_left) {
                (state.gone, state.all_out) = (Some(now), Some(now));
            }
        }
        let keys = if ttl.is_some() { 4 } else { 2 };
        txn.make_room(keys * (KEY_OVERHEAD + self.prefix.len() + 64))?;
        self.delete_all(txn, declared::PART, Cause::Command);
        declared::set(txn, FAMILY, &self.prefix[1..], members)?;
        txn.put(self.key(CONFIG, &[]), encoded(config), ContentType::Binary, None);
        self.set(txn, &state);
        lasting::set(txn, &self.object(), ttl)
    }

    /// Opens or closes a gate. Returns whether its state changed.
    pub fn set_open(&self, txn: &mut Txn<'_>, open: bool) -> bool {
        let mut state = self.state(txn.view());
        let changed = std::mem::replace(&mut state.open, open) != open;
        if changed {
            state.generation += u64::from(open);
            self.set(txn, &state);
        }
        changed
    }

    pub fn write(&self, txn: &mut Txn<'_>, id: &str, session: Option<SessionId>, entrant: &Entrant) {
        txn.put(self.member(id), encoded(entrant), ContentType::Binary, session);
    }

    /// Adds a party that is new or had already left.
    pub fn arrive(&self, txn: &mut Txn<'_>, config: Config, id: &str, session: Option<SessionId>) -> Outcome {
        let mut state = self.state(txn.view());
        if txn.take(&self.out(id), Cause::Command).is_some_and(|record| state.has_out(&record)) {
            state.leaving -= 1;
        }
        let mut entrant = Entrant { since: txn.now(), arrival: self.next_arrival(txn), inside: None };
        if config.kind == Kind::Double && state.running() && !config.exact {
            let index = state.came.unwrap_or(state.inside + state.leaving);
            entrant.inside = Some(index);
            state.inside += 1;
            state.came = (txn.level() >= Level::TWO).then_some(index + 1);
            self.write(txn, id, session, &entrant);
            self.set(txn, &state);
            return self.outcome(txn.view(), config, id, session, &entrant);
        }
        state.waiting += 1;
        if config.kind == Kind::Cyclic && state.waiting >= config.parties {
            let (generation, index) = (state.generation, Some(state.waiting - 1));
            self.end_generation(txn, &mut state, Cause::Command);
            self.set(txn, &state);
            return Outcome::Passed(Passed { id: id.into(), session, generation, index });
        }
        self.write(txn, id, session, &entrant);
        txn.record_waiter(&self.member(id));
        let index = Value::from(id.as_bytes());
        txn.put(self.place_key(entrant.arrival), index, ContentType::Binary, None);
        if let (1, Some(timeout), Kind::Cyclic) = (state.waiting, config.timeout, config.kind) {
            let due = Timestamp(txn.now().0.saturating_add(timeout.0));
            timer::set(txn, due, FAMILY, &self.alarm(state.generation));
            state.due = Some(due);
        }
        self.let_in(txn, config, &mut state, Some(id));
        self.set(txn, &state);
        if let Some((Stage::Inside, entrant, _)) = self.find(txn.view(), id) {
            return self.outcome(txn.view(), config, id, session, &entrant);
        }
        Outcome::Waiting(place(&state, config, id, session, &entrant, state.waiting))
    }

    /// Removes a waiting party. This breaks a cyclic barrier for the others.
    pub fn step_out(&self, txn: &mut Txn<'_>, config: Config, id: &str, entrant: &Entrant) {
        let mut state = self.state(txn.view());
        txn.delete(&self.member(id), Cause::Command);
        txn.delete(&self.place_key(entrant.arrival), Cause::Command);
        if state.is_entering(entrant) {
            state.inside -= 1;
            self.finish(txn, config, &mut state);
        } else if !Flaw::BarrierCountsWithdrawn.is_on() {
            state.waiting -= 1;
        }
        if config.kind == Kind::Cyclic {
            self.break_generation(txn, &mut state, Why::GaveUp);
        }
        self.set(txn, &state);
    }

    /// Records that a party inside the barrier leaves. The last one to leave ends the generation.
    pub fn go_out(
        &self,
        txn: &mut Txn<'_>,
        config: Config,
        id: &str,
        session: Option<SessionId>,
        entrant: &Entrant,
    ) -> Outcome {
        let mut state = self.state(txn.view());
        let (generation, others) = (state.generation, state.inside - 1);
        txn.delete(&self.member(id), Cause::Command);
        txn.put(self.out(id), encoded(entrant), ContentType::Binary, session);
        (state.inside, state.leaving) = (others, state.leaving + 1);
        self.finish(txn, config, &mut state);
        self.set(txn, &state);
        Outcome::Left(generation, others)
    }

    /// Updates the barrier after the store has deleted the keys `gone` together with their sessions.
    pub fn lost(&self, txn: &mut Txn<'_>, gone: &[&(Key, Arc<Record>)]) {
        let Some(config) = self.config(txn.view()) else { return };
        let mut state = self.state(txn.view());
        let was_running = state.running();
        let mut waited = false;
        for (key, record) in gone {
            let entrant: Entrant = decoded(record);
            match (key.as_bytes()[self.prefix.len()], entrant.inside) {
                (OUT, _) => state.leaving -= u64::from(state.has_out(record)),
                _ if !state.has(record) => {}
                (_, Some(_)) => state.inside -= 1,
                (_, None) if state.is_entering(&entrant) => {
                    txn.delete(&self.place_key(entrant.arrival), Cause::Command);
                    state.inside -= 1;
                }
                (_, None) => {
                    txn.delete(&self.place_key(entrant.arrival), Cause::Command);
                    state.waiting -= 1;
                    waited = true;
                }
            }
        }
        if waited && config.kind == Kind::Cyclic {
            self.break_generation(txn, &mut state, Why::Lost);
        }
        if was_running {
            self.finish(txn, config, &mut state);
        }
        self.set(txn, &state);
    }

    /// Breaks `generation` if it is still current and its timeout has passed.
    pub fn time_is_up(&self, txn: &mut Txn<'_>, generation: u64) {
        let mut state = self.state(txn.view());
        if state.generation == generation && state.due.is_some_and(|due| due <= txn.now()) {
            self.break_generation(txn, &mut state, Why::Timeout);
            self.set(txn, &state);
        }
    }

    /// Renumbers the current generation as if the barrier were new. Earlier generations are then reported as deleted.
    pub fn count_anew(&self, txn: &mut Txn<'_>) {
        let (mut state, now) = (self.state(txn.view()), txn.revision().0);
        // The barrier was deleted, and its keys await cleanup.
        if state.generation == 0 {
            return;
        }
        if let Some(due) = state.due {
            timer::clear(txn, due, FAMILY, &self.alarm(state.generation));
            timer::set(txn, due, FAMILY, &self.alarm(now));
        }
        (state.generation, state.first, state.broken) = (now, now, Vec::new());
        self.set(txn, &state);
    }

    /// Deletes the barrier with all of its keys and timers.
    pub fn clear(&self, txn: &mut Txn<'_>) {
        let State { generation, due, .. } = self.state(txn.view());
        if let Some(due) = due {
            timer::clear(txn, due, FAMILY, &self.alarm(generation));
        }
        let object = self.object();
        lasting::clear(txn, &object);
        sweep::clear(txn, &object, MEMBER, Cause::Broken);
        sweep::clear(txn, &object, OUT, Cause::Broken);
        for part in [CONFIG, STATE] {
            self.delete_all(txn, part, Cause::Command);
        }
        sweep::clear(txn, &object, LINE, Cause::Command);
        self.delete_all(txn, declared::PART, Cause::Command);
    }

    /// Ends the generation if no party is inside any more. This completes all leaves and admits the next parties.
    fn finish(&self, txn: &mut Txn<'_>, config: Config, state: &mut State) {
        if state.inside == 0 {
            if !sweep::clear(txn, &self.object(), OUT, Cause::Command) {
                state.all_out = Some(txn.revision());
            }
            (state.generation, state.leaving) = (state.generation + 1, 0);
            (state.came, state.entering) = (None, None);
            self.let_in(txn, config, state, None);
        }
    }

    fn break_generation(&self, txn: &mut Txn<'_>, state: &mut State, why: Why) {
        state.note_broken(why, txn.level() >= Level::TWO);
        self.end_generation(txn, state, Cause::Broken);
    }

    /// Removes all waiting parties of a cyclic barrier and starts the next generation.
    fn end_generation(&self, txn: &mut Txn<'_>, state: &mut State, cause: Cause) {
        if let Some(due) = state.due.take() {
            timer::clear(txn, due, FAMILY, &self.alarm(state.generation));
        }
        let members = sweep::clear(txn, &self.object(), MEMBER, cause);
        if !sweep::clear(txn, &self.object(), LINE, Cause::Command) || !members {
            state.gone = Some(txn.revision());
        }
        (state.generation, state.waiting) = (state.generation + 1, 0);
    }

    /// Returns the revision and number for a new arrival. The number separates arrivals in the same entry.
    fn next_arrival(&self, txn: &Txn<'_>) -> (u64, u64) {
        let prefix = self.prefix_of(LINE);
        let revision = txn.revision().0;
        let last = txn.view().scan(FAMILY, &prefix[1..]).next_back();
        let number = last.and_then(|(key, _)| {
            let number = key.as_bytes()[prefix.len()..].strip_prefix(&revision.to_be_bytes())?;
            Some(u64::from_be_bytes(*number.first_chunk()?) + 1)
        });
        (revision, number.unwrap_or_default())
    }

    fn delete_all(&self, txn: &mut Txn<'_>, part: u8, cause: Cause) {
        let prefix = self.prefix_of(part);
        let keys: Vec<Key> = txn.view().scan(FAMILY, &prefix[1..]).map(|(key, _)| key.clone()).collect();
        for key in keys {
            txn.delete(&key, cause);
        }
    }

    pub fn set(&self, txn: &mut Txn<'_>, state: &State) {
        txn.put(self.state_key(), encoded(state), ContentType::Binary, None);
        lasting::touch(txn, &self.object());
    }

    /// Returns the prefix of all of the barrier's keys.
    pub fn object(&self) -> Key {
        Key::new(FAMILY, &self.prefix[1..])
    }

    /// Returns the prefix of all keys with the tag `part`.
    pub fn part(&self, part: u8) -> Key {
        self.key(part, &[])
    }

    /// Returns the payload of a generation's timeout timer.
    fn alarm(&self, generation: u64) -> Vec<u8> {
        [&self.prefix[1..], &generation.to_be_bytes()].concat()
    }

    pub fn place_key(&self, (revision, number): (u64, u64)) -> Key {
        self.key(LINE, &[revision.to_be_bytes(), number.to_be_bytes()].concat())
    }

    fn key(&self, part: u8, rest: &[u8]) -> Key {
        Key::new(FAMILY, &[&self.prefix[1..], &[part], rest].concat())
    }
}

fn place(
    state: &State,
    config: Config,
    id: &str,
    session: Option<SessionId>,
    entrant: &Entrant,
    position: u64,
) -> Place {
    Place {
        id: id.into(),
        session,
        generation: (!state.running()).then_some(state.generation),
        position,
        waiting: state.waiting,
        parties: config.parties,
        since: entrant.since,
    }
}

fn encoded(value: impl Encode<()>) -> Value {
    crate::row(&value)
}

pub(super) fn decoded<'b, T: Decode<'b, ()>>(record: &'b Record) -> T {
    minicbor::decode(&record.value).expect("a stored barrier value must decode")
}
