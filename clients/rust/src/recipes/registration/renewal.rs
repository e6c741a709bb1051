//! The background loop that renews a registration, sends its updates, and registers it again after a loss.

use std::convert::Infallible;
use std::sync::Arc;

use coracle_api::{Effect, ErrorCode, InstanceRenewal, InstanceRenewed, Status};
use tokio::sync::watch;
use tokio::time::Instant;

use super::{InstanceUpdates, RegistrationEnd, RegistrationShared, RegistrationState, lock};
use crate::backoff::Backoff;
use crate::clock::{self, BootInstant};
use crate::recipes::rejections::RejectionTracker;
use crate::renewer::{Item, Renewal};
use crate::{Error, LossReason};

/// Renews every third of the TTL and registers again after a loss, until the registration ends permanently.
pub(super) async fn renew_loop(
    shared: Arc<RegistrationShared>,
    due: BootInstant,
    rejections: RejectionTracker,
) {
    let recorded = watch::Sender::new(Status::default());
    let end = tokio::select! {
        biased;
        never = send_updates(&shared, recorded.subscribe()) => match never {},
        end = keep_registered(&shared, due, rejections, &recorded) => end,
    };
    shared.end(end);
    tracing::warn!(reason = ?end, "a service registration has ended");
}

/// Publishes the status that each renewal returns in `recorded`.
async fn keep_registered(
    shared: &Arc<RegistrationShared>,
    mut due: BootInstant,
    mut rejections: RejectionTracker,
    recorded: &watch::Sender<Status>,
) -> RegistrationEnd {
    let mut valid_until = due + shared.ttl / 3 * 2;
    loop {
        let item = InstanceRenewal::new(&shared.service, &shared.id, Some(*lock(&shared.generation)));
        let renewal = Renewal { item: Item::Instance(item), ttl: shared.ttl, due, valid_until };
        let outcome = shared.client.renew(renewal, shared.updated.notified()).await;
        due = outcome.next_due;

        let response = outcome.attempt.map_err(|failure| failure.into_error(Effect::None));
        let error =
            match response.and_then(|response| Ok((response.sent, response.json::<InstanceRenewed>()?))) {
                Ok((sent, renewed)) => {
                    valid_until = sent + shared.ttl;
                    rejections.reset();
                    record_renewal(shared, &renewed);
                    recorded.send_replace(renewed.status);
                    continue;
                }
                Err(error) => error,
            };

        let next = match diagnose(shared, &error) {
            Failure::Ended(end) => Err(end),
            Failure::Gone => register_again(shared, &mut rejections).await,
            Failure::StandsBy => {
                suspend(shared, &mut rejections, &error).map(|()| BootInstant::now() + shared.ttl / 3)
            }
            Failure::Other => suspend(shared, &mut rejections, &error).map(|()| due),
        };
        match next {
            Ok(next) => due = next,
            Err(end) => return end,
        }
    }
}

/// Repeats the registration until it succeeds, and returns when its first renewal is due. After a lost response, renewing
/// the old generation would look like a takeover.
async fn register_again(
    shared: &Arc<RegistrationShared>,
    rejections: &mut RejectionTracker,
) -> Result<BootInstant, RegistrationEnd> {
    let mut backoff = Backoff::default();
    loop {
        match shared.register().await {
            Ok(due) => {
                rejections.reset();
                return Ok(due);
            }
            Err(error) => {
                suspend(shared, rejections, &error)?;
                clock::sleep_until(BootInstant::now() + error.retry_delay(backoff.next())).await;
            }
        }
    }
}

/// Records a failed request. Fails if its credentials are rejected for good.
fn suspend(
    shared: &RegistrationShared,
    rejections: &mut RejectionTracker,
    error: &Error,
) -> Result<(), RegistrationEnd> {
    *lock(&shared.refusal) = error.auth_rejection();
    rejections.check(error.auth_rejection(), Instant::now()).map_err(RegistrationEnd::Refused)?;
    if !is_draining(shared) {
        shared.set_state(RegistrationState::Suspended);
    }
    Ok(())
}

/// Sends the updates after each renewal. They have to be stored, which must not delay the next renewal.
///
/// The check's status is sent only right after a renewal has returned another one. So it does not overwrite a
/// `maintenance` that an operator set since the previous renewal.
async fn send_updates(shared: &RegistrationShared, mut recorded: watch::Receiver<Status>) -> Infallible {
    let transport = &shared.client.transport;
    // A longer call could deliver a status that the next renewal would have shown to be outdated.
    let deadline = transport.attempt_timeout.max(shared.ttl / 3);
    loop {
        // The sender outlives this future.
        let _ = recorded.changed().await;
        let correction = shared.correction(*recorded.borrow_and_update());
        let pending = lock(&shared.updates).clone();
        let updates = updates_to_send(shared, &pending, correction);

        if updates != InstanceUpdates::default()
            && transport.send(&shared.update_call(&updates), deadline).await.is_ok()
        {
            let mut left = lock(&shared.updates);
            if *left == pending {
                *left = InstanceUpdates::default();
            }
        }
    }
}

/// Combines the pending updates with the health check's status. A pending status takes precedence over `correction`.
fn updates_to_send(
    shared: &RegistrationShared,
    pending: &InstanceUpdates,
    correction: Option<Status>,
) -> InstanceUpdates {
    let mut updates = InstanceUpdates { status: pending.status.or(correction), ..pending.clone() };
    if updates.status.is_some() {
        shared.apply_check(&mut updates.status, &mut updates.note);
    }
    updates
}

fn record_renewal(shared: &RegistrationShared, renewed: &InstanceRenewed) {
    *lock(&shared.refusal) = None;
    let draining = renewed.status == Status::Draining && renewed.leaves.is_some();
    shared.set_state(if draining { RegistrationState::Draining } else { RegistrationState::Registered });
}

fn is_draining(shared: &RegistrationShared) -> bool {
    *shared.state.borrow() == RegistrationState::Draining
}

/// What a failed renewal means.
enum Failure {
    /// The instance is missing or expired, but was not removed on purpose.
    Gone,
    /// The instance was removed or replaced on purpose.
    Ended(RegistrationEnd),
    /// The instance was replaced, and waits until its successor is gone.
    StandsBy,
    Other,
}

fn diagnose(shared: &RegistrationShared, error: &Error) -> Failure {
    // The instance's session may belong to the principal of earlier credentials. Registering again takes it over.
    if error.auth_rejection() == Some(LossReason::Forbidden)
        && shared.client.transport.may_change_principal()
        && !is_draining(shared)
    {
        return Failure::Gone;
    }

    let Some(problem) = error.problem() else { return Failure::Other };
    match problem.error_code() {
        ErrorCode::InstanceReplaced if shared.stands_by => Failure::StandsBy,
        ErrorCode::InstanceReplaced => Failure::Ended(RegistrationEnd::Replaced),
        ErrorCode::InstanceNotFound => match problem.extra.get("ended").and_then(|ended| ended.as_str()) {
            Some("drained") => Failure::Ended(RegistrationEnd::Drained),
            Some("deregistered") => Failure::Ended(RegistrationEnd::Deregistered),
            // The server no longer knows why the instance is gone.
            _ if is_draining(shared) => Failure::Ended(RegistrationEnd::Drained),
            _ => Failure::Gone,
        },
        ErrorCode::SessionExpired | ErrorCode::EpochChanged => Failure::Gone,
        _ => Failure::Other,
    }
}
