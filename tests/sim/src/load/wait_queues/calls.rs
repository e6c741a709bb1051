//! Maps the workload's generic calls to lock, semaphore and election operations.

use coracle_app::resources::holder::{self, HoldKind, HoldRef, RenewedHold};
use coracle_app::resources::{election, fence, kv, lock, semaphore};
use coracle_app::{ApiError, App, AppReply, Caller};
use coracle_recipes::election::{Campaign, Candidacy};
use coracle_recipes::{self as recipes, Condition};
use coracle_store::command::{Precondition, Put};
use coracle_store::{Attach, ContentType, Key, ResourceType, SessionId, Value};

use super::{PERMITS, Terms};
use crate::load::claims::{ClaimReference, ClaimSpec, ServedRequest};
use crate::validity;

pub async fn acquire(spec: ClaimSpec<Terms>, serving: ServedRequest) -> Result<(), ApiError> {
    let attach = serving.patience.attach.clone();
    let wait = serving.waits;
    let name = spec.names[0].into();
    let owner = "".into();
    let meta = "".into();

    match spec.terms {
        Terms::Lock(mode) if spec.names.len() > 1 => {
            let locks = spec.names.iter().map(|&name| (name.into(), mode)).collect();
            let claim = lock::MultiLockClaim::new(recipes::lock::AcquireMany {
                locks,
                attach,
                owner,
                wait,
                within: None,
            })?;
            serving.claim(claim, |holds| Ok((holds[0].1.session, holds[0].1.token))).await
        }
        Terms::Lock(mode) => {
            let reentrant = false;
            let convert = false;
            let request = recipes::lock::Acquire {
                lock: name,
                mode,
                attach,
                owner,
                meta,
                wait,
                reentrant,
                convert,
                within: None,
            };
            serving.claim(lock::LockClaim(request), |hold| Ok((hold.session, hold.token))).await
        }
        Terms::Permits(permits) => {
            let limit = Some(PERMITS);
            let request =
                recipes::semaphore::Acquire { semaphore: name, permits, limit, attach, owner, meta, wait };
            let claim = semaphore::SemaphoreClaim(request);
            serving.claim(claim, |hold| hold.map(|it| (it.session, it.token)).map_err(|it| it.error())).await
        }
        Terms::Priority(priority) => {
            let candidacy = Candidacy { priority, value: b"me"[..].into(), content_type: ContentType::Text };
            let request = Campaign { election: name, candidacy, attach, owner, wait };
            serving.claim(election::ElectionClaim(request), |leader| Ok((leader.session, leader.token))).await
        }
    }
}

/// An action by a holder. If a recipe does not support the action, a write is made instead.
#[derive(Debug, Clone, Copy)]
pub enum HolderAction {
    /// Write a key under `If-Held`.
    Write,
    PassFence,
    Proclaim,
    Renew,
    Release,
    Transfer(SessionId),
    Break,
}

impl HolderAction {
    /// Performs a holder's action. The terms only select the recipe.
    pub async fn serve(
        self,
        app: &App,
        caller: Caller,
        of: Terms,
        name: &str,
        proof: ClaimReference,
    ) -> Result<(), ApiError> {
        use Terms::{Lock, Permits, Priority};
        let ClaimReference { session, token, .. } = proof;
        let lock = recipes::lock::LockClaimRef { lock: name.into(), session, token };
        let permits = recipes::semaphore::PermitClaimRef { semaphore: name.into(), session, token };
        let lead = recipes::election::CandidateRef { election: name.into(), session, token };
        let kind = match of {
            Lock(_) => HoldKind::Lock,
            Permits(_) => HoldKind::Semaphore,
            Priority(_) => HoldKind::Election,
        };
        let hold = HoldRef { kind, name: name.into(), session, token };

        let token = token.unwrap_or_default();
        let value = Value::from(token.to_string().as_bytes());
        let content_type = ContentType::Text;

        let received = caller.received;
        let record = |source, session, done: AppReply<RenewedHold>| {
            validity::record(source, session, received, done.outcome.valid_for.as_duration());
        };

        match (self, of) {
            (Self::Renew, _) => {
                holder::renew(app, &caller, &hold).await.map(|it| record("a renewal", session, it))
            }
            (Self::Release, Lock(_)) => lock::release(app, caller, lock).await.map(drop),
            (Self::Release, Permits(_)) => semaphore::release(app, caller, permits).await.map(drop),
            (Self::Release, Priority(_)) => election::resign(app, caller, lead, false).await.map(drop),
            (Self::Transfer(to), _) => {
                holder::transfer(app, caller, hold, to).await.map(|it| record("a transfer", to, it))
            }
            (Self::Break, Lock(_)) => {
                lock::break_all(app, caller, name, "stuck".into(), None).await.map(drop)
            }
            (Self::Break, Permits(_)) => semaphore::break_all(app, caller, name, "".into()).await.map(drop),
            (Self::Proclaim, Priority(_)) => election::proclaim(app, caller, lead, value, content_type)
                .await
                .map(|it| record("a proclamation", session, it)),
            (Self::PassFence, _) => fence::check(app, caller, name, token).await.map(drop),
            (Self::Write | Self::Proclaim | Self::Break, _) => {
                let condition = match of {
                    Lock(_) => Condition::LockHeld,
                    Permits(_) => Condition::PermitsHeld,
                    Priority(_) => Condition::IsLeader,
                };
                let guards = vec![condition(name.into(), token).encode()];
                let key = Key::new(ResourceType::KV, name.as_bytes());
                let precondition = Precondition::None;
                let put = Put {
                    key,
                    value,
                    content_type,
                    attach: Attach::None,
                    precondition,
                    return_previous: false,
                    deadline: None,
                    keeps_value: None,
                };
                kv::put(app, Caller { guards, ..caller }, put).await.map(drop)
            }
        }
    }
}
