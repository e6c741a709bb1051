//! Entering and leaving a barrier. An entry is a claim that is granted when all parties have arrived.

use coracle_api::{ErrorCode, Span};
use coracle_recipes::barrier::{
    self, BarrierPassage, BreakReason, Enter, Kind, Operation, Outcome, Rejection,
};
use coracle_recipes::{self as recipes, ClaimState};
use coracle_store::{Attach, Cause, Event, Key, Revision, Selection, SessionId, Store, Timestamp};

use super::missing;
use crate::claim::{Claim, ClaimStatusOf, ClaimedResources, NO_SESSION, WaitPosition, claiming_session};
use crate::error::barrier::{broken, not_all_left, not_inside};
use crate::error::claim::ClaimConflict;
use crate::request::write::AppReply;
use crate::wait::deferred::Deferred;
use crate::{ApiError, App, Caller};

/// The claim of an arriving party. With a session, it lasts as long as the session. Without one, it lasts until its
/// generation is over or the client gives up.
pub struct BarrierClaim {
    enter: Enter,
    /// The position that was last reported for this party.
    last_position: Option<barrier::PartyPosition>,
}

/// The result of entering a barrier.
pub struct BarrierEntered {
    /// The generation that the party passed, or the error if the barrier broke.
    pub passed: Result<BarrierPassage, ApiError>,
    pub session: SessionId,
}

/// A party's position among the waiters at a barrier.
pub struct BarrierWaiter {
    pub barrier: Box<str>,
    pub place: barrier::PartyPosition,
}

/// The result of [`leave`].
#[derive(Debug, Clone, Copy)]
pub struct BarrierLeft {
    /// The generation that the party left. `None` if it was only waiting to enter.
    pub generation: Option<u64>,
    /// The number of parties that are still inside.
    pub inside: u64,
    pub all_left: bool,
}

impl BarrierClaim {
    /// Builds the claim. Without an `id`, the party is identified by its session ID.
    ///
    /// # Errors
    /// There is neither an ID nor a session.
    pub fn new(
        barrier: Box<str>,
        id: Option<Box<str>>,
        attach: Attach,
        wait: bool,
        generation: Option<u64>,
    ) -> Result<Self, ApiError> {
        let id = match (id, claiming_session(&attach)) {
            (Some(id), _) => id,
            (None, NO_SESSION) => {
                return Err(ApiError::invalid_argument(
                    "id",
                    "required unless session, ttl or hold=true is given",
                ));
            }
            (None, session) => session.to_string().into(),
        };
        Ok(Self { enter: Enter { barrier, id, attach, wait, generation }, last_position: None })
    }

    /// The session in the request. A retry may instead end up with the session of the first request.
    fn session(&self) -> SessionId {
        claiming_session(&self.enter.attach)
    }

    /// The entry as the state machine knows it. A retry may have the ID of the first request instead of its own.
    fn entry(&self, session: SessionId) -> barrier::PartyRef {
        let known_position = self.last_position.as_ref().filter(|_| session != self.session());
        let id = known_position.map_or(&self.enter.id, |place| &place.id).clone();
        let session = (session != NO_SESSION).then_some(session);
        barrier::PartyRef { barrier: self.enter.barrier.clone(), id, session, generation: None, failed: None }
    }

    fn record_status(&mut self, status: barrier::PartyState) -> ClaimStatusOf<Self> {
        match status {
            ClaimState::Granted(passed) => {
                let of = |place: &barrier::PartyPosition| place.session;
                let session = passed.as_ref().ok().and_then(|passed| passed.session);
                let session = session.or(self.last_position.as_ref().and_then(of)).unwrap_or(self.session());
                let passed = match passed {
                    Ok(passed) => {
                        self.last_position.get_or_insert_with(|| position_of_last_arrival(&passed));
                        Ok(passed)
                    }
                    Err((generation, why)) => {
                        Err(broken(generation, why).with("barrier", &self.enter.barrier))
                    }
                };
                ClaimState::Granted(BarrierEntered { passed, session })
            }
            ClaimState::Waiting(place) => {
                self.last_position = Some(place.clone());
                ClaimState::Waiting(BarrierWaiter { barrier: self.enter.barrier.clone(), place })
            }
            ClaimState::Gone => ClaimState::Gone,
        }
    }
}

fn is_past(store: &Store, name: &str, generation: u64) -> bool {
    barrier::read(store.view(), name).is_none_or(|it| it.generation > generation)
}

/// The position of the last party to arrive, which never actually waits.
fn position_of_last_arrival(passed: &BarrierPassage) -> barrier::PartyPosition {
    let BarrierPassage { id, session, generation, index } = passed.clone();
    barrier::PartyPosition {
        id,
        session,
        generation: Some(generation),
        position: index.map_or(1, |index| index + 1),
        waiting: 0,
        parties: 0,
        since: Timestamp(0),
    }
}

impl Claim for BarrierClaim {
    type Grant = BarrierEntered;
    type Position = BarrierWaiter;

    fn operation(&self) -> recipes::Operation {
        Operation::Enter(self.enter.clone()).into()
    }

    fn withdraw_operation(&self, session: SessionId) -> recipes::Operation {
        Operation::Withdraw(self.entry(session)).into()
    }

    fn claimed_resources(&self, session: SessionId) -> ClaimedResources {
        let entry = self.entry(session);
        vec![(
            barrier::claimed_resource(&entry.barrier, &entry.id, entry.session),
            // A party that was admitted while its client disconnected has done no work.
            Operation::Leave(barrier::PartyRef { failed: Some(true), ..entry }).into(),
        )]
    }

    fn is_still_held(&mut self, store: &Store, grant: &Self::Grant) -> bool {
        let Ok(passed) = &grant.passed else { return false };
        let resource = barrier::claimed_resource(&self.enter.barrier, &passed.id, passed.session);
        store.has_resource(&resource) && !is_past(store, &self.enter.barrier, passed.generation)
    }

    fn queries_past_outcome(&self, store: &Store) -> bool {
        self.enter.generation.is_some_and(|generation| is_past(store, &self.enter.barrier, generation))
    }

    fn status_from_outcome(&mut self, outcome: recipes::Outcome) -> Option<ClaimStatusOf<Self>> {
        match outcome {
            recipes::Outcome::Barrier(Outcome::Passed(passed)) => {
                Some(self.record_status(ClaimState::Granted(Ok(passed))))
            }
            recipes::Outcome::Barrier(Outcome::Waiting(place)) => {
                Some(self.record_status(ClaimState::Waiting(place)))
            }
            _ => None,
        }
    }

    fn conflict_from_rejection(&self, rejection: recipes::Rejection) -> Option<ClaimConflict> {
        match rejection {
            // Without a session, an attempt that does not wait reports the state machine's rejection as it is.
            _ if self.session() == NO_SESSION => None,
            recipes::Rejection::Barrier(Rejection::Waiting { waiting, .. }) => {
                Some(ClaimConflict::immediate(waiting, Vec::new()))
            }
            _ => None,
        }
    }

    fn watch_selections(&self, _: &Store, _: SessionId) -> Vec<Selection> {
        let id = self.last_position.as_ref().map_or(&self.enter.id, |place| &place.id);
        vec![Selection::Key(barrier::party_key(&self.enter.barrier, id))]
    }

    fn current_status(&mut self, store: &Store, _: SessionId, _: Option<&Event>) -> ClaimStatusOf<Self> {
        let Some(known_position) = &self.last_position else { return ClaimState::Gone };
        let status = barrier::poll(store.view(), &self.enter.barrier, &known_position.id, known_position);
        self.record_status(status)
    }

    fn unchanged_position(&mut self, store: &Store, session: SessionId) -> Option<BarrierWaiter> {
        let Enter { barrier: name, id, generation, .. } = &self.enter;
        let found = barrier::read(store.view(), name)?;
        // A cyclic barrier forgets a party that has passed, so a retry finds that out only by the generation.
        let is_repeatable = generation.map_or(found.config.kind == Kind::Double, |it| it == found.generation);
        let place = barrier::position(store.view(), name, id)
            .filter(|it| is_repeatable && it.session == Some(session))?;
        self.last_position = Some(place.clone());
        Some(BarrierWaiter { barrier: name.clone(), place })
    }

    fn holder(&self, entered: &BarrierEntered) -> SessionId {
        entered.session
    }

    /// A party that gives up breaks the generation itself, and that must not count as a grant.
    fn is_success(&self, entered: &BarrierEntered) -> bool {
        entered.passed.is_ok()
    }

    /// A cyclic barrier stores nothing about parties that have passed, and a broken generation has no party inside.
    fn ends_on_grant(&self, app: &App, entered: &BarrierEntered) -> bool {
        let is_cyclic = || {
            let it = app.node.read(|store| barrier::read(store.view(), &self.enter.barrier));
            it.is_none_or(|it| it.config.kind == Kind::Cyclic)
        };
        let keeps_nothing = |passed: &BarrierPassage| passed.index.is_none() || is_cyclic();
        entered.session == NO_SESSION || entered.passed.as_ref().map_or(true, keeps_nothing)
    }

    fn wait_position(&self, BarrierWaiter { place, .. }: &BarrierWaiter) -> WaitPosition {
        let session = place.session.unwrap_or(self.session());
        WaitPosition { session, position: place.position, blockers: Vec::new(), closed_until: None }
    }

    fn not_granted_error(&self, app: &App, conflict: ClaimConflict) -> ApiError {
        let name = &*self.enter.barrier;
        let (waiting, parties) = if let Some(place) = &self.last_position {
            // Count the other waiters, without this one.
            (place.waiting.saturating_sub(1), place.parties)
        } else {
            let now = app.node.read(|store| barrier::read(store.view(), name));
            (conflict.waiting, now.map_or(0, |it| it.config.parties))
        };
        let detail =
            format!("not all parties have arrived barrier={name} waiting={waiting} parties={parties}");
        let error = ApiError::new(ErrorCode::BarrierWaiting, detail)
            .with("barrier", name)
            .with("waiting", waiting)
            .with("parties", parties);
        let missing = missing(app, name);
        if missing.is_empty() { error } else { error.with("missing", missing) }
    }
}

/// Identifies the party that leaves. Without an `id`, the party is identified by its session ID.
///
/// # Errors
/// There is neither an ID nor a session.
pub fn leave_claim(
    barrier: Box<str>,
    id: Option<Box<str>>,
    session: Option<SessionId>,
    generation: Option<u64>,
    has_failed: bool,
) -> Result<barrier::PartyRef, ApiError> {
    let id = id.or_else(|| session.map(|session| session.to_string().into()));
    let id = id.ok_or_else(|| ApiError::invalid_argument("id", "id or session is required"))?;
    Ok(barrier::PartyRef { barrier, id, session, generation, failed: has_failed.then_some(true) })
}

/// Leaves a double barrier and waits until all parties have left. A party that is still waiting to enter stops waiting.
///
/// # Errors
/// The party is not at the barrier, or its session ends or the barrier is deleted while it waits for the others. Also if
/// another party has failed or was removed, unless `strict` is false or this party has failed itself. If `strict` is true, also
/// if the party was only waiting to enter.
pub async fn leave(
    app: &App,
    caller: Caller,
    claim: barrier::PartyRef,
    wait: Span,
    strict: Option<bool>,
) -> Result<Deferred<AppReply<BarrierLeft>>, ApiError> {
    let is_strict = strict.unwrap_or(claim.failed.is_none());
    let name = claim.barrier.clone();
    let id = claim.id.clone();
    let session = claim.session;
    let end = caller.received + wait.as_duration();
    let resource = barrier::claimed_resource(&name, &id, session);
    let requested_generation = claim.generation;

    let done =
        match (app.release_claim(caller, resource, Operation::Leave(claim)).await, requested_generation) {
            // The party has already left, and is checking again whether the others have.
            (Err(error), Some(generation)) if error.code == ErrorCode::ClaimEnded => {
                repeated_leave(app, &name, &id, generation).await?.ok_or(error)?
            }
            (done, _) => done?.map(|outcome| outcome.unwrap_or(Outcome::Withdrawn)),
        };

    let generation = match done.outcome {
        Outcome::Withdrawn if strict == Some(true) => return Err(not_inside().at_revision(done.revision)),
        Outcome::Withdrawn => return Ok(Deferred::Ready(done.map(|_| all_left(None)))),
        Outcome::Left { generation, inside: 0 } => {
            if is_strict {
                app.catch_up(done.revision).await.map_err(ApiError::with_unknown_effect)?;
                app.node.read(|store| check_all_left(store, &name, generation, done.revision))?;
            }
            return Ok(Deferred::Ready(done.map(|_| all_left(Some(generation)))));
        }
        Outcome::Left { generation, .. } => generation,
        other => return Err(ApiError::unexpected_outcome(&other)),
    };

    // The party has left, however the wait for the others ends.
    app.catch_up(done.revision).await.map_err(ApiError::with_unknown_effect)?;
    let exit_key = barrier::exit_key(&name, &id);
    let selection = Selection::Key(exit_key.clone());
    let watched = exit_key.clone();
    let read_fn = move |store: &Store| store.get(&watched).is_none().then_some(());
    let waited = app.wait_until(selection, end, read_fn).await.with_unknown_effect();

    let app = app.clone();
    let replayed = done.replayed;
    let party = DepartedParty { barrier: name, exit_key, session, generation, is_strict };
    waited.and_then(move |(_, revision)| {
        Ok(AppReply { revision, replayed, outcome: party.outcome(&app, revision)? })
    })
}

fn all_left(generation: Option<u64>) -> BarrierLeft {
    BarrierLeft { generation, inside: 0, all_left: true }
}

/// The reply to a party that has already left `generation`. `None` if others are still inside and nothing records that
/// this party has left.
async fn repeated_leave(
    app: &App,
    name: &str,
    id: &str,
    generation: u64,
) -> Result<Option<AppReply<Outcome>>, ApiError> {
    app.read_barrier(app.deadline()).await?;
    let now = app.node.read(|store| barrier::read(store.view(), name));
    let inside = now.filter(|it| it.generation == generation).map_or(0, |it| it.inside);
    if inside > 0 && app.node.read(|store| store.get(&barrier::exit_key(name, id)).is_none()) {
        return Ok(None);
    }

    let outcome = Outcome::Left { generation, inside };
    Ok(Some(AppReply { revision: app.revision(), replayed: false, outcome }))
}

/// A party that has left a double barrier, and waits for the others to leave.
struct DepartedParty {
    barrier: Box<str>,
    exit_key: Key,
    session: Option<SessionId>,
    generation: u64,
    is_strict: bool,
}

impl DepartedParty {
    /// The result of a wait that ended at `revision`.
    fn outcome(&self, app: &App, revision: Revision) -> Result<BarrierLeft, ApiError> {
        let (now, is_gone) = app
            .node
            .read(|store| (barrier::read(store.view(), &self.barrier), store.get(&self.exit_key).is_none()));

        match now.filter(|it| it.generation == self.generation) {
            None => {
                app.node.read(|store| self.check_generation_end(store, revision))?;
                Ok(all_left(Some(self.generation)))
            }
            Some(_) if is_gone && self.session.is_some() => {
                // The party did leave, but its session has ended since, or it has entered again.
                let ended = app.grant_ended_error(self.session.unwrap_or(NO_SESSION));
                Err(ended.at_revision(revision).with_unknown_effect())
            }
            Some(it) => {
                Ok(BarrierLeft { generation: Some(self.generation), inside: it.inside, all_left: false })
            }
        }
    }

    /// Checks that the generation did not end by the barrier's deletion or, if strict, by the removal of a party.
    fn check_generation_end(&self, store: &Store, revision: Revision) -> Result<(), ApiError> {
        let removal = store.key_history(&self.exit_key).find(|(_, _, event)| event.record.is_none());
        match removal {
            Some((at, _, event)) if event.cause == Cause::Broken => {
                Err(not_all_left(self.generation, BreakReason::Deleted).at_revision(at))
            }
            _ if self.is_strict => {
                check_all_left(store, &self.barrier, self.generation, removal.map_or(revision, |(at, ..)| at))
            }
            _ => Ok(()),
        }
    }
}

/// Checks that no party was removed from a generation that ended by `revision`. The barrier may have been deleted since.
fn check_all_left(store: &Store, name: &str, generation: u64, revision: Revision) -> Result<(), ApiError> {
    let is_same_barrier = |why: &Option<BreakReason>| *why != Some(BreakReason::Deleted);
    let now = Some(barrier::why_incomplete(store.view(), name, generation)).filter(is_same_barrier);
    let then = || barrier::why_incomplete(store.view_at(revision).unwrap_or(store.view()), name, generation);
    now.unwrap_or_else(then).map_or(Ok(()), |why| Err(not_all_left(generation, why).at_revision(revision)))
}
