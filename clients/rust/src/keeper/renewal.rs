//! The renewals of a session.

use std::sync::PoisonError;
use std::time::Duration;

use coracle_api::{Effect, SessionRenew, SessionRenewed};
use reqwest::Method;

use super::Shared;
use crate::backoff::Backoff;
use crate::call::Call;
use crate::clock::{self, Moment, TICK};
use crate::transport::Answer;
use crate::{LossReason, SessionState};

/// Renew at `due`, then every third of the ttl until the session is lost or a renewal is refused.
pub(super) async fn keep(shared: &Shared, mut due: Moment) -> LossReason {
    let third = shared.ttl / 3;
    let mut backoff = Backoff::default();
    loop {
        let valid_until = shared.status.borrow().valid_until;
        clock::before(due.min(valid_until), shared.renew_now.notified()).await;
        if valid_until.has_come() {
            return LossReason::OutOfTime;
        }
        let timeout = shared.client.transport.attempt_timeout.min(third).min(valid_until.left());
        // The attempt ends by its own timer, unless the machine sleeps meanwhile.
        let renewal = clock::before(Moment::now() + timeout + TICK, renew(shared, timeout)).await;
        match renewal.unwrap_or(Err(FAILED)) {
            Ok((answer, renewed)) => {
                backoff.reset();
                due = answer.sent + third;
                let revision = answer.number("coracle-revision");
                shared.status.send_modify(|status| status.renewed(answer.sent, revision, renewed));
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
    Failed { pause: Duration },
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
            let over = error.refusal().or(super::is_gone(&error).then_some(LossReason::Expired));
            return Err(over.map_or(Renewal::Failed { pause: error.pause(Duration::ZERO) }, Renewal::Over));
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
