//! Describes calls of gRPC, the JSON gateway and v2 to the access-control [pipeline](coracle_app::auth::pipeline), and
//! maps its errors to gRPC statuses.

use std::borrow::Cow;

use coracle_api::ErrorCode;
use coracle_app::ApiError;
use coracle_app::auth::RequestCredentials;
use coracle_app::auth::pipeline::{
    Authentication, GuardedEndpoint, GuardedRequest, PolicyRead, ResponseGuard,
};
use coracle_store::ResourceType;
use coracle_store::auth::{NameSet, Privilege, RequiredPermission, Verb};
use tonic::Status;

use crate::errors;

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

    /// The permission that is checked before the method runs, and how current the policy must be.
    pub fn permission(self) -> Option<(RequiredPermission, PolicyRead)> {
        Some(match self {
            Self::NoAuth | Self::AuthOptional | Self::Writes | Self::Reads => {
                return None;
            }
            Self::Cluster(verb) => (verb.on(NameSet::all(ResourceType::CLUSTER)), PolicyRead::Local),
            Self::ReadsPolicy => (Privilege::ReadAccess.permission(), PolicyRead::Linearizable),
            Self::SavesBackup => (Privilege::Backup.permission(), PolicyRead::LinearizableOrLocal),
            Self::AddsMember => (Privilege::Join.permission(), PolicyRead::Linearizable),
            Self::Admin => (RequiredPermission::admin(), PolicyRead::Linearizable),
            Self::AdminWithoutQuorum => (RequiredPermission::admin(), PolicyRead::LinearizableOrLocal),
        })
    }
}

/// A v3 method or a v2 route.
#[derive(Clone, Copy)]
pub struct EtcdEndpoint {
    pub name: &'static str,
    pub access: MethodAccess,
}

impl GuardedEndpoint for EtcdEndpoint {
    fn name(&self) -> &'static str {
        self.name
    }

    fn action(&self) -> Cow<'static, str> {
        self.name.into()
    }

    fn authentication(&self) -> Authentication {
        match self.access {
            MethodAccess::NoAuth => Authentication::Ignored,
            MethodAccess::AuthOptional => Authentication::Optional,
            _ => Authentication::Required,
        }
    }

    fn is_setup(&self) -> bool {
        ["/etcdserverpb.Auth/", "/v3/auth/"].iter().any(|it| self.name.starts_with(it))
    }

    fn exposes_state(&self) -> bool {
        self.access.reads()
    }
}

/// The client of one call, with its connection and auth context.
pub type EtcdCaller = GuardedRequest<EtcdEndpoint>;

/// Authenticates the caller, applies its rate limit, and checks the access that its endpoint requires.
pub async fn admit(
    client: &mut EtcdCaller,
    credentials: &RequestCredentials,
    is_limit_exempt: impl FnOnce() -> bool,
) -> Result<(), ApiError> {
    client.admit(Some(credentials), is_limit_exempt).await?;
    authorize(client, client.endpoint.access).await
}

/// Requires the permission that `access` names, if any.
pub async fn authorize(client: &EtcdCaller, access: MethodAccess) -> Result<(), ApiError> {
    let Some((permission, read)) = access.permission() else { return Ok(()) };
    Box::pin(client.authorize([Some(permission.into()), None], read)).await
}

/// Whether the caller may see the cluster's sizes and activity counters, which requires `read cluster`.
pub fn may_read_stats(client: &EtcdCaller) -> bool {
    !client.is_unauthenticated
        && client.auth.read_filter().allows_names(|| Some(NameSet::all(ResourceType::CLUSTER)))
}

/// Returns the response to send: `response` once it has been checked and audited, or the error that replaces it.
pub fn finish<T>(guard: &mut ResponseGuard<EtcdEndpoint>, response: Result<T, Status>) -> Result<T, Status> {
    let checked = guard.recheck(response.as_ref().err().map(errors::code));
    let response = checked.map_err(|error| errors::status(&error)).and(response);
    let message = |status| errors::cause(status).map_or("", |error| &*error.detail);
    guard.audit(response.as_ref().err().map(|status| (errors::code(status), message(status))), || None);
    response
}

/// The status that ends a stream whose caller has lost access. etcd's client logs in again and resumes only after
/// `Unavailable`.
pub fn revoked_status(error: &ApiError) -> Status {
    let status = errors::status(error);
    if error.code == ErrorCode::Unauthenticated { Status::unavailable(status.message()) } else { status }
}
