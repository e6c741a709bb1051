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
//! | `d` ID | empty | A declared member ([`crate::common::declared_members`]) |
//! | `t` | the idle TTL | Only if one is set ([`crate::common::idle_ttl`]) |
//!
//! The state transitions are in [`lifecycle`].

mod entering;
mod operation;
mod room;
mod state;

use std::collections::BTreeMap;
use std::sync::Arc;

use coracle_store::command::Attach;
use coracle_store::limits::NAME_BYTES;
use coracle_store::{
    Cause, Event, Family, Key, Level, Millis, Principal, Record, Refusal as StoreRefusal, Revision,
    Selection, SessionId, Stake, Timestamp, Txn, View,
};

use crate::{Described, bounded, declared, lasting, names, sweep};
pub use operation::{Claim, Config, Create, Enter, Kind, Operation, Outcome, Passed, Place, Refusal, Why};
use room::Room;
use state::{Stage, State};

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
pub type Turn = crate::Turn<Result<Passed, (u64, Why)>, Place>;

/// The name of the resource type in API paths.
pub const NAME: &str = "barriers";
/// The first byte of every barrier key.
pub const FAMILY: Family = Family(b'b');
/// Maximum number of parties of one barrier.
pub const PARTIES: u64 = 10_000;
/// Maximum number of parties that wait at one barrier.
pub const WAITERS: u64 = 10_000;

/// Maximum timeout, in milliseconds.
pub const TIMEOUT_MS: u64 = 86_400_000;

/// Reads a barrier. Returns `None` if it does not exist.
#[must_use]
pub fn read(view: View<'_>, name: &str) -> Option<Barrier> {
    let room = Room::new(name);
    let (config, state) = (room.config(view)?, room.state(view));
    let State { generation, open, waiting, inside, leaving, due, .. } = state;
    Some(Barrier { config, generation, open, waiting, inside, leaving, due })
}

/// Returns the first `limit` parties: those inside, sorted by ID, and then those waiting, in arrival order.
#[must_use]
pub fn parties(view: View<'_>, name: &str, limit: usize) -> Vec<Party> {
    let room = Room::new(name);
    let are_inside = usize::try_from(room.state(view).inside).unwrap_or(usize::MAX);
    let inside = room.members(view).filter(|party| party.inside.is_some()).take(are_inside);
    inside.chain(room.line(view)).take(limit).collect()
}

/// Returns the first `limit` declared members that are not at the barrier. Empty if no members are declared.
#[must_use]
pub fn missing(view: View<'_>, name: &str, limit: usize) -> Vec<String> {
    let room = Room::new(name);
    let here = |id: &String| room.find(view, id).is_some();
    declared::list(view, FAMILY, &names::closed(name)).filter(|id| !here(id)).take(limit).collect()
}

/// Returns how long the barrier is kept after its last use, or `None` if it is kept until it is deleted.
#[must_use]
pub fn ttl(view: View<'_>, name: &str) -> Option<Millis> {
    lasting::of(view, &Room::new(name).object())
}

/// Lists up to `limit` names of barriers that start with `prefix` and sort after `after`, in byte order.
#[must_use]
pub fn names(view: View<'_>, prefix: &str, after: Option<&str>, limit: usize) -> Vec<String> {
    names::list(view, FAMILY, prefix, after, limit)
}

/// Returns the state of a waiting party. `told` is the position last reported to it. A cyclic barrier needs that
/// because it deletes a party's record when the generation ends; a double barrier uses only the stored record.
#[must_use]
pub fn poll(view: View<'_>, name: &str, id: &str, told: &Place) -> Turn {
    let room = Room::new(name);
    let Some(config) = room.config(view) else {
        return Turn::Granted(Err((told.generation.unwrap_or_default(), Why::Deleted)));
    };
    match (room.find(view, id), told.generation) {
        (Some((_, entrant, session)), _) => room.turn(view, config, id, session, &entrant),
        (None, Some(generation)) if config.kind == Kind::Cyclic => match room.state(view).fate(generation) {
            None => Turn::Gone,
            Some(Ok(())) => Turn::Granted(Ok(Passed {
                id: id.into(),
                session: told.session,
                generation,
                index: Some(told.position - 1),
            })),
            Some(Err(why)) => Turn::Granted(Err((generation, why))),
        },
        (None, _) => Turn::Gone,
    }
}

/// Returns whether a key belongs to a party that is no longer at the barrier and awaits cleanup.
pub(crate) fn is_over(view: View<'_>, key: &Key) -> bool {
    let Some((name, [part, ..])) = names::split(key.name()) else { return false };
    let room = Room::new(&name);
    if room.config(view).is_none() {
        return true;
    }
    let state = room.state(view);
    view.get(key).is_some_and(|record| match *part {
        room::MEMBER => !state.has(record),
        room::OUT => !state.has_out(record),
        _ => false,
    })
}

/// If `key` is a party that still waits, returns the name of its barrier.
pub(crate) fn awaited(view: View<'_>, key: &Key) -> Option<String> {
    let (name, [room::MEMBER, ..]) = names::split(key.name())? else { return None };
    let (record, state) = (view.get(key)?, Room::new(&name).state(view));
    let entrant: state::Entrant = room::decoded(record);
    (!is_over(view, key) && entrant.inside.is_none() && !state.is_entering(&entrant)).then_some(name)
}

/// Returns a party's key. It changes whenever the party's state does.
#[must_use]
pub fn arrival(name: &str, id: &str) -> Key {
    Room::new(name).member(id)
}

/// Identifies a party's place in the wait queue or inside the barrier, with or without a session.
#[must_use]
pub fn stake(name: &str, id: &str, session: Option<SessionId>) -> Stake {
    Stake::key(session, arrival(name, id))
}

/// Returns the key that changes when all parties have left, or when this party's session ends after it left.
#[must_use]
pub fn way_out(name: &str, id: &str) -> Key {
    Room::new(name).out(id)
}

/// Returns the key that changes when a gate opens or closes. See [`is_open_after`].
#[must_use]
pub fn gate(name: &str) -> Key {
    Room::new(name).state_key()
}

/// Returns whether the gate is open after an event on [`gate_key`].
#[must_use]
pub fn opened(event: &Event) -> bool {
    event.record.as_deref().is_some_and(|record| room::decoded::<State>(record).open)
}

pub(crate) fn apply(txn: &mut Txn<'_>, _: &Principal, operation: Operation) -> Result<Outcome, StoreRefusal> {
    match operation {
        Operation::Create(create) => make(txn, &create),
        Operation::Enter(enter) => come(txn, enter),
        Operation::Leave(claim) => leave(txn, &claim),
        Operation::Withdraw(claim) => {
            let room = Room::new(&claim.barrier);
            if let (Some(config), Some((stage, entrant, session))) =
                (room.config(txn.view()), room.find(txn.view(), &claim.id))
                && stage == Stage::Waiting
                && (claim.session.is_none() || claim.session == session)
            {
                room.step_out(txn, config, &claim.id, &entrant);
            }
            Ok(Outcome::Withdrawn)
        }
        Operation::Turn(name, open) => turn(txn, &name, open),
        Operation::Delete(name) => {
            let room = Room::new(&name);
            room.config(txn.view()).ok_or(Refusal::NotFound)?;
            room.clear(txn);
            Ok(Outcome::Deleted)
        }
        Operation::DeleteNamed(named) => {
            let forget = |txn: &mut Txn<'_>, name: &str| {
                let room = Room::new(name);
                room.config(txn.view())?;
                let keys = txn.view().under(room.object()).take(sweep::step(txn)).count();
                room.clear(txn);
                Some(keys)
            };
            sweep::forget_named(txn, FAMILY, &named, forget).map(Outcome::DeletedNamed)
        }
    }
}

/// Updates the barriers after the store has deleted the parties of ended sessions.
pub(crate) fn released(txn: &mut Txn<'_>, gone: &[&(Key, Arc<Record>)], _: Cause) {
    let mut rooms: BTreeMap<String, Vec<&(Key, Arc<Record>)>> = BTreeMap::new();
    for it in gone {
        if let Some((name, _)) = names::split(it.0.name()) {
            rooms.entry(name).or_default().push(it);
        }
    }
    for (name, gone) in rooms {
        Room::new(&name).lost(txn, &gone);
    }
}

/// Renumbers all generations after a restore, because the old cluster may already have used the next numbers.
pub(crate) fn restored(txn: &mut Txn<'_>) {
    for name in names::list(txn.view(), FAMILY, "", None, usize::MAX) {
        Room::new(&name).count_anew(txn);
    }
}

/// Handles a timer: a cyclic barrier's timeout, the next batch of admissions or deletions, or the idle TTL.
pub(crate) fn due(txn: &mut Txn<'_>, what: &[u8]) {
    if sweep::due(txn, FAMILY, what) {
        return;
    }
    let Some((name, rest)) = names::split(what) else { return };
    let room = Room::new(&name);
    let mut state = room.state(txn.view());
    match rest {
        [entering::ENTER] if state.entering.is_some() => {
            room.enter_some(txn, &mut state);
            room.set(txn, &state);
        }
        [lasting::PART] => {
            let is_used = state.waiting + state.inside + state.leaving > 0;
            if lasting::is_over(txn, &room.object(), is_used) {
                room.clear(txn);
            }
        }
        generation => {
            if let Ok(generation) = generation.try_into().map(u64::from_be_bytes) {
                room.time_is_up(txn, generation);
            }
        }
    }
}

pub(crate) fn drains(operation: &Operation) -> bool {
    match operation {
        Operation::Create(_) | Operation::Enter(_) | Operation::Turn(..) => false,
        Operation::Leave(_) | Operation::Withdraw(_) | Operation::Delete(_) | Operation::DeleteNamed(_) => {
            true
        }
    }
}

/// Describes an event as one of:
///
/// - barrier: `created`, `configured`, `deleted`; gate: `opened`, `closed`
/// - party: `waiting`, `entered`, `left` (it passed if the same change has `tripped`), `broken`, `expired`
/// - generation, which is reported as the token: `tripped`, `broken`, `finished`
pub(crate) fn describe(event: &Event) -> Option<Described> {
    let (name, rest) = names::split(event.key.name())?;
    let told = |op, item, session, token| Described { family: NAME, op, name, item, session, token };
    let (part, rest) = rest.split_first()?;
    let (after, before) = (event.record.as_deref(), event.previous.as_deref());
    match *part {
        room::CONFIG => {
            let op = match (after, before) {
                (None, _) => "deleted",
                (Some(_), None) => "created",
                (Some(_), Some(_)) => "configured",
            };
            Some(told(op, None, None, None))
        }
        room::MEMBER => {
            let op = match (after.map(room::decoded::<state::Entrant>), event.cause) {
                (Some(entrant), _) if entrant.inside.is_some() => "entered",
                (Some(_), _) => "waiting",
                (None, Cause::Broken) => "broken",
                (None, Cause::SessionExpired) => "expired",
                (None, _) => "left",
            };
            let (id, _) = names::split(rest)?;
            Some(told(op, Some(id), after.or(before)?.session, None))
        }
        room::STATE => {
            let after: State = room::decoded(after?);
            let before = before.map_or_else(|| State { open: false, ..after.clone() }, room::decoded);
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
            Some(told(op, None, None, Some(Revision(before.generation))))
        }
        _ => None,
    }
}

pub(crate) fn selection(name: &str) -> Selection {
    Selection::Prefix(Room::new(name).prefix().to_vec())
}

fn make(txn: &mut Txn<'_>, create: &Create) -> Result<Outcome, StoreRefusal> {
    let Create { barrier: name, config, members, ttl } = create;
    bounded("barrier", name.len(), 1, NAME_BYTES)?;
    let least = u64::from(config.kind != Kind::Gate);
    let most = if config.kind == Kind::Gate { 0 } else { PARTIES };
    if !(least..=most).contains(&config.parties) {
        return Err(StoreRefusal::OutOfBounds("parties".into(), most, config.parties));
    }
    let timeout_fits = config.timeout.is_none_or(|timeout| (1..=TIMEOUT_MS).contains(&timeout.0));
    if !timeout_fits || (config.timeout.is_some() && config.kind != Kind::Cyclic) {
        return Err(StoreRefusal::OutOfBounds(
            "timeout".into(),
            TIMEOUT_MS,
            config.timeout.map_or(0, |it| it.0),
        ));
    }
    if config.exact && config.kind != Kind::Double {
        return Err(StoreRefusal::Malformed);
    }
    if !members.is_empty() && members.len() as u64 != config.parties {
        return Err(StoreRefusal::OutOfBounds("members".into(), config.parties, members.len() as u64));
    }
    let room = Room::new(name);
    if let Some(current) = room.config(txn.view()) {
        if current == *config && declared::are(txn.view(), FAMILY, &names::closed(name), members) {
            lasting::set(txn, &room.object(), *ttl)?;
            return Ok(Outcome::Barrier(false));
        }
        let state = room.state(txn.view());
        if state.waiting + state.inside + state.leaving > 0 || state.open {
            return Err(Refusal::InUse(current).into());
        }
    }
    room.configure(txn, *config, members, *ttl)?;
    Ok(Outcome::Barrier(true))
}

fn come(txn: &mut Txn<'_>, enter: Enter) -> Result<Outcome, StoreRefusal> {
    let Enter { barrier: name, id, attach, wait, generation } = enter;
    bounded("id", id.len(), 1, NAME_BYTES)?;
    let (room, view) = (Room::new(&name), txn.view());
    let config = room.config(view).ok_or(Refusal::NotFound)?;
    if config.kind == Kind::Gate {
        return Err(Refusal::OtherKind(config.kind).into());
    }
    if !declared::admits(view, FAMILY, &names::closed(&name), &id) {
        return Err(Refusal::NotMember(id).into());
    }
    let state = room.state(view);
    if let Some(asked) = generation.filter(|asked| *asked != state.generation) {
        return match state.fate(asked) {
            None => Err(Refusal::NoSuchGeneration(state.generation).into()),
            // Feature level 1 reported a forgotten generation as `Lost`.
            Some(Err(Why::Forgotten)) if txn.level() < Level::TWO => {
                Err(Refusal::Broken(asked, Why::Lost).into())
            }
            Some(Err(why)) => Err(Refusal::Broken(asked, why).into()),
            Some(Ok(())) => Ok(Outcome::Passed(Passed { id, session: None, generation: asked, index: None })),
        };
    }
    if matches!(attach, Attach::Keep) {
        return Err(StoreRefusal::Malformed);
    }
    let here = room.find(view, &id);
    let in_line = matches!(here, Some((Stage::Waiting, ..)));
    let gets_in = match here {
        Some((Stage::Inside, ..)) => true,
        Some((Stage::Waiting, ..)) => false,
        Some((Stage::Out, ..)) | None => state.lets_in(config),
    };
    if let Attach::Session(session) = attach
        && view.session(session).is_none()
    {
        return Err(StoreRefusal::SessionExpired(session));
    }
    if !wait && !gets_in {
        return Err(Refusal::Waiting(state.waiting, config.parties).into());
    }
    if !gets_in && !in_line && state.waiting >= WAITERS {
        return Err(Refusal::TooManyWaiters(WAITERS).into());
    }
    let current = here.as_ref().and_then(|(.., session)| *session);
    let session = txn.attach(&attach, current)?;
    match here {
        Some((Stage::Waiting | Stage::Inside, entrant, current)) => {
            if session != current {
                room.write(txn, &id, session, &entrant);
            }
            Ok(room.outcome(txn.view(), config, &id, session, &entrant))
        }
        Some((Stage::Out, ..)) | None => {
            room.make_room(txn, &id)?;
            Ok(room.arrive(txn, config, &id, session))
        }
    }
}

fn leave(txn: &mut Txn<'_>, claim: &Claim) -> Result<Outcome, StoreRefusal> {
    let (room, view) = (Room::new(&claim.barrier), txn.view());
    let config = room.config(view).ok_or(Refusal::NotFound)?;
    if config.kind == Kind::Gate {
        return Err(Refusal::OtherKind(config.kind).into());
    }
    let state = room.state(view);
    if let Some(asked) = claim.generation.filter(|asked| *asked != state.generation) {
        return match state.fate(asked) {
            None => Err(Refusal::NoSuchGeneration(state.generation).into()),
            Some(_) => Ok(Outcome::Left(asked, 0)),
        };
    }
    let found = room.find(view, &claim.id);
    let found = found.filter(|(.., session)| claim.session.is_none() || claim.session == *session);
    match found.ok_or(Refusal::NotInside)? {
        (Stage::Waiting, entrant, _) => {
            room.step_out(txn, config, &claim.id, &entrant);
            Ok(Outcome::Withdrawn)
        }
        (Stage::Inside, entrant, session) => Ok(room.go_out(txn, config, &claim.id, session, &entrant)),
        (Stage::Out, ..) => Ok(Outcome::Left(state.generation, state.inside)),
    }
}

fn turn(txn: &mut Txn<'_>, name: &str, open: bool) -> Result<Outcome, StoreRefusal> {
    bounded("barrier", name.len(), 1, NAME_BYTES)?;
    let room = Room::new(name);
    match room.config(txn.view()) {
        Some(config) if config.kind != Kind::Gate => return Err(Refusal::OtherKind(config.kind).into()),
        Some(_) => {}
        None => {
            let config = Config { kind: Kind::Gate, parties: 0, exact: false, timeout: None };
            room.configure(txn, config, &[], None)?;
        }
    }
    Ok(Outcome::Turned(open, room.set_open(txn, open)))
}
