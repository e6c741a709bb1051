//! The loop that renews a session.

use std::sync::PoisonError;
use std::time::Duration;

use coracle_api::{Effect, ErrorCode, SessionRenew, SessionRenewed};
use reqwest::Method;

use super::KeepAliveState;
use crate::backoff::Backoff;
use crate::call::ApiCall;
use crate::clock::{self, BootInstant, TICK};
use crate::transport::{ApiResponse, ROTATION_POLL};
use crate::{LossReason, SessionState};

/// Renews at `due` and then every third of the TTL, until the session is lost or a renewal is permanently rejected.
pub(super) async fn renew_loop(shared: &KeepAliveState, mut due: BootInstant) -> LossReason {
    let third = shared.ttl / 3;
    let mut backoff = Backoff::default();
    let transport = &shared.client.transport;
    // The credentials of the last accepted renewal, and of the last attempt.
    let mut accepted = transport.rotation.generation();
    let mut tried = accepted;

    loop {
        let valid_until = shared.status.borrow().valid_until;
        wait_until_due(shared, due.min(valid_until), tried).await;

        let left = shared.ttl.min(valid_until.remaining());
        let turn = transport.renewal_turns.take(shared.ttl, left, backoff.has_failed());
        let _turn = clock::timeout_at(valid_until, turn).await;
        if valid_until.has_passed() {
            return shared.status.borrow().rejection.unwrap_or(LossReason::OutOfTime);
        }

        tried = transport.rotation.generation();
        let timeout = transport.attempt_timeout.min(third).min(valid_until.remaining());
        // The attempt has its own timeout. This one matters only if the machine is suspended meanwhile.
        let renewal = clock::timeout_at(BootInstant::now() + timeout + TICK, renew(shared, timeout)).await;

        match renewal.unwrap_or(Err(FAILED)) {
            Ok((response, renewed)) => {
                backoff.reset();
                accepted = tried;
                due = response.sent + third;
                let revision = response.number_header("coracle-revision");
                shared.status.send_modify(|status| status.apply_renewal(response.sent, revision, renewed));
            }
            // The credentials have changed during the attempt, so the next one follows at once.
            Err(SessionRenewalError::Fatal(_) | SessionRenewalError::NotFound)
                if transport.rotation.generation() != tried && transport.may_change_principal() => {}
            // To the new credentials of another principal, the session appears expired.
            Err(SessionRenewalError::NotFound) if tried != accepted && transport.may_change_principal() => {
                return LossReason::Unauthenticated;
            }
            Err(SessionRenewalError::NotFound) => return LossReason::Expired,
            Err(SessionRenewalError::Fatal(reason @ LossReason::Unauthenticated))
                if transport.has_replaceable_identity() =>
            {
                shared.status.send_modify(|status| {
                    status.rejection = Some(reason);
                    status.set_state(SessionState::Suspended);
                });
                due = BootInstant::now() + (third / 4).min(ROTATION_POLL);
            }
            Err(SessionRenewalError::Fatal(reason)) => return reason,
            Err(SessionRenewalError::Failed { pause }) => {
                shared.set_state(SessionState::Suspended);
                due = BootInstant::now() + backoff.next().min(third / 2).max(pause);
            }
        }
    }
}

/// Waits until `due`, until a renewal is requested, or until the credentials of the generation `tried` are replaced.
async fn wait_until_due(shared: &KeepAliveState, due: BootInstant, tried: u64) {
    let sooner = async {
        tokio::select! {
            () = shared.renew_now.notified() => {}
            () = shared.client.transport.rotation.replaced_after(tried) => {}
        }
    };
    clock::timeout_at(due, sooner).await;
}

enum SessionRenewalError {
    Fatal(LossReason),
    /// The session has ended, or belongs to another principal.
    NotFound,
    Failed {
        pause: Duration,
    },
}

const FAILED: SessionRenewalError = SessionRenewalError::Failed { pause: Duration::ZERO };

async fn renew(
    shared: &KeepAliveState,
    timeout: Duration,
) -> Result<(ApiResponse, SessionRenewed), SessionRenewalError> {
    let progress = shared.progress.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let seen = shared.status.borrow().losses_revision.filter(|revision| *revision > 0);
    let call =
        ApiCall::new(Method::POST, format!("/v1/sessions/{}/renew", shared.id)).query_some("after", seen);
    let call = match progress {
        Some(_) => call.json(&SessionRenew { progress: progress.clone(), meta: None }),
        None => Ok(call),
    };
    let call = call.map_err(|_| FAILED)?;

    let response = match shared.client.transport.send_hedged(&call, shared.ttl, timeout).await {
        Ok(Ok(response)) => response,
        Ok(Err(failure)) => {
            let error = failure.into_error(Effect::None);
            return Err(match error.auth_rejection() {
                Some(reason) => SessionRenewalError::Fatal(reason),
                None if error.error_code() == Some(ErrorCode::EpochChanged) => {
                    SessionRenewalError::Fatal(LossReason::Expired)
                }
                None if super::is_gone(&error) => SessionRenewalError::NotFound,
                None => SessionRenewalError::Failed { pause: error.retry_delay(Duration::ZERO) },
            });
        }
        Err(_) => return Err(FAILED),
    };
    let renewed = response.json().map_err(|_| FAILED)?;

    let mut reported = shared.progress.lock().unwrap_or_else(PoisonError::into_inner);
    if *reported == progress {
        *reported = None;
    }
    Ok((response, renewed))
}
