//! Semaphores: a limited number of permits, and a wait queue of the sessions that request them.

use coracle_api::Code;
use coracle_recipes::semaphore::{self, Claim as Held, Hold, Operation, Outcome, Refusal, Shown};
use coracle_recipes::{self as recipes, Turn};
use coracle_store::{Key, Selection, SessionId, Store};

use crate::claim::{Blocker, Claim, Missed, Renewed, Stakes, Standing, held_by, in_line, stale, too_many};
use crate::look::Family;
use crate::write::Done;
use crate::{App, Caller, Fault};

/// Reads and lists semaphores.
pub static SEMAPHORES: Family<Shown> =
    Family { recipe: semaphore::NAME, names: semaphore::names, read: semaphore::read, is_whole: true };

/// The claim on permits.
pub struct Acquire(pub semaphore::Acquire);

/// A waiter that was removed because the limit was lowered below the number of permits that it requested.
pub struct TurnedAway {
    session: SessionId,
    limit: u64,
}

/// The holds that an operator has broken.
pub struct Broken {
    pub ended: Vec<Hold>,
    /// More holds were broken than are listed.
    pub more: bool,
}

/// Releases permits. Returns the holds that were granted as a result.
///
/// # Errors
/// The session holds no permits, or the fencing token does not match.
pub async fn release(app: &App, caller: Caller, claim: Held) -> Result<Done<Vec<Hold>>, Fault> {
    let stake = semaphore::stake(&claim.semaphore, claim.session);
    app.release(caller, stake, Operation::Release(claim)).await?.and_then(|outcome| match outcome {
        None => Ok(Vec::new()),
        Some(Outcome::Freed(_, granted)) => Ok(granted),
        other => Err(Fault::odd(&other)),
    })
}

/// Renews the session if it holds permits.
///
/// # Errors
/// The session holds no permits, or the fencing token does not match.
pub async fn renew(app: &App, caller: &Caller, claim: &Held) -> Result<Done<Renewed>, Fault> {
    let token = |store: &Store| match semaphore::poll(store.view(), &claim.semaphore, claim.session) {
        Turn::Granted(hold) => Some(hold.token),
        Turn::Waiting(_) | Turn::Gone => None,
    };
    let otherwise = (Code::NotHolder, "the session holds no permits, or the fencing token does not match");
    let stake = semaphore::stake(&claim.semaphore, claim.session);
    app.renew_hold(caller, (claim.session, stake), claim.token, token, otherwise).await
}

/// Transfers permits to another session, bypassing the wait queue. Returns that session's fencing token and remaining
/// TTL.
///
/// # Errors
/// The session holds no permits, the fencing token does not match, or the other session cannot hold them.
pub async fn transfer(app: &App, caller: Caller, claim: Held, to: SessionId) -> Result<Done<Renewed>, Fault> {
    let done = app.run(caller, Operation::Transfer(claim, to)).await?.and_then(|outcome| {
        let granted = match &outcome {
            Outcome::Freed(_, granted) => granted.iter().find(|hold| hold.session == to),
            _ => None,
        };
        granted.map(|hold| hold.token).ok_or_else(|| Fault::odd(&outcome))
    })?;
    let valid_for = app.valid_for(to).await;
    Ok(done.map(|token| Renewed { token, valid_for }))
}

/// Breaks every hold. The limit is removed with the last waiter.
///
/// # Errors
/// There is no such semaphore.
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

/// Sets a permanent limit. Returns the semaphore and whether it is new.
///
/// # Errors
/// The write fails (see [`App::write`]).
pub async fn configure(
    app: &App,
    caller: Caller,
    name: &str,
    limit: u64,
) -> Result<Done<(Shown, bool)>, Fault> {
    let done = app.run(caller, Operation::Configure(name.into(), limit)).await?;
    app.catch_up(done.revision).await?;
    done.and_then(|outcome| {
        let Outcome::Configured(_, is_new, _) = outcome else { return Err(Fault::odd(&outcome)) };
        let now = app.node.read(|store| SEMAPHORES.in_list(store.view(), name));
        Ok((now.ok_or_else(|| not_found(name))?, is_new))
    })
}

impl TurnedAway {
    #[must_use]
    pub fn fault(&self) -> Fault {
        fault(&Refusal::LimitMismatch(self.limit))
    }
}

/// Whether a waiter's key was removed by force. Only lowering the limit does that.
fn was_turned_away(store: &Store, place: &Key) -> bool {
    let told = store.key_history(place).next().and_then(|(.., event)| recipes::describe(event));
    told.is_some_and(|it| it.op == "broken" && it.token.is_none())
}

impl Claim for Acquire {
    /// The permits, or an error if the limit was lowered below the requested number.
    type Grant = Result<Hold, TurnedAway>;
    type Place = semaphore::Place;

    fn operation(&self) -> recipes::Operation {
        Operation::Acquire(self.0.clone()).into()
    }

    fn withdrawal(&self, session: SessionId) -> recipes::Operation {
        Operation::Withdraw(Held { semaphore: self.0.semaphore.clone(), session, token: None }).into()
    }

    fn stakes(&self, session: SessionId) -> Stakes {
        let held = Held { semaphore: self.0.semaphore.clone(), session, token: None };
        vec![(semaphore::stake(&held.semaphore, session), Operation::Release(held).into())]
    }

    fn still_has(&mut self, store: &Store, grant: &mut Self::Grant) -> bool {
        let Ok(hold) = grant else { return false };
        matches!(self.poll(store, hold.session, None), Turn::Granted(Ok(now)) if now.token == hold.token)
    }

    fn answered(&mut self, outcome: recipes::Outcome) -> Option<Turn<Self::Grant, semaphore::Place>> {
        match outcome {
            recipes::Outcome::Semaphore(Outcome::Held(hold)) => Some(Turn::Granted(Ok(hold))),
            recipes::Outcome::Semaphore(Outcome::Waiting(place)) => Some(Turn::Waiting(place)),
            _ => None,
        }
    }

    fn in_the_way(&self, refusal: recipes::Refusal) -> Option<Missed> {
        let recipes::Refusal::Semaphore(Refusal::Exhausted(holders, _, waiting)) = refusal else {
            return None;
        };
        Some(Missed::now(waiting, holders.iter().map(blocker).collect()))
    }

    fn watched(&self, store: &Store, session: SessionId) -> Vec<Selection> {
        vec![in_line(store, semaphore::prefix(&self.0.semaphore), session)]
    }

    fn poll(
        &mut self,
        store: &Store,
        session: SessionId,
        last: Option<&Key>,
    ) -> Turn<Self::Grant, semaphore::Place> {
        match semaphore::poll(store.view(), &self.0.semaphore, session) {
            Turn::Granted(hold) => Turn::Granted(Ok(hold)),
            Turn::Waiting(place) => Turn::Waiting(place),
            Turn::Gone if last.is_some_and(|place| was_turned_away(store, place)) => {
                let limit = semaphore::limit(store.view(), &self.0.semaphore).unwrap_or_default();
                Turn::Granted(Err(TurnedAway { session, limit }))
            }
            Turn::Gone => Turn::Gone,
        }
    }

    fn fits(&self, turn: &Turn<Self::Grant, semaphore::Place>) -> bool {
        match turn {
            Turn::Granted(Ok(hold)) => hold.terms.0 == self.0.permits,
            Turn::Waiting(place) => place.terms.0 == self.0.permits,
            Turn::Granted(Err(_)) | Turn::Gone => true,
        }
    }

    fn holder(&self, grant: &Self::Grant) -> SessionId {
        grant.as_ref().map_or_else(|away| away.session, |hold| hold.session)
    }

    fn standing(&self, place: &semaphore::Place) -> Standing {
        Standing::of(place, blocker)
    }

    fn missed(&self, _: &App, missed: Missed) -> Fault {
        let semaphore::Acquire { semaphore, permits, .. } = &self.0;
        let fault = missed.fault(Code::PermitsExhausted, &format!("semaphore={semaphore} permits={permits}"));
        fault.with("semaphore", semaphore).with("permits", permits)
    }

    fn holds_good(&self, grant: &Self::Grant) -> bool {
        grant.is_ok()
    }

    fn ends(&self, _: &App, grant: &Self::Grant) -> bool {
        grant.is_err()
    }
}

fn blocker(hold: &Hold) -> Blocker {
    Blocker { permits: Some(hold.terms.0), ..Blocker::of(hold) }
}

/// The `semaphore_not_found` error.
#[must_use]
pub fn not_found(name: &str) -> Fault {
    let detail =
        format!("no such semaphore; to create it, acquire with the limit parameter semaphore={name}");
    Fault::new(Code::SemaphoreNotFound, detail).with("semaphore", name)
}

/// Converts a semaphore rejection into an API error.
pub fn fault(refusal: &Refusal) -> Fault {
    match refusal {
        Refusal::Exhausted(holders, free, waiting) => {
            let blockers: Vec<_> = holders.iter().map(blocker).collect();
            let detail = format!("held by={} free={free} waiting={waiting}", held_by(&blockers));
            Fault::new(Code::PermitsExhausted, detail)
                .with("blockers", blockers)
                .with("free", free)
                .with("waiting", waiting)
        }
        Refusal::NotHolder => {
            Fault::new(Code::NotHolder, "the session holds no permits, or the fencing token does not match")
        }
        Refusal::FenceStale(current) => stale(*current),
        Refusal::LimitMismatch(limit) => {
            let detail = format!(
                "the semaphore's limit differs from the given one, or is lower than the requested permits limit={limit}"
            );
            Fault::new(Code::LimitMismatch, detail).with("limit", limit)
        }
        Refusal::OtherClaim(permits) => {
            let detail = format!(
                "the session already holds or waits for a different number of permits permits={permits}"
            );
            Fault::new(Code::WouldDeadlock, detail).with("permits", permits)
        }
        Refusal::TooManyWaiters(limit) => too_many(*limit),
        Refusal::NotFound => Fault::new(
            Code::SemaphoreNotFound,
            "no such semaphore; to create it, acquire with the limit parameter",
        ),
    }
}
