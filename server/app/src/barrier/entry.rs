//! Entering and leaving a barrier. An entry is a claim that is granted when all parties have arrived.

use coracle_api::{Code, Span};
use coracle_recipes::barrier::{self, Enter, Kind, Operation, Outcome, Passed, Refusal};
use coracle_recipes::{self as recipes, Turn};
use coracle_store::{Attach, Key, Selection, SessionId, Store, Timestamp};

use super::{broken, missing};
use crate::claim::{Claim, Missed, NO_SESSION, Stakes, Standing, TurnOf, claimant};
use crate::refusal::session_expired;
use crate::soon::Soon;
use crate::write::Done;
use crate::{App, Caller, Fault};

/// The claim of an arriving party. With a session, it lasts as long as the session. Without one, it lasts until its
/// generation is over or the client gives up.
pub struct Entering {
    enter: Enter,
    /// The position that was last reported for this party.
    told: Option<barrier::Place>,
}

/// The result of entering a barrier.
pub struct Entered {
    /// The generation that the party passed, or the error if the barrier broke.
    pub passed: Result<Passed, Fault>,
    pub session: SessionId,
}

/// A party's position among the waiters at a barrier.
pub struct Place {
    pub barrier: Box<str>,
    pub place: barrier::Place,
}

/// The result of [`leave`].
#[derive(Debug, Clone, Copy)]
pub struct Left {
    /// The generation that the party left. `None` if it was only waiting to enter.
    pub generation: Option<u64>,
    /// The number of parties that are still inside.
    pub inside: u64,
    pub all_are_out: bool,
}

impl Entering {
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
    ) -> Result<Self, Fault> {
        let id = match (id, claimant(&attach)) {
            (Some(id), _) => id,
            (None, NO_SESSION) => {
                return Err(Fault::argument("id", "required unless session, ttl or hold=true is given"));
            }
            (None, session) => session.to_string().into(),
        };
        Ok(Self { enter: Enter { barrier, id, attach, wait, generation }, told: None })
    }

    /// The session in the request. A retry may instead end up with the session of the first request.
    fn session(&self) -> SessionId {
        claimant(&self.enter.attach)
    }

    /// The entry as the state machine knows it. A retry may have the ID of the first request instead of its own.
    fn entry(&self, session: SessionId) -> barrier::Claim {
        let told = self.told.as_ref().filter(|_| session != self.session());
        let id = told.map_or(&self.enter.id, |place| &place.id).clone();
        let session = (session != NO_SESSION).then_some(session);
        barrier::Claim { barrier: self.enter.barrier.clone(), id, session, generation: None }
    }

    fn tell(&mut self, turn: barrier::Turn) -> TurnOf<Self> {
        match turn {
            Turn::Granted(passed) => {
                let of = |place: &barrier::Place| place.session;
                let session = passed.as_ref().ok().and_then(|passed| passed.session);
                let session = session.or(self.told.as_ref().and_then(of)).unwrap_or(self.session());
                let passed = match passed {
                    Ok(passed) => {
                        self.told.get_or_insert_with(|| as_if_it_had_waited(&passed));
                        Ok(passed)
                    }
                    Err((generation, why)) => {
                        Err(broken(generation, why).with("barrier", &self.enter.barrier))
                    }
                };
                Turn::Granted(Entered { passed, session })
            }
            Turn::Waiting(place) => {
                self.told = Some(place.clone());
                Turn::Waiting(Place { barrier: self.enter.barrier.clone(), place })
            }
            Turn::Gone => Turn::Gone,
        }
    }
}

fn is_past(store: &Store, name: &str, generation: u64) -> bool {
    barrier::read(store.view(), name).is_none_or(|it| it.generation > generation)
}

/// The position of the last party to arrive, which never actually waits.
fn as_if_it_had_waited(passed: &Passed) -> barrier::Place {
    let Passed { id, session, generation, index } = passed.clone();
    barrier::Place {
        id,
        session,
        generation: Some(generation),
        position: index.map_or(1, |index| index + 1),
        waiting: 0,
        parties: 0,
        since: Timestamp(0),
    }
}

impl Claim for Entering {
    type Grant = Entered;
    type Place = Place;

    fn operation(&self) -> recipes::Operation {
        Operation::Enter(self.enter.clone()).into()
    }

    fn withdrawal(&self, session: SessionId) -> recipes::Operation {
        Operation::Withdraw(self.entry(session)).into()
    }

    fn stakes(&self, session: SessionId) -> Stakes {
        let entry = self.entry(session);
        vec![(barrier::stake(&entry.barrier, &entry.id, entry.session), Operation::Leave(entry).into())]
    }

    fn still_has(&mut self, store: &Store, grant: &mut Self::Grant) -> bool {
        let Ok(passed) = &grant.passed else { return false };
        let stake = barrier::stake(&self.enter.barrier, &passed.id, passed.session);
        store.has_stake(&stake) && !is_past(store, &self.enter.barrier, passed.generation)
    }

    fn asks_of_the_past(&self, store: &Store) -> bool {
        self.enter.generation.is_some_and(|generation| is_past(store, &self.enter.barrier, generation))
    }

    fn answered(&mut self, outcome: recipes::Outcome) -> Option<TurnOf<Self>> {
        match outcome {
            recipes::Outcome::Barrier(Outcome::Passed(passed)) => Some(self.tell(Turn::Granted(Ok(passed)))),
            recipes::Outcome::Barrier(Outcome::Waiting(place)) => Some(self.tell(Turn::Waiting(place))),
            _ => None,
        }
    }

    fn in_the_way(&self, refusal: recipes::Refusal) -> Option<Missed> {
        match refusal {
            // Without a session, an attempt that does not wait reports the state machine's rejection as it is.
            _ if self.session() == NO_SESSION => None,
            recipes::Refusal::Barrier(Refusal::Waiting(waiting, _)) => Some(Missed::now(waiting, Vec::new())),
            _ => None,
        }
    }

    fn watched(&self, _: &Store, _: SessionId) -> Vec<Selection> {
        let id = self.told.as_ref().map_or(&self.enter.id, |place| &place.id);
        vec![Selection::Key(barrier::arrival(&self.enter.barrier, id))]
    }

    fn poll(&mut self, store: &Store, _: SessionId, _: Option<&Key>) -> TurnOf<Self> {
        let Some(told) = &self.told else { return Turn::Gone };
        let turn = barrier::poll(store.view(), &self.enter.barrier, &told.id, told);
        self.tell(turn)
    }

    fn holder(&self, entered: &Entered) -> SessionId {
        entered.session
    }

    /// A party that gives up breaks the generation itself, and that must not count as a grant.
    fn holds_good(&self, entered: &Entered) -> bool {
        entered.passed.is_ok()
    }

    /// A cyclic barrier stores nothing about parties that have passed, and a broken generation has no party inside.
    fn ends(&self, app: &App, entered: &Entered) -> bool {
        let is_cyclic = || {
            let it = app.node.read(|store| barrier::read(store.view(), &self.enter.barrier));
            it.is_none_or(|it| it.config.kind == Kind::Cyclic)
        };
        let keeps_nothing = |passed: &Passed| passed.index.is_none() || is_cyclic();
        entered.session == NO_SESSION || entered.passed.as_ref().map_or(true, keeps_nothing)
    }

    fn standing(&self, Place { place, .. }: &Place) -> Standing {
        let session = place.session.unwrap_or(self.session());
        Standing { session, position: place.position, blockers: Vec::new(), closed_until: None }
    }

    fn missed(&self, app: &App, missed: Missed) -> Fault {
        let name = &*self.enter.barrier;
        let (waiting, parties) = if let Some(place) = &self.told {
            // Count the other waiters, without this one.
            (place.waiting.saturating_sub(1), place.parties)
        } else {
            let now = app.node.read(|store| barrier::read(store.view(), name));
            (missed.waiting, now.map_or(0, |it| it.config.parties))
        };
        let detail =
            format!("not all parties have arrived barrier={name} waiting={waiting} parties={parties}");
        let fault = Fault::new(Code::BarrierWaiting, detail)
            .with("barrier", name)
            .with("waiting", waiting)
            .with("parties", parties);
        let missing = missing(app, name);
        if missing.is_empty() { fault } else { fault.with("missing", missing) }
    }
}

/// Identifies the party that leaves. Without an `id`, the party is identified by its session ID.
///
/// # Errors
/// There is neither an ID nor a session.
pub fn leaving(
    barrier: Box<str>,
    id: Option<Box<str>>,
    session: Option<SessionId>,
    generation: Option<u64>,
) -> Result<barrier::Claim, Fault> {
    let id = id.or_else(|| session.map(|session| session.to_string().into()));
    let id = id.ok_or_else(|| Fault::argument("id", "id or session is required"))?;
    Ok(barrier::Claim { barrier, id, session, generation })
}

/// Leaves a double barrier and waits until all parties have left. A party that is still waiting to enter stops waiting.
///
/// # Errors
/// The party is not at the barrier, or its session ends while it waits for the others.
pub async fn leave(
    app: &App,
    caller: Caller,
    claim: barrier::Claim,
    wait: Span,
) -> Result<Soon<Done<Left>>, Fault> {
    let (name, id, session) = (claim.barrier.clone(), claim.id.clone(), claim.session);
    let end = caller.received + wait.as_duration();
    let (stake, asked) = (barrier::stake(&name, &id, session), claim.generation);
    let done = match (app.release(caller, stake, Operation::Leave(claim)).await, asked) {
        // The party has already left, and is checking again whether the others have.
        (Err(fault), Some(generation)) if fault.code == Code::ClaimEnded => {
            app.barrier(app.deadline()).await?;
            let now = app.node.read(|store| barrier::read(store.view(), &name));
            let inside = now.filter(|it| it.generation == generation).map_or(0, |it| it.inside);
            if inside > 0 && app.node.read(|store| store.get(&barrier::way_out(&name, &id)).is_none()) {
                return Err(fault);
            }
            Done { revision: app.revision(), replayed: false, outcome: Outcome::Left(generation, inside) }
        }
        (done, _) => done?.map(|outcome| outcome.unwrap_or(Outcome::Withdrawn)),
    };
    let left = |generation, inside| Left { generation, inside, all_are_out: inside == 0 };
    let generation = match done.outcome {
        Outcome::Withdrawn => return Ok(Soon::Now(done.map(|_| left(None, 0)))),
        Outcome::Left(generation, 0) => return Ok(Soon::Now(done.map(|_| left(Some(generation), 0)))),
        Outcome::Left(generation, _) => generation,
        other => return Err(Fault::odd(&other)),
    };
    // The party has left, however the wait for the others ends.
    app.catch_up(done.revision).await.map_err(Fault::after_entry)?;
    let (app, replayed, way_out) = (app.clone(), done.replayed, barrier::way_out(&name, &id));
    let (selection, looked_at) = (Selection::Key(way_out.clone()), way_out.clone());
    let look = move |store: &Store| store.get(&looked_at).is_none().then_some(());
    let waited = app.find(selection, end, look).await.after_entry();
    waited.and_then(move |(_, revision)| {
        let (now, is_gone) =
            app.node.read(|store| (barrier::read(store.view(), &name), store.get(&way_out).is_none()));
        let outcome = match now.filter(|it| it.generation == generation) {
            // If the barrier no longer exists, all parties have left.
            None => left(Some(generation), 0),
            Some(_) if is_gone => {
                // The party did leave, but its session has ended since, or it has entered again.
                let ended = session.map_or_else(|| session_expired(NO_SESSION), |session| app.over(session));
                return Err(ended.at_revision(revision).after_entry());
            }
            Some(it) => Left { generation: Some(generation), inside: it.inside, all_are_out: false },
        };
        Ok(Done { revision, replayed, outcome })
    })
}
