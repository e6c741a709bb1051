//! Authenticates and authorizes callers of gRPC, the JSON gateway and v2 before a method runs.
//!
//! The checks that follow the method are in [`response_guard`].

pub mod response_guard;

use std::sync::Arc;

use coracle_app::auth::{
    AuditOutcome, AuditedRequest, AuthContext, ClientIdentity, RequestCredentials, denial_index,
};
use coracle_app::{ApiError, App};
use coracle_store::ResourceType;
use coracle_store::auth::{NameSet, Privilege, RequiredPermission, Verb};

/// The authentication and permissions that a method requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MethodAccess {
    /// Credentials are ignored: the method reveals nothing, or checks a password itself.
    NoAuth,
    /// Credentials are optional, because clients call the method before they log in. Anonymous callers see less.
    AuthOptional,
    /// An authenticated caller. The state machine authorizes the write when it applies the entry.
    Writes,
    /// An authenticated caller with the permissions that the method demands. They are checked again before the response
    /// is sent.
    Reads,
    /// The given verb on the `cluster` resource.
    Cluster(Verb),
    /// The permission to read the access configuration.
    ReadsPolicy,
    /// The permission to save a backup. It is checked like [`Self::AdminWithoutQuorum`].
    SavesBackup,
    /// The permission to add a node. It is checked like [`Self::Admin`].
    AddsMember,
    /// An administrator, confirmed by a linearizable read of the policy.
    Admin,
    /// Like [`Self::Admin`], but falls back to this node's copy of the policy, because these methods are needed most
    /// when there is no majority.
    AdminWithoutQuorum,
}

impl MethodAccess {
    pub fn is_audited(self) -> bool {
        matches!(
            self,
            Self::Admin
                | Self::AdminWithoutQuorum
                | Self::SavesBackup
                | Self::AddsMember
                | Self::Cluster(Verb::Configure)
        )
    }

    /// Whether the response contains data that no log entry has authorized.
    pub fn reads(self) -> bool {
        matches!(
            self,
            Self::Reads
                | Self::ReadsPolicy
                | Self::AdminWithoutQuorum
                | Self::SavesBackup
                | Self::Cluster(Verb::Read)
        )
    }

    fn admin_permission(self) -> RequiredPermission {
        match self {
            Self::ReadsPolicy => Privilege::ReadAccess.permission(),
            Self::SavesBackup => Privilege::Backup.permission(),
            Self::AddsMember => Privilege::Join.permission(),
            _ => RequiredPermission::admin(),
        }
    }
}

/// The client of one call, with its connection and auth context.
#[derive(Clone)]
pub struct EtcdCaller {
    pub app: App,
    pub visitor: Arc<ClientIdentity>,
    pub auth: AuthContext,
    /// Authentication is enabled and the caller is anonymous, in a call that is [`MethodAccess::AuthOptional`].
    pub is_unauthenticated: bool,
    /// The method or route, as the audit log records it.
    method_name: &'static str,
}

impl EtcdCaller {
    /// Creates a caller that has not been authenticated yet.
    pub fn new(app: App, visitor: Arc<ClientIdentity>, what: &'static str) -> Self {
        Self { app, auth: visitor.anonymous_context(), visitor, is_unauthenticated: false, method_name: what }
    }

    /// Authenticates the caller, counts the request against its rate limit unless `is_free`, and checks `access`.
    pub async fn authenticate_and_authorize(
        &mut self,
        access: MethodAccess,
        credentials: &RequestCredentials,
        is_free: impl FnOnce() -> bool,
    ) -> Result<(), ApiError> {
        if access == MethodAccess::NoAuth {
            return Ok(());
        }
        match self.app.authenticate_cached(&self.visitor, credentials) {
            Some(auth) => self.auth = auth,
            None => Box::pin(self.identify(access, credentials)).await?,
        }
        if access != MethodAccess::AuthOptional {
            let is_setup =
                || ["/etcdserverpb.Auth/", "/v3/auth/"].iter().any(|it| self.method_name.starts_with(it));
            self.auth.start_dry_run(&self.app, self.method_name, is_setup);
        }
        self.auth.count_request(&self.app, is_free)?;
        match access {
            MethodAccess::NoAuth
            | MethodAccess::AuthOptional
            | MethodAccess::Writes
            | MethodAccess::Reads => Ok(()),
            MethodAccess::Cluster(verb) => {
                self.require(|| verb.on(NameSet::all(ResourceType::CLUSTER))).await
            }
            MethodAccess::ReadsPolicy
            | MethodAccess::SavesBackup
            | MethodAccess::AddsMember
            | MethodAccess::Admin
            | MethodAccess::AdminWithoutQuorum => Box::pin(self.require_admin(access)).await,
        }
    }

    async fn identify(
        &mut self,
        access: MethodAccess,
        credentials: &RequestCredentials,
    ) -> Result<(), ApiError> {
        // A wrong password is never ignored, because it could then be guessed without an entry in the audit log.
        let is_auth_optional =
            access == MethodAccess::AuthOptional && !matches!(credentials, RequestCredentials::Password(..));
        if is_auth_optional && !matches!(credentials, RequestCredentials::Token(_)) {
            self.is_unauthenticated = self.app.is_auth_enabled();
            return Ok(());
        }
        match self.app.authenticate(&self.visitor, credentials).await {
            Ok(auth) => self.auth = auth,
            Err(_) if is_auth_optional => self.is_unauthenticated = true,
            Err(error) => {
                self.auth = AuthContext::anonymous(self.app.claimed_principal(&self.visitor, credentials));
                return Err(error);
            }
        }
        Ok(())
    }

    /// Requires `admin *` or a part of it, for an operation that the state machine does not authorize.
    pub async fn require_admin(&self, access: MethodAccess) -> Result<(), ApiError> {
        self.require(|| access.admin_permission()).await?;
        match self.auth.recheck_linearizable(&self.app).await {
            Err(_) if matches!(access, MethodAccess::AdminWithoutQuorum | MethodAccess::SavesBackup) => {
                self.auth.recheck(&self.app)
            }
            confirmed => confirmed,
        }
    }

    /// Requires a permission. `need` is not evaluated for an anonymous caller while authentication is disabled.
    pub async fn require(&self, need: impl FnOnce() -> RequiredPermission) -> Result<(), ApiError> {
        if self.auth.skips_checks() { Ok(()) } else { Box::pin(self.auth.authorize(&self.app, need())).await }
    }

    /// Whether the caller may see the cluster's sizes and activity counters, which takes `read cluster`.
    pub fn may_read_stats(&self) -> bool {
        !self.is_unauthenticated
            && self.auth.read_filter().allows_names(|| Some(NameSet::all(ResourceType::CLUSTER)))
    }

    /// Writes an audit entry for this call.
    pub fn audit(&self, detail: &str, ending: AuditOutcome) {
        let deed = AuditedRequest {
            client: &self.visitor,
            principal: &self.auth.principal.0,
            action: self.method_name,
            detail,
        };
        self.app.audit(deed, ending);
    }

    /// Writes an audit entry if `fault` means that the caller was denied. Returns whether it does.
    pub fn audit_if_denied(&self, error: &ApiError) -> bool {
        let is_refusal = denial_index(error.code).is_some();
        if is_refusal {
            self.audit(&error.detail, AuditOutcome::Failed(error.code));
        }
        is_refusal
    }
}
