//! Property tests of cyclic and double barriers: random arrivals, compared with lists of names.

use std::collections::{BTreeMap, BTreeSet};

use coracle_recipes::barrier::{
    self, BreakReason, Config, Create, Enter, Kind, Outcome, PartyPosition, PartyRef,
};
use coracle_recipes::{ClaimState, Operation};
use coracle_store::{Action, Attach, Millis, SessionId};
use coracle_test_support::property;
use proptest::collection::{btree_set, vec};
use proptest::prelude::*;

use crate::driver::{Driver, attach};

const NAME: &str = "b";
const IDS: [&str; 5] = ["w", "w1", "v", "\0", "é"];
const SESSIONS: u64 = 5;
const TIMEOUT: u64 = 1_000;

#[derive(Debug, Clone)]
enum Step {
    Open(u64),
    /// `session` also says whether the session is private.
    Enter {
        id: usize,
        session: Option<(u64, bool)>,
        wait: bool,
    },
    Leave(usize, Option<u64>),
    Withdraw(usize),
    Expire(Vec<u64>),
    Close(BTreeSet<u64>),
    Time(u64),
    Compact,
    Restart,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let id = 0..IDS.len();
    let session = 1..=SESSIONS;
    let live = prop_oneof![
        1 => Just(None),
        5 => (session.clone(), prop::bool::weighted(0.4)).prop_map(Some),
    ];
    let step = prop_oneof![
        3 => session.clone().prop_map(Step::Open),
        14 => (id.clone(), live, prop::bool::weighted(0.85)).prop_map(|(id, live, wait)| Step::Enter { id, session: live, wait }),
        6 => (id.clone(), prop::option::weighted(0.2, session.clone())).prop_map(|(id, s)| Step::Leave(id, s)),
        1 => id.prop_map(Step::Withdraw),
        2 => vec(session.clone(), 1..3).prop_map(Step::Expire),
        1 => btree_set(session, 1..3).prop_map(Step::Close),
        1 => (1..2 * TIMEOUT).prop_map(Step::Time),
        1 => Just(Step::Compact),
        1 => Just(Step::Restart),
    ];
    vec(step, 1..60)
}

type Party = (&'static str, Option<u64>);

struct Model {
    config: Config,
    /// The declared members. If empty, any party may arrive.
    members: Vec<&'static str>,
    /// The live sessions, and whether each is private.
    sessions: BTreeMap<u64, bool>,
    line: Vec<Party>,
    inside: Vec<Party>,
    out: Vec<Party>,
    generation: u64,
    due: Option<u64>,
    /// The result of each finished generation of a cyclic barrier.
    fates: BTreeMap<u64, bool>,
}

/// The result that the model expects for a step.
#[derive(Debug, PartialEq)]
enum ExpectedResult {
    Passed(u64),
    Waiting(u64),
    Left(u64),
    Withdrawn,
    Done,
    No,
}

impl Model {
    fn running(&self) -> bool {
        !self.inside.is_empty() || !self.out.is_empty()
    }

    fn end(&mut self, passed: bool) {
        self.fates.insert(self.generation, passed);
        self.generation += 1;
        self.line.clear();
        self.due = None;
    }

    /// Applies all transitions that follow automatically from a step.
    fn settle(&mut self) {
        let parties = usize::try_from(self.config.parties).unwrap();
        if self.config.kind == Kind::Double {
            if self.inside.is_empty() && !self.out.is_empty() {
                self.out.clear();
                self.generation += 1;
            }
            if !self.running() && self.line.len() >= parties {
                let most = if self.config.exact { parties } else { self.line.len() };
                self.inside = self.line.drain(..most).collect();
            }
        } else if self.line.len() >= parties {
            self.end(true);
        }
        let line = &self.line;
        let inside = &self.inside;
        let out = &self.out;
        self.sessions.retain(|id, private| {
            !*private || line.iter().chain(inside).chain(out).any(|(_, session)| *session == Some(*id))
        });
    }

    fn drop(&mut self, ended: &BTreeSet<u64>) {
        self.sessions.retain(|id, _| !ended.contains(id));
        let survives = |(_, session): &Party| session.is_none_or(|session| !ended.contains(&session));
        let waiting = self.line.len();
        let was_inside = !self.inside.is_empty();
        self.line.retain(survives);
        self.inside.retain(survives);
        self.out.retain(survives);
        if self.config.kind == Kind::Cyclic && self.line.len() < waiting {
            self.end(false);
        }
        if was_inside && self.inside.is_empty() && self.out.is_empty() {
            self.generation += 1;
        }
    }

    fn step(&mut self, step: &Step, now: u64) -> ExpectedResult {
        let predicted = self.said(step, now);
        self.settle();
        predicted
    }

    fn said(&mut self, step: &Step, now: u64) -> ExpectedResult {
        match step {
            Step::Open(id) => {
                let fresh = !self.sessions.contains_key(id);
                self.sessions.entry(*id).or_insert(false);
                if fresh { ExpectedResult::Done } else { ExpectedResult::No }
            }
            Step::Enter { id, session: live, wait } => self.enter(IDS[*id], *live, *wait, now),
            Step::Leave(id, session) => {
                let id = IDS[*id];
                let own = |(other, live): &&Party| *other == id && (session.is_none() || *live == *session);
                if self.line.iter().any(|party| own(&party)) {
                    self.line.retain(|(other, _)| *other != id);
                    if self.config.kind == Kind::Cyclic {
                        self.end(false);
                    }
                    return ExpectedResult::Withdrawn;
                }
                if let Some(party) = self.inside.iter().find(own).copied() {
                    self.inside.retain(|(other, _)| *other != id);
                    self.out.push(party);
                    return ExpectedResult::Left(self.inside.len() as u64);
                }
                if self.out.iter().any(|party| own(&party)) {
                    return ExpectedResult::Left(self.inside.len() as u64);
                }
                ExpectedResult::No
            }
            Step::Withdraw(id) => {
                let waiting = self.line.len();
                self.line.retain(|(other, _)| *other != IDS[*id]);
                if self.config.kind == Kind::Cyclic && self.line.len() < waiting {
                    self.end(false);
                }
                ExpectedResult::Withdrawn
            }
            Step::Expire(ids) => {
                self.drop(&ids.iter().copied().collect());
                ExpectedResult::Done
            }
            Step::Close(ids) => {
                if !ids.iter().all(|id| self.sessions.contains_key(id)) {
                    return ExpectedResult::No;
                }
                self.drop(ids);
                ExpectedResult::Done
            }
            Step::Time(_) => {
                if self.due.is_some_and(|due| due <= now) {
                    self.end(false);
                }
                ExpectedResult::Done
            }
            Step::Compact | Step::Restart => ExpectedResult::Done,
        }
    }

    fn enter(&mut self, id: &'static str, live: Option<(u64, bool)>, wait: bool, now: u64) -> ExpectedResult {
        if !self.members.is_empty() && !self.members.contains(&id) {
            return ExpectedResult::No;
        }
        let in_line = self.line.iter().any(|(other, _)| *other == id);
        let is_inside = self.inside.iter().any(|(other, _)| *other == id);
        let completes = self.line.len() as u64 + 1 >= self.config.parties;
        let joins = self.running() && !self.config.exact;
        let gets_in = is_inside || (!in_line && (joins || (completes && !self.running())));
        let session_is_fine =
            live.is_none_or(|(session, private)| self.sessions.contains_key(&session) != private);
        if (!wait && !gets_in) || !session_is_fine {
            return ExpectedResult::No;
        }
        if let Some((session, true)) = live {
            self.sessions.insert(session, true);
        }
        let party = (id, live.map(|(session, _)| session));
        self.out.retain(|(other, _)| *other != id);
        for other in self.line.iter_mut().chain(&mut self.inside).filter(|(other, _)| *other == id) {
            *other = party;
        }
        if is_inside {
            return ExpectedResult::Passed(self.generation);
        }
        if joins {
            self.inside.push(party);
            return ExpectedResult::Passed(self.generation);
        }
        if !in_line {
            self.line.push(party);
            if self.line.len() == 1 && self.config.kind == Kind::Cyclic && self.config.timeout.is_some() {
                self.due = Some(now + TIMEOUT);
            }
        }
        let first = usize::try_from(self.config.parties).unwrap();
        let admitted = if self.config.exact { first } else { usize::MAX };
        let position = self.line.iter().position(|(other, _)| *other == id).unwrap();
        if !self.running() && self.line.len() >= first && position < admitted {
            return ExpectedResult::Passed(self.generation);
        }
        ExpectedResult::Waiting(position as u64 + 1)
    }
}

fn said(outcome: Option<Outcome>) -> (ExpectedResult, Option<PartyPosition>) {
    match outcome {
        None => (ExpectedResult::No, None),
        Some(Outcome::Passed(passed)) => (ExpectedResult::Passed(passed.generation), None),
        Some(Outcome::Waiting(place)) => (ExpectedResult::Waiting(place.position), Some(place)),
        Some(Outcome::Left { inside, .. }) => (ExpectedResult::Left(inside), None),
        Some(Outcome::Withdrawn) => (ExpectedResult::Withdrawn, None),
        Some(other) => panic!("{other:?}"),
    }
}

fn done(yes: bool) -> (ExpectedResult, Option<PartyPosition>) {
    (if yes { ExpectedResult::Done } else { ExpectedResult::No }, None)
}

fn run(driver: &mut Driver, operation: barrier::Operation) -> Option<Outcome> {
    match driver.run(&Operation::Barrier(operation)) {
        Ok(coracle_recipes::Outcome::Barrier(outcome)) => Some(outcome),
        Ok(other) => panic!("{other:?}"),
        Err(_) => None,
    }
}

fn take(driver: &mut Driver, step: &Step) -> (ExpectedResult, Option<PartyPosition>) {
    match step {
        Step::Open(id) => done(driver.open(*id)),
        Step::Enter { id, session: live, wait } => {
            let attach = live.map_or(Attach::None, |(session, private)| attach(session, private));
            let barrier = NAME.into();
            let id = IDS[*id].into();
            let enter = Enter { barrier, id, attach, wait: *wait, generation: None };
            said(run(driver, barrier::Operation::Enter(enter)))
        }
        Step::Leave(id, session) => {
            said(run(driver, barrier::Operation::Leave(claim(IDS[*id], session.map(SessionId)))))
        }
        Step::Withdraw(id) => said(run(driver, barrier::Operation::Withdraw(claim(IDS[*id], None)))),
        Step::Expire(ids) => {
            driver.expire(ids);
            done(true)
        }
        Step::Close(ids) => done(driver.close(&ids.iter().copied().collect::<Vec<_>>())),
        Step::Time(millis) => {
            driver.wait(*millis);
            done(true)
        }
        Step::Compact => done(driver.action(Action::Compact(driver.store.revision())).is_ok()),
        Step::Restart => {
            driver.restart();
            done(true)
        }
    }
}

fn claim(id: &str, session: Option<SessionId>) -> PartyRef {
    PartyRef { barrier: NAME.into(), id: id.into(), session, generation: None, failed: None }
}

fn assert_room(driver: &Driver, model: &Model) {
    let view = driver.store.view();
    let it = barrier::read(view, NAME).unwrap();
    let numbers = (it.generation, it.waiting, it.inside, it.leaving);
    let lens = [&model.line, &model.inside, &model.out].map(|list| list.len() as u64);
    assert_eq!(numbers, (model.generation, lens[0], lens[1], lens[2]));
    assert_eq!(it.due.map(|due| due.0), model.due);
    let parties = barrier::parties(view, NAME, 99);
    let listed = |waits: bool| {
        let some = parties.iter().filter(move |party| party.inside.is_none() == waits);
        some.map(|party| (party.id.clone(), party.session.map(|session| session.0)))
    };
    let owned = |list: &[Party]| list.iter().map(|(id, s)| (String::from(*id), *s)).collect::<Vec<_>>();
    assert_eq!(listed(true).collect::<Vec<_>>(), owned(&model.line));
    let inside: BTreeSet<_> = listed(false).collect();
    assert_eq!(inside, owned(&model.inside).into_iter().collect());
    let indexes: BTreeSet<_> = parties.iter().filter_map(|party| party.inside).collect();
    assert_eq!(indexes.len(), inside.len(), "each has an index of its own");
    let here = |id: &&&str| model.line.iter().chain(&model.inside).chain(&model.out).any(|(it, _)| it == *id);
    let missing: Vec<&str> = model.members.iter().filter(|id| !here(id)).copied().collect();
    assert_eq!(barrier::missing(view, NAME, 99), missing);
    let alive: Vec<u64> = driver.store.sessions().map(|session| session.id.0).collect();
    assert_eq!(alive, model.sessions.keys().copied().collect::<Vec<_>>());
}

/// Checks that every party that had to wait learns the result, however late it polls.
fn assert_told(driver: &Driver, model: &Model, positions: &BTreeMap<(String, u64), PartyPosition>) {
    for ((id, generation), place) in positions {
        let turn = barrier::poll(driver.store.view(), NAME, id, place);
        let in_line = model.line.iter().any(|(other, _)| other == id);
        match (model.fates.get(generation), turn) {
            // Asked by one that has come again since: that is what it is told.
            (_, ClaimState::Waiting(_)) => assert!(in_line),
            (Some(true), ClaimState::Granted(Ok(passed))) => assert_eq!(passed.generation, *generation),
            (Some(_), ClaimState::Granted(Err((_, BreakReason::Forgotten)))) => {
                assert!(generation + 16 < model.generation);
            }
            (Some(false), ClaimState::Granted(Err((broken, _)))) => assert_eq!(broken, *generation),
            (fate, turn) => panic!("{id} {generation} {fate:?} {turn:?}"),
        }
    }
}

fn config() -> impl Strategy<Value = Config> {
    (2_u64..4, 0..3, any::<bool>()).prop_map(|(parties, kind, timed)| match kind {
        0 => {
            let timeout = timed.then_some(Millis(TIMEOUT));
            Config { kind: Kind::Cyclic, parties, exact: false, timeout }
        }
        kind => Config { kind: Kind::Double, parties, exact: kind == 1, timeout: None },
    })
}

proptest! {
    #![proptest_config(property::runs(400))]

    #[test]
    fn barrier_agrees_with_the_model(config in config(), named in any::<bool>(), steps in steps()) {
        let mut driver = Driver::new();
        let mut members = IDS[..if named { usize::try_from(config.parties).unwrap() } else { 0 }].to_vec();
        members.sort_unstable();
        let declared = members.iter().map(|id| Box::from(*id)).collect();
        let create = Create { barrier: NAME.into(), config, members: declared, ttl: None };
        run(&mut driver, barrier::Operation::Create(create)).unwrap();
        let generation = driver.store.revision().0;
        let mut model = Model {
            config,
            members,
            sessions: BTreeMap::new(),
            line: Vec::new(),
            inside: Vec::new(),
            out: Vec::new(),
            generation,
            due: None,
            fates: BTreeMap::new(),
        };
        let mut positions = BTreeMap::new();
        for step in steps {
            let (predicted, place) = take(&mut driver, &step);
            prop_assert_eq!(&predicted, &model.step(&step, driver.now.0), "{:?}", step);
            assert_room(&driver, &model);
            if let (Some(place), Kind::Cyclic) = (place, config.kind) {
                positions.insert((place.id.to_string(), place.generation.unwrap()), place);
            }
            assert_told(&driver, &model, &positions);
        }
        run(&mut driver, barrier::Operation::Delete(NAME.into())).unwrap();
        driver.expire(&(1..=SESSIONS).collect::<Vec<_>>());
        prop_assert_eq!(driver.store.live_bytes(), 0, "nothing is left, no timer either");
    }
}
