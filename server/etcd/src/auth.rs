//! ① ⑦ The service Auth, as an etcd answers that has no user and no role.

use tonic::Code::FailedPrecondition;

use crate::call::{Answer, Call};
use crate::errors;
use crate::wire::cluster::AuthStatusResponse;
use crate::wire::{Bare, Nothing};

pub async fn status(call: Call, _: Nothing) -> Answer<AuthStatusResponse> {
    Ok(AuthStatusResponse { header: call.header_now(), revision: 1 })
}

/// It is off, and its lists are empty.
pub async fn nothing(call: Call, _: Nothing) -> Answer<Bare> {
    Ok(Bare { header: call.header_now() })
}

/// Told this, clients that have a password go on without it.
pub async fn authenticate(_: Call, _: Nothing) -> Answer<Bare> {
    Err(errors::etcd(FailedPrecondition, "authentication is not enabled"))
}

pub async fn enable(_: Call, _: Nothing) -> Answer<Bare> {
    Err(errors::etcd(FailedPrecondition, "root user does not exist"))
}

pub async fn user(_: Call, _: Nothing) -> Answer<Bare> {
    Err(errors::etcd(FailedPrecondition, "user name not found"))
}

pub async fn role(_: Call, _: Nothing) -> Answer<Bare> {
    Err(errors::etcd(FailedPrecondition, "role name not found"))
}

pub async fn add(_: Call, _: Nothing) -> Answer<Bare> {
    Err(errors::unsupported(
        "there are no users and roles; --tls-client-auth admits clients by their certificates",
    ))
}
