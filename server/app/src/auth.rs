//! Authentication and authorization for all protocols. A connection's [`ClientIdentity`] and a request's
//! [`RequestCredentials`] yield an [`AuthContext`], against which each request checks the permissions that it needs.
//! [`pipeline`] has the order of these checks.
//!
//! The state machine authorizes every write again, and its decision is final. A read is authorized again before its
//! response is sent, and a stream before each frame. A [`RevocationWatcher`] ends waits that lose their permissions. A
//! request is never denied because of stale state: the node catches up first.

pub mod admin;
pub mod audit;
mod authenticate;
mod context;
pub mod dry_run;
pub mod exposure;
pub mod jwt;
mod last_use;
mod password;
pub mod pipeline;
mod read_filter;
mod redact;
mod revocation;
mod role_limits;
pub mod rules;
pub mod self_service;
pub mod token_expiry;

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use coracle_api::ErrorCode;
use coracle_host::audit::{AuditEntry, AuditLog, truncate};
use coracle_raft::runtime;
use coracle_store::auth::{AuthKeyKind, Denial, RequiredPermission};
use coracle_store::{Rejection, Reply, Revision};

use crate::{ApiError, App};

pub use authenticate::{ClientIdentity, RequestCredentials};
pub use context::{AuthContext, AuthRequirement};
pub use read_filter::ReadFilter;
pub(crate) use redact::Redactor;
pub use revocation::RevocationWatcher;
pub use role_limits::UsageKind;

/// This node's authentication state that is not replicated.
#[derive(Default)]
pub struct AuthState {
    pub audit: AuditLog,
    /// Counts of denied requests: unauthenticated, missing a permission, and over a limit.
    pub denied: [AtomicU64; 3],
    /// The number of this node's proposals that a role's write rate rejected.
    pub write_rate_limited: AtomicU64,
    /// This node is about to enable authentication on its new cluster, and rejects all clients until then.
    pub is_enabling: AtomicBool,
    /// Set before the node serves clients, if it has `--jwt-issuer`.
    pub jwt: OnceLock<Arc<dyn jwt::JwtVerifier>>,
    passwords: password::PasswordVerifier,
    usage: role_limits::UsageTracker,
    last_use: last_use::LastUse,
    pub dry_run: dry_run::DryRunFindings,
}

impl AuthState {
    /// Counts the reply to a proposal if a write rate rejected it.
    pub(crate) fn count_reply(&self, reply: &Reply) {
        if let Err(Rejection::Denied(denial)) = &reply.result
            && matches!(**denial, Denial::WriteRateExceeded { .. })
        {
            self.write_rate_limited.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// The result of an audited request.
#[derive(Debug, Clone, Copy)]
pub enum AuditOutcome {
    Succeeded(Revision),
    Failed(ErrorCode),
    /// The client disconnected, so the request may or may not have been applied.
    Unknown,
}

/// The index in [`AuthState::denied`] for an access-control error, or `None` for any other error.
#[must_use]
pub fn denial_index(code: ErrorCode) -> Option<usize> {
    match code {
        ErrorCode::Unauthenticated => Some(0),
        ErrorCode::PermissionDenied => Some(1),
        ErrorCode::RateLimited | ErrorCode::LimitReached => Some(2),
        _ => None,
    }
}

impl App {
    #[must_use]
    pub fn is_auth_enabled(&self) -> bool {
        self.node.read(|store| store.policy().is_auth_enabled())
    }

    /// Whether authentication is enabled, or this node is about to enable it.
    #[must_use]
    pub fn requires_authentication(&self) -> bool {
        self.auth.is_enabling.load(Ordering::Relaxed) || self.is_auth_enabled()
    }

    /// Writes an administrative or [denied](denial_index) request to the audit log. `who` is the principal, `what` is
    /// the method and its target. Neither `what` nor `detail` may contain a secret.
    pub fn audit(&self, from: Option<IpAddr>, who: &str, what: &str, detail: &str, result: AuditOutcome) {
        let (outcome, revision, rejection) = match result {
            AuditOutcome::Succeeded(revision) => ("done", revision, None),
            AuditOutcome::Failed(code) => (code.as_str(), self.revision(), denial_index(code)),
            AuditOutcome::Unknown => ("unknown", self.revision(), None),
        };

        // Only a successful request is known to be within the size limits for names and rules.
        let detail =
            &*if matches!(result, AuditOutcome::Succeeded(_)) { detail.into() } else { truncate(detail) };
        let time = coracle_api::Instant::from_unix_ms(runtime::wall_clock().0);
        let entry = AuditEntry { time, who, from, what, detail, outcome, revision: revision.0 };

        if let Some(kind) = rejection {
            self.auth.denied[kind].fetch_add(1, Ordering::Relaxed);
        }
        if matches!(result, AuditOutcome::Failed(ErrorCode::LimitReached)) {
            self.node.record_rejection(outcome);
        }

        // Anonymous clients can cause any number of failures, so these are rate-limited like denials.
        let is_futile = || {
            !matches!(result, AuditOutcome::Succeeded(_))
                && !coracle_store::Principal(who.into()).is_authenticated()
                && self.is_auth_enabled()
        };
        if rejection.is_none() && !is_futile() {
            self.auth.audit.record_action(&entry);
        } else if self.auth.audit.record_denial(&entry) {
            let app = self.clone();
            runtime::spawn(async move {
                tokio::time::sleep(std::time::Duration::from_secs(1)).await;
                app.auth.audit.write_counts(coracle_api::Instant::from_unix_ms(runtime::wall_clock().0));
            });
        }
    }
}

/// Adds a denial to the error of a node that has no leader to ask whether the denial is still valid.
fn unconfirmed(denial: &ApiError, error: ApiError) -> ApiError {
    if error.code != ErrorCode::NoLeader {
        return error;
    }
    let detail = format!("this node has no leader, and its own state denies the request: {}", denial.detail);
    ApiError::new(ErrorCode::NoLeader, detail).with("reason", "denied_locally")
}

/// Converts a denial by the state machine or by an [`AuthContext`] into an API error.
#[must_use]
pub fn denial_error(denial: &Denial) -> ApiError {
    match denial {
        Denial::Unauthenticated => unauthenticated_error(
            "authentication is enabled and the request has no valid credentials; send an access token, a password or a client certificate",
        ),
        Denial::MissingPermission(need) => permission_error(need),
        Denial::LimitExceeded(limit, max) if &**limit == "own_tokens" => {
            let detail =
                format!("the user has created too many tokens; revoke one first limit={limit} max={max}");
            ApiError::new(ErrorCode::LimitReached, detail).with("limit", limit).with("max", max)
        }
        Denial::LimitExceeded(limit, max) => role_limit_error(limit, *max),
        Denial::WriteRateExceeded { role, rate: max, wait } => {
            let seconds = wait.0.div_ceil(1000);
            let detail = format!(
                "a role of the caller has written more bytes per second than it may; wait before you retry limit=write_rate role={role} max={max} retry_after={seconds}s"
            );
            let error = ApiError::new(ErrorCode::RateLimited, detail).with("limit", "write_rate");
            error.with("role", role).with("max", max).with("retry_after", seconds)
        }
        Denial::NotFound(kind, name) => {
            let code = match kind {
                AuthKeyKind::Role => ErrorCode::RoleNotFound,
                AuthKeyKind::User => ErrorCode::UserNotFound,
                AuthKeyKind::Token | AuthKeyKind::Login | AuthKeyKind::Enabled => ErrorCode::TokenNotFound,
            };
            ApiError::new(code, format!("no such {} name={name}", kind_name(*kind))).with("name", name)
        }
        Denial::Conflict(AuthKeyKind::Enabled, _) => {
            ApiError::new(ErrorCode::AlreadyExists, "the cluster already has users or tokens")
        }
        Denial::Conflict(AuthKeyKind::Login, _) => {
            ApiError::new(ErrorCode::AlreadyExists, "this token already exists under another name")
        }
        Denial::Conflict(kind, name) => ApiError::new(
            ErrorCode::AlreadyExists,
            format!("the {} already exists name={name}", kind_name(*kind)),
        )
        .with("name", name),
        Denial::LastAdmin => ApiError::new(
            ErrorCode::LastAdmin,
            "authentication requires at least one administrator: a principal with the rule `admin *` and a password or a permanent token. Create one first; an administrator that has only a client certificate must send this request itself",
        ),
    }
}

fn kind_name(kind: AuthKeyKind) -> &'static str {
    match kind {
        AuthKeyKind::Role => "role",
        AuthKeyKind::User => "user",
        AuthKeyKind::Token | AuthKeyKind::Login | AuthKeyKind::Enabled => "token",
    }
}

fn unauthenticated_error(why: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::Unauthenticated, why)
}

fn permission_error(need: &RequiredPermission) -> ApiError {
    let missing = rules::permission_text(need);
    ApiError::new(ErrorCode::PermissionDenied, format!("no role of the caller grants this permission; ask an administrator to add it missing=\"{missing}\""))
        .with("missing", missing)
}

fn role_limit_error(limit: &str, max: u64) -> ApiError {
    let code = if limit == "rate" { ErrorCode::RateLimited } else { ErrorCode::LimitReached };
    ApiError::new(code, format!("the caller has reached a limit set by its roles limit={limit} max={max}"))
        .with("limit", limit)
        .with("max", max)
}
