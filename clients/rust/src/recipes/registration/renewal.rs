//! The background loop that renews a registration, sends its updates, and registers it again after a loss.

use std::sync::Arc;
use std::time::Duration;

use coracle_api::{Effect, ErrorCode, InstanceRenewed, Status};
use tokio::time::Instant;

use super::{InstanceUpdates, RegistrationEnd, RegistrationShared, RegistrationState, lock};
use crate::LossReason;
use crate::backoff::Backoff;
use crate::clock::{self, BootInstant, TICK};
use crate::recipes::rejections::RejectionTracker;
use crate::transport::ROTATION_POLL;

/// Renews every third of the TTL and registers again after a loss, until the registration ends permanently.
pub(super) async fn renew_loop(
    shared: Arc<RegistrationShared>,
    mut due: BootInstant,
    mut rejections: RejectionTracker,
) {
    let third = shared.ttl / 3;
    let mut backoff = Backoff::default();
    let transport = &shared.client.transport;
    // The check's status is sent only right after a renewal has returned another one. So it does not overwrite a
    // `maintenance` that an operator set since the previous renewal.
    let mut correction = None;
    // A registration of unknown effect may have replaced the generation, so a renewal would look like a takeover.
    let mut must_register = false;

    loop {
        clock::timeout_at(due, shared.updated.notified()).await;
        let turn = transport.renewal_turns.take(shared.ttl, shared.ttl, backoff.has_failed()).await;
        let started = Instant::now();

        let pending = lock(&shared.updates).clone();
        let updates = updates_to_send(&shared, &pending, correction.take());

        let timeout = transport.attempt_timeout.min(third);
        let sent = BootInstant::now();
        // The attempt has its own timeout. This one matters only if the machine is suspended meanwhile.
        let renewal = if must_register {
            Some(Err(InstanceRenewalError::Gone))
        } else {
            clock::timeout_at(sent + timeout + TICK, renew(&shared, &updates, timeout)).await
        };
        drop(turn);

        let is_draining = *shared.state.borrow() == RegistrationState::Draining;
        let renewal = match renewal.unwrap_or(Err(FAILED)) {
            // The instance's session may belong to the principal of earlier credentials. Registering again takes it
            // over.
            Err(InstanceRenewalError::Rejected(LossReason::Forbidden))
                if transport.may_change_principal() && !is_draining =>
            {
                Err(InstanceRenewalError::Gone)
            }
            renewal => renewal,
        };

        let (rejection, pause) = match renewal {
            Ok(renewed) => {
                backoff.reset();
                rejections.reset();
                *lock(&shared.refusal) = None;
                correction = shared.correction(renewed.status).filter(|it| Some(*it) != updates.status);
                due = if correction.is_some() { sent } else { sent + third };
                record_renewal(&shared, &pending, &renewed);
                continue;
            }
            Err(InstanceRenewalError::Ended(end)) => {
                tracing::warn!(reason = ?end, "a service registration has ended");
                return shared.end(end);
            }
            Err(InstanceRenewalError::Gone) => match shared.register().await {
                Ok(first) => {
                    backoff.reset();
                    rejections.reset();
                    due = first;
                    must_register = false;
                    continue;
                }
                Err(error) => {
                    must_register |= error.effect() == Effect::Unknown;
                    (error.auth_rejection(), error.retry_delay(backoff.next()))
                }
            },
            Err(InstanceRenewalError::Rejected(reason)) => {
                (Some(reason), third.min(ROTATION_POLL).max(backoff.next().min(third)))
            }
            Err(InstanceRenewalError::Failed { pause }) => (None, backoff.next().min(third / 2).max(pause)),
        };

        *lock(&shared.refusal) = rejection;
        if let Err(reason) = rejections.check(rejection, started) {
            tracing::warn!(%reason, "a service registration has ended");
            return shared.end(RegistrationEnd::Refused(reason));
        }
        if !is_draining {
            shared.set_state(RegistrationState::Suspended);
        }
        due = BootInstant::now() + pause;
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

/// Clears the updates that were `pending` at the renewal, unless they have changed since, and publishes the new state.
fn record_renewal(shared: &RegistrationShared, pending: &InstanceUpdates, renewed: &InstanceRenewed) {
    let mut left = lock(&shared.updates);
    if *left == *pending {
        *left = InstanceUpdates::default();
    }
    drop(left);

    let draining = renewed.status == Status::Draining && renewed.leaves.is_some();
    shared.set_state(if draining { RegistrationState::Draining } else { RegistrationState::Registered });
}

enum InstanceRenewalError {
    /// Rejected with 401 or 403.
    Rejected(LossReason),
    /// The instance is missing or expired, but was not removed on purpose.
    Gone,
    /// The instance was removed or replaced on purpose.
    Ended(RegistrationEnd),
    Failed {
        pause: Duration,
    },
}

const FAILED: InstanceRenewalError = InstanceRenewalError::Failed { pause: Duration::ZERO };

async fn renew(
    shared: &RegistrationShared,
    updates: &InstanceUpdates,
    timeout: Duration,
) -> Result<InstanceRenewed, InstanceRenewalError> {
    let error =
        match shared.client.transport.send_hedged(&shared.renew_call(updates), shared.ttl, timeout).await {
            Ok(Ok(response)) => return response.json().map_err(|_| FAILED),
            Ok(Err(failure)) => failure.into_error(Effect::None),
            Err(error) => error,
        };

    if let Some(reason) = error.auth_rejection() {
        return Err(InstanceRenewalError::Rejected(reason));
    }

    let problem = error.problem().ok_or(FAILED)?;
    Err(match problem.error_code() {
        ErrorCode::InstanceReplaced if !shared.stands_by => {
            InstanceRenewalError::Ended(RegistrationEnd::Replaced)
        }
        ErrorCode::InstanceNotFound => match problem.extra.get("ended").and_then(|ended| ended.as_str()) {
            Some("drained") => InstanceRenewalError::Ended(RegistrationEnd::Drained),
            Some("deregistered") => InstanceRenewalError::Ended(RegistrationEnd::Deregistered),
            // The server no longer knows why the instance is gone.
            _ if *shared.state.borrow() == RegistrationState::Draining => {
                InstanceRenewalError::Ended(RegistrationEnd::Drained)
            }
            _ => InstanceRenewalError::Gone,
        },
        ErrorCode::SessionExpired | ErrorCode::EpochChanged => InstanceRenewalError::Gone,
        _ => InstanceRenewalError::Failed { pause: error.retry_delay(Duration::ZERO) },
    })
}
