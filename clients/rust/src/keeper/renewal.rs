//! The loop that renews a session.

use std::sync::PoisonError;
use std::time::Duration;

use coracle_api::{Code, Effect, SessionRenew, SessionRenewed};
use reqwest::Method;

use super::Shared;
use crate::backoff::Backoff;
use crate::call::Call;
use crate::clock::{self, Moment, TICK};
use crate::transport::{Answer, POLL};
use crate::{LossReason, SessionState};

/// Renews at `due` and then every third of the TTL, until the session is lost or a renewal is permanently rejected.
pub(super) async fn keep(shared: &Shared, mut due: Moment) -> LossReason {
    let third = shared.ttl / 3;
    let mut backoff = Backoff::default();
    let transport = &shared.client.transport;
    // The credentials of the last accepted renewal, and of the last attempt.
    let mut accepted = transport.rotation.generation();
    let mut tried = accepted;
    loop {
        let valid_until = shared.status.borrow().valid_until;
        let sooner = async {
            tokio::select! {
                () = shared.renew_now.notified() => {}
                () = transport.rotation.replaced_after(tried) => {}
            }
        };
        clock::before(due.min(valid_until), sooner).await;
        if valid_until.has_come() {
            return shared.status.borrow().refusal.unwrap_or(LossReason::OutOfTime);
        }
        tried = transport.rotation.generation();
        let timeout = transport.attempt_timeout.min(third).min(valid_until.left());
        // The attempt has its own timeout. This one matters only if the machine is suspended meanwhile.
        let renewal = clock::before(Moment::now() + timeout + TICK, renew(shared, timeout)).await;
        match renewal.unwrap_or(Err(FAILED)) {
            Ok((answer, renewed)) => {
                backoff.reset();
                accepted = tried;
                due = answer.sent + third;
                let revision = answer.number("coracle-revision");
                shared.status.send_modify(|status| status.renewed(answer.sent, revision, renewed));
            }
            // The credentials have changed during the attempt, so the next one follows at once.
            Err(Renewal::Over(_) | Renewal::NotFound)
                if transport.rotation.generation() != tried && transport.may_change_principal() => {}
            // To the new credentials of another principal, the session appears expired.
            Err(Renewal::NotFound) if tried != accepted && transport.may_change_principal() => {
                return LossReason::Unauthenticated;
            }
            Err(Renewal::NotFound) => return LossReason::Expired,
            Err(Renewal::Over(reason @ LossReason::Unauthenticated))
                if transport.has_replaceable_identity() =>
            {
                shared.status.send_modify(|status| {
                    status.refusal = Some(reason);
                    status.set_state(SessionState::Suspended);
                });
                due = Moment::now() + (third / 4).min(POLL);
            }
            Err(Renewal::Over(reason)) => return reason,
            Err(Renewal::Failed { pause }) => {
                shared.set_state(SessionState::Suspended);
                due = Moment::now() + backoff.next().min(third / 2).max(pause);
            }
        }
    }
}

enum Renewal {
    Over(LossReason),
    /// The session has ended, or belongs to another principal.
    NotFound,
    Failed {
        pause: Duration,
    },
}

const FAILED: Renewal = Renewal::Failed { pause: Duration::ZERO };

async fn renew(shared: &Shared, timeout: Duration) -> Result<(Answer, SessionRenewed), Renewal> {
    let progress = shared.progress.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let seen = shared.status.borrow().seen.filter(|revision| *revision > 0);
    let call = Call::new(Method::POST, format!("/v1/sessions/{}/renew", shared.id)).query_some("after", seen);
    let call = match progress {
        Some(_) => call.json(&SessionRenew { progress: progress.clone(), meta: None }),
        None => Ok(call),
    };
    let call = call.map_err(|_| FAILED)?;
    let answer = match shared.client.transport.hedged(&call, shared.ttl, timeout).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(failure)) => {
            let error = failure.into_error(Effect::None);
            return Err(match error.refusal() {
                Some(reason) => Renewal::Over(reason),
                None if error.code() == Some(Code::EpochChanged) => Renewal::Over(LossReason::Expired),
                None if super::is_gone(&error) => Renewal::NotFound,
                None => Renewal::Failed { pause: error.pause(Duration::ZERO) },
            });
        }
        Err(_) => return Err(FAILED),
    };
    let renewed = answer.json().map_err(|_| FAILED)?;
    let mut told = shared.progress.lock().unwrap_or_else(PoisonError::into_inner);
    if *told == progress {
        *told = None;
    }
    Ok((answer, renewed))
}
