//! The loops that renew a session and report its progress.

use std::convert::Infallible;

use coracle_api::{Effect, ErrorCode, SessionRenew, SessionRenewal, SessionRenewed};
use reqwest::Method;

use super::{KeepAliveState, is_gone};
use crate::call::ApiCall;
use crate::clock::{self, BootInstant};
use crate::renewer::{Item, Renewal};
use crate::{LossReason, SessionState};

/// Renews at `due` and then every third of the TTL, whatever the error, until the validity ends or the session is gone.
pub(super) async fn renew_loop(shared: &KeepAliveState, mut due: BootInstant) -> LossReason {
    let transport = &shared.client.transport;
    // The credentials of the last accepted renewal, and of the last attempt.
    let mut accepted = transport.rotation.generation();
    let mut tried = accepted;

    loop {
        let renewal = next_renewal(shared, due);
        let early = async move {
            tokio::select! {
                () = shared.renew_now.notified() => {}
                () = transport.rotation.replaced_after(tried) => {}
            }
        };
        let Some(outcome) = clock::timeout_at(renewal.valid_until, shared.client.renew(renewal, early)).await
        else {
            return shared.status.borrow().rejection.unwrap_or(LossReason::OutOfTime);
        };
        due = outcome.next_due;
        tried = outcome.credentials;

        let response = outcome.attempt.map_err(|failure| failure.into_error(Effect::None));
        let error =
            match response.and_then(|response| Ok((response.sent, response.json::<SessionRenewed>()?))) {
                Ok((sent, renewed)) => {
                    accepted = tried;
                    shared.status.send_modify(|status| status.apply_renewal(sent, renewed));
                    continue;
                }
                Err(error) => error,
            };

        let is_first_failure = shared.status.borrow().state != SessionState::Suspended;
        if is_first_failure && error.error_code() == Some(ErrorCode::RouteNotFound) {
            shared.client.warnings.report(&format!("a session cannot be renewed: {error}"));
        }

        let rejection = match error.error_code() {
            Some(ErrorCode::EpochChanged) => return LossReason::Expired,
            // The credentials have changed during the attempt, so the next one follows at once.
            _ if transport.rotation.generation() != tried && transport.may_change_principal() => continue,
            // To the new credentials of another principal, the session appears expired.
            _ if is_gone(&error) && tried != accepted && transport.may_change_principal() => {
                Some(LossReason::Unauthenticated)
            }
            _ if is_gone(&error) => return shared.reason_if_gone(),
            _ => error.auth_rejection(),
        };
        shared.status.send_modify(|status| {
            status.rejection = rejection.or(status.rejection);
            status.set_state(SessionState::Suspended);
        });
    }
}

fn next_renewal(shared: &KeepAliveState, due: BootInstant) -> Renewal {
    let status = shared.status.borrow();
    let item = Item::Session(SessionRenewal::new(shared.id, status.losses_revision.unwrap_or(0)));
    Renewal { item, ttl: shared.ttl, due, valid_until: status.valid_until }
}

/// Sends the latest progress. It has to be stored, so it travels apart from the renewals.
pub(super) async fn report_loop(shared: &KeepAliveState) -> Infallible {
    let mut reports = shared.progress.subscribe();
    reports.mark_changed();
    loop {
        // `shared` owns the sender, so the channel cannot close.
        let _ = reports.changed().await;
        let Some(progress) = reports.borrow_and_update().clone() else { continue };
        let call = ApiCall::new(Method::POST, format!("/v1/sessions/{}/renew", shared.id)).repeatable();
        let Ok(call) = call.json(&SessionRenew { progress: Some(progress), meta: None }) else { continue };

        match shared.client.transport.send(&call, shared.client.deadline()).await {
            // Only a renewal's result updates the status, such as `stalled`.
            Ok(_) => shared.renew_now.notify_one(),
            Err(error) if error.is_temporary() => {
                tokio::time::sleep(shared.ttl / 3).await;
                reports.mark_changed();
            }
            Err(error) => {
                if is_gone(&error) {
                    shared.renew_now.notify_one();
                }
            }
        }
    }
}
