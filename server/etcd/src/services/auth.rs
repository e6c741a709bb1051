//! etcd's Auth service: enables and disables authentication, logs users in, and manages users and roles.

mod permission;
pub mod roles;
pub mod users;

use coracle_api::ErrorCode;
use coracle_api::auth::Secret;
use coracle_app::auth::admin::{self, AuthRecord};
use coracle_app::auth::pipeline::{AuditDetail, ResponseGuard};
use coracle_app::auth::{AuthContext, RequestCredentials, denial_error, denial_index};
use coracle_app::{ApiError, etcd};
use coracle_store::Selection;
use coracle_store::auth::{AuthChange, AuthKeyKind, Denial, User};
use tonic::Code::{FailedPrecondition, Unauthenticated};
use tonic::Status;

use crate::auth::finish;
use crate::call::{EtcdCall, GrpcResult, OrStatus};
use crate::errors;
use crate::wire::auth::{AuthStatusResponse, AuthenticateRequest, AuthenticateResponse};
use crate::wire::{EmptyMessage, HeaderResponse};

/// The user that must exist before authentication is enabled, and the role that allows everything.
const ROOT: &str = "root";

/// `Auth.AuthStatus`. The auth revision is 1 while the policy is empty. Otherwise it is the revision in the header,
/// which includes every policy change.
pub async fn status(call: EtcdCall, _: EmptyMessage) -> GrpcResult<AuthStatusResponse> {
    etcd::prepare_read_or_local(&call.app, &call.caller(), &Selection::All).await.or_status()?;
    let header = call.header_now();
    let (enabled, is_empty) =
        admin::read_policy(&call.app, |_, policy| (policy.is_auth_enabled(), policy.is_empty()));
    let revision = header.as_ref().filter(|_| !is_empty).map_or(1, |it| it.revision.cast_unsigned());
    Ok(AuthStatusResponse { header, enabled, revision })
}

pub async fn enable(call: EtcdCall, _: EmptyMessage) -> GrpcResult<HeaderResponse> {
    if !call.app.is_auth_enabled() {
        let root = admin::find::<User>(&call.app, ROOT);
        let (root, _) = with_etcd_error(root, ErrorCode::UserNotFound, "root user does not exist")?;
        if !root.roles.iter().any(|role| &**role == ROOT) {
            return Err(errors::etcd(FailedPrecondition, "root user does not have root role"));
        }
        let enabled =
            admin::change(&call.app, call.caller(), vec![AuthChange::SetEnabled { is_enabled: true }]).await;
        // This must not use the text above: etcdctl reacts to it by granting the role, and then retries forever.
        with_etcd_error(
            enabled,
            ErrorCode::LastAdmin,
            "root needs the rule `admin *`, and must either have a password or send this request with its client certificate",
        )?;
    }
    Ok(header_response(&call))
}

pub async fn disable(call: EtcdCall, _: EmptyMessage) -> GrpcResult<HeaderResponse> {
    if call.app.is_auth_enabled() {
        admin::change(&call.app, call.caller(), vec![AuthChange::SetEnabled { is_enabled: false }])
            .await
            .or_status()?;
    }
    Ok(header_response(&call))
}

pub async fn authenticate(call: EtcdCall, request: AuthenticateRequest) -> GrpcResult<AuthenticateResponse> {
    if !call.app.is_auth_enabled() {
        etcd::prepare_read_or_local(&call.app, &call.caller(), &Selection::All).await.or_status()?;
        if !call.app.is_auth_enabled() {
            call.app.try_etcd_login(&call.identity, &request.name, &request.password).await;
            // On this error, clients that are configured with a password continue without it.
            return Err(errors::etcd(FailedPrecondition, "authentication is not enabled"));
        }
    }

    let AuthenticateRequest { name, password } = request;
    // A login has its own guard: its audit entry names the claimed user, and none is written while authentication is
    // disabled.
    let mut guard =
        ResponseGuard { request: call.client.clone(), audit_detail: Some(AuditDetail::default()) };
    let login = admin::login(&call.app, &call.identity, &name, &Secret(password)).await;
    // Other failures say nothing about the credentials, so they are not attributed to the claimed user.
    if login.as_ref().err().is_none_or(|error| denial_index(error.code).is_some()) {
        guard.request.auth = AuthContext::anonymous(
            call.app.claimed_principal(&call.identity, &RequestCredentials::password(&name, "")),
        );
    }

    let done = finish(&mut guard, login.or_status()).map_err(|status| match status.code() {
        Unauthenticated => errors::invalid("authentication failed, invalid user ID or password"),
        // Drop the cause, which is already in the audit log.
        code => Status::new(code, status.message()),
    })?;
    Ok(AuthenticateResponse { header: call.header_now(), token: done.outcome.0 })
}

fn header_response(call: &EtcdCall) -> HeaderResponse {
    HeaderResponse { header: call.header_now() }
}

/// Converts `result` for etcd clients. An error with `code` becomes `FailedPrecondition` with etcd's `text`.
fn with_etcd_error<T>(result: Result<T, ApiError>, code: ErrorCode, text: &str) -> GrpcResult<T> {
    result.map_err(|error| {
        if error.code == code {
            errors::with_cause(errors::etcd(FailedPrecondition, text), &error)
        } else {
            errors::status(&error)
        }
    })
}

fn invalid_auth_management() -> Status {
    errors::invalid("invalid auth management")
}

/// Validates the name of a user or role to look up. An invalid name is reported as not found.
fn lookup_name(kind: AuthKeyKind, given: &str) -> Result<Box<str>, ApiError> {
    admin::validate_name(given).map_err(|_| not_found(kind, ""))
}

fn not_found(kind: AuthKeyKind, name: &str) -> ApiError {
    denial_error(&Denial::NotFound(kind, name.into()))
}

/// Applies `edit` to an existing user or role.
async fn edit<T: AuthRecord>(
    call: &EtcdCall,
    given: &str,
    edit: impl Fn(T) -> Result<T, ApiError>,
) -> Result<HeaderResponse, ApiError> {
    let name = lookup_name(T::KIND, given)?;
    let edit = |before: Option<(T, _)>| edit(before.ok_or_else(|| not_found(T::KIND, &name))?.0);
    admin::edit(&call.app, call.caller(), &name, edit).await.map(|_| header_response(call))
}

/// Deletes a user or role. As in etcd, `root` cannot be deleted while authentication is enabled.
async fn remove(call: &EtcdCall, kind: AuthKeyKind, given: &str) -> GrpcResult<HeaderResponse> {
    call.audit_detail(|| format!("name={given:?}"));
    let name = lookup_name(kind, given).or_status()?;
    if &*name == ROOT && call.app.is_auth_enabled() {
        return Err(invalid_auth_management());
    }
    admin::change(&call.app, call.caller(), vec![AuthChange::Remove(kind, name)]).await.or_status()?;
    Ok(header_response(call))
}

fn names(call: &EtcdCall, kind: AuthKeyKind) -> Vec<String> {
    admin::read_policy(&call.app, |view, _| admin::names(view, kind, None, usize::MAX))
}
