//! Handles heartbeats from instances and call reports from their clients. Only new information is written to the log.

use coracle_api::Span;
use coracle_raft::node::RenewError;
use coracle_recipes::service::{self, Instance, InstanceRef, InstanceUpdate, Operation, Outcome, Rejection};
use coracle_store::{Cause, Event, InjectedBug, Revision, SessionId, Store};
use tokio::time::Instant;

use super::InstanceSnapshot;
use crate::error::rejection::session_expired;
use crate::error::service::rejection_error;
use crate::request::renewal_update;
use crate::request::write::AppReply;
use crate::{ApiError, App, Caller};

/// Renews an instance's session, and records changes to its status, weight or load.
///
/// # Errors
/// The instance is gone or was replaced by a newer registration, or its session has ended.
pub async fn renew(
    app: &App,
    caller: Caller,
    named: &InstanceRef,
    news: InstanceUpdate,
) -> Result<AppReply<InstanceSnapshot>, ApiError> {
    let deadline = caller.deadline;

    // Renew the locally known session while the node catches up, unless guards have to be checked first.
    let known = app.node.read(|store| live_instance(store, named)).ok().and_then(|it| it.session());
    let known = known.filter(|it| caller.guards.is_empty() && app.may_renew_session(&caller.principal, *it));
    let early = async {
        let valid_for = app.node.renew(known?, deadline).await.ok()?;
        Some((known?, valid_for))
    };
    let (found, early) = tokio::join!(find(app, named, deadline), early);
    let (mut instance, mut revision) = found?;

    if instance.session().is_some_and(|it| !app.may_renew_session(&caller.principal, it)) {
        let detail =
            "the instance's session holds something that its owner or the caller has no permission for";
        return Err(ApiError::new(coracle_api::ErrorCode::PermissionDenied, detail));
    }

    if !caller.guards.is_empty() || has_changes(&instance, &news) {
        let write = Box::pin(change(app, caller, Operation::Renew(named.clone(), news)));
        let done = if early.is_some() { renewal_update::required(write).await? } else { write.await? };
        instance = done.outcome;
        revision = done.revision;
    }

    let valid_for = match instance.session() {
        None => None,
        Some(session) => match early.filter(|(known, _)| *known == session) {
            Some((_, valid_for)) => Some(valid_for.into()),
            None => Some(renew_session(app, named, session, deadline).await?),
        },
    };
    Ok(AppReply { revision, replayed: false, outcome: InstanceSnapshot { instance, valid_for } })
}

/// Whether the heartbeat differs from the stored instance. A different note alone is no change.
fn has_changes(instance: &Instance, news: &InstanceUpdate) -> bool {
    news.status.is_some_and(|status| status != instance.reported_status)
        || news.weight.is_some_and(|weight| weight != instance.description.weight)
        || (news.load.is_some() && news.load != instance.load)
}

/// Renews an instance's session. If that has ended, the instance may have a new session by now, or be gone.
async fn renew_session(
    app: &App,
    named: &InstanceRef,
    session: SessionId,
    deadline: Instant,
) -> Result<Span, ApiError> {
    match app.node.renew(session, deadline).await {
        Ok(valid_for) => Ok(valid_for.into()),
        Err(RenewError::Expired) => {
            app.read_barrier(deadline).await?;
            let now = app.node.read(|store| live_instance(store, named));
            match now.map_err(|rejection| rejection_error(&rejection))?.session() {
                Some(other) if other != session && named.generation.is_none() => {
                    Box::pin(renew_session(app, named, other, deadline)).await
                }
                _ => Err(session_expired(session)),
            }
        }
        Err(error) => Err(error.into()),
    }
}

/// Records whether a call to an instance succeeded.
///
/// # Errors
/// The instance is gone, or was replaced by a newer registration.
pub async fn report(
    app: &App,
    caller: Caller,
    named: InstanceRef,
    is_success: bool,
) -> Result<AppReply<Instance>, ApiError> {
    if is_success && caller.guards.is_empty() {
        // A success is the common case and usually changes nothing, so it needs no log entry.
        let (instance, revision) = find(app, &named, caller.deadline).await?;
        if !app.node.read(|store| service::is_reported(store.view(), &named.service, &named.id)) {
            return Ok(AppReply { revision, replayed: false, outcome: instance });
        }
    }
    change(app, caller, Operation::Report { instance: named, is_success }).await
}

pub(super) async fn change(
    app: &App,
    caller: Caller,
    operation: Operation,
) -> Result<AppReply<Instance>, ApiError> {
    app.run_recipe(caller, operation).await?.and_then(|outcome| match outcome {
        Outcome::Changed(instance) => Ok(*instance),
        other => Err(ApiError::unexpected_outcome(&other)),
    })
}

/// Reads the live instance and the current revision. It catches up first, because the instance may have just been
/// replaced or removed through another node.
async fn find(app: &App, named: &InstanceRef, deadline: Instant) -> Result<(Instance, Revision), ApiError> {
    app.read_barrier(deadline).await?;
    let (found, revision) = app.node.read(|store| (live_instance(store, named), store.revision()));

    let ended = if found == Err(Rejection::NotFound) {
        let key = service::key(&named.service, &named.id);
        if InjectedBug::RenewalNeedsHistory.is_on() {
            Box::pin(app.last_event(&key, revision)).await?;
        }
        let last = Box::pin(app.removal_event(&[&key], revision)).await;
        last.and_then(|last| end_reason(last.event(), named))
    } else {
        None
    };

    match found {
        Ok(instance) => Ok((instance, revision)),
        Err(rejection) => {
            let error = rejection_error(&rejection).at_revision(revision);
            Err(if let Some(how) = ended { error.with("ended", how) } else { error })
        }
    }
}

/// Why an instance is gone, according to its last event. An instance that was drained or deregistered on purpose should
/// not register again.
fn end_reason(event: &Event, named: &InstanceRef) -> Option<&'static str> {
    let (_, was, None) = service::instance_change(event)? else { return None };
    Some(match event.cause {
        // The removal of a successor was not meant for this registration.
        _ if was.as_ref().zip(named.generation).is_some_and(|(was, own)| was.generation != own) => "replaced",
        _ if was.is_some_and(|was| was.drain.is_some()) => "drained",
        Cause::SessionExpired | Cause::Expired => "expired",
        Cause::SessionClosed => "session_closed",
        Cause::Command | Cause::Broken => "deregistered",
    })
}

fn live_instance(store: &Store, named: &InstanceRef) -> Result<Instance, Rejection> {
    let instance = service::instance(store.view(), &named.service, &named.id);
    let instance = instance.ok_or(Rejection::NotFound)?;
    match (named.generation, instance.lost, instance.session()) {
        // A successor that has expired no longer keeps an earlier registration from returning.
        (_, Some(_), Some(session)) => Err(Rejection::Lost(session)),
        (Some(generation), ..) if generation != instance.generation => {
            Err(Rejection::Replaced(instance.generation))
        }
        _ => Ok(instance),
    }
}
