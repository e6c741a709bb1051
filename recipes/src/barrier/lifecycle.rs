//! The keys and state transitions of one barrier: parties arrive, wait, enter and leave, and generations start and end.

use std::sync::Arc;

use coracle_store::limits::KEY_OVERHEAD;
use coracle_store::{
    Cause, ContentType, InjectedBug, Key, Millis, Purpose, Record, Rejection as StoreRejection, SessionId,
    Timestamp, Txn, Value, View,
};
use minicbor::{Decode, Encode};

use super::state::{PartyRecord, PartyStage, State};
use super::{
    BarrierPassage, BreakReason, Config, Kind, Outcome, Party, PartyPosition, PartyRef, PartyState,
    RESOURCE_TYPE,
};
use crate::shared::{declared_members, idle_ttl, incremental, names, timer};
use crate::wait_queue::count_ahead;

pub(super) const CONFIG: u8 = b'c';
pub(super) const STATE: u8 = b's';
pub(super) const MEMBER: u8 = b'm';
pub(super) const OUT: u8 = b'o';
pub(super) const WAIT_QUEUE: u8 = b'w';

/// A handle to one barrier, identified by its key prefix (resource type byte and name).
pub(super) struct BarrierHandle {
    prefix: Vec<u8>,
}

impl BarrierHandle {
    pub fn new(name: &str) -> Self {
        Self { prefix: [&[RESOURCE_TYPE.0][..], &names::encode(name)].concat() }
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

    pub fn member_key(&self, id: &str) -> Key {
        self.key(MEMBER, &names::encode(id))
    }

    pub fn exit_key(&self, id: &str) -> Key {
        self.key(OUT, &names::encode(id))
    }

    pub fn config(&self, view: View<'_>) -> Option<Config> {
        view.get(&self.key(CONFIG, &[])).map(|record| decoded(record))
    }

    pub fn state(&self, view: View<'_>) -> State {
        view.get(&self.state_key()).map_or_default(|record| decoded(record))
    }

    /// Returns a party's stage, record and session.
    pub fn find(&self, view: View<'_>, id: &str) -> Option<(PartyStage, PartyRecord, Option<SessionId>)> {
        if let Some(record) =
            view.get(&self.member_key(id)).filter(|record| self.state(view).is_member_valid(record))
        {
            let party: PartyRecord = decoded(record);
            let stage = if party.inside.is_some() { PartyStage::Inside } else { PartyStage::Waiting };
            return Some((stage, party, record.session()));
        }
        let record = view.get(&self.exit_key(id)).filter(|record| self.state(view).is_exit_valid(record))?;
        Some((PartyStage::Out, decoded(record), record.session()))
    }

    /// Returns all parties that wait or are inside, sorted by ID.
    pub fn members<'a>(&self, view: View<'a>) -> impl Iterator<Item = Party> + use<'a> {
        let prefix = self.prefix_of(MEMBER);
        let state = self.state(view);
        let skip = prefix.len();
        view.scan(RESOURCE_TYPE, &prefix[1..]).filter_map(move |(key, record)| {
            let (id, _) = names::split(&key.as_bytes()[skip..]).filter(|_| state.is_member_valid(record))?;
            let party: PartyRecord = decoded(record);
            // A party that is being admitted gets its index in a later entry.
            let inside = party.inside.or_else(|| state.is_entering(&party).then_some(0));
            Some(Party { id, session: record.session(), since: party.since, inside })
        })
    }

    /// Returns the waiting parties in arrival order.
    pub fn waiting_parties<'a>(&'a self, view: View<'a>) -> impl Iterator<Item = Party> + 'a {
        self.queue_entries(view, self.state(view).waiters_start()).filter_map(move |(_, index)| {
            let id = String::from_utf8_lossy(&index.value).into_owned();
            let record = view.get(&self.member_key(&id))?;
            let PartyRecord { since, inside, .. } = decoded(record);
            Some(Party { id, session: record.session(), since, inside })
        })
    }

    /// Returns the wait queue entries after the arrival `behind`, in arrival order.
    pub fn queue_entries<'a>(
        &self,
        view: View<'a>,
        behind: (u64, u64),
    ) -> impl DoubleEndedIterator<Item = (&'a Key, &'a Arc<Record>)> + use<'a> {
        let first = self.queue_key(behind).extended(&[&[0]]);
        let end = Key::after_prefix(&self.prefix_of(WAIT_QUEUE));
        view.span(&first, end.as_ref())
    }

    /// Returns the state of a party that waits or is inside.
    pub fn party_state(
        &self,
        view: View<'_>,
        config: Config,
        id: &str,
        session: Option<SessionId>,
        party: &PartyRecord,
    ) -> PartyState {
        match self.outcome(view, config, id, session, party) {
            Outcome::Passed(passed) => PartyState::Granted(Ok(passed)),
            Outcome::Waiting(place) => PartyState::Waiting(place),
            _ => PartyState::Gone,
        }
    }

    /// Builds the reply for a party that waits or is inside. The cost is the distance to the nearer end of the queue.
    pub fn outcome(
        &self,
        view: View<'_>,
        config: Config,
        id: &str,
        session: Option<SessionId>,
        party: &PartyRecord,
    ) -> Outcome {
        let state = self.state(view);
        if let Some(index) = party.inside {
            let id = id.into();
            let generation = state.generation;
            return Outcome::Passed(BarrierPassage { id, session, generation, index: Some(index) });
        }
        if state.is_entering(party) {
            return Outcome::Waiting(party_position(&state, config, id, session, party, 1));
        }

        let own = self.queue_key(party.arrival);
        let line = self.queue_entries(view, state.waiters_start());
        let ahead = count_ahead(line.map(|(key, _)| key), &own, || state.waiting);
        Outcome::Waiting(party_position(&state, config, id, session, party, ahead + 1))
    }

    /// Rejects a new party if it would exceed the quota.
    pub fn check_quota(&self, txn: &mut Txn<'_>, id: &str) -> Result<(), StoreRejection> {
        // Up to three keys: the party's record, its wait queue entry and a timer.
        txn.check_quota(Purpose::Claim, 3 * (KEY_OVERHEAD + self.prefix.len() + id.len() + 32))
    }

    /// Creates or reconfigures the barrier. It must have no parties.
    pub fn configure(
        &self,
        txn: &mut Txn<'_>,
        config: Config,
        members: &[Box<str>],
        ttl: Option<Millis>,
    ) -> Result<(), StoreRejection> {
        let mut state = self.state(txn.view());
        if state.generation == 0 {
            let now = txn.revision();
            state.generation = now.0;
            state.first = now.0;
            // A barrier with the same name may have been deleted, with keys that still await cleanup.
            let is_left = |part| txn.view().forward_from_prefix(self.part(part)).next().is_some();
            if [MEMBER, WAIT_QUEUE, OUT].into_iter().any(is_left) {
                state.members_deleted_upto = Some(now);
                state.exits_deleted_upto = Some(now);
            }
        }

        let keys = if ttl.is_some() { 4 } else { 2 };
        txn.check_quota(Purpose::Coordination, keys * (KEY_OVERHEAD + self.prefix.len() + 64))?;

        self.delete_all(txn, declared_members::DECLARED_TAG, Cause::Command);
        declared_members::set(txn, RESOURCE_TYPE, &self.prefix[1..], members)?;
        txn.put(self.key(CONFIG, &[]), encoded(config), ContentType::Binary, None);
        self.write_state(txn, &state);
        idle_ttl::set(txn, &self.object_prefix(), ttl)
    }

    /// Opens or closes a gate. Returns whether its state changed.
    pub fn set_open(&self, txn: &mut Txn<'_>, open: bool) -> bool {
        let mut state = self.state(txn.view());
        let changed = std::mem::replace(&mut state.open, open) != open;
        if changed {
            state.generation += u64::from(open);
            self.write_state(txn, &state);
        }
        changed
    }

    pub fn write_party(&self, txn: &mut Txn<'_>, id: &str, session: Option<SessionId>, party: &PartyRecord) {
        txn.put(self.member_key(id), encoded(party), ContentType::Binary, session);
    }

    /// Adds a party that is new or had already left.
    pub fn arrive(&self, txn: &mut Txn<'_>, config: Config, id: &str, session: Option<SessionId>) -> Outcome {
        let mut state = self.state(txn.view());
        if txn.take(&self.exit_key(id), Cause::Command).is_some_and(|record| state.is_exit_valid(&record)) {
            state.leaving -= 1;
        }

        let mut party = PartyRecord { since: txn.now(), arrival: self.next_arrival(txn), inside: None };
        if config.kind == Kind::Double && state.is_running() && !config.exact {
            let index = state.entered.unwrap_or(state.inside + state.leaving);
            party.inside = Some(index);
            state.inside += 1;
            state.entered = txn.level().counts_entered_parties().then_some(index + 1);
            self.write_party(txn, id, session, &party);
            self.write_state(txn, &state);
            return self.outcome(txn.view(), config, id, session, &party);
        }

        state.waiting += 1;
        if config.kind == Kind::Cyclic && state.waiting >= config.parties {
            let generation = state.generation;
            let index = Some(state.waiting - 1);
            self.end_generation(txn, &mut state, Cause::Command);
            self.write_state(txn, &state);
            return Outcome::Passed(BarrierPassage { id: id.into(), session, generation, index });
        }

        self.write_party(txn, id, session, &party);
        txn.record_waiter(&self.member_key(id));
        let index = Value::from(id.as_bytes());
        txn.put(self.queue_key(party.arrival), index, ContentType::Binary, None);

        if state.waiting == 1
            && let Some(timeout) = config.timeout
            && config.kind == Kind::Cyclic
        {
            let due = Timestamp(txn.now().0.saturating_add(timeout.0));
            timer::set(txn, due, RESOURCE_TYPE, &self.timer_payload(state.generation));
            state.due = Some(due);
        }

        self.admit_waiters(txn, config, &mut state, Some(id));
        self.write_state(txn, &state);
        if let Some((PartyStage::Inside, party, _)) = self.find(txn.view(), id) {
            return self.outcome(txn.view(), config, id, session, &party);
        }
        Outcome::Waiting(party_position(&state, config, id, session, &party, state.waiting))
    }

    /// Removes a waiting party. This breaks a cyclic barrier for the others.
    pub fn withdraw(&self, txn: &mut Txn<'_>, config: Config, id: &str, party: &PartyRecord) {
        let mut state = self.state(txn.view());
        txn.delete(&self.member_key(id), Cause::Command);
        txn.delete(&self.queue_key(party.arrival), Cause::Command);
        if state.is_entering(party) {
            state.inside -= 1;
            if txn.level().records_removed_parties() {
                state.record_incomplete();
            }
            self.finish_if_empty(txn, config, &mut state);
        } else if !InjectedBug::BarrierCountsWithdrawn.is_on() {
            state.waiting -= 1;
        }
        if config.kind == Kind::Cyclic {
            self.break_generation(txn, &mut state, BreakReason::GaveUp);
        }
        self.write_state(txn, &state);
    }

    /// Records that a party inside the barrier leaves. The last one to leave ends the generation.
    pub fn leave(
        &self,
        txn: &mut Txn<'_>,
        config: Config,
        PartyRef { id, failed, .. }: &PartyRef,
        session: Option<SessionId>,
        party: &PartyRecord,
    ) -> Outcome {
        let mut state = self.state(txn.view());
        if *failed == Some(true) && txn.level().records_removed_parties() {
            state.record_incomplete();
        }

        let generation = state.generation;
        let others = state.inside - 1;
        txn.delete(&self.member_key(id), Cause::Command);
        txn.put(self.exit_key(id), encoded(party), ContentType::Binary, session);
        state.inside = others;
        state.leaving += 1;

        self.finish_if_empty(txn, config, &mut state);
        self.write_state(txn, &state);
        Outcome::Left { generation, inside: others }
    }

    /// Updates the barrier after the store has deleted the keys `gone` together with their sessions.
    pub fn on_sessions_ended(&self, txn: &mut Txn<'_>, gone: &[&(Key, Arc<Record>)]) {
        let Some(config) = self.config(txn.view()) else { return };
        let mut state = self.state(txn.view());
        let was_running = state.is_running();
        let inside_before = state.inside;
        let mut waited = false;

        for (key, record) in gone {
            let party: PartyRecord = decoded(record);
            match (key.as_bytes()[self.prefix.len()], party.inside) {
                (OUT, _) => state.leaving -= u64::from(state.is_exit_valid(record)),
                _ if !state.is_member_valid(record) => {}
                (_, Some(_)) => state.inside -= 1,
                (_, None) if state.is_entering(&party) => {
                    txn.delete(&self.queue_key(party.arrival), Cause::Command);
                    state.inside -= 1;
                }
                (_, None) => {
                    txn.delete(&self.queue_key(party.arrival), Cause::Command);
                    state.waiting -= 1;
                    waited = true;
                }
            }
        }

        if waited && config.kind == Kind::Cyclic {
            self.break_generation(txn, &mut state, BreakReason::Lost);
        }
        if state.inside < inside_before && txn.level().records_removed_parties() {
            state.record_incomplete();
        }
        if was_running {
            self.finish_if_empty(txn, config, &mut state);
        }

        self.write_state(txn, &state);
    }

    /// Breaks `generation` if it is still current and its timeout has passed.
    pub fn on_timeout(&self, txn: &mut Txn<'_>, generation: u64) {
        let mut state = self.state(txn.view());
        if state.generation == generation && state.due.is_some_and(|due| due <= txn.now()) {
            self.break_generation(txn, &mut state, BreakReason::Timeout);
            self.write_state(txn, &state);
        }
    }

    /// Renumbers the current generation as if the barrier were new. Earlier generations are then reported as deleted.
    pub fn renumber_generation(&self, txn: &mut Txn<'_>) {
        let mut state = self.state(txn.view());
        let now = txn.revision().0;
        // The barrier was deleted, and its keys await cleanup.
        if state.generation == 0 {
            return;
        }
        if let Some(due) = state.due {
            timer::clear(txn, due, RESOURCE_TYPE, &self.timer_payload(state.generation));
            timer::set(txn, due, RESOURCE_TYPE, &self.timer_payload(now));
        }

        let is_incomplete = state.incomplete.as_ref().is_some_and(|all| all.contains(&state.generation));
        state.generation = now;
        state.first = now;
        state.broken = Vec::new();
        if txn.level().restores_removed_parties() {
            state.incomplete = is_incomplete.then(|| vec![now]);
        }
        self.write_state(txn, &state);
    }

    /// Deletes the barrier with all of its keys and timers.
    pub fn clear(&self, txn: &mut Txn<'_>) {
        let State { generation, due, .. } = self.state(txn.view());
        if let Some(due) = due {
            timer::clear(txn, due, RESOURCE_TYPE, &self.timer_payload(generation));
        }
        let object = self.object_prefix();
        idle_ttl::clear(txn, &object);
        incremental::delete_part(txn, &object, MEMBER, Cause::Broken);
        incremental::delete_part(txn, &object, OUT, Cause::Broken);
        for part in [CONFIG, STATE] {
            self.delete_all(txn, part, Cause::Command);
        }
        incremental::delete_part(txn, &object, WAIT_QUEUE, Cause::Command);
        self.delete_all(txn, declared_members::DECLARED_TAG, Cause::Command);
    }

    /// Ends the generation if no party is inside any more. This completes all leaves and admits the next parties.
    fn finish_if_empty(&self, txn: &mut Txn<'_>, config: Config, state: &mut State) {
        if state.inside == 0 {
            if !incremental::delete_part(txn, &self.object_prefix(), OUT, Cause::Command) {
                state.exits_deleted_upto = Some(txn.revision());
            }
            state.generation += 1;
            state.leaving = 0;
            state.entered = None;
            state.entering = None;
            self.admit_waiters(txn, config, state, None);
        }
    }

    fn break_generation(&self, txn: &mut Txn<'_>, state: &mut State, reason: BreakReason) {
        state.record_broken(reason, txn.level().merges_broken_generations());
        self.end_generation(txn, state, Cause::Broken);
    }

    /// Removes all waiting parties of a cyclic barrier and starts the next generation.
    fn end_generation(&self, txn: &mut Txn<'_>, state: &mut State, cause: Cause) {
        if let Some(due) = state.due.take() {
            timer::clear(txn, due, RESOURCE_TYPE, &self.timer_payload(state.generation));
        }
        let members = incremental::delete_part(txn, &self.object_prefix(), MEMBER, cause);
        if !incremental::delete_part(txn, &self.object_prefix(), WAIT_QUEUE, Cause::Command) || !members {
            state.members_deleted_upto = Some(txn.revision());
        }
        state.generation += 1;
        state.waiting = 0;
    }

    /// Returns the revision and number for a new arrival. The number separates arrivals in the same entry.
    fn next_arrival(&self, txn: &Txn<'_>) -> (u64, u64) {
        let prefix = self.prefix_of(WAIT_QUEUE);
        let revision = txn.revision().0;
        let last = txn.view().scan(RESOURCE_TYPE, &prefix[1..]).next_back();
        let number = last.and_then(|(key, _)| {
            let number = key.as_bytes()[prefix.len()..].strip_prefix(&revision.to_be_bytes())?;
            Some(u64::from_be_bytes(*number.first_chunk()?) + 1)
        });
        (revision, number.unwrap_or_default())
    }

    fn delete_all(&self, txn: &mut Txn<'_>, part: u8, cause: Cause) {
        let prefix = self.prefix_of(part);
        let keys: Vec<Key> =
            txn.view().scan(RESOURCE_TYPE, &prefix[1..]).map(|(key, _)| key.clone()).collect();
        for key in keys {
            txn.delete(&key, cause);
        }
    }

    pub fn write_state(&self, txn: &mut Txn<'_>, state: &State) {
        txn.put(self.state_key(), encoded(state), ContentType::Binary, None);
        idle_ttl::touch(txn, &self.object_prefix());
    }

    /// Returns the prefix of all of the barrier's keys.
    pub fn object_prefix(&self) -> Key {
        Key::new(RESOURCE_TYPE, &self.prefix[1..])
    }

    /// Returns the prefix of all keys with the tag `part`.
    pub fn part(&self, part: u8) -> Key {
        self.key(part, &[])
    }

    /// Returns the payload of a generation's timeout timer.
    pub fn timer_payload(&self, generation: u64) -> Vec<u8> {
        [&self.prefix[1..], &generation.to_be_bytes()].concat()
    }

    pub fn queue_key(&self, (revision, number): (u64, u64)) -> Key {
        self.key(WAIT_QUEUE, &[revision.to_be_bytes(), number.to_be_bytes()].concat())
    }

    fn key(&self, part: u8, rest: &[u8]) -> Key {
        Key::new(RESOURCE_TYPE, &[&self.prefix[1..], &[part], rest].concat())
    }
}

fn party_position(
    state: &State,
    config: Config,
    id: &str,
    session: Option<SessionId>,
    party: &PartyRecord,
    position: u64,
) -> PartyPosition {
    PartyPosition {
        id: id.into(),
        session,
        generation: (!state.is_running()).then_some(state.generation),
        position,
        waiting: state.waiting,
        parties: config.parties,
        since: party.since,
    }
}

fn encoded(value: impl Encode<()>) -> Value {
    crate::encode_value(&value)
}

pub(super) fn decoded<'b, T: Decode<'b, ()>>(record: &'b Record) -> T {
    minicbor::decode(&record.value).expect("a stored barrier value must decode")
}
