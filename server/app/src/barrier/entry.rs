//! Entering a barrier and leaving it: a claim that is granted when all have come.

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

/// The claim of one that comes. With a session it lives as long as that; without one, until its generation is over or its
/// caller gives up.
pub struct Entering {
    enter: Enter,
    /// What it was told last.
    told: Option<barrier::Place>,
}

/// How it ended for one that came.
pub struct Entered {
    /// All have come; or why they never will.
    pub passed: Result<Passed, Fault>,
    pub session: SessionId,
}

/// A place among those who wait.
pub struct Place {
    pub barrier: Box<str>,
    pub place: barrier::Place,
}

/// One that left.
#[derive(Debug, Clone, Copy)]
pub struct Left {
    /// The one it was inside of; `None` if it had only waited, and does so no more.
    pub generation: Option<u64>,
    /// How many are still inside.
    pub inside: u64,
    pub all_are_out: bool,
}

impl Entering {
    /// Who names no id goes by that of its session.
    ///
    /// # Errors
    /// It has neither.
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
                return Err(Fault::argument("id", "required without session, ttl and hold=true"));
            }
            (None, session) => session.to_string().into(),
        };
        Ok(Self { enter: Enter { barrier, id, attach, wait, generation }, told: None })
    }

    /// The session as asked for. A repeated call may have another: that of the first.
    fn session(&self) -> SessionId {
        claimant(&self.enter.attach)
    }

    /// The entry as the log knows it. A repeated call may go by another id than it would have drawn.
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

/// The last to come never waits: it is told its place as if it had.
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
            // Without a session a try is refused in the words of the log.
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

    /// Whoever gives up breaks the generation itself.
    fn holds_good(&self, entered: &Entered) -> bool {
        entered.passed.is_ok()
    }

    /// A cyclic barrier keeps nothing of those who passed, and what did not come to pass has nobody inside.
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
            // Those who waited with it.
            (place.waiting.saturating_sub(1), place.parties)
        } else {
            let now = app.node.read(|store| barrier::read(store.view(), name));
            (missed.waiting, now.map_or(0, |it| it.config.parties))
        };
        let detail = format!("not all have come barrier={name} waiting={waiting} parties={parties}");
        let fault = Fault::new(Code::BarrierWaiting, detail)
            .with("barrier", name)
            .with("waiting", waiting)
            .with("parties", parties);
        let missing = missing(app, name);
        if missing.is_empty() { fault } else { fault.with("missing", missing) }
    }
}

/// Who leaves. Who names no id goes by that of its session.
///
/// # Errors
/// It has neither.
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

/// Leave a double barrier, and wait until all are out. Whoever only waits to enter waits no more.
///
/// # Errors
/// It is not at the barrier, or its session ends while it waits for the others.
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
        // It is out already, and asks again whether the others are.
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
    // It is out, whatever becomes of the wait for the others.
    app.catch_up(done.revision).await.map_err(Fault::after_entry)?;
    let (app, replayed, way_out) = (app.clone(), done.replayed, barrier::way_out(&name, &id));
    let (selection, looked_at) = (Selection::Key(way_out.clone()), way_out.clone());
    let look = move |store: &Store| store.get(&looked_at).is_none().then_some(());
    let waited = app.find(selection, end, look).await.after_entry();
    waited.and_then(move |(_, revision)| {
        let (now, is_gone) =
            app.node.read(|store| (barrier::read(store.view(), &name), store.get(&way_out).is_none()));
        let outcome = match now.filter(|it| it.generation == generation) {
            // Of a barrier that is gone all are out.
            None => left(Some(generation), 0),
            Some(_) if is_gone => {
                // It has left all the same. Since then its session has ended, or it has entered again.
                let ended = session.map_or_else(|| session_expired(NO_SESSION), |session| app.over(session));
                return Err(ended.at_revision(revision).after_entry());
            }
            Some(it) => Left { generation: Some(generation), inside: it.inside, all_are_out: false },
        };
        Ok(Done { revision, replayed, outcome })
    })
}
