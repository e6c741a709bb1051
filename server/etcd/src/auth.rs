//! ① ⑦ The service Auth: the users and roles of the cluster in etcd's words. Here it is closed, opened, and logged in to.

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

/// The user that etcd asks for before it is closed, and the role that allows everything.
const ROOT: &str = "root";

/// Its revision is one that has all changes of access, as long as anybody has a name.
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
        // Not in the words above: etcdctl answers those by granting the role, and asks again for ever.
        said_as(
            closed,
            Code::LastAdmin,
            "root needs the rule `admin *`, and a password or to ask this with its certificate",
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
            // Told this, clients that have a password go on without it.
            return Err(errors::etcd(FailedPrecondition, "authentication is not enabled"));
        }
    }
    let AuthenticateRequest { name, password } = request;
    // It has an exit of its own: its line is of who it wants to be, and it has none while the cluster is open.
    let mut exit = Exit { guest: call.guest.clone(), note: Some(Note::default()) };
    let login = admin::login(&call.app, &call.visitor, &name, &Secret(password)).await;
    // Any other failure has proven no name, and is not held against one.
    if login.as_ref().err().is_none_or(|fault| refusal_of(fault.code).is_some()) {
        exit.guest.pass = Pass::stranger(call.app.claimant(&call.visitor, &Proof::password(&name, "")));
    }
    let done = exit.leave(login.said(), false).map_err(|status| match status.code() {
        Unauthenticated => errors::invalid("authentication failed, invalid user ID or password"),
        // Without its cause, which is written down.
        code => Status::new(code, status.message()),
    })?;
    Ok(AuthenticateResponse { header: call.header_now(), token: done.outcome.0 })
}

fn bare(call: &Call) -> Bare {
    Bare { header: call.header_now() }
}

/// A result in which one code has a text of its own.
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

/// The name of one that is looked for. What can be nobody's name is not found.
fn sought(kind: Kind, given: &str) -> Result<Box<str>, Fault> {
    admin::name(given).map_err(|_| missing(kind, ""))
}

fn missing(kind: Kind, name: &str) -> Fault {
    denied(&Denial::Missing(kind, name.into()))
}

/// Change one that is there.
async fn edit<T: Kept>(
    call: &Call,
    given: &str,
    edit: impl Fn(T) -> Result<T, Fault>,
) -> Result<Bare, Fault> {
    let name = sought(T::KIND, given)?;
    let edit = |before: Option<(T, _)>| edit(before.ok_or_else(|| missing(T::KIND, &name))?.0);
    admin::edit(&call.app, call.caller(), &name, edit).await.map(|_| bare(call))
}

/// A closed cluster keeps its `root`, as etcd does.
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
