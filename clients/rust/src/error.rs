//! The errors that the client returns.

use std::time::Duration;

use coracle_api::{Effect, ErrorCode, Problem, Retry};

/// Why a claim or session was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LossReason {
    /// The server reported that the session has expired or does not exist.
    Expired,
    /// No renewal succeeded in time, so by the local clock the session may have expired.
    OutOfTime,
    /// The session was closed by this client.
    Closed,
    /// The claim was broken or transferred while the session was alive.
    Revoked,
    /// A renewal was rejected with 401: the token, password or certificate is no longer accepted.
    Unauthenticated,
    /// A renewal was rejected with 403: the caller's roles no longer allow it.
    Forbidden,
}

impl std::fmt::Display for LossReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            LossReason::Expired => "the session expired",
            LossReason::OutOfTime => "no renewal succeeded in time",
            LossReason::Closed => "the session was closed",
            LossReason::Revoked => "it was broken or transferred",
            LossReason::Unauthenticated => "the token or password is no longer accepted",
            LossReason::Forbidden => "no role of the caller allows it any more",
        })
    }
}

/// The error of a failed call.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The server returned an error response.
    #[error("{0}{advice}", advice = upgrade_advice(.0))]
    Problem(Box<Problem>),
    /// No node responded before the deadline.
    #[error("no node responded in time: {detail}")]
    Unreachable {
        /// A description of the last failure.
        detail: String,
        /// [`Effect::Unknown`] if at least one attempt may have reached a node.
        effect: Effect,
    },
    /// The response does not conform to the API.
    #[error("unexpected response: {0}")]
    Protocol(String),
    /// The call or the client's configuration is invalid. The request had no effect.
    #[error("invalid call: {0}")]
    Invalid(String),
    /// A certificate or private key cannot be used, or was rejected.
    #[error("tls: {0}")]
    Tls(String),
    /// The session ended while the call depended on it.
    #[error("session lost: {0}")]
    SessionLost(LossReason),
    /// The claim is no longer held.
    #[error("claim lost: {reason} name={name:?}")]
    ClaimLost { name: String, reason: LossReason },
    /// The wait timed out before the claim was granted.
    #[error("not granted in time: position={position} name={name:?}")]
    NotAcquired { name: String, position: u64 },
    /// The equivalent curl command, returned instead of sending the call. See [`crate::Builder::show_only`].
    #[error("{0}")]
    Shown(String),
    /// [`crate::Coracle::close`] was called before or during the call.
    #[error("the client is closed; create a new one")]
    #[non_exhaustive]
    Closed {
        /// [`Effect::Unknown`] if a write was in progress.
        effect: Effect,
    },
}

impl Error {
    /// Returns the server's error response, if there was one.
    #[must_use]
    pub fn problem(&self) -> Option<&Problem> {
        match self {
            Error::Problem(problem) => Some(problem),
            _ => None,
        }
    }

    /// Returns the server's error code, if there was an error response.
    #[must_use]
    pub fn error_code(&self) -> Option<ErrorCode> {
        self.problem().map(Problem::error_code)
    }

    /// Returns how long to wait before retrying, if the call exceeded a limit (HTTP 429).
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        let reported = self.problem().filter(|problem| problem.status == 429)?.extra.get("retry_after");
        Some(Duration::from_secs(reported.and_then(serde_json::Value::as_u64).unwrap_or(1)))
    }

    /// Returns the delay before a retry: the server's `Retry-After` or `at_least`, whichever is longer.
    pub(crate) fn retry_delay(&self, at_least: Duration) -> Duration {
        self.retry_after().unwrap_or_default().max(at_least)
    }

    /// Maps a 401 or 403 response to the reason for which the renewed object will be lost.
    pub(crate) fn auth_rejection(&self) -> Option<LossReason> {
        match self.error_code()? {
            ErrorCode::Unauthenticated => Some(LossReason::Unauthenticated),
            ErrorCode::PermissionDenied => Some(LossReason::Forbidden),
            _ => None,
        }
    }

    /// Returns whether a receipt is invalid because its delivery has ended or the cluster was restored.
    pub(crate) fn is_stale_receipt(&self) -> bool {
        matches!(self.error_code(), Some(ErrorCode::ReceiptStale | ErrorCode::EpochChanged))
    }

    /// Returns whether the same call may succeed if the caller repeats it later. The client has already retried it
    /// until its deadline where that was possible.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            Error::Problem(problem) => problem.retry != Retry::Never,
            Error::Unreachable { .. } | Error::NotAcquired { .. } => true,
            Error::Protocol(_)
            | Error::Invalid(_)
            | Error::Tls(_)
            | Error::SessionLost(_)
            | Error::ClaimLost { .. }
            | Error::Shown(_)
            | Error::Closed { .. } => false,
        }
    }

    /// Returns whether the cause is a passing condition of the cluster, such as an outage, overload, or a full disk or
    /// quota. A long-running program can wait and make a new call. This one may have had an [effect](Self::effect).
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        self.is_inconclusive()
            || matches!(
                self.error_code(),
                Some(
                    ErrorCode::QuotaExceeded
                        | ErrorCode::DiskFull
                        | ErrorCode::EpochChanged
                        | ErrorCode::IdempotencyKeyExpired
                        | ErrorCode::ReplyForgotten
                )
            )
    }

    /// Returns whether the call ended without a definite result from any node.
    pub(crate) fn is_inconclusive(&self) -> bool {
        match self {
            Error::Problem(problem) => matches!(problem.retry, Retry::SameRequest | Retry::OtherNode),
            other => matches!(other, Error::Unreachable { .. }),
        }
    }

    /// Returns whether the call may have been applied.
    #[must_use]
    pub fn effect(&self) -> Effect {
        match self {
            Error::Problem(problem) => problem.effect,
            Error::Unreachable { effect, .. } | Error::Closed { effect } => *effect,
            Error::Protocol(_) | Error::SessionLost(_) | Error::ClaimLost { .. } => Effect::Unknown,
            Error::Invalid(_) | Error::Tls(_) | Error::NotAcquired { .. } | Error::Shown(_) => Effect::None,
        }
    }
}

/// Returns the end of the message for the problems that a server of an earlier release can cause.
fn upgrade_advice(problem: &Problem) -> &'static str {
    let is_unknown = matches!(problem.error_code(), ErrorCode::UnknownParameter | ErrorCode::RouteNotFound)
        || problem.detail.contains("unknown field");
    if is_unknown { "; if the server is older than this client, upgrade the server" } else { "" }
}

impl From<Problem> for Error {
    fn from(problem: Problem) -> Self {
        Error::Problem(Box::new(problem))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_a_server_does_not_know_suggests_an_upgrade() {
        let suggests = |code, detail: &str| {
            Error::from(Problem::from_code(code, detail)).to_string().contains("upgrade")
        };
        assert!(suggests(ErrorCode::RouteNotFound, "no such route"));
        assert!(suggests(ErrorCode::UnknownParameter, "reset"));
        assert!(suggests(ErrorCode::InvalidArgument, "unknown field `keep_handled`"));
        assert!(!suggests(ErrorCode::InvalidArgument, "ttl: too short"));
    }
}
