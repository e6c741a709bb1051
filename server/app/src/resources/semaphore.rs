//! Semaphores: a limited number of permits, and a wait queue of the sessions that request them.

use coracle_api::ErrorCode;
use coracle_recipes::semaphore::{
    self, Hold, Operation, Outcome, PermitClaimRef as Held, Rejection, SemaphoreDetails,
};
use coracle_recipes::{self as recipes, ClaimState};
use coracle_store::{Event, Selection, SessionId, Store};

use crate::claim::{Claim, ClaimedResources, WaitPosition, wait_queue_selection};
use crate::error::claim::ClaimConflict;
use crate::error::semaphore::{blocker, rejection_error};
use crate::request::objects::ObjectReader;
use crate::request::write::AppReply;
use crate::{ApiError, App, Caller};

/// Reads and lists semaphores.
pub static SEMAPHORES: ObjectReader<SemaphoreDetails> = ObjectReader {
    recipe: semaphore::NAME,
    names: semaphore::names,
    read: semaphore::read,
    scans_all_keys: true,
};

/// The claim on permits.
pub struct SemaphoreClaim(pub semaphore::Acquire);

/// A waiter that was removed because the limit was lowered below the number of permits that it requested.
pub struct LimitLowered {
    session: SessionId,
    limit: u64,
}

/// The holds that an operator has broken.
pub struct SemaphoreBroken {
    pub ended: Vec<Hold>,
    /// More holds were broken than are listed.
    pub more: bool,
}

/// Releases permits. Returns the holds that were granted as a result.
///
/// # Errors
/// The session holds no permits, or the fencing token does not match.
pub async fn release(app: &App, caller: Caller, claim: Held) -> Result<AppReply<Vec<Hold>>, ApiError> {
    let resource = semaphore::claimed_resource(&claim.semaphore, claim.session);
    app.release_claim(caller, resource, Operation::Release(claim)).await?.and_then(|outcome| match outcome {
        None => Ok(Vec::new()),
        Some(Outcome::Freed { granted, .. }) => Ok(granted),
        other => Err(ApiError::unexpected_outcome(&other)),
    })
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
) -> Result<AppReply<SemaphoreBroken>, ApiError> {
    app.run_recipe(caller, Operation::Break { name: name.into(), reason }).await?.and_then(|outcome| {
        match outcome {
            Outcome::Freed { ended, .. } => Ok(SemaphoreBroken { ended, more: false }),
            Outcome::BrokenMany { ended, .. } => Ok(SemaphoreBroken { ended, more: true }),
            other => Err(ApiError::unexpected_outcome(&other)),
        }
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
) -> Result<AppReply<(SemaphoreDetails, bool)>, ApiError> {
    let done = app.run_recipe(caller, Operation::Configure(name.into(), limit)).await?;
    app.catch_up(done.revision).await?;
    done.and_then(|outcome| {
        let Outcome::Configured { is_new, .. } = outcome else {
            return Err(ApiError::unexpected_outcome(&outcome));
        };
        let now = app.node.read(|store| SEMAPHORES.read_for_list(store.view(), name));
        Ok((now.ok_or_else(|| not_found(name))?, is_new))
    })
}

impl LimitLowered {
    #[must_use]
    pub fn error(&self) -> ApiError {
        rejection_error(&Rejection::LimitMismatch(self.limit))
    }
}

/// Whether a waiter's key was removed by force. Only lowering the limit does that.
fn was_removed_by_limit(removal: &Event) -> bool {
    recipes::describe(removal).is_some_and(|it| it.op == "broken" && it.token.is_none())
}

impl Claim for SemaphoreClaim {
    /// The permits, or an error if the limit was lowered below the requested number.
    type Grant = Result<Hold, LimitLowered>;
    type Position = semaphore::SemaphorePosition;
    const READS_REMOVAL: bool = true;

    fn operation(&self) -> recipes::Operation {
        Operation::Acquire(self.0.clone()).into()
    }

    fn withdraw_operation(&self, session: SessionId) -> recipes::Operation {
        Operation::Withdraw(Held { semaphore: self.0.semaphore.clone(), session, token: None }).into()
    }

    fn claimed_resources(&self, session: SessionId) -> ClaimedResources {
        let held = Held { semaphore: self.0.semaphore.clone(), session, token: None };
        vec![(semaphore::claimed_resource(&held.semaphore, session), Operation::Release(held).into())]
    }

    fn is_still_held(&mut self, store: &Store, grant: &Self::Grant) -> bool {
        let Ok(hold) = grant else { return false };
        matches!(self.current_status(store, hold.session, None), ClaimState::Granted(Ok(now)) if now.token == hold.token)
    }

    fn status_from_outcome(
        &mut self,
        outcome: recipes::Outcome,
    ) -> Option<ClaimState<Self::Grant, semaphore::SemaphorePosition>> {
        match outcome {
            recipes::Outcome::Semaphore(Outcome::Held(hold)) => Some(ClaimState::Granted(Ok(hold))),
            recipes::Outcome::Semaphore(Outcome::Waiting(place)) => Some(ClaimState::Waiting(place)),
            _ => None,
        }
    }

    fn conflict_from_rejection(&self, rejection: recipes::Rejection) -> Option<ClaimConflict> {
        let recipes::Rejection::Semaphore(Rejection::Exhausted { blockers: holders, waiting, .. }) =
            rejection
        else {
            return None;
        };
        Some(ClaimConflict::immediate(waiting, holders.iter().map(blocker).collect()))
    }

    fn watch_selections(&self, store: &Store, session: SessionId) -> Vec<Selection> {
        vec![wait_queue_selection(store, semaphore::prefix(&self.0.semaphore), session)]
    }

    fn current_status(
        &mut self,
        store: &Store,
        session: SessionId,
        removal: Option<&Event>,
    ) -> ClaimState<Self::Grant, semaphore::SemaphorePosition> {
        match semaphore::poll(store.view(), &self.0.semaphore, session) {
            ClaimState::Granted(hold) => ClaimState::Granted(Ok(hold)),
            ClaimState::Waiting(place) => ClaimState::Waiting(place),
            ClaimState::Gone if removal.is_some_and(was_removed_by_limit) => {
                let limit = semaphore::limit(store.view(), &self.0.semaphore).unwrap_or_default();
                ClaimState::Granted(Err(LimitLowered { session, limit }))
            }
            ClaimState::Gone => ClaimState::Gone,
        }
    }

    fn matches_request(&self, status: &ClaimState<Self::Grant, semaphore::SemaphorePosition>) -> bool {
        match status {
            ClaimState::Granted(Ok(hold)) => hold.terms.0 == self.0.permits,
            ClaimState::Waiting(place) => place.terms.0 == self.0.permits,
            ClaimState::Granted(Err(_)) | ClaimState::Gone => true,
        }
    }

    fn holder(&self, grant: &Self::Grant) -> SessionId {
        grant.as_ref().map_or_else(|away| away.session, |hold| hold.session)
    }

    fn wait_position(&self, place: &semaphore::SemaphorePosition) -> WaitPosition {
        WaitPosition::of(place, blocker)
    }

    fn not_granted_error(&self, _: &App, conflict: ClaimConflict) -> ApiError {
        let semaphore::Acquire { semaphore, permits, .. } = &self.0;
        let error = conflict
            .into_error(ErrorCode::PermitsExhausted, &format!("semaphore={semaphore} permits={permits}"));
        error.with("semaphore", semaphore).with("permits", permits)
    }

    fn is_success(&self, grant: &Self::Grant) -> bool {
        grant.is_ok()
    }

    fn ends_on_grant(&self, _: &App, grant: &Self::Grant) -> bool {
        grant.is_err()
    }
}

/// The `semaphore_not_found` error.
#[must_use]
pub fn not_found(name: &str) -> ApiError {
    let detail =
        format!("no such semaphore; to create it, acquire with the limit parameter semaphore={name}");
    ApiError::new(ErrorCode::SemaphoreNotFound, detail).with("semaphore", name)
}
