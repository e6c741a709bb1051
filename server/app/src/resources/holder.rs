//! The operations that the holder of a lock, of permits or of a leadership has in common: renew and transfer.

use coracle_api::Span;
use coracle_recipes::{ClaimState, election, lock, semaphore};
use coracle_store::{ClaimId, ClaimedResource, Revision, SessionId, Store};

use crate::error::claim::claim_ended;
use crate::{ApiError, App, AppReply, Caller, error};

/// The resource types that a session can hold with a fencing token.
#[derive(Debug, Clone, Copy)]
pub enum HoldKind {
    Lock,
    Semaphore,
    Election,
}

/// Identifies a session's hold on a named resource.
#[derive(Debug, Clone)]
pub struct HoldRef {
    pub kind: HoldKind,
    pub name: Box<str>,
    pub session: SessionId,
    /// The fencing token that the hold must have, if any.
    pub token: Option<Revision>,
}

/// A hold's fencing token, and the remaining TTL of its session.
#[derive(Debug, Clone, Copy)]
pub struct RenewedHold {
    pub token: Revision,
    pub valid_for: Span,
}

/// Renews the session if it has the hold.
///
/// # Errors
/// The session has no hold, the fencing token does not match, or the session or the caller's claim has ended.
pub async fn renew(app: &App, caller: &Caller, hold: &HoldRef) -> Result<AppReply<RenewedHold>, ApiError> {
    let session = hold.session;
    app.read_barrier(caller.deadline).await?;
    let (current, is_alive, revision) = app
        .node
        .read(|store| (hold.current_token(store), store.session(session).is_some(), store.revision()));

    if is_alive && caller.claim != ClaimId::UNNAMED {
        let resource = hold.claimed_resource();
        if !app.node.read(|store| store.requesters(&resource).iter().any(|it| it.claim == caller.claim)) {
            return Err(claim_ended().at_revision(revision));
        }
    }

    let token = match current {
        Some(token) if hold.token.is_none_or(|expected| expected == token) => token,
        _ if !is_alive => return Err(app.session_gone_error(session)),
        _ => return Err(hold.not_holder_error().at_revision(revision)),
    };

    let valid_for = app.node.renew(session, caller.deadline).await?;
    Ok(AppReply { revision, replayed: false, outcome: RenewedHold { token, valid_for: valid_for.into() } })
}

/// Transfers a hold to another session, bypassing the wait queue. Returns that session's fencing token and remaining
/// TTL.
///
/// # Errors
/// The session has no hold, the fencing token does not match, or the other session cannot take the hold.
pub async fn transfer(
    app: &App,
    caller: Caller,
    hold: HoldRef,
    to: SessionId,
) -> Result<AppReply<RenewedHold>, ApiError> {
    let HoldRef { kind, name, session, token } = hold;
    let done = match kind {
        HoldKind::Lock => {
            let from = lock::LockClaimRef { lock: name, session, token };
            granted_token(app.run_recipe(caller, lock::Operation::Transfer(from, to)).await?, |outcome| {
                match outcome {
                    lock::Outcome::Held(hold) => Some(hold.token),
                    lock::Outcome::Freed { granted, .. } => {
                        Some(granted.iter().find(|it| it.session == to)?.token)
                    }
                    _ => None,
                }
            })
        }
        HoldKind::Semaphore => {
            let from = semaphore::PermitClaimRef { semaphore: name, session, token };
            granted_token(
                app.run_recipe(caller, semaphore::Operation::Transfer(from, to)).await?,
                |outcome| {
                    let semaphore::Outcome::Freed { granted, .. } = outcome else { return None };
                    Some(granted.iter().find(|it| it.session == to)?.token)
                },
            )
        }
        HoldKind::Election => {
            let from = election::CandidateRef { election: name, session, token };
            granted_token(app.run_recipe(caller, election::Operation::Transfer(from, to)).await?, |outcome| {
                let election::Outcome::Elected(leader) = outcome else { return None };
                Some(leader.token)
            })
        }
    }?;

    let valid_for = app.validity_without_renewal(to).await;
    Ok(done.map(|token| RenewedHold { token, valid_for }))
}

fn granted_token<T: std::fmt::Debug>(
    done: AppReply<T>,
    token: impl FnOnce(&T) -> Option<Revision>,
) -> Result<AppReply<Revision>, ApiError> {
    done.and_then(|outcome| token(&outcome).ok_or_else(|| ApiError::unexpected_outcome(&outcome)))
}

impl HoldRef {
    /// The fencing token of the session's hold, if it has one.
    fn current_token(&self, store: &Store) -> Option<Revision> {
        let view = store.view();
        let name = &*self.name;
        let session = self.session;
        match self.kind {
            HoldKind::Lock => granted(lock::poll(view, name, session)).map(|hold| hold.token),
            HoldKind::Semaphore => granted(semaphore::poll(view, name, session)).map(|hold| hold.token),
            HoldKind::Election => {
                election::leader(view, name).filter(|it| it.session == session).map(|leader| leader.token)
            }
        }
    }

    fn claimed_resource(&self) -> ClaimedResource {
        match self.kind {
            HoldKind::Lock => lock::claimed_resource(&self.name, self.session),
            HoldKind::Semaphore => semaphore::claimed_resource(&self.name, self.session),
            HoldKind::Election => election::claimed_resource(&self.name, self.session),
        }
    }

    fn not_holder_error(&self) -> ApiError {
        let error = match self.kind {
            HoldKind::Lock => error::lock::rejection_error(&lock::Rejection::NotHolder),
            HoldKind::Semaphore => error::semaphore::rejection_error(&semaphore::Rejection::NotHolder),
            HoldKind::Election => error::election::rejection_error(&election::Rejection::NotLeader),
        };
        ApiError::new(error.code, format!("{} session={}", error.detail, self.session))
    }
}

fn granted<G, P>(status: ClaimState<G, P>) -> Option<G> {
    match status {
        ClaimState::Granted(grant) => Some(grant),
        ClaimState::Waiting(_) | ClaimState::Gone => None,
    }
}
