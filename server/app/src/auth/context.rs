//! Authorizes requests, and records the permissions that each has used so that they can be checked again.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_store::auth::{
    CredentialId, Denial, NEVER, PolicyVersion, RequiredPermission, Rights, SessionAccess,
};
use coracle_store::command::UpdateSession;
use coracle_store::{
    Operation, Principal, Rejection, Revision, Session, SessionId, Store, Timestamp, session,
};
use tokio::time::Instant;

use super::dry_run::DryRunRequest;
use super::role_limits::UsageGuard;
use super::{ReadFilter, denial_error, unauthenticated_error};
use crate::calendar::local_log_time;
use crate::error::rejection::{rejection_to_error, session_not_found};
use crate::{ApiError, App, Caller};

/// How long a renewal waits for the log to record a new owner. Well below the shortest TTL.
const ADOPTION_TIMEOUT: Duration = Duration::from_millis(300);

/// The authenticated principal of one request and the permissions that it has used so far. Waits and streams re-check
/// these when the policy changes. Clones share state.
#[derive(Clone)]
pub struct AuthContext {
    pub principal: Principal,
    /// `None` for an anonymous client, which may do everything until authentication is enabled.
    pub(super) authenticated: Option<Arc<AuthenticatedState>>,
    /// The client's address and, while the cluster is in a [dry run](super::dry_run), the request's state in it.
    pub(super) from: Option<IpAddr>,
    pub(super) dry_run: Option<Arc<DryRunRequest>>,
}

pub(super) struct AuthenticatedState {
    /// The token or password that the context depends on. `None` for a client certificate or a JWT.
    pub basis: Option<CredentialId>,
    grants: Mutex<UsedPermissions>,
}

/// The rights of an authenticated principal, cached from one version of the policy.
#[derive(Clone)]
pub(super) struct CachedPermissions {
    pub rights: Arc<Rights>,
    /// When the credentials expire.
    pub expires: Option<Timestamp>,
    warn_from: Option<Timestamp>,
    /// The expiry of the request's JWT, which the policy does not know.
    jwt_expiry: Option<Timestamp>,
    edition: PolicyVersion,
}

pub(super) struct UsedPermissions {
    /// The rights against which the permissions were last checked.
    pub cached: CachedPermissions,
    /// Most requests use one permission, which this field stores without an allocation.
    first: Option<AuthRequirement>,
    more: Vec<AuthRequirement>,
    pub usage: Option<UsageGuard>,
    /// The request has been counted against its principal's rate limit.
    pub is_counted: bool,
}

/// A permission that a request needs: a rule, or the use of a session.
#[derive(Debug, Clone)]
pub enum AuthRequirement {
    Right(RequiredPermission),
    Session(SessionId, SessionAccess),
}

impl From<RequiredPermission> for AuthRequirement {
    fn from(need: RequiredPermission) -> Self {
        Self::Right(need)
    }
}

impl AuthenticatedState {
    pub fn grants(&self) -> MutexGuard<'_, UsedPermissions> {
        self.grants.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl UsedPermissions {
    fn add(&mut self, permission: AuthRequirement) {
        match self.first {
            None => self.first = Some(permission),
            Some(_) => self.more.push(permission),
        }
    }

    fn permissions(&self) -> impl Iterator<Item = &AuthRequirement> {
        self.first.iter().chain(&self.more)
    }
}

impl CachedPermissions {
    fn of(
        store: &Store,
        who: &Principal,
        basis: Option<&CredentialId>,
        jwt_expiry: Option<Timestamp>,
    ) -> Option<Self> {
        let policy = store.policy();
        if jwt_expiry.is_some() && (!policy.has_principal(who) || policy.password(who).is_some()) {
            return None;
        }

        let expires = Some(basis.map_or(Some(NEVER), |basis| policy.credential_expiry(basis, who))?)
            .filter(|end| *end != NEVER)
            .or(jwt_expiry);
        let rights = policy.rights(who, store.now())?.clone();
        let edition = policy.version().clone();
        let warn_from = match basis {
            Some(CredentialId::Token(digest)) if expires.is_some() => policy.token(digest)?.warn_from,
            _ => None,
        };

        Some(Self { rights, expires, warn_from, jwt_expiry, edition }).filter(|it| it.is_current(store))
    }

    fn is_current(&self, store: &Store) -> bool {
        self.edition == *store.policy().version()
            && self.expires.is_none_or(|end| local_log_time().max(store.now()) < end)
    }
}

impl AuthContext {
    /// The context of a client without credentials. It allows nothing once authentication is enabled.
    #[must_use]
    pub fn anonymous(principal: Principal) -> Self {
        Self { principal, authenticated: None, from: None, dry_run: None }
    }

    pub(super) fn authenticated(
        store: &Store,
        principal: Principal,
        basis: Option<CredentialId>,
    ) -> Option<Self> {
        let cached = CachedPermissions::of(store, &principal, basis.as_ref(), None)?;
        Some(Self::with(principal, basis, cached))
    }

    pub(super) fn from_jwt(store: &Store, user: Principal, expires: Timestamp) -> Option<Self> {
        let cached = CachedPermissions::of(store, &user, None, Some(expires))?;
        Some(Self::with(user, None, cached))
    }

    fn with(principal: Principal, basis: Option<CredentialId>, cached: CachedPermissions) -> Self {
        let granted =
            UsedPermissions { cached, first: None, more: Vec::new(), usage: None, is_counted: false };
        Self {
            principal,
            authenticated: Some(Arc::new(AuthenticatedState { basis, grants: Mutex::new(granted) })),
            from: None,
            dry_run: None,
        }
    }

    /// A context for the same principal with no permissions used yet, for one of several operations on a stream.
    #[must_use]
    pub fn fork(&self) -> Self {
        let auth = match &self.authenticated {
            Some(known) => Self::with(self.principal.clone(), known.basis, known.grants().cached.clone()),
            None => Self::anonymous(self.principal.clone()),
        };
        Self { from: self.from, dry_run: self.dry_run.as_deref().map(DryRunRequest::fork), ..auth }
    }

    /// When the request's token or login expires.
    #[must_use]
    pub fn expires(&self) -> Option<Timestamp> {
        self.authenticated.as_ref()?.grants().cached.expires
    }

    /// When the request's token expires, if that is so soon that the client should be warned.
    #[must_use]
    pub fn expires_soon(&self) -> Option<Timestamp> {
        let granted = self.authenticated.as_ref()?.grants();
        granted.cached.warn_from.filter(|from| *from <= local_log_time()).and(granted.cached.expires)
    }

    pub(super) fn used_permissions(&self) -> Vec<AuthRequirement> {
        self.authenticated
            .as_ref()
            .map_or_else(Vec::new, |known| known.grants().permissions().cloned().collect())
    }

    /// Builds the [`Caller`] with which this request reads and writes.
    #[must_use]
    pub fn caller(&self, received: Instant, deadline: Instant) -> Caller {
        let mut caller = Caller::new(self.principal.clone(), received, deadline);
        caller.dry_run.clone_from(&self.dry_run);
        if let Some(known) = &self.authenticated {
            caller.basis = known.basis;
            caller.write_only_rights =
                Some(&known.grants().cached.rights).filter(|it| it.has_write_without_read()).cloned();
        }
        caller
    }

    #[must_use]
    pub fn is_anonymous(&self) -> bool {
        self.authenticated.is_none()
    }

    /// A filter for results that the request does not name individually, with the rights as of the last check.
    #[must_use]
    pub fn read_filter(&self) -> ReadFilter {
        ReadFilter::new(
            self.principal.clone(),
            self.authenticated.as_ref().map(|known| known.grants().cached.rights.clone()),
        )
    }

    /// Authorizes a permission. From then on the context is valid only while the principal keeps that permission.
    ///
    /// # Errors
    /// The permission is denied, or the leader cannot be reached.
    pub async fn authorize(&self, app: &App, permission: impl Into<AuthRequirement>) -> Result<(), ApiError> {
        let Some((permission, known)) =
            self.authorize_cached(app, permission.into()).zip(self.authenticated.as_ref())
        else {
            return Ok(());
        };
        Box::pin(self.authorize_linearizable(app, known, &permission)).await?;
        if let AuthRequirement::Session(id, SessionAccess::Renew) = permission {
            Box::pin(self.adopt(app, known, id)).await;
        }
        known.grants().add(permission);
        Ok(())
    }

    /// Become the owner of a session from before authentication was enabled. That takes a logged renewal. If the log
    /// does not accept it now, the session is renewed anyway, and the next renewal tries again.
    async fn adopt(&self, app: &App, known: &AuthenticatedState, id: SessionId) {
        let rights = known.grants().cached.rights.clone();
        let adopts = |store: &Store| {
            store.session(id).is_some_and(|it| store.authorizer(&self.principal, &rights).adopts(it))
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
    pub fn authorize_cached(&self, app: &App, permission: AuthRequirement) -> Option<AuthRequirement> {
        if let Some(dry_run) = &self.dry_run {
            dry_run.check_permission(app, &permission);
        }

        let known = self.authenticated.as_ref()?;
        let is_allowed = match &permission {
            AuthRequirement::Right(need) => known.grants().cached.rights.allows(need),
            // A session that is unknown here may have just been opened through another node.
            AuthRequirement::Session(id, how) => app.node.read(|store| {
                let rights = &known.grants().cached.rights;
                let authorizer = store.authorizer(&self.principal, rights);
                let is_settled = |it: &Session| *how != SessionAccess::Renew || !authorizer.adopts(it);
                rights.is_admin()
                    || store
                        .session(*id)
                        .is_some_and(|it| is_settled(it) && authorizer.check_session(it, *how).is_ok())
            }),
        };
        if !is_allowed {
            return Some(permission);
        }

        known.grants().add(permission);
        None
    }

    /// Records that the request keeps a session alive, so the context is valid only while it may renew that session.
    pub(crate) fn require_renewal_permission(&self, session: SessionId) {
        if let Some(known) = &self.authenticated {
            known.grants().add(AuthRequirement::Session(session, SessionAccess::Renew));
        }
    }

    async fn authorize_linearizable(
        &self,
        app: &App,
        known: &AuthenticatedState,
        permission: &AuthRequirement,
    ) -> Result<(), ApiError> {
        // A request that is about to be denied frees nothing, and it costs a round trip to the leader.
        self.count_request(app, || matches!(permission, AuthRequirement::Session(..)))?;

        let rechecked = self.recheck_linearizable(app).await;
        let rights = known.grants().cached.rights.clone();
        rechecked.map_err(|error| {
            // The denial of a session could reveal that it exists.
            let is_right = matches!(permission, AuthRequirement::Right(_));
            match app.node.read(|store| self.check_permission(store, &rights, permission)) {
                Err(denial) if is_right => super::unconfirmed(&denial, error),
                _ => error,
            }
        })?;

        // For a read, even the fact that the session once existed is private to its owner.
        let private = match permission {
            AuthRequirement::Session(id, SessionAccess::Read) if !rights.is_admin() => Some(*id),
            _ => None,
        };
        let verdict = app.node.read(|store| match private {
            Some(id) if store.session(id).is_none() => Err((id, store.revision())),
            _ => Ok(self.check_permission(store, &rights, permission)),
        });
        let (id, revision) = match verdict {
            Ok(verdict) => return verdict,
            Err(gone) => gone,
        };

        let ended = ended_session(app, id, revision).await;
        app.node.read(|store| {
            let authorizer = store.authorizer(&self.principal, &rights);
            if ended.is_none_or(|it| authorizer.check_session(&it, SessionAccess::Read).is_err()) {
                return Err(session_not_found(&id.to_string()));
            }
            self.check_permission(store, &rights, permission)
        })
    }

    /// Checks that the context is still valid after catching up with all acknowledged writes. Use it for operations
    /// that do not go through the log.
    ///
    /// # Errors
    /// The context is no longer valid, or the leader cannot be reached.
    pub async fn recheck_linearizable(&self, app: &App) -> Result<(), ApiError> {
        app.read_barrier(app.deadline()).await?;
        self.recheck(app)
    }

    /// Checks that the context is still valid according to this node's state.
    ///
    /// # Errors
    /// The credentials have expired or were revoked, or a permission that the request used was removed.
    pub fn recheck(&self, app: &App) -> Result<(), ApiError> {
        app.node.read(|store| {
            if !store.policy().is_auth_enabled() && self.authenticated.is_none() {
                return Ok(());
            }

            let known = self.authenticated.as_ref().ok_or_else(|| denial_error(&Denial::Unauthenticated))?;
            let mut granted = known.grants();
            if !granted.cached.is_current(store) {
                let Some(cached) = CachedPermissions::of(store, &self.principal, known.basis.as_ref(), granted.cached.jwt_expiry) else {
                    let ended = "the token, password or user of this request has expired or was revoked; authenticate again";
                    return if store.policy().is_auth_enabled() { Err(unauthenticated_error(ended)) } else { Ok(()) };
                };
                if !Arc::ptr_eq(&cached.rights, &granted.cached.rights) {
                    granted.permissions().try_for_each(|permission| self.check_permission(store, &cached.rights, permission))?;
                }
                granted.cached = cached;
            }

            // Another principal's session can change what it holds without any check against these rights.
            let is_foreign = |permission: &&AuthRequirement| {
                matches!(permission, AuthRequirement::Session(id, _) if store.session(*id).is_some_and(|it| it.owner != self.principal))
            };
            let check_one = |permission| self.check_permission(store, &granted.cached.rights, permission);
            granted.permissions().filter(is_foreign).try_for_each(check_one)
        })
    }

    /// Authorizes an etcd transaction that does not go through the log. Call it once this node is ready for the read.
    ///
    /// # Errors
    /// A part of the transaction is not permitted.
    pub fn check_etcd(&self, app: &App, transaction: &coracle_store::etcd::EtcdTxn) -> Result<(), ApiError> {
        self.recheck(app)?;
        if let Some(dry_run) = &self.dry_run {
            dry_run.check(app, |authorizer| authorizer.check_etcd_txn(transaction));
        }
        let Some(rights) = self.authenticated.as_ref().map(|known| known.grants().cached.rights.clone())
        else {
            return Ok(());
        };
        app.node.read(|store| {
            store
                .authorizer(&self.principal, &rights)
                .check_etcd_txn(transaction)
                .map_err(|it| rejection_to_error(&it, store.revision()))
        })
    }

    fn check_permission(
        &self,
        store: &Store,
        rights: &Rights,
        permission: &AuthRequirement,
    ) -> Result<(), ApiError> {
        let authorizer = store.authorizer(&self.principal, rights);
        let verdict = match permission {
            AuthRequirement::Right(need) => authorizer.require(need.clone()),
            AuthRequirement::Session(id, how) => authorizer.check_session_id(*id, *how),
        };
        verdict.map_err(|rejection| match (permission, rejection) {
            (AuthRequirement::Session(id, SessionAccess::Read), Rejection::SessionExpired(_)) => {
                session_not_found(&id.to_string())
            }
            (_, rejection) => rejection_to_error(&rejection, store.revision()),
        })
    }
}

/// The last state of a session that had ended by revision `upto`, if the history has it.
async fn ended_session(app: &App, id: SessionId, upto: Revision) -> Option<Session> {
    let end = app.removal_event(&[&session::key(id)], upto).await?;
    Session::decode(&end.event().previous.as_ref()?.value).ok()
}

impl App {
    /// Whether a session is owned by a principal other than `who`.
    #[must_use]
    pub fn is_owned_by_other(&self, who: &Principal, session: SessionId) -> bool {
        self.node.read(|store| {
            store.session(session).is_some_and(|it| it.owner.is_authenticated() && it.owner != *who)
        })
    }

    /// Whether `who` may renew a session through something attached to it. Either `who` and the owner may both hold
    /// everything that the session holds, or `who` may renew the session directly.
    pub(crate) fn may_renew_session(&self, who: &Principal, session: SessionId) -> bool {
        self.node.read(|store| {
            let authorizer =
                |who| store.policy().rights(who, store.now()).map(|it| (it, store.authorizer(who, it)));
            let may = |who| {
                authorizer(who)
                    .is_some_and(|(it, by)| it.is_admin() || by.check_attached(session, false).is_ok())
            };
            let owner =
                store.session(session).map(|it| &it.owner).filter(|it| it.is_authenticated() && *it != who);
            (may(who) && owner.is_none_or(may))
                || authorizer(who)
                    .is_some_and(|(_, by)| by.check_session_id(session, SessionAccess::Renew).is_ok())
        })
    }
}
