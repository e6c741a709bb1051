//! Credential rotation: what the client does when credentials that come from files are rejected
//! (`docs/internals/design/clients.md`).
//!
//! The files are reloaded after each rejection. An operator may revoke the old credential a moment before the new one
//! is in place, so a client that has been accepted before also keeps trying for a grace period.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_api::ErrorCode;
use tokio::sync::watch;
use tokio::time::Instant;

use super::{AttemptError, Transport};
use crate::call::ApiCall;

/// How long calls and streams wait for rejected credentials to be replaced.
pub const ROTATION_GRACE: Duration = Duration::from_secs(10);

/// The longest pause between two attempts during the grace period.
pub(crate) const ROTATION_POLL: Duration = Duration::from_secs(1);

/// A waiting request that lasted this long had been accepted, whatever ended it.
const ACCEPTED_AFTER: Duration = Duration::from_secs(1);

/// The rotation state of one client.
#[derive(Debug, Default)]
pub(crate) struct CredentialRotation {
    state: Mutex<State>,
    /// Counts the times that the client has switched to other credentials.
    generation: watch::Sender<u64>,
    on_rejected: Option<fn(&str)>,
}

#[derive(Debug, Default, Clone, Copy)]
enum State {
    /// No call has succeeded yet, so a rejection is a configuration error.
    #[default]
    Untried,
    Accepted,
    RejectedSince(Instant),
}

impl CredentialRotation {
    pub(crate) fn new(on_rejected: Option<fn(&str)>) -> Self {
        Self { on_rejected, ..Self::default() }
    }

    pub(crate) fn generation(&self) -> u64 {
        *self.generation.borrow()
    }

    /// Resolves once the credentials are newer than `generation`.
    pub(crate) async fn replaced_after(&self, generation: u64) {
        // The sender outlives this call.
        let _ = self.generation.subscribe().wait_for(|now| *now != generation).await;
    }

    pub(super) fn note_replaced(&self) {
        self.generation.send_modify(|generation| *generation += 1);
    }

    /// Whether credentials that can be replaced were rejected, and have not been accepted since.
    pub(crate) fn is_rejected(&self) -> bool {
        matches!(*self.state(), State::RejectedSince(_))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Transport {
    /// Whether the token, password or certificate that identifies this client comes from a file.
    pub(crate) fn has_replaceable_identity(&self) -> bool {
        match &self.credentials {
            Some(credentials) => credentials.is_from_file(),
            None => self.routes.has_client_certificate(),
        }
    }

    /// Whether new credentials can name another principal. A new password cannot.
    pub(crate) fn may_change_principal(&self) -> bool {
        self.has_replaceable_identity() && !self.credentials.as_ref().is_some_and(|it| it.is_password())
    }

    /// Whether to repeat a failed attempt, which began at `generation`, because other credentials are or may soon be in
    /// use.
    pub(crate) fn should_retry_auth(
        &self,
        failure: &AttemptError,
        generation: u64,
        deadline: Duration,
    ) -> bool {
        let is_denial = failure.is_rejection() || failure.code() == Some(ErrorCode::PermissionDenied);
        // A new login is no reason: the attempt has already been repeated with it.
        let is_from_files = failure.code().is_none() || self.may_change_principal();
        if is_denial && is_from_files && self.rotation.generation() != generation {
            return true;
        }
        let grace = ROTATION_GRACE.min(deadline);
        failure.is_rejection()
            && matches!(*self.rotation.state(), State::RejectedSince(at) if at.elapsed() < grace)
    }

    /// Reloads the token file and the TLS files. Returns whether any of them has changed.
    pub(crate) fn reload_credentials(&self) -> bool {
        let is_new = self.credentials.as_ref().is_some_and(|it| it.reload_token()) | self.routes.reload_tls();
        if is_new {
            self.rotation.note_replaced();
        }
        is_new
    }

    /// Updates the rotation state with the outcome of an attempt that began at `started`.
    pub(super) fn note_outcome(&self, call: &ApiCall, started: Instant, failure: Option<&AttemptError>) {
        let rejection = failure.filter(|failure| failure.is_rejection());
        let has_waited = !call.wait.is_zero() && started.elapsed() > ACCEPTED_AFTER;
        let mut state = self.rotation.state();
        match failure {
            None if !call.is_public() => *state = State::Accepted,
            Some(AttemptError::Problem { .. } | AttemptError::Interrupted { .. })
                if has_waited && matches!(*state, State::Untried) =>
            {
                *state = State::Accepted;
            }
            _ => {}
        }
        drop(state);

        let Some(failure) = failure else { return };
        let is_new = if rejection.is_some() || failure.code() == Some(ErrorCode::PermissionDenied) {
            self.reload_credentials()
        } else if matches!(failure, AttemptError::Interrupted { .. }) && self.routes.reload_tls() {
            // In TLS 1.3, a rejected client certificate can look like a connection that was merely closed.
            self.rotation.note_replaced();
            true
        } else {
            false
        };

        let is_replaceable = match rejection {
            Some(AttemptError::Misconfigured { .. }) => self.routes.has_tls_files(),
            Some(_) => self.has_replaceable_identity(),
            None => false,
        };

        let mut state = self.rotation.state();
        if is_replaceable && !is_new && matches!(*state, State::Accepted) {
            *state = State::RejectedSince(Instant::now());
            drop(state);
            if let Some(report) = self.rotation.on_rejected {
                report(&failure.detail());
            }
        }
    }
}
