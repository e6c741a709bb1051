//! etcd's Auth service: enables and disables authentication, logs users in, and manages users and roles.

mod permission;
pub mod roles;
pub mod users;

use coracle_api::Code;
use coracle_api::auth::Secret;
use coracle_app::access::admin::{self, Kept};
use coracle_app::access::{Pass, Proof, denied, refusal_of};
use coracle_app::{Fault, etcd};
use coracle_store::Selection;
use coracle_store::access::{Change, Denial, Kind, User};
use tonic::Code::{FailedPrecondition, Unauthenticated};
use tonic::Status;

use crate::call::{Answer, Call, Said};
use crate::errors;
use crate::gate::exit::{Exit, Note};
use crate::wire::auth::{AuthStatusResponse, AuthenticateRequest, AuthenticateResponse};
use crate::wire::{Bare, Nothing};

/// The user that must exist before authentication is enabled, and the role that allows everything.
const ROOT: &str = "root";

/// `Auth.AuthStatus`. The auth revision is 1 while the policy is empty. Otherwise it is the revision in the header,
/// which includes every policy change.
pub async fn status(call: Call, _: Nothing) -> Answer<AuthStatusResponse> {
    etcd::settle_if_led(&call.app, &call.caller(), &Selection::All).await.said()?;
    let header = call.header_now();
    let (enabled, is_empty) = admin::look(&call.app, |_, policy| (policy.is_closed(), policy.is_empty()));
    let revision = header.as_ref().filter(|_| !is_empty).map_or(1, |it| it.revision.cast_unsigned());
    Ok(AuthStatusResponse { header, enabled, revision })
}

pub async fn enable(call: Call, _: Nothing) -> Answer<Bare> {
    if !call.app.is_closed() {
        let root = admin::find::<User>(&call.app, ROOT);
        let (root, _) = said_as(root, Code::UserNotFound, "root user does not exist")?;
        if !root.roles.iter().any(|role| &**role == ROOT) {
            return Err(errors::etcd(FailedPrecondition, "root user does not have root role"));
        }
        let closed = admin::change(&call.app, call.caller(), vec![Change::Close(true)]).await;
        // This must not use the text above: etcdctl reacts to it by granting the role, and then retries forever.
        said_as(
            closed,
            Code::LastAdmin,
            "root needs the rule `admin *`, and must either have a password or send this request with its client certificate",
        )?;
    }
    Ok(bare(&call))
}

pub async fn disable(call: Call, _: Nothing) -> Answer<Bare> {
    if call.app.is_closed() {
        admin::change(&call.app, call.caller(), vec![Change::Close(false)]).await.said()?;
    }
    Ok(bare(&call))
}

pub async fn authenticate(call: Call, request: AuthenticateRequest) -> Answer<AuthenticateResponse> {
    if !call.app.is_closed() {
        etcd::settle_if_led(&call.app, &call.caller(), &Selection::All).await.said()?;
        if !call.app.is_closed() {
            call.app.try_etcd_login(&call.visitor, &request.name, &request.password).await;
            // On this error, clients that are configured with a password continue without it.
            return Err(errors::etcd(FailedPrecondition, "authentication is not enabled"));
        }
    }
    let AuthenticateRequest { name, password } = request;
    // A login has its own guard: its audit entry names the claimed user, and none is written while authentication is
    // disabled.
    let mut exit = Exit { guest: call.guest.clone(), note: Some(Note::default()) };
    let login = admin::login(&call.app, &call.visitor, &name, &Secret(password)).await;
    // Other failures say nothing about the credentials, so they are not attributed to the claimed user.
    if login.as_ref().err().is_none_or(|fault| refusal_of(fault.code).is_some()) {
        exit.guest.pass = Pass::stranger(call.app.claimant(&call.visitor, &Proof::password(&name, "")));
    }
    let done = exit.leave(login.said(), false).map_err(|status| match status.code() {
        Unauthenticated => errors::invalid("authentication failed, invalid user ID or password"),
        // Drop the cause, which is already in the audit log.
        code => Status::new(code, status.message()),
    })?;
    Ok(AuthenticateResponse { header: call.header_now(), token: done.outcome.0 })
}

fn bare(call: &Call) -> Bare {
    Bare { header: call.header_now() }
}

/// Converts `result` for etcd clients. An error with `code` becomes `FailedPrecondition` with etcd's `text`.
fn said_as<T>(result: Result<T, Fault>, code: Code, text: &str) -> Answer<T> {
    result.map_err(|fault| {
        if fault.code == code {
            errors::because(errors::etcd(FailedPrecondition, text), &fault)
        } else {
            errors::status(&fault)
        }
    })
}

fn mismanaged() -> Status {
    errors::invalid("invalid auth management")
}

/// Validates the name of a user or role to look up. An invalid name is reported as not found.
fn sought(kind: Kind, given: &str) -> Result<Box<str>, Fault> {
    admin::name(given).map_err(|_| missing(kind, ""))
}

fn missing(kind: Kind, name: &str) -> Fault {
    denied(&Denial::Missing(kind, name.into()))
}

/// Applies `edit` to an existing user or role.
async fn edit<T: Kept>(
    call: &Call,
    given: &str,
    edit: impl Fn(T) -> Result<T, Fault>,
) -> Result<Bare, Fault> {
    let name = sought(T::KIND, given)?;
    let edit = |before: Option<(T, _)>| edit(before.ok_or_else(|| missing(T::KIND, &name))?.0);
    admin::edit(&call.app, call.caller(), &name, edit).await.map(|_| bare(call))
}

/// Deletes a user or role. As in etcd, `root` cannot be deleted while authentication is enabled.
async fn remove(call: &Call, kind: Kind, given: &str) -> Answer<Bare> {
    call.note(|| format!("name={given:?}"));
    let name = sought(kind, given).said()?;
    if &*name == ROOT && call.app.is_closed() {
        return Err(mismanaged());
    }
    admin::change(&call.app, call.caller(), vec![Change::Remove(kind, name)]).await.said()?;
    Ok(bare(call))
}

fn names(call: &Call, kind: Kind) -> Vec<String> {
    admin::look(&call.app, |view, _| admin::names(view, kind, None, usize::MAX))
}
