//! Tests races on a single claim. For each recipe, every pair and triple of events is applied in every order, and
//! compared with a model.
//!
//! At the start, request 1 of claim A has been made, and is waiting if the recipe has a wait queue. After each event,
//! the session must have the resource exactly if some request still wants it. At the end, another client must be able
//! to acquire the object exactly if no request does.

use coracle_recipes::{Operation, barrier, election, group, lock, semaphore, service};
use coracle_store::command::UpdateSession;
use coracle_store::{
    Action, Attach, ClaimCommand, ClaimId, ClaimStep, ClaimedResource, ContentType, FeatureLevel, Rejection,
    Requester, RowSource, SessionId,
};
use coracle_test_support::property;

use crate::driver::Driver;

const OURS: SessionId = SessionId(1);
const AHEAD: SessionId = SessionId(2);
const STRANGER: SessionId = SessionId(3);
const A: ClaimId = ClaimId(10);
const B: ClaimId = ClaimId(20);

/// The operations through which the test drives a recipe.
struct Recipe {
    name: &'static str,
    stake: ClaimedResource,
    ask: fn(SessionId, bool) -> Operation,
    release: Operation,
    /// For a recipe with a wait queue: the operations that block our claim, unblock it, and withdraw it.
    line: Option<[Operation; 3]>,
    /// The operation that revokes a grant.
    take_away: Operation,
    is_exclusive: bool,
}

fn locks() -> Recipe {
    use coracle_recipes::lock::Operation::{Acquire, Break, Release, Withdraw};
    let of = |session| lock::LockClaimRef { lock: "x".into(), session, token: None };
    let ask = |session, wait| {
        let lock = "x".into();
        let owner = "".into();
        let meta = "".into();
        let attach = Attach::Session(session);
        let mode = lock::Mode::Exclusive;
        Acquire(lock::Acquire {
            lock,
            mode,
            attach,
            owner,
            meta,
            wait,
            reentrant: false,
            convert: false,
            within: None,
        })
        .into()
    };
    Recipe {
        name: "lock",
        stake: lock::claimed_resource("x", OURS),
        ask,
        release: Release(of(OURS)).into(),
        line: Some([ask(AHEAD, false), Release(of(AHEAD)).into(), Withdraw(of(OURS)).into()]),
        take_away: Break { name: "x".into(), reason: "".into() }.into(),
        is_exclusive: true,
    }
}

fn semaphores() -> Recipe {
    use coracle_recipes::semaphore::Operation::{Acquire, Break, Release, Withdraw};
    let of = |session| semaphore::PermitClaimRef { semaphore: "x".into(), session, token: None };
    let ask = |session, wait| {
        let semaphore = "x".into();
        let owner = "".into();
        let meta = "".into();
        let attach = Attach::Session(session);
        Acquire(semaphore::Acquire { semaphore, permits: 2, limit: Some(3), attach, owner, meta, wait })
            .into()
    };
    Recipe {
        name: "semaphore",
        stake: semaphore::claimed_resource("x", OURS),
        ask,
        release: Release(of(OURS)).into(),
        line: Some([ask(AHEAD, false), Release(of(AHEAD)).into(), Withdraw(of(OURS)).into()]),
        take_away: Break { name: "x".into(), reason: "".into() }.into(),
        is_exclusive: true,
    }
}

fn elections() -> Recipe {
    use coracle_recipes::election::Operation::{Campaign, Resign, Withdraw};
    let of = |session| election::CandidateRef { election: "x".into(), session, token: None };
    let ask = |session, wait| {
        let candidacy =
            election::Candidacy { priority: 0, value: Vec::new().into(), content_type: ContentType::Text };
        let election = "x".into();
        let owner = "".into();
        let attach = Attach::Session(session);
        Campaign(election::Campaign { election, candidacy, attach, owner, wait }).into()
    };
    Recipe {
        name: "election",
        stake: election::claimed_resource("x", OURS),
        ask,
        release: Resign { candidate: of(OURS), campaigns_again: false }.into(),
        line: Some([
            ask(AHEAD, false),
            Resign { candidate: of(AHEAD), campaigns_again: false }.into(),
            Withdraw(of(OURS)).into(),
        ]),
        take_away: Resign { candidate: of(OURS), campaigns_again: false }.into(),
        is_exclusive: true,
    }
}

fn barriers() -> Recipe {
    use coracle_recipes::barrier::Operation::{Create, Enter, Leave, Withdraw};
    let of = |session| barrier::PartyRef {
        barrier: "x".into(),
        id: "1".into(),
        session,
        generation: None,
        failed: None,
    };
    let ask = |session: SessionId, wait| {
        let id = session.0.to_string().into();
        let attach = Attach::Session(session);
        Enter(barrier::Enter { barrier: "x".into(), id, attach, wait, generation: None }).into()
    };
    let config = barrier::Config { kind: barrier::Kind::Double, parties: 2, exact: false, timeout: None };
    let create = Create(barrier::Create { barrier: "x".into(), config, members: Vec::new(), ttl: None });
    Recipe {
        name: "barrier",
        stake: barrier::claimed_resource("x", "1", Some(OURS)),
        ask,
        release: Leave(of(Some(OURS))).into(),
        line: Some([create.into(), ask(AHEAD, true), Withdraw(of(Some(OURS))).into()]),
        take_away: Leave(of(None)).into(),
        is_exclusive: false,
    }
}

fn groups() -> Recipe {
    let ask = |session, _| {
        let group = "x".into();
        let id = "1".into();
        let attach = Attach::Session(session);
        let payload = Vec::new().into();
        group::Operation::Join(group::Join {
            group,
            id,
            attach,
            payload,
            content_type: ContentType::Text,
            progress: None,
        })
        .into()
    };
    let leave = group::Leave { group: "x".into(), id: "1".into(), session: Some(OURS) };
    let stake = group::claimed_resource("x", "1", OURS);
    let release = group::Operation::Leave(leave).into();
    Recipe {
        name: "group",
        stake,
        ask,
        release,
        line: None,
        take_away: ask(AHEAD, false),
        is_exclusive: false,
    }
}

fn services() -> Recipe {
    fn named() -> service::InstanceRef {
        service::InstanceRef { service: "x".into(), id: "1".into(), generation: None }
    }
    let ask = |session, _| {
        let description =
            service::InstanceDescription { address: "a".into(), ..service::InstanceDescription::default() };
        let status = service::Status::Passing;
        let attach = Attach::Session(session);
        service::Operation::Register(Box::new(service::Register {
            named: named(),
            description,
            status,
            attach,
            note: None,
            unverified: None,
        }))
        .into()
    };
    let stake = service::claimed_resource("x", "1", OURS);
    let release = service::Operation::Deregister(named()).into();
    Recipe {
        name: "service",
        stake,
        ask,
        release,
        line: None,
        take_away: ask(AHEAD, false),
        is_exclusive: false,
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Event {
    /// The client of this request disconnects.
    GivenUp(u64),
    /// Request 1 times out while it waits.
    TimedOut,
    Granted,
    /// Request 2 repeats the same claim through another node.
    Repeated,
    /// Request 3 makes claim B with the same session.
    AskedByAnother,
    Renewed,
    Expired,
    Broken,
    Released(ClaimId),
}

const EVENTS: [Event; 11] = {
    use Event::{AskedByAnother, Broken, Expired, GivenUp, Granted, Released, Renewed, Repeated, TimedOut};
    [
        GivenUp(1),
        GivenUp(2),
        TimedOut,
        Granted,
        Repeated,
        AskedByAnother,
        Renewed,
        Expired,
        Broken,
        Released(A),
        Released(B),
    ]
};

/// The store, and the state that the manual says it should have.
struct Run<'r> {
    recipe: &'r Recipe,
    driver: Driver,
    wanting: Vec<(ClaimId, u64)>,
    over: Vec<ClaimId>,
    is_open: bool,
    is_alive: bool,
}

impl<'r> Run<'r> {
    fn begin(recipe: &'r Recipe) -> Self {
        let mut driver = Driver::new();
        assert!((1..=3).all(|id| driver.open(id)));
        if let Some([close, ..]) = &recipe.line {
            driver.run(close).unwrap();
        }
        let is_open = recipe.line.is_none();
        let mut run = Self { recipe, driver, wanting: Vec::new(), over: Vec::new(), is_open, is_alive: true };
        assert!(run.ask(A, 1));
        run
    }

    fn step(&mut self, step: ClaimStep, (claim, request): (ClaimId, u64), operation: &Operation) -> bool {
        let claim_requester = Requester { claim, request: Some(request) };
        let stakes = vec![self.recipe.stake.clone()];
        self.driver
            .action(Action::Claim(Box::new(ClaimCommand {
                step,
                requester: claim_requester,
                resources: stakes,
                operation: Some(operation.encode()),
            })))
            .is_ok()
    }

    fn ask(&mut self, claim: ClaimId, request: u64) -> bool {
        let is_taken = self.is_alive && !self.over.contains(&claim);
        self.wanting.extend(is_taken.then_some((claim, request)));
        self.step(ClaimStep::Request, (claim, request), &(self.recipe.ask)(OURS, true)) == is_taken
    }

    /// Applies an event. Returns false if the reply is not the expected one.
    fn happen(&mut self, event: Event) -> bool {
        let recipe = self.recipe;
        match (event, &recipe.line) {
            (Event::Repeated, _) => self.ask(A, 2),
            (Event::AskedByAnother, _) => self.ask(B, 3),
            (Event::GivenUp(request), _) => {
                self.wanting.retain(|it| *it != (A, request));
                self.step(ClaimStep::Abandon, (A, request), &recipe.release)
            }
            (Event::TimedOut, Some([.., withdraw])) => {
                // Who was granted in the last moment is told so, unless others have it too.
                if !(self.is_open && self.wanting == [(A, 1)]) {
                    self.wanting.retain(|it| *it != (A, 1));
                }
                self.step(ClaimStep::Withdraw, (A, 1), withdraw)
            }
            (Event::Granted, Some([_, open, _])) if !self.is_open => {
                self.is_open = true;
                self.driver.run(open).is_ok()
            }
            (Event::Released(claim), _) => {
                let had = self.wanting.iter().any(|it| it.0 == claim);
                self.wanting.retain(|it| it.0 != claim);
                self.over.push(claim);
                self.step(ClaimStep::Release, (claim, 9), &recipe.release) == had
            }
            (Event::Broken, _) if !self.wanting.is_empty() => {
                self.over.extend(self.wanting.drain(..).map(|it| it.0));
                // A place in a line is taken away by a release that names only the session.
                self.driver.run(if self.is_open { &recipe.take_away } else { &recipe.release }).is_ok()
            }
            (Event::Renewed, _) => {
                let update = UpdateSession { id: OURS, progress: Some(1), note: None, meta: None };
                self.driver.action(Action::One(coracle_store::Operation::UpdateSession(update))).is_ok()
                    == self.is_alive
            }
            (Event::Expired, _) => {
                // A renewal that came first counts.
                self.is_alive = self.driver.store.session(OURS).is_some_and(|it| it.generation > 1);
                self.wanting.retain(|_| self.is_alive);
                self.driver.expire(&[OURS.0]);
                true
            }
            (Event::TimedOut | Event::Granted | Event::Broken, _) => true,
        }
    }
}

#[test]
fn session_keeps_a_claimed_resource_exactly_while_it_has_a_requester() {
    let pairs = EVENTS.into_iter().flat_map(|one| EVENTS.map(|two| (one, two)));
    let orders = pairs.flat_map(|(one, two)| EVENTS.map(|three| [one, two, three]));
    let orders: Vec<_> =
        orders.filter(|[one, two, three]| one != two && two != three && one != three).collect();
    for recipe in [locks(), semaphores(), elections(), barriers(), groups(), services()] {
        for order in orders.iter().step_by(property::stride()) {
            let mut run = Run::begin(&recipe);
            for event in order.iter().chain(&[Event::Granted]) {
                let story = format!("{}: {event:?} of {order:?}", recipe.name);
                assert!(run.happen(*event), "{story}");
                assert_eq!(run.driver.store.has_resource(&recipe.stake), !run.wanting.is_empty(), "{story}");
                assert_eq!(run.driver.store.requesters(&recipe.stake).len(), run.wanting.len(), "{story}");
            }
            let is_free = run.driver.run(&(recipe.ask)(STRANGER, false)).is_ok();
            assert!(!recipe.is_exclusive || is_free == run.wanting.is_empty(), "{}: {order:?}", recipe.name);
        }
    }
}

#[test]
fn checkpoint_at_any_time_preserves_the_requesters() {
    use Event::{AskedByAnother, GivenUp, Released, Repeated};
    let recipe = locks();
    let events = [Event::Granted, GivenUp(1), Repeated, AskedByAnother, Released(A), Released(B)];
    for moments in 0..1 << events.len() {
        let mut run = Run::begin(&recipe);
        let mut disk = std::collections::BTreeMap::new();
        for (number, event) in events.into_iter().enumerate() {
            assert!(run.happen(event));
            if moments >> number & 1 == 0 {
                continue;
            }
            let delta = run.driver.store.take_delta();
            let mut rows = delta.rows(&mut || {});
            while let Some((table, key, value)) = rows.next() {
                disk.insert((table, key.to_vec()), value.map(<[u8]>::to_vec));
            }
            disk.retain(|_, value| value.is_some());
            let rows = disk.clone().into_iter().map(|((table, key), value)| coracle_store::Row {
                table,
                key,
                value,
            });
            let loaded = Driver::from_rows(&rows.collect::<Vec<_>>(), run.driver.now);
            assert_eq!(loaded.store.rows(), run.driver.store.rows(), "{moments:b}: {event:?}");
        }
    }
}

#[test]
fn repeated_claim_uses_no_space_and_no_revision() {
    let recipe = locks();
    let mut run = Run::begin(&recipe);
    let revision = run.driver.store.revision();
    assert!((2..200).all(|request| run.ask(A, request)));
    assert!(run.driver.store.requesters(&recipe.stake).len() <= 32);
    // Request 1 is no longer told apart, and still counts.
    assert!((2..200).all(|request| run.happen(Event::GivenUp(request))));
    assert_eq!(run.driver.store.revision(), revision);
}

#[test]
fn claim_step_is_rejected_below_its_feature_level() {
    let claim_requester = Requester { claim: A, request: None };
    let stakes = vec![locks().stake];
    let claiming = Box::new(ClaimCommand {
        step: ClaimStep::Release,
        requester: claim_requester,
        resources: stakes,
        operation: None,
    });
    assert_eq!(
        Driver::at(FeatureLevel::UNIQUE_TOKENS).action(Action::Claim(claiming)),
        Err(Rejection::Malformed)
    );
}
