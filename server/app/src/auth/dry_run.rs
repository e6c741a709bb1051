//! The dry run: while authentication is disabled and roles exist, a node records which requests it would reject.
//!
//! It uses the same checks as enforcement, on this node's state, and never changes a response. Role limits are not
//! checked.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use coracle_api::auth as api;
use coracle_raft::runtime;
use coracle_store::auth::{Authorizer, Denial, Policy, RequiredPermission, Rights};
use coracle_store::{Action, Command, Principal, Rejection, Store, Timestamp};

use super::{AuthContext, AuthRequirement, ClientIdentity, RequestCredentials, rules};
use crate::{App, dns};

/// Combinations of principal, address and reason that a node keeps. A further one replaces the least recent.
const ENTRIES: usize = 1_000;
/// Missing permissions kept per entry, and the size of the names in each.
const MISSING: usize = 8;
const MISSING_BYTES: usize = 1_024;
/// An entry is logged again after this many milliseconds.
const LOG_AGAIN: u64 = 600_000;
const LINES_PER_MINUTE: u32 = 60;

const NO_CREDENTIALS: &str = "no credentials";
const NO_PERMISSION: &str = "missing permission";
const STILL_OPEN: &str = "stream or wait still open";

/// The dry-run state of one request.
#[derive(Debug)]
pub struct DryRunRequest {
    who: Principal,
    from: Option<IpAddr>,
    /// The caller's rights, or why it could not authenticate.
    rights: Result<Arc<Rights>, &'static str>,
    /// Set when the request enters a route that needs credentials.
    request: OnceLock<&'static str>,
    /// A request counts once, however many of its checks fail.
    is_counted: AtomicBool,
}

impl DryRunRequest {
    /// Attaches dry-run state to a new auth context, if the dry run is active.
    pub(super) fn attach(
        store: &Store,
        client: &ClientIdentity,
        credentials: &RequestCredentials,
        auth: &mut AuthContext,
    ) {
        auth.from = client.from;
        let policy = store.policy();
        if !policy.is_dry_run() {
            return;
        }
        let rights = |who| policy.configured_rights(who, store.now()).cloned().ok_or("unknown user");
        let (who, rights) = match (credentials, client.etcd_user.get()) {
            _ if !auth.is_anonymous() => (auth.principal.clone(), rights(&auth.principal)),
            (RequestCredentials::Absent, Some(user)) => (user.clone(), rights(user)),
            _ => unauthenticated(policy, client, credentials, &auth.principal),
        };
        auth.dry_run = Some(Arc::new(Self::new(who, client.from, rights)));
    }

    fn new(who: Principal, from: Option<IpAddr>, rights: Result<Arc<Rights>, &'static str>) -> Self {
        Self { who, from, rights, request: OnceLock::new(), is_counted: AtomicBool::new(false) }
    }

    /// For another operation on the same stream.
    pub(super) fn fork(&self) -> Arc<Self> {
        Arc::new(Self {
            request: self.request.clone(),
            ..Self::new(self.who.clone(), self.from, self.rights.clone())
        })
    }

    fn reject(&self, app: &App, reason: &'static str, missing: Option<RequiredPermission>) {
        if let Some(request) = self.request.get().filter(|_| !self.is_counted.swap(true, Relaxed)) {
            app.auth.dry_run.record(&(self.who.clone(), self.from, reason), request, missing);
        }
    }

    pub(super) fn check(&self, app: &App, check: impl FnOnce(Authorizer<'_>) -> Result<(), Rejection>) {
        let Some(rights) = self.rights.as_ref().ok().filter(|it| !it.is_admin()) else { return };
        match app.node.read(|store| check(store.authorizer(&self.who, rights))) {
            Err(Rejection::Denied(denial)) => {
                let missing = if let Denial::MissingPermission(need) = *denial { Some(need) } else { None };
                self.reject(app, NO_PERMISSION, missing);
            }
            Err(Rejection::SessionExpired(_)) => self.reject(app, "session of another principal", None),
            // A malformed request fails with or without authentication.
            Ok(()) | Err(_) => {}
        }
    }

    pub(super) fn check_permission(&self, app: &App, permission: &AuthRequirement) {
        self.check(app, |authorizer| match permission {
            AuthRequirement::Right(need) => authorizer.require(need.clone()),
            AuthRequirement::Session(id, how) => authorizer.check_session_id(*id, *how),
        });
    }

    /// Checks a write as the state machine would.
    pub(crate) fn check_command(&self, app: &App, command: &Command) {
        let action = match &command.action {
            Action::Cleanup(_) => return,
            action => action.unwrapped(),
        };
        self.check(app, |authorizer| {
            authorizer.check_command(&mut command.guards.clone(), &mut action.clone())
        });
    }
}

/// Whom a client that could not authenticate claimed to be, and why it failed.
fn unauthenticated(
    policy: &Policy,
    client: &ClientIdentity,
    credentials: &RequestCredentials,
    anonymous: &Principal,
) -> (Principal, Result<Arc<Rights>, &'static str>) {
    let (who, reason) = match credentials {
        RequestCredentials::Token(digest) => match policy.token(digest) {
            Some(bearer) => (Some(bearer.principal.clone()), "expired token"),
            None => (None, "unknown or revoked token"),
        },
        // An unknown user name may be a password in the wrong field, so it is not recorded.
        RequestCredentials::Password(user, _) => {
            (Some(Principal::user(user)).filter(|it| policy.has_principal(it)), "wrong user name or password")
        }
        RequestCredentials::Jwt(_) => (None, "JWT is invalid or matches no user"),
        RequestCredentials::Unsupported => (None, "unsupported Authorization header"),
        RequestCredentials::Absent if client.has_certificate() => (None, "certificate matches no user"),
        RequestCredentials::Absent => (None, NO_CREDENTIALS),
    };
    (who.unwrap_or_else(|| anonymous.clone()), Err(reason))
}

impl AuthContext {
    /// Start the dry run of a request to a route that needs credentials. An anonymous request is not recorded if it
    /// `is_setup`.
    #[inline]
    pub fn start_dry_run(&self, app: &App, request: &'static str, is_setup: impl FnOnce() -> bool) {
        let Some(dry_run) = &self.dry_run else { return };
        let _ = dry_run.request.set(request);
        match dry_run.rights {
            Err(reason) if reason != NO_CREDENTIALS || !is_setup() => dry_run.reject(app, reason, None),
            _ => {}
        }
    }

    /// Whether the caller's permissions need not even be worked out, neither to enforce them nor for the dry run.
    #[must_use]
    pub fn skips_checks(&self) -> bool {
        self.authenticated.is_none() && self.dry_run.as_ref().is_none_or(|it| it.rights.is_err())
    }

    /// Record a stream or wait that enabling authentication would end. It may be older than the first role.
    pub(super) fn check_open_request(&self, app: &App) {
        let rights = app.node.read(|store| {
            let policy = store.policy();
            policy.is_dry_run().then(|| policy.configured_rights(&self.principal, store.now()).cloned())
        });

        let dry_run = match (rights, &self.dry_run) {
            (None, _) => return,
            (_, Some(dry_run)) if self.is_anonymous() => {
                DryRunRequest::new(dry_run.who.clone(), self.from, dry_run.rights.clone())
            }
            (Some(rights), _) => {
                DryRunRequest::new(self.principal.clone(), self.from, rights.ok_or(NO_CREDENTIALS))
            }
        };
        let _ = dry_run.request.set(STILL_OPEN);

        match dry_run.rights {
            Err(reason) => dry_run.reject(app, reason, None),
            Ok(_) => self
                .used_permissions()
                .iter()
                .for_each(|permission| dry_run.check_permission(app, permission)),
        }
    }
}

impl App {
    /// Check the password of an etcd client while authentication is disabled. Such a client continues without
    /// credentials and logs in again once they are required, so its connection is checked with that user's roles.
    pub async fn try_etcd_login(&self, client: &ClientIdentity, user: &str, password: &str) {
        if !self.node.read(|store| store.policy().is_dry_run()) {
            return;
        }
        match self.authenticate(client, &RequestCredentials::password(user, password)).await {
            Ok(auth) if auth.is_anonymous() => {
                auth.start_dry_run(self, "/etcdserverpb.Auth/Authenticate", || false);
            }
            Ok(auth) => drop(client.etcd_user.set(auth.principal)),
            Err(_) => {}
        }
    }

    /// What this node has recorded, without the permissions that were granted since.
    #[must_use]
    pub fn dry_run(&self) -> api::DryRun {
        let mut report = api::DryRun::default();
        self.node.read(|store| {
            report.active = store.policy().is_dry_run();

            let mut table = self.auth.dry_run.table();
            table.entries.retain(|(who, ..), entry| {
                let rights = if &*who.0 == dns::PRINCIPAL {
                    self.dns.role.rights(store, self.config.dns_role.as_deref()).ok()
                } else {
                    store.policy().configured_rights(who, store.now()).cloned()
                };
                let had_some = !entry.missing.is_empty();
                entry.missing.retain(|need| !rights.as_ref().is_some_and(|it| it.allows(need)));
                !had_some || !entry.missing.is_empty()
            });

            report.dropped = table.dropped;
            report.rejections = table.entries.iter().map(|(client, entry)| entry.report(client)).collect();
        });

        report.rejections.sort_by_key(|it| std::cmp::Reverse(it.last_seen));
        report
    }
}

type DryRunKey = (Principal, Option<IpAddr>, &'static str);

/// What the dry run has recorded on this node since it started.
#[derive(Default)]
pub struct DryRunFindings {
    pub total: AtomicU64,
    table: Mutex<FindingsTable>,
}

#[derive(Default)]
struct FindingsTable {
    entries: BTreeMap<DryRunKey, DryRunFinding>,
    dropped: u64,
    /// The current minute, and the lines logged in it.
    logged: (u64, u32),
}

#[derive(Default)]
struct DryRunFinding {
    missing: Vec<RequiredPermission>,
    request: &'static str,
    count: u64,
    last_seen: u64,
    next_log: u64,
}

impl DryRunFinding {
    fn report(&self, (who, from, reason): &DryRunKey) -> api::Rejection {
        let last_seen = coracle_api::Instant::from_unix_ms(self.last_seen);
        let mut rejection = api::Rejection::new(who.0.to_string(), (*reason).to_owned(), last_seen);
        rejection.from = from.map(|it| it.to_string());
        rejection.missing = self.missing.iter().map(rules::permission_text).collect();
        self.request.clone_into(&mut rejection.request);
        rejection.count = self.count;
        rejection
    }
}

impl DryRunFindings {
    fn table(&self) -> MutexGuard<'_, FindingsTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn record(
        &self,
        client: &DryRunKey,
        request: &'static str,
        missing: Option<RequiredPermission>,
    ) {
        self.total.fetch_add(1, Relaxed);

        let line = self.table().add(client, request, missing, runtime::wall_clock());
        if let Some(it) = line {
            tracing::warn!(
                who = it.principal,
                from = it.from,
                reason = it.reason,
                missing = coracle_host::audit::mask_tokens(&it.missing.join("; ")),
                request,
                count = it.count,
                "dry run: this client would be rejected if authentication were enabled"
            );
        }
    }
}

impl FindingsTable {
    /// Returns the entry if it is to be logged now.
    fn add(
        &mut self,
        client: &DryRunKey,
        request: &'static str,
        missing: Option<RequiredPermission>,
        Timestamp(now): Timestamp,
    ) -> Option<api::Rejection> {
        if self.entries.len() >= ENTRIES && !self.entries.contains_key(client) {
            let oldest = self.entries.iter().min_by_key(|(_, it)| it.last_seen)?.0.clone();
            self.entries.remove(&oldest);
            self.dropped += 1;
        }

        let entry = self.entries.entry(client.clone()).or_default();
        entry.request = request;
        entry.count += 1;
        entry.last_seen = now;

        let is_new =
            |need: &RequiredPermission| entry.missing.len() < MISSING && !entry.missing.contains(need);
        let is_small = |need: &RequiredPermission| {
            need.names.first().name().len().max(need.names.end().name().len()) <= MISSING_BYTES
        };
        let missing = missing.filter(is_new).filter(is_small);
        entry.missing.extend(missing);

        if self.logged.0 != now / 60_000 {
            self.logged = (now / 60_000, 0);
        }
        if now < entry.next_log || self.logged.1 >= LINES_PER_MINUTE {
            return None;
        }

        self.logged.1 += 1;
        entry.next_log = now + LOG_AGAIN;
        Some(entry.report(client))
    }
}

#[cfg(test)]
mod tests {
    use coracle_store::auth::{NameSet, Verb};
    use coracle_store::{Key, ResourceType};

    use super::*;

    #[test]
    fn memory_and_log_lines_are_bounded() {
        let mut table = FindingsTable::default();
        let mut lines = 0;
        for n in 0..30_000_u32 {
            let client = (Principal::token("ci"), Some(IpAddr::from((n / 20).to_be_bytes())), NO_PERMISSION);
            let need = Verb::Read.on(NameSet::One(Key::new(ResourceType::KV, &n.to_be_bytes())));
            lines += u32::from(table.add(&client, "/v1/kv", Some(need), Timestamp(n.into())).is_some());
        }
        assert_eq!((table.entries.len(), table.dropped, lines), (ENTRIES, 500, LINES_PER_MINUTE));
        assert!(table.entries.values().all(|it| it.missing.len() == MISSING && it.last_seen >= 10_000));
    }
}
