//! Locks: exclusive or shared, acquired singly or several at once, and granted in strict order.

mod closed;

use coracle_api::Code;
use coracle_recipes::lock::{self, Claim as Held, Config, Hold, Mode, Operation, Outcome, Refusal, Shown};
use coracle_recipes::{self as recipes, Turn};
use coracle_store::{Key, Selection, SessionId, Stake, Store, Timestamp};

use crate::claim::{Blocker, Claim, Missed, Renewed, Stakes, Standing, held_by, in_line, stale, too_many};
use crate::fault::WaitsFor;
use crate::look::Family;
use crate::write::Done;
use crate::{App, Caller, Fault};

/// Reads and lists locks.
pub static LOCKS: Family<Shown> =
    Family { recipe: lock::NAME, names: lock::names, read: lock::read, is_whole: true };

/// The claim on one lock.
pub struct Acquire(pub lock::Acquire);

/// The claim on several locks, sorted by name.
pub struct AcquireMany(lock::AcquireMany);

/// The result of [`release`].
pub enum Released {
    /// The holds that were granted as a result.
    To(Vec<Hold>),
    /// The lock was acquired more often than released, so the hold continues.
    StillHeld(Hold),
}

/// The holds that an operator has broken.
pub struct Broken {
    pub ended: Vec<Hold>,
    /// More holds were broken than are listed.
    pub more: bool,
}

/// The result of [`configure`].
pub struct Configured {
    pub config: Config,
    /// The lock had no configuration before.
    pub is_new: bool,
    /// The lock's status afterwards, if it has any state.
    pub lock: Option<Shown>,
}

/// Releases a hold.
///
/// # Errors
/// The session does not hold the lock, or the fencing token does not match.
pub async fn release(app: &App, caller: Caller, claim: Held) -> Result<Done<Released>, Fault> {
    let stake = lock::stake(&claim.lock, claim.session);
    app.release(caller, stake, Operation::Release(claim)).await?.and_then(|outcome| match outcome {
        None => Ok(Released::To(Vec::new())),
        Some(Outcome::Freed(_, granted)) => Ok(Released::To(granted)),
        Some(Outcome::StillHeld(hold)) => Ok(Released::StillHeld(hold)),
        other => Err(Fault::odd(&other)),
    })
}

/// Renews the session if it holds the lock.
///
/// # Errors
/// The session does not hold the lock, or the fencing token does not match.
pub async fn renew(app: &App, caller: &Caller, claim: &Held) -> Result<Done<Renewed>, Fault> {
    let token = |store: &Store| match lock::poll(store.view(), &claim.lock, claim.session) {
        Turn::Granted(hold) => Some(hold.token),
        Turn::Waiting(_) | Turn::Gone => None,
    };
    let otherwise =
        (Code::NotHolder, "the session does not hold the lock, or the fencing token does not match");
    let stake = lock::stake(&claim.lock, claim.session);
    app.renew_hold(caller, (claim.session, stake), claim.token, token, otherwise).await
}

/// Transfers a hold to another session, bypassing the wait queue. Returns that session's fencing token and remaining
/// TTL.
///
/// # Errors
/// The session does not hold the lock, the fencing token does not match, or the other session cannot hold it.
pub async fn transfer(app: &App, caller: Caller, claim: Held, to: SessionId) -> Result<Done<Renewed>, Fault> {
    let done = app.run(caller, Operation::Transfer(claim, to)).await?.and_then(|outcome| match &outcome {
        Outcome::Held(hold) => Ok(hold.token),
        Outcome::Freed(_, granted) => {
            let hold = granted.iter().find(|hold| hold.session == to);
            hold.map(|hold| hold.token).ok_or_else(|| Fault::odd(&outcome))
        }
        _ => Err(Fault::odd(&outcome)),
    })?;
    let valid_for = app.valid_for(to).await;
    Ok(done.map(|token| Renewed { token, valid_for }))
}

/// Breaks every hold, and ends any period in which `min_hold` or `lock_delay` keeps the lock closed.
///
/// # Errors
/// The lock is neither held nor closed.
pub async fn break_all(
    app: &App,
    caller: Caller,
    name: &str,
    reason: Box<str>,
) -> Result<Done<Broken>, Fault> {
    app.run(caller, Operation::Break(name.into(), reason)).await?.and_then(|outcome| match outcome {
        Outcome::Freed(ended, _) => Ok(Broken { ended, more: false }),
        Outcome::BrokenMany(ended, _) => Ok(Broken { ended, more: true }),
        other => Err(Fault::odd(&other)),
    })
}

/// Sets how long the lock may be held and stays closed afterwards. The default configuration deletes the stored one.
///
/// # Errors
/// The write fails (see [`App::write`]).
pub async fn configure(
    app: &App,
    caller: Caller,
    name: &str,
    config: Config,
) -> Result<Done<Configured>, Fault> {
    let done = app.run(caller, Operation::Configure(name.into(), config)).await?;
    app.catch_up(done.revision).await?;
    done.and_then(|outcome| {
        let Outcome::Configured(config, is_new) = outcome else { return Err(Fault::odd(&outcome)) };
        let lock = app.node.read(|store| LOCKS.in_list(store.view(), name));
        Ok(Configured { config, is_new, lock })
    })
}

impl Claim for Acquire {
    type Grant = Hold;
    type Place = lock::Place;

    fn operation(&self) -> recipes::Operation {
        Operation::Acquire(self.0.clone()).into()
    }

    fn withdrawal(&self, session: SessionId) -> recipes::Operation {
        Operation::Withdraw(Held { lock: self.0.lock.clone(), session, token: None }).into()
    }

    fn stakes(&self, session: SessionId) -> Stakes {
        // A conversion changes a hold that belongs to another claim.
        if self.0.convert { Vec::new() } else { vec![stake(&self.0.lock, session)] }
    }

    fn still_has(&mut self, store: &Store, grant: &mut Self::Grant) -> bool {
        matches!(self.poll(store, grant.session, None), Turn::Granted(now) if now.token == grant.token)
    }

    fn answered(&mut self, outcome: recipes::Outcome) -> Option<lock::Turn> {
        match outcome {
            recipes::Outcome::Lock(Outcome::Held(hold)) => Some(Turn::Granted(hold)),
            recipes::Outcome::Lock(Outcome::Waiting(place)) => Some(Turn::Waiting(place)),
            _ => None,
        }
    }

    fn in_the_way(&self, refusal: recipes::Refusal) -> Option<Missed> {
        in_the_way(refusal)
    }

    fn watched(&self, store: &Store, session: SessionId) -> Vec<Selection> {
        vec![in_line(store, lock::prefix(&self.0.lock), session)]
    }

    fn poll(&mut self, store: &Store, session: SessionId, _: Option<&Key>) -> lock::Turn {
        let lock::Acquire { lock, mode, convert, .. } = &self.0;
        if *convert {
            return lock::poll_convert(store.view(), lock, session, *mode);
        }
        match lock::poll(store.view(), lock, session) {
            Turn::Waiting(_) if !lock::waits_only_for(store.view(), lock, session, &[]) => Turn::Gone,
            turn => turn,
        }
    }

    fn fits(&self, turn: &lock::Turn) -> bool {
        match turn {
            Turn::Granted(hold) => hold.terms == self.0.mode,
            Turn::Waiting(place) => place.terms == self.0.mode,
            Turn::Gone => true,
        }
    }

    fn holder(&self, hold: &Hold) -> SessionId {
        hold.session
    }

    fn standing(&self, place: &lock::Place) -> Standing {
        Standing::of(place, blocker)
    }

    fn missed(&self, app: &App, missed: Missed) -> Fault {
        let lock = &self.0.lock;
        closed::missed(app, missed, &[lock], &format!("lock={lock}")).with("lock", lock)
    }

    fn overdue(&self, hold: &Hold) -> Option<Timestamp> {
        hold.overdue.then_some(hold.since)
    }
}

fn stake(name: &str, session: SessionId) -> (Stake, recipes::Operation) {
    (lock::stake(name, session), Operation::Release(Held { lock: name.into(), session, token: None }).into())
}

/// The session of several holds that were granted together.
#[must_use]
pub fn holder_of(holds: &[(Box<str>, Hold)]) -> SessionId {
    holds.first().map_or(SessionId(0), |(_, hold)| hold.session)
}

impl AcquireMany {
    /// Builds the claim. The locks may be given in any order.
    ///
    /// # Errors
    /// A lock is named twice.
    pub fn new(mut asked: lock::AcquireMany) -> Result<Self, Fault> {
        asked.locks.sort_by(|(one, _), (other, _)| one.cmp(other));
        if let Some(pair) = asked.locks.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            return Err(Fault::argument("items", format!("a lock is listed twice name={}", pair[0].0)));
        }
        Ok(Self(asked))
    }

    fn names(&self) -> Vec<Box<str>> {
        self.0.locks.iter().map(|(name, _)| name.clone()).collect()
    }
}

impl Claim for AcquireMany {
    type Grant = Vec<(Box<str>, Hold)>;
    type Place = lock::Place;

    fn operation(&self) -> recipes::Operation {
        Operation::AcquireMany(self.0.clone()).into()
    }

    fn withdrawal(&self, session: SessionId) -> recipes::Operation {
        // Leaving one wait queue leaves all of them.
        let lock = self.0.locks.first().map(|(name, _)| name.clone()).unwrap_or_default();
        Operation::Withdraw(Held { lock, session, token: None }).into()
    }

    fn stakes(&self, session: SessionId) -> Stakes {
        self.0.locks.iter().map(|(name, _)| stake(name, session)).collect()
    }

    fn still_has(&mut self, store: &Store, grant: &mut Self::Grant) -> bool {
        let tokens = |holds: &Self::Grant| holds.iter().map(|(_, hold)| hold.token).collect::<Vec<_>>();
        matches!(self.poll(store, holder_of(grant), None), Turn::Granted(now) if tokens(&now) == tokens(grant))
    }

    fn answered(&mut self, outcome: recipes::Outcome) -> Option<lock::TurnOfMany> {
        match outcome {
            recipes::Outcome::Lock(Outcome::HeldMany(holds)) => Some(Turn::Granted(holds)),
            recipes::Outcome::Lock(Outcome::Waiting(place)) => Some(Turn::Waiting(place)),
            _ => None,
        }
    }

    fn in_the_way(&self, refusal: recipes::Refusal) -> Option<Missed> {
        in_the_way(refusal)
    }

    fn watched(&self, store: &Store, session: SessionId) -> Vec<Selection> {
        self.0.locks.iter().map(|(name, _)| in_line(store, lock::prefix(name), session)).collect()
    }

    fn poll(&mut self, store: &Store, session: SessionId, _: Option<&Key>) -> lock::TurnOfMany {
        let (view, names) = (store.view(), self.names());
        let is_ours = || names.iter().all(|name| lock::waits_only_for(view, name, session, &names));
        match lock::poll_many(view, &names, session) {
            Turn::Waiting(_) if !is_ours() => Turn::Gone,
            turn => turn,
        }
    }

    fn fits(&self, turn: &lock::TurnOfMany) -> bool {
        let mut modes = self.0.locks.iter().map(|(_, mode)| *mode);
        match turn {
            Turn::Granted(holds) => modes.eq(holds.iter().map(|(_, hold)| hold.terms)),
            Turn::Waiting(place) => modes.any(|mode| mode == place.terms),
            Turn::Gone => true,
        }
    }

    fn holder(&self, holds: &Self::Grant) -> SessionId {
        holder_of(holds)
    }

    fn standing(&self, place: &lock::Place) -> Standing {
        Standing::of(place, blocker)
    }

    fn missed(&self, app: &App, missed: Missed) -> Fault {
        let names: Vec<String> = self.names().into_iter().map(Into::into).collect();
        closed::missed(app, missed, &names, &format!("locks={}", names.join(","))).with("locks", names)
    }
}

/// The `lock_not_found` error.
#[must_use]
pub fn not_found(name: &str) -> Fault {
    Fault::new(Code::LockNotFound, format!("the lock has no holder and no waiter lock={name}"))
        .with("lock", name)
}

/// The conflict in a rejection of a claim on one or several locks.
fn in_the_way(refusal: recipes::Refusal) -> Option<Missed> {
    match refusal {
        recipes::Refusal::Lock(Refusal::Held(holders, waiting)) => {
            Some(Missed::now(waiting, holders.iter().map(blocker).collect()))
        }
        recipes::Refusal::Lock(Refusal::Closed(until, waiting)) => {
            Some(Missed { closed_until: Some(until), ..Missed::now(waiting, Vec::new()) })
        }
        _ => None,
    }
}

fn blocker(hold: &Hold) -> Blocker {
    Blocker { mode: Some(hold.terms), ..Blocker::of(hold) }
}

/// The API name of a lock mode.
#[must_use]
pub fn word(mode: Mode) -> &'static str {
    match mode {
        Mode::Exclusive => "exclusive",
        Mode::Shared => "shared",
    }
}

/// Converts a lock rejection into an API error.
pub fn fault(refusal: &Refusal) -> Fault {
    match refusal {
        Refusal::Gone => Fault::new(
            Code::NotReady,
            "the object stored under this unnormalized name was just removed; retry the request",
        ),
        Refusal::Held(holders, waiting) => {
            let blockers: Vec<_> = holders.iter().map(blocker).collect();
            let detail = format!("held by={} waiting={waiting}", held_by(&blockers));
            Fault::new(Code::LockHeld, detail).with("blockers", blockers).with("waiting", waiting)
        }
        Refusal::Closed(until, waiting) => closed::refused(*until, *waiting),
        Refusal::NotHolder => Fault::new(
            Code::NotHolder,
            "the session does not hold the lock, or the fencing token does not match",
        ),
        Refusal::FenceStale(current) => stale(*current),
        Refusal::ModeMismatch(mode) => {
            let mode = word(*mode);
            let detail =
                format!("the session already holds or waits for the lock in a different mode mode={mode}");
            Fault::new(Code::WouldDeadlock, detail).with("mode", mode)
        }
        Refusal::OtherClaim(lock) => {
            let detail = format!("the session already has a different claim on the lock lock={lock}");
            Fault::new(Code::WouldDeadlock, detail).with("lock", lock)
        }
        Refusal::WouldDeadlock(cycle) => {
            let step = |link: &lock::Link| WaitsFor {
                session: link.session,
                owner: link.owner.to_string(),
                lock: link.lock.to_string(),
            };
            let cycle: Vec<_> = cycle.iter().map(step).collect();
            let names = cycle.iter().map(|step| step.lock.as_str()).collect::<Vec<_>>().join(", ");
            Fault::new(
                Code::WouldDeadlock,
                format!("waiting would deadlock: the sessions wait for each other's locks locks={names}"),
            )
            .with("cycle", cycle)
        }
        Refusal::TooManyWaiters(limit) => too_many(*limit),
        Refusal::NotFound => Fault::new(Code::LockNotFound, "the lock has no holder and no waiter"),
    }
}
