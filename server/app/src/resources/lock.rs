//! Locks: exclusive or shared, acquired singly or several at once, and granted in strict order.

use coracle_api::ErrorCode;
use coracle_recipes::lock::{
    self, Config, Hold, LockClaimRef as Held, LockDetails, Operation, Outcome, Rejection,
};
use coracle_recipes::{self as recipes, ClaimState};
use coracle_store::{ClaimedResource, Event, Selection, SessionId, Store, Timestamp};

use crate::claim::{Claim, ClaimedResources, WaitPosition, wait_queue_selection};
use crate::error::claim::ClaimConflict;
use crate::error::lock::{blocker, closed_error};
use crate::request::objects::ObjectReader;
use crate::request::write::AppReply;
use crate::{ApiError, App, Caller};

/// Reads and lists locks.
pub static LOCKS: ObjectReader<LockDetails> =
    ObjectReader { recipe: lock::NAME, names: lock::names, read: lock::read, scans_all_keys: true };

/// The claim on one lock.
pub struct LockClaim(pub lock::Acquire);

/// The claim on several locks, sorted by name.
pub struct MultiLockClaim(lock::AcquireMany);

/// The result of [`release`].
pub enum LockReleased {
    /// The holds that were granted as a result.
    Granted(Vec<Hold>),
    /// The lock was acquired more often than released, so the hold continues.
    StillHeld(Hold),
}

/// The holds that an operator has broken.
pub struct LockBroken {
    pub ended: Vec<Hold>,
    /// More holds were broken than are listed.
    pub more: bool,
}

/// The result of [`configure`].
pub struct LockConfigured {
    pub config: Config,
    /// The lock had no configuration before.
    pub is_new: bool,
    /// The lock's status afterwards, if it has any state.
    pub lock: Option<LockDetails>,
}

/// Releases a hold.
///
/// # Errors
/// The session does not hold the lock, or the fencing token does not match.
pub async fn release(app: &App, caller: Caller, claim: Held) -> Result<AppReply<LockReleased>, ApiError> {
    let resource = lock::claimed_resource(&claim.lock, claim.session);
    app.release_claim(caller, resource, Operation::Release(claim)).await?.and_then(|outcome| match outcome {
        None => Ok(LockReleased::Granted(Vec::new())),
        Some(Outcome::Freed { granted, .. }) => Ok(LockReleased::Granted(granted)),
        Some(Outcome::StillHeld(hold)) => Ok(LockReleased::StillHeld(hold)),
        other => Err(ApiError::unexpected_outcome(&other)),
    })
}

/// Breaks every hold, and ends any period in which `min_hold` or `lock_delay` keeps the lock closed.
///
/// # Errors
/// The lock is neither held nor closed, or a hold has a fencing token greater than `max_token`.
pub async fn break_all(
    app: &App,
    mut caller: Caller,
    name: &str,
    reason: Box<str>,
    max_token: Option<coracle_store::Revision>,
) -> Result<AppReply<LockBroken>, ApiError> {
    if let Some(max_token) = max_token {
        caller.guards.push(coracle_recipes::Condition::LockTokensUpTo(name.into(), max_token).encode());
    }
    app.run_recipe(caller, Operation::Break { name: name.into(), reason }).await?.and_then(|outcome| {
        match outcome {
            Outcome::Freed { ended, .. } => Ok(LockBroken { ended, more: false }),
            Outcome::BrokenMany { ended, .. } => Ok(LockBroken { ended, more: true }),
            other => Err(ApiError::unexpected_outcome(&other)),
        }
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
) -> Result<AppReply<LockConfigured>, ApiError> {
    let done = app.run_recipe(caller, Operation::Configure(name.into(), config)).await?;
    app.catch_up(done.revision).await?;
    done.and_then(|outcome| {
        let Outcome::Configured { config, is_new } = outcome else {
            return Err(ApiError::unexpected_outcome(&outcome));
        };
        let lock = app.node.read(|store| LOCKS.read_for_list(store.view(), name));
        Ok(LockConfigured { config, is_new, lock })
    })
}

impl Claim for LockClaim {
    type Grant = Hold;
    type Position = lock::LockPosition;

    fn operation(&self) -> recipes::Operation {
        Operation::Acquire(self.0.clone()).into()
    }

    fn withdraw_operation(&self, session: SessionId) -> recipes::Operation {
        Operation::Withdraw(Held { lock: self.0.lock.clone(), session, token: None }).into()
    }

    fn claimed_resources(&self, session: SessionId) -> ClaimedResources {
        // A conversion changes a hold that belongs to another claim.
        if self.0.convert { Vec::new() } else { vec![claimed_lock(&self.0.lock, session)] }
    }

    fn is_still_held(&mut self, store: &Store, grant: &Self::Grant) -> bool {
        matches!(self.current_status(store, grant.session, None), ClaimState::Granted(now) if now.token == grant.token)
    }

    fn status_from_outcome(&mut self, outcome: recipes::Outcome) -> Option<lock::LockClaimState> {
        match outcome {
            recipes::Outcome::Lock(Outcome::Held(hold)) => Some(ClaimState::Granted(hold)),
            recipes::Outcome::Lock(Outcome::Waiting(place)) => Some(ClaimState::Waiting(place)),
            _ => None,
        }
    }

    fn conflict_from_rejection(&self, rejection: recipes::Rejection) -> Option<ClaimConflict> {
        lock_conflict(rejection)
    }

    fn watch_selections(&self, store: &Store, session: SessionId) -> Vec<Selection> {
        vec![wait_queue_selection(store, lock::prefix(&self.0.lock), session)]
    }

    fn current_status(
        &mut self,
        store: &Store,
        session: SessionId,
        _: Option<&Event>,
    ) -> lock::LockClaimState {
        let lock::Acquire { lock, mode, convert, .. } = &self.0;
        if *convert {
            return lock::poll_convert(store.view(), lock, session, *mode);
        }
        match lock::poll(store.view(), lock, session) {
            ClaimState::Waiting(_) if !lock::waits_only_for(store.view(), lock, session, &[]) => {
                ClaimState::Gone
            }
            status => status,
        }
    }

    fn matches_request(&self, status: &lock::LockClaimState) -> bool {
        match status {
            ClaimState::Granted(hold) => hold.terms == self.0.mode,
            ClaimState::Waiting(place) => place.terms == self.0.mode,
            ClaimState::Gone => true,
        }
    }

    fn holder(&self, hold: &Hold) -> SessionId {
        hold.session
    }

    fn wait_position(&self, place: &lock::LockPosition) -> WaitPosition {
        WaitPosition::of(place, blocker)
    }

    fn not_granted_error(&self, app: &App, conflict: ClaimConflict) -> ApiError {
        let lock = &self.0.lock;
        not_granted_error(app, conflict, &[lock], &format!("lock={lock}")).with("lock", lock)
    }

    fn overdue_since(&self, hold: &Hold) -> Option<Timestamp> {
        hold.overdue.then_some(hold.since)
    }
}

fn claimed_lock(name: &str, session: SessionId) -> (ClaimedResource, recipes::Operation) {
    (
        lock::claimed_resource(name, session),
        Operation::Release(Held { lock: name.into(), session, token: None }).into(),
    )
}

/// The session of several holds that were granted together.
#[must_use]
pub fn holder_of(holds: &[(Box<str>, Hold)]) -> SessionId {
    holds.first().map_or(SessionId(0), |(_, hold)| hold.session)
}

impl MultiLockClaim {
    /// Builds the claim. The locks may be given in any order.
    ///
    /// # Errors
    /// A lock is named twice.
    pub fn new(mut asked: lock::AcquireMany) -> Result<Self, ApiError> {
        asked.locks.sort_by(|(one, _), (other, _)| one.cmp(other));
        if let Some(pair) = asked.locks.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            return Err(ApiError::invalid_argument(
                "items",
                format!("a lock is listed twice name={}", pair[0].0),
            ));
        }
        Ok(Self(asked))
    }

    fn names(&self) -> Vec<Box<str>> {
        self.0.locks.iter().map(|(name, _)| name.clone()).collect()
    }
}

impl Claim for MultiLockClaim {
    type Grant = Vec<(Box<str>, Hold)>;
    type Position = lock::LockPosition;

    fn operation(&self) -> recipes::Operation {
        Operation::AcquireMany(self.0.clone()).into()
    }

    fn withdraw_operation(&self, session: SessionId) -> recipes::Operation {
        // Leaving one wait queue leaves all of them.
        let lock = self.0.locks.first().map_or_default(|(name, _)| name.clone());
        Operation::Withdraw(Held { lock, session, token: None }).into()
    }

    fn claimed_resources(&self, session: SessionId) -> ClaimedResources {
        self.0.locks.iter().map(|(name, _)| claimed_lock(name, session)).collect()
    }

    fn is_still_held(&mut self, store: &Store, grant: &Self::Grant) -> bool {
        let tokens = |holds: &Self::Grant| holds.iter().map(|(_, hold)| hold.token).collect::<Vec<_>>();
        matches!(self.current_status(store, holder_of(grant), None), ClaimState::Granted(now) if tokens(&now) == tokens(grant))
    }

    fn status_from_outcome(&mut self, outcome: recipes::Outcome) -> Option<lock::MultiLockClaimState> {
        match outcome {
            recipes::Outcome::Lock(Outcome::HeldMany(holds)) => Some(ClaimState::Granted(holds)),
            recipes::Outcome::Lock(Outcome::Waiting(place)) => Some(ClaimState::Waiting(place)),
            _ => None,
        }
    }

    fn conflict_from_rejection(&self, rejection: recipes::Rejection) -> Option<ClaimConflict> {
        lock_conflict(rejection)
    }

    fn watch_selections(&self, store: &Store, session: SessionId) -> Vec<Selection> {
        self.0
            .locks
            .iter()
            .map(|(name, _)| wait_queue_selection(store, lock::prefix(name), session))
            .collect()
    }

    fn current_status(
        &mut self,
        store: &Store,
        session: SessionId,
        _: Option<&Event>,
    ) -> lock::MultiLockClaimState {
        let view = store.view();
        let names = self.names();
        let is_ours = || names.iter().all(|name| lock::waits_only_for(view, name, session, &names));
        match lock::poll_many(view, &names, session) {
            ClaimState::Waiting(_) if !is_ours() => ClaimState::Gone,
            status => status,
        }
    }

    fn matches_request(&self, status: &lock::MultiLockClaimState) -> bool {
        let mut modes = self.0.locks.iter().map(|(_, mode)| *mode);
        match status {
            ClaimState::Granted(holds) => modes.eq(holds.iter().map(|(_, hold)| hold.terms)),
            ClaimState::Waiting(place) => modes.any(|mode| mode == place.terms),
            ClaimState::Gone => true,
        }
    }

    fn holder(&self, holds: &Self::Grant) -> SessionId {
        holder_of(holds)
    }

    fn wait_position(&self, place: &lock::LockPosition) -> WaitPosition {
        WaitPosition::of(place, blocker)
    }

    fn not_granted_error(&self, app: &App, conflict: ClaimConflict) -> ApiError {
        let names: Vec<String> = self.names().into_iter().map(Into::into).collect();
        not_granted_error(app, conflict, &names, &format!("locks={}", names.join(","))).with("locks", names)
    }
}

/// The `lock_not_found` error.
#[must_use]
pub fn not_found(name: &str) -> ApiError {
    ApiError::new(ErrorCode::LockNotFound, format!("the lock has no holder and no waiter lock={name}"))
        .with("lock", name)
}

/// The conflict in a rejection of a claim on one or several locks.
fn lock_conflict(rejection: recipes::Rejection) -> Option<ClaimConflict> {
    match rejection {
        recipes::Rejection::Lock(Rejection::Held(holders, waiting)) => {
            Some(ClaimConflict::immediate(waiting, holders.iter().map(blocker).collect()))
        }
        recipes::Rejection::Lock(Rejection::Closed(until, waiting)) => {
            Some(ClaimConflict { closed_until: Some(until), ..ClaimConflict::immediate(waiting, Vec::new()) })
        }
        _ => None,
    }
}

/// The error for a claim on these locks that was not granted. `what` names the locks in the message.
fn not_granted_error(app: &App, conflict: ClaimConflict, names: &[impl AsRef<str>], what: &str) -> ApiError {
    let is_held = conflict.blockers.iter().any(|by| by.token.is_some());
    let Some(until) = conflict.closed_until.filter(|_| !is_held) else {
        return conflict.into_error(ErrorCode::LockHeld, what);
    };
    let closure = app.node.read(|store| {
        names
            .iter()
            .filter_map(|name| lock::closure(store.view(), name.as_ref()))
            .find(|it| it.until == until)
    });
    closed_error(conflict, until, closure, what)
}
