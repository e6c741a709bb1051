//! Authorizes requests, and records the permissions that each has used so that they can be checked again.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_raft::world;
use coracle_store::access::{Basis, Denial, Edition, NEVER, Need, Rights, Use};
use coracle_store::command::UpdateSession;
use coracle_store::{Operation, Principal, Refusal, Session, SessionId, Store, Timestamp, session};
use tokio::time::Instant;

use super::dry_run::Trial;
use super::meter::Place;
use super::{Sight, denied, stranger};
use crate::refusal::refused;
use crate::{App, Caller, Fault};

/// How long a renewal waits for the log to record a new owner. Well below the shortest TTL.
const ADOPTION_TIMEOUT: Duration = Duration::from_millis(300);

/// The authenticated principal of one request and the permissions that it has used so far. Waits and streams re-check
/// these when the policy changes. Clones share state.
#[derive(Clone)]
pub struct Pass {
    pub principal: Principal,
    /// `None` for an anonymous client, which may do everything until authentication is enabled.
    pub(super) known: Option<Arc<Known>>,
    /// The client's address and, while the cluster is in a [dry run](super::dry_run), the request's state in it.
    pub(super) from: Option<IpAddr>,
    pub(super) trial: Option<Arc<Trial>>,
}

pub(super) struct Known {
    /// The token or password that the context depends on. `None` for a client certificate.
    pub basis: Option<Basis>,
    granted: Mutex<Granted>,
}

/// The rights of an authenticated principal, cached from one version of the policy.
#[derive(Clone)]
pub(super) struct Footing {
    pub rights: Arc<Rights>,
    /// When the credentials expire.
    pub expires: Option<Timestamp>,
    warn_from: Option<Timestamp>,
    edition: Edition,
}

pub(super) struct Granted {
    /// The rights against which the permissions were last checked.
    pub footing: Footing,
    /// Most requests use one permission, which this field stores without an allocation.
    first: Option<Want>,
    more: Vec<Want>,
    pub place: Option<Place>,
    /// The request has been counted against its principal's rate limit.
    pub is_counted: bool,
}

/// A permission that a request needs: a rule, or the use of a session.
#[derive(Debug, Clone)]
pub enum Want {
    Right(Need),
    Session(SessionId, Use),
}

impl From<Need> for Want {
    fn from(need: Need) -> Self {
        Self::Right(need)
    }
}

impl Known {
    pub fn granted(&self) -> MutexGuard<'_, Granted> {
        self.granted.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Granted {
    fn add(&mut self, want: Want) {
        match self.first {
            None => self.first = Some(want),
            Some(_) => self.more.push(want),
        }
    }

    fn wants(&self) -> impl Iterator<Item = &Want> {
        self.first.iter().chain(&self.more)
    }
}

impl Footing {
    fn of(store: &Store, who: &Principal, basis: Option<&Basis>) -> Option<Self> {
        let policy = store.policy();
        let expires =
            Some(basis.map_or(Some(NEVER), |basis| policy.proves(basis, who))?).filter(|end| *end != NEVER);
        let (rights, edition) = (policy.rights(who, store.now())?.clone(), policy.edition().clone());
        let warn_from = match basis {
            Some(Basis::Token(digest)) if expires.is_some() => policy.bearer(digest)?.warn_from,
            _ => None,
        };
        Some(Self { rights, expires, warn_from, edition }).filter(|it| it.holds(store))
    }

    fn holds(&self, store: &Store) -> bool {
        self.edition == *store.policy().edition()
            && self.expires.is_none_or(|end| world::wall().max(store.now()) < end)
    }
}

impl Pass {
    /// The context of a client without credentials. It allows nothing once authentication is enabled.
    #[must_use]
    pub fn stranger(principal: Principal) -> Self {
        Self { principal, known: None, from: None, trial: None }
    }

    pub(super) fn known(store: &Store, principal: Principal, basis: Option<Basis>) -> Option<Self> {
        let footing = Footing::of(store, &principal, basis.as_ref())?;
        Some(Self::with(principal, basis, footing))
    }

    fn with(principal: Principal, basis: Option<Basis>, footing: Footing) -> Self {
        let granted = Granted { footing, first: None, more: Vec::new(), place: None, is_counted: false };
        Self {
            principal,
            known: Some(Arc::new(Known { basis, granted: Mutex::new(granted) })),
            from: None,
            trial: None,
        }
    }

    /// A context for the same principal with no permissions used yet, for one of several operations on a stream.
    #[must_use]
    pub fn another(&self) -> Self {
        let pass = match &self.known {
            Some(known) => Self::with(self.principal.clone(), known.basis, known.granted().footing.clone()),
            None => Self::stranger(self.principal.clone()),
        };
        Self { from: self.from, trial: self.trial.as_deref().map(Trial::another), ..pass }
    }

    /// When the request's token or login expires.
    #[must_use]
    pub fn expires(&self) -> Option<Timestamp> {
        self.known.as_ref()?.granted().footing.expires
    }

    /// When the request's token expires, if that is so soon that the client should be warned.
    #[must_use]
    pub fn expires_soon(&self) -> Option<Timestamp> {
        let granted = self.known.as_ref()?.granted();
        granted.footing.warn_from.filter(|from| *from <= world::wall()).and(granted.footing.expires)
    }

    pub(super) fn wants(&self) -> Vec<Want> {
        self.known.as_ref().map_or_else(Vec::new, |known| known.granted().wants().cloned().collect())
    }

    /// Builds the [`Caller`] with which this request reads and writes.
    #[must_use]
    pub fn caller(&self, received: Instant, deadline: Instant) -> Caller {
        let mut caller = Caller::new(self.principal.clone(), received, deadline);
        caller.trial.clone_from(&self.trial);
        if let Some(known) = &self.known {
            caller.basis = known.basis;
            caller.blind = Some(&known.granted().footing.rights).filter(|it| it.writes_blindly()).cloned();
        }
        caller
    }

    #[must_use]
    pub fn is_stranger(&self) -> bool {
        self.known.is_none()
    }

    /// A filter for results that the request does not name individually, with the rights as of the last check.
    #[must_use]
    pub fn sight(&self) -> Sight {
        Sight::new(
            self.principal.clone(),
            self.known.as_ref().map(|known| known.granted().footing.rights.clone()),
        )
    }

    /// Authorizes a permission. From then on the context is valid only while the principal keeps that permission.
    ///
    /// # Errors
    /// The permission is denied, or the leader cannot be reached.
    pub async fn demand(&self, app: &App, want: impl Into<Want>) -> Result<(), Fault> {
        let Some((want, known)) = self.grant(app, want.into()).zip(self.known.as_ref()) else {
            return Ok(());
        };
        Box::pin(self.insist(app, known, &want)).await?;
        if let Want::Session(id, Use::Renew) = want {
            Box::pin(self.adopt(app, known, id)).await;
        }
        known.granted().add(want);
        Ok(())
    }

    /// Become the owner of a session from before authentication was enabled. That takes a logged renewal. If the log
    /// does not accept it now, the session is renewed anyway, and the next renewal tries again.
    async fn adopt(&self, app: &App, known: &Known, id: SessionId) {
        let rights = known.granted().footing.rights.clone();
        let adopts = |store: &Store| {
            store.session(id).is_some_and(|it| store.judge(&self.principal, &rights).adopts(it))
        };
        if app.node.read(adopts) {
            let update = UpdateSession { id, progress: None, note: None, meta: None };
            let caller = self.caller(Instant::now(), app.deadline().min(Instant::now() + ADOPTION_TIMEOUT));
            let _ = app.write(caller, Operation::UpdateSession(update)).await;
        }
    }

    /// Checks a permission against this node's cached policy, without contacting the leader. Returns `None` if it is
    /// granted. Otherwise the cache may be stale: pass the returned permission to [`Self::authorize`].
    #[must_use]
    pub fn grant(&self, app: &App, want: Want) -> Option<Want> {
        if let Some(trial) = &self.trial {
            trial.check_want(app, &want);
        }
        let known = self.known.as_ref()?;
        let is_allowed = match &want {
            Want::Right(need) => known.granted().footing.rights.allow(need),
            // A session that is unknown here may have just been opened through another node.
            Want::Session(id, how) => app.node.read(|store| {
                let rights = &known.granted().footing.rights;
                let judge = store.judge(&self.principal, rights);
                let is_settled = |it: &Session| *how != Use::Renew || !judge.adopts(it);
                rights.is_admin()
                    || store.session(*id).is_some_and(|it| is_settled(it) && judge.uses(it, *how).is_ok())
            }),
        };
        if !is_allowed {
            return Some(want);
        }
        known.granted().add(want);
        None
    }

    /// Records that the request keeps a session alive, so the context is valid only while it may renew that session.
    pub(crate) fn keeps(&self, session: SessionId) {
        if let Some(known) = &self.known {
            known.granted().add(Want::Session(session, Use::Renew));
        }
    }

    async fn insist(&self, app: &App, known: &Known, want: &Want) -> Result<(), Fault> {
        // A request that is about to be denied frees nothing, and it costs a round trip to the leader.
        self.count_request(app, || matches!(want, Want::Session(..)))?;
        self.confirm(app).await?;
        let rights = known.granted().footing.rights.clone();
        app.node.read(|store| {
            // For a read, even the fact that the session once existed is private to its owner.
            if let Want::Session(id, Use::Look) = want
                && !rights.is_admin()
                && store.session(*id).is_none()
                && ended(store, *id)
                    .is_none_or(|it| store.judge(&self.principal, &rights).uses(&it, Use::Look).is_err())
            {
                return Err(crate::session::not_found(&id.to_string()));
            }
            self.judge(store, &rights, want)
        })
    }

    /// Checks that the context is still valid after catching up with all acknowledged writes. Use it for operations
    /// that do not go through the log.
    ///
    /// # Errors
    /// The context is no longer valid, or the leader cannot be reached.
    pub async fn confirm(&self, app: &App) -> Result<(), Fault> {
        app.node.unless_cut_off(app.barrier(app.deadline())).await?;
        self.check(app)
    }

    /// Checks that the context is still valid according to this node's state.
    ///
    /// # Errors
    /// The credentials have expired or were revoked, or a permission that the request used was removed.
    pub fn check(&self, app: &App) -> Result<(), Fault> {
        app.node.read(|store| {
            if !store.policy().is_closed() && self.known.is_none() {
                return Ok(());
            }
            let known = self.known.as_ref().ok_or_else(|| denied(&Denial::Stranger))?;
            let mut granted = known.granted();
            if !granted.footing.holds(store) {
                let Some(footing) = Footing::of(store, &self.principal, known.basis.as_ref()) else {
                    let ended = "the token, password or user of this request has expired or was revoked; authenticate again";
                    return if store.policy().is_closed() { Err(stranger(ended)) } else { Ok(()) };
                };
                if !Arc::ptr_eq(&footing.rights, &granted.footing.rights) {
                    granted.wants().try_for_each(|want| self.judge(store, &footing.rights, want))?;
                }
                granted.footing = footing;
            }
            // Another principal's session can change what it holds without any check against these rights.
            let is_foreign = |want: &&Want| {
                matches!(want, Want::Session(id, _) if store.session(*id).is_some_and(|it| it.owner != self.principal))
            };
            let judged = |want| self.judge(store, &granted.footing.rights, want);
            granted.wants().filter(is_foreign).try_for_each(judged)
        })
    }

    /// Authorizes an etcd transaction that does not go through the log. Call it once this node is ready for the read.
    ///
    /// # Errors
    /// A part of the transaction is not permitted.
    pub fn check_etcd(&self, app: &App, transaction: &coracle_store::etcd::Transaction) -> Result<(), Fault> {
        self.check(app)?;
        if let Some(trial) = &self.trial {
            trial.check(app, |judge| judge.etcd(transaction));
        }
        let Some(rights) = self.known.as_ref().map(|known| known.granted().footing.rights.clone()) else {
            return Ok(());
        };
        app.node.read(|store| {
            store
                .judge(&self.principal, &rights)
                .etcd(transaction)
                .map_err(|it| refused(&it, store.revision()))
        })
    }

    fn judge(&self, store: &Store, rights: &Rights, want: &Want) -> Result<(), Fault> {
        let judge = store.judge(&self.principal, rights);
        let verdict = match want {
            Want::Right(need) => judge.need(need.clone()),
            Want::Session(id, how) => judge.session(*id, *how),
        };
        verdict.map_err(|refusal| match (want, refusal) {
            (Want::Session(id, Use::Look), Refusal::SessionExpired(_)) => {
                crate::session::not_found(&id.to_string())
            }
            (_, refusal) => refused(&refusal, store.revision()),
        })
    }
}

/// The last state of an ended session, if it is still in the history.
fn ended(store: &Store, id: SessionId) -> Option<Session> {
    let (_, _, event) = store.key_history(&session::key(id)).next()?;
    Session::decode(&event.previous.as_ref()?.value).ok()
}

impl App {
    /// Whether a session is owned by a principal other than `who`.
    #[must_use]
    pub fn is_anothers(&self, who: &Principal, session: SessionId) -> bool {
        self.node
            .read(|store| store.session(session).is_some_and(|it| it.owner.is_known() && it.owner != *who))
    }

    /// Whether `who` may renew a session through something attached to it. Either `who` and the owner may both hold
    /// everything that the session holds, or `who` may renew the session directly.
    pub(crate) fn may_keep(&self, who: &Principal, session: SessionId) -> bool {
        self.node.read(|store| {
            let judge = |who| store.policy().rights(who, store.now()).map(|it| (it, store.judge(who, it)));
            let may =
                |who| judge(who).is_some_and(|(it, by)| it.is_admin() || by.holds(session, false).is_ok());
            let owner = store.session(session).map(|it| &it.owner).filter(|it| it.is_known() && *it != who);
            (may(who) && owner.is_none_or(may))
                || judge(who).is_some_and(|(_, by)| by.session(session, Use::Renew).is_ok())
        })
    }
}
