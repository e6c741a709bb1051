//! Barriers, which block clients until a gate opens or until enough parties have arrived.
//!
//! - A *gate* lets everyone pass while it is open.
//! - A *cyclic* barrier releases its parties together each time the configured number has arrived. It breaks for the
//!   waiting parties if one of them loses its session or gives up, or if the others do not arrive in time.
//! - A *double* barrier makes its parties start and finish together: a party's leave completes when all have left.
//!   Extra parties wait for the next round (`exact`) or join those that are inside.
//!
//! Each round is a *generation*. Generations count up from the revision at which the barrier was created, so a number
//! is never reused and can serve as a fencing token. After the barrier's name, the keys are:
//!
//! | Key | Value | Notes |
//! |---|---|---|
//! | `c` | [`Config`] | Exists until the barrier is deleted |
//! | `s` | the generation and the counts of parties | |
//! | `m` ID | a party that waits or is inside | Attached to its session, if it has one |
//! | `o` ID | a party that has left while others are inside | Attached to its session, if it has one |
//! | `w` arrival revision, number in that entry | ID | The wait queue |
//! | `d` ID | empty | A declared member ([`crate::shared::declared_members`]) |
//! | `t` | the idle TTL | Only if one is set ([`crate::shared::idle_ttl`]) |
//!
//! The state transitions are in [`lifecycle`].

mod admission;
mod apply;
pub(crate) mod invariants;
mod lifecycle;
mod operation;
mod state;

use std::collections::BTreeMap;
use std::sync::Arc;

use coracle_store::{
    Cause, ClaimedResource, Event, Key, Millis, Record, ResourceType, Revision, Selection, SessionId,
    Timestamp, Txn, View,
};

use crate::EventDescription;
use crate::shared::{declared_members, idle_ttl, incremental, names};
pub(crate) use apply::apply;
use lifecycle::BarrierHandle;
pub use operation::{
    BarrierPassage, BreakReason, Config, Create, Enter, Kind, Operation, Outcome, PartyPosition, PartyRef,
    Rejection,
};
use state::State;

/// The configuration and state of a barrier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Barrier {
    pub config: Config,
    /// The generation that is filling or inside.
    pub generation: u64,
    /// Whether a gate is open.
    pub open: bool,
    pub waiting: u64,
    pub inside: u64,
    /// The number of parties that have left while others are still inside.
    pub leaving: u64,
    /// When the barrier times out and breaks for the waiting parties.
    pub due: Option<Timestamp>,
}

/// A party that is waiting at a barrier or is inside it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Party {
    pub id: String,
    pub session: Option<SessionId>,
    pub since: Timestamp,
    /// The party's arrival index if it is inside, or `None` if it is waiting.
    pub inside: Option<u64>,
}

/// The state of a party that has arrived, as [`poll`] returns it.
pub type PartyState = crate::ClaimState<Result<BarrierPassage, (u64, BreakReason)>, PartyPosition>;

/// The name of the resource type in API paths.
pub const NAME: &str = "barriers";
/// The first byte of every barrier key.
pub const RESOURCE_TYPE: ResourceType = ResourceType(b'b');
/// Maximum number of parties of one barrier.
pub const MAX_PARTIES: u64 = 10_000;
/// Maximum number of parties that wait at one barrier.
pub const MAX_WAITERS: u64 = 10_000;

/// Maximum timeout, in milliseconds.
pub const MAX_TIMEOUT_MS: u64 = 86_400_000;

/// Reads a barrier. Returns `None` if it does not exist.
#[must_use]
pub fn read(view: View<'_>, name: &str) -> Option<Barrier> {
    let handle = BarrierHandle::new(name);
    let config = handle.config(view)?;
    let state = handle.state(view);
    let State { generation, open, waiting, inside, leaving, due, .. } = state;
    Some(Barrier { config, generation, open, waiting, inside, leaving, due })
}

/// Returns why a generation of a double barrier did not end with all its parties having left, or `None` if it did.
#[must_use]
pub fn why_incomplete(view: View<'_>, name: &str, generation: u64) -> Option<BreakReason> {
    BarrierHandle::new(name).state(view).why_incomplete(generation)
}

/// Returns the first `limit` parties: those inside, sorted by ID, and then those waiting, in arrival order.
#[must_use]
pub fn parties(view: View<'_>, name: &str, limit: usize) -> Vec<Party> {
    let handle = BarrierHandle::new(name);
    let are_inside = usize::try_from(handle.state(view).inside).unwrap_or(usize::MAX);
    let inside = handle.members(view).filter(|party| party.inside.is_some()).take(are_inside);
    inside.chain(handle.waiting_parties(view)).take(limit).collect()
}

/// Returns the first `limit` declared members that are not at the barrier. Empty if no members are declared.
#[must_use]
pub fn missing(view: View<'_>, name: &str, limit: usize) -> Vec<String> {
    let handle = BarrierHandle::new(name);
    let here = |id: &String| handle.find(view, id).is_some();
    declared_members::list(view, RESOURCE_TYPE, &names::encode(name))
        .filter(|id| !here(id))
        .take(limit)
        .collect()
}

/// Returns how long the barrier is kept after its last use, or `None` if it is kept until it is deleted.
#[must_use]
pub fn ttl(view: View<'_>, name: &str) -> Option<Millis> {
    idle_ttl::get(view, &BarrierHandle::new(name).object_prefix())
}

/// Lists up to `limit` names of barriers that start with `prefix` and sort after `after`, in byte order.
#[must_use]
pub fn names(view: View<'_>, prefix: &str, after: Option<&str>, limit: usize) -> Vec<String> {
    names::list(view, RESOURCE_TYPE, prefix, after, limit)
}

/// Returns the position of a party that waits.
#[must_use]
pub fn position(view: View<'_>, name: &str, id: &str) -> Option<PartyPosition> {
    let handle = BarrierHandle::new(name);
    let (_, party, session) = handle.find(view, id)?;
    match handle.party_state(view, handle.config(view)?, id, session, &party) {
        PartyState::Waiting(place) => Some(place),
        PartyState::Granted(_) | PartyState::Gone => None,
    }
}

/// Returns the state of a waiting party. `reported` is the position last reported to it. A cyclic barrier needs that
/// because it deletes a party's record when the generation ends; a double barrier uses only the stored record.
#[must_use]
pub fn poll(view: View<'_>, name: &str, id: &str, reported: &PartyPosition) -> PartyState {
    let handle = BarrierHandle::new(name);
    let Some(config) = handle.config(view) else {
        return PartyState::Granted(Err((reported.generation.unwrap_or_default(), BreakReason::Deleted)));
    };

    match (handle.find(view, id), reported.generation) {
        (Some((_, party, session)), _) => handle.party_state(view, config, id, session, &party),
        (None, Some(generation)) if config.kind == Kind::Cyclic => {
            match handle.state(view).outcome_of(generation) {
                None => PartyState::Gone,
                Some(Ok(())) => PartyState::Granted(Ok(BarrierPassage {
                    id: id.into(),
                    session: reported.session,
                    generation,
                    index: Some(reported.position - 1),
                })),
                Some(Err(reason)) => PartyState::Granted(Err((generation, reason))),
            }
        }
        (None, _) => PartyState::Gone,
    }
}

/// Returns whether a key belongs to a party that is no longer at the barrier and awaits cleanup.
pub(crate) fn is_logically_deleted(view: View<'_>, key: &Key) -> bool {
    let Some((name, [part, ..])) = names::split(key.name()) else { return false };
    let handle = BarrierHandle::new(&name);
    if handle.config(view).is_none() {
        return true;
    }
    let state = handle.state(view);
    view.get(key).is_some_and(|record| match *part {
        lifecycle::MEMBER => !state.is_member_valid(record),
        lifecycle::OUT => !state.is_exit_valid(record),
        _ => false,
    })
}

/// If `key` is a party that still waits, returns the name of its barrier.
pub(crate) fn awaited_name(view: View<'_>, key: &Key) -> Option<String> {
    let (name, [lifecycle::MEMBER, ..]) = names::split(key.name())? else { return None };
    let record = view.get(key)?;
    let state = BarrierHandle::new(&name).state(view);
    let party: state::PartyRecord = lifecycle::decoded(record);
    (!is_logically_deleted(view, key) && party.inside.is_none() && !state.is_entering(&party)).then_some(name)
}

/// Returns a party's key. It changes whenever the party's state does.
#[must_use]
pub fn party_key(name: &str, id: &str) -> Key {
    BarrierHandle::new(name).member_key(id)
}

/// Identifies a party's place in the wait queue or inside the barrier, with or without a session.
#[must_use]
pub fn claimed_resource(name: &str, id: &str, session: Option<SessionId>) -> ClaimedResource {
    ClaimedResource::key(session, party_key(name, id))
}

/// Returns the key that changes when all parties have left, or when this party's session ends after it left.
#[must_use]
pub fn exit_key(name: &str, id: &str) -> Key {
    BarrierHandle::new(name).exit_key(id)
}

/// Returns the key that changes when a gate opens or closes. See [`is_open_after`].
#[must_use]
pub fn gate_key(name: &str) -> Key {
    BarrierHandle::new(name).state_key()
}

/// Returns whether the gate is open after an event on [`gate_key`].
#[must_use]
pub fn is_open_after(event: &Event) -> bool {
    event.record.as_deref().is_some_and(|record| lifecycle::decoded::<State>(record).open)
}

/// Updates the barriers after the store has deleted the parties of ended sessions.
pub(crate) fn on_sessions_ended(txn: &mut Txn<'_>, gone: &[&(Key, Arc<Record>)], _: Cause) {
    let mut barriers: BTreeMap<String, Vec<&(Key, Arc<Record>)>> = BTreeMap::new();
    for it in gone {
        if let Some((name, _)) = names::split(it.0.name()) {
            barriers.entry(name).or_default().push(it);
        }
    }
    for (name, gone) in barriers {
        BarrierHandle::new(&name).on_sessions_ended(txn, &gone);
    }
}

/// Renumbers all generations after a restore, because the old cluster may already have used the next numbers.
pub(crate) fn on_restore(txn: &mut Txn<'_>) {
    for name in names::list(txn.view(), RESOURCE_TYPE, "", None, usize::MAX) {
        BarrierHandle::new(&name).renumber_generation(txn);
    }
}

/// Handles a timer: a cyclic barrier's timeout, the next batch of admissions or deletions, or the idle TTL.
pub(crate) fn on_timer(txn: &mut Txn<'_>, what: &[u8]) {
    if incremental::on_timer(txn, RESOURCE_TYPE, what) {
        return;
    }

    let Some((name, rest)) = names::split(what) else { return };
    let handle = BarrierHandle::new(&name);
    let mut state = handle.state(txn.view());

    match rest {
        [admission::ENTER] if state.entering.is_some() => {
            handle.admit_batch(txn, &mut state);
            handle.write_state(txn, &state);
        }
        [idle_ttl::IDLE_TTL_TAG] => {
            let is_used = state.waiting + state.inside + state.leaving > 0;
            if idle_ttl::check_expired(txn, &handle.object_prefix(), is_used) {
                handle.clear(txn);
            }
        }
        generation => {
            if let Ok(generation) = generation.try_into().map(u64::from_be_bytes) {
                handle.on_timeout(txn, generation);
            }
        }
    }
}

pub(crate) fn drains(operation: &Operation) -> bool {
    match operation {
        Operation::Create(_) | Operation::Enter(_) | Operation::SetGate { .. } => false,
        Operation::Leave(_)
        | Operation::Withdraw(_)
        | Operation::Delete(_)
        | Operation::DeleteByPrefix(_) => true,
    }
}

/// Describes an event as one of:
///
/// - barrier: `created`, `configured`, `deleted`; gate: `opened`, `closed`
/// - party: `waiting`, `entered`, `left` (it passed if the same change has `tripped`), `broken`, `expired`
/// - generation, which is reported as the token: `tripped`, `broken`, `finished`
pub(crate) fn describe(event: &Event) -> Option<EventDescription> {
    let (name, rest) = names::split(event.key.name())?;
    let description =
        |op, item, session, token| EventDescription { family: NAME, op, name, item, session, token };

    let (part, rest) = rest.split_first()?;
    let after = event.record.as_deref();
    let before = event.previous.as_deref();

    match *part {
        lifecycle::CONFIG => {
            let op = match (after, before) {
                (None, _) => "deleted",
                (Some(_), None) => "created",
                (Some(_), Some(_)) => "configured",
            };
            Some(description(op, None, None, None))
        }
        lifecycle::MEMBER => {
            let op = match (after.map(lifecycle::decoded::<state::PartyRecord>), event.cause) {
                (Some(party), _) if party.inside.is_some() => "entered",
                (Some(_), _) => "waiting",
                (None, Cause::Broken) => "broken",
                (None, Cause::SessionExpired) => "expired",
                (None, _) => "left",
            };
            let (id, _) = names::split(rest)?;
            Some(description(op, Some(id), after.or(before)?.session(), None))
        }
        lifecycle::STATE => {
            let after: State = lifecycle::decoded(after?);
            let before = before.map_or_else(|| State { open: false, ..after.clone() }, lifecycle::decoded);
            let op = match after.broken.last() {
                _ if after.open != before.open => {
                    if after.open {
                        "opened"
                    } else {
                        "closed"
                    }
                }
                _ if after.generation == before.generation => return None,
                Some(broken) if broken.generation == before.generation => "broken",
                _ if before.inside + before.leaving > 0 => "finished",
                _ => "tripped",
            };
            Some(description(op, None, None, Some(Revision(before.generation))))
        }
        _ => None,
    }
}

/// If the event reports that a generation broke, returns the reason.
pub(crate) fn break_reason(event: &Event) -> Option<BreakReason> {
    describe(event).filter(|it| it.op == "broken" && it.item.is_none())?;
    let state: State = lifecycle::decoded(event.record.as_deref()?);
    state.broken.last().map(|run| run.reason)
}

pub(crate) fn selection(name: &str) -> Selection {
    Selection::Prefix(BarrierHandle::new(name).prefix().to_vec())
}
