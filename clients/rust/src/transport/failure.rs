//! Classifies failed attempts, and decides whether to retry them.

use std::time::Duration;

use coracle_api::{Effect, ErrorCode, Problem, Retry};
use coracle_tls::Refusal;
use reqwest::header::{CONTENT_TYPE, HeaderMap};

use crate::Error;
use crate::call::MAX_DURATION;

/// The longest delay that a proxy's `Retry-After` causes if the client has other endpoints.
const MAX_PROXY_DELAY: Duration = Duration::from_secs(1);

/// One failed attempt.
#[derive(Debug, Clone)]
pub(crate) enum AttemptError {
    /// The node returned an error response, possibly with `Retry-After`.
    Problem { problem: Box<Problem>, retry_after: Option<Duration> },
    /// No complete response arrived.
    Interrupted { detail: String, effect: Effect },
    /// No connection was established: it was refused or timed out, or the name did not resolve.
    ConnectFailed { detail: String, is_silent: bool },
    /// The certificates, scheme or port are wrong, so every attempt will fail in the same way.
    Misconfigured { detail: String, is_tls: bool },
}

impl AttemptError {
    /// Returns the failure for an error response, whose `Retry-After` has these `seconds`.
    pub(super) fn problem(mut problem: Problem, seconds: Option<u64>) -> Self {
        let retry_after = seconds.map(|seconds| Duration::from_secs(seconds).min(MAX_DURATION));
        if problem.status == 429
            && let Some(after) = retry_after
        {
            problem.extra.insert("retry_after".to_owned(), after.as_secs().into());
        }
        Self::Problem { problem: Box::new(problem), retry_after }
    }

    /// Returns whether to retry, and whether to fail over to another node.
    pub(crate) fn retry(&self) -> (bool, bool) {
        match self {
            AttemptError::Interrupted { .. }
            | AttemptError::ConnectFailed { .. }
            | AttemptError::Misconfigured { .. } => (true, true),
            AttemptError::Problem { problem, .. } => match problem.retry {
                // A node that was just partitioned does not know it yet, and times out waiting for its leader.
                Retry::SameRequest => (true, problem.error_code() == ErrorCode::CommitTimeout),
                Retry::OtherNode => (true, true),
                Retry::Never | Retry::AfterReread | Retry::AfterChange => (false, is_foreign(problem)),
            },
        }
    }

    /// Caps the `Retry-After` of a proxy whose node is unavailable, because it does not apply to other endpoints.
    pub(super) fn cap_proxy_delay(&mut self) {
        if let AttemptError::Problem { problem, retry_after: Some(delay) } = self
            && is_foreign(problem)
            && problem.retry == Retry::OtherNode
        {
            *delay = MAX_PROXY_DELAY.min(*delay);
        }
    }

    pub(super) fn code(&self) -> Option<ErrorCode> {
        let AttemptError::Problem { problem, .. } = self else { return None };
        Some(problem.error_code())
    }

    /// Whether authentication failed: a 401, or a TLS handshake that either side rejected.
    pub(super) fn is_rejection(&self) -> bool {
        matches!(self, AttemptError::Misconfigured { is_tls: true, .. })
            || self.code() == Some(ErrorCode::Unauthenticated)
    }

    /// Returns whether the error comes from the state machine, which knows all attempts with the same idempotency key.
    /// An error from a node's middleware or a proxy says nothing about earlier attempts.
    pub(super) fn is_from_state_machine(&self) -> bool {
        let AttemptError::Problem { problem, .. } = self else { return false };
        match problem.error_code() {
            // A restored cluster may contain an earlier attempt without remembering its idempotency key.
            ErrorCode::RouteNotFound | ErrorCode::EpochChanged | ErrorCode::Unrecognised => false,
            code => code == ErrorCode::QuotaExceeded || matches!(problem.status, 404 | 409 | 410 | 412),
        }
    }

    /// If the idempotency key was rejected as expired, returns the time (Unix milliseconds) up to which keys have
    /// expired.
    pub(super) fn keys_expired_until(&self) -> Option<u64> {
        let AttemptError::Problem { problem, .. } = self else { return None };
        let until = problem
            .extra
            .get("forgotten_until")
            .filter(|_| problem.error_code() == ErrorCode::IdempotencyKeyExpired);
        until?.as_str()?.parse().ok().map(coracle_api::Instant::unix_ms)
    }

    pub(super) fn effect(&self) -> Effect {
        match self {
            AttemptError::Problem { problem, .. } => problem.effect,
            AttemptError::Interrupted { effect, .. } => *effect,
            AttemptError::ConnectFailed { .. } | AttemptError::Misconfigured { .. } => Effect::None,
        }
    }

    pub(crate) fn detail(&self) -> String {
        match self {
            AttemptError::Problem { problem, .. } => problem.to_string(),
            AttemptError::Interrupted { detail, .. }
            | AttemptError::ConnectFailed { detail, .. }
            | AttemptError::Misconfigured { detail, .. } => detail.clone(),
        }
    }

    /// Converts the failure into the call's final error. `effect` covers all its attempts.
    pub(crate) fn into_error(self, effect: Effect) -> Error {
        match self {
            AttemptError::Problem { mut problem, .. } => {
                problem.effect = effect;
                Error::Problem(problem)
            }
            // These two errors imply that the call had no effect.
            AttemptError::Misconfigured { detail, is_tls: true } if effect == Effect::None => {
                Error::Tls(detail)
            }
            AttemptError::Misconfigured { detail, is_tls: false } if effect == Effect::None => {
                Error::Invalid(detail)
            }
            other => Error::Unreachable { detail: other.detail(), effect },
        }
    }
}

/// Returns whether an error response was not a problem document, such as a redirect or a proxy's error page.
fn is_foreign(problem: &Problem) -> bool {
    problem.error_code() == ErrorCode::Unrecognised && !problem.extra.contains_key("code")
}

/// Returns whether a response is an HTML page from another server, rather than a stored value.
pub(super) fn is_foreign_page(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"text/html"))
        && !headers.keys().any(|name| name.as_str().starts_with("coracle-"))
}

fn causes(error: &reqwest::Error) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
    std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source())
}

/// Returns the failure for a request that may have arrived, but whose response did not.
pub(super) fn interrupted(error: &reqwest::Error) -> AttemptError {
    let causes: Vec<String> = causes(error).map(ToString::to_string).collect();
    AttemptError::Interrupted { detail: causes.join(": "), effect: Effect::Unknown }
}

/// Returns whether the connection closed before the request was written. hyper drops the cause and exposes only these
/// texts.
pub(super) fn is_unsent(error: &reqwest::Error) -> bool {
    causes(error).any(|cause| matches!(&*cause.to_string(), "client error (Canceled)" | "channel closed"))
}

/// Returns the failure for a permanent TLS error with the endpoint `url`.
pub(super) fn tls_failure(tls_rejection: &Refusal, url: &str) -> AttemptError {
    let advice = match tls_rejection {
        Refusal::NoTls => ": use http://",
        Refusal::Foreign => ": pass its CA or the certificate itself with --cacert (`ca_file` in Rust)",
        Refusal::Ours(_) => {
            ": pass a certificate that it accepts with --cert and --key (`cert_file`, `key_file` in Rust)"
        }
        Refusal::PeerPort | Refusal::Theirs(_) => "",
    };
    AttemptError::Misconfigured { detail: format!("{url}: {tls_rejection}{advice}"), is_tls: true }
}

/// Classifies an error that occurred before any response head arrived from the endpoint `url`.
pub(super) fn classify_send_error(error: &reqwest::Error, url: &str, was_reached: bool) -> AttemptError {
    let cause = causes(error).last().unwrap_or(error);
    if let Some(tls_rejection) = Refusal::of(error) {
        tls_failure(&tls_rejection, url)
    } else if error.is_builder() {
        AttemptError::Misconfigured {
            detail: format!("the request cannot be sent, and may be too long: {cause}"),
            is_tls: false,
        }
    } else if error.is_connect() {
        // Only a connect error guarantees that nothing was sent.
        let is_refused =
            cause.downcast_ref().map(std::io::Error::kind) == Some(std::io::ErrorKind::ConnectionRefused);
        let detail = if error.is_timeout() {
            format!("connecting to {url} timed out: check the address and any firewall")
        } else if !is_refused {
            format!("{url} cannot be reached: {cause}")
        } else if was_reached {
            format!("nothing is listening at {url} (connection refused)")
        } else if error.url().is_some_and(|url| url.port().is_none()) {
            format!("nothing is listening at {url} (connection refused): add the port, 7070 by default")
        } else {
            format!(
                "nothing is listening at {url} (connection refused): start a node with `coracle serve`, or correct the URL"
            )
        };
        AttemptError::ConnectFailed { detail, is_silent: error.is_timeout() }
    } else if is_unsent(error) {
        AttemptError::Interrupted {
            detail: format!("{url} closed the connection before the request was sent"),
            effect: Effect::None,
        }
    } else if !was_reached && cause.to_string().starts_with("invalid HTTP version") {
        AttemptError::Misconfigured {
            detail: format!("the response is not HTTP: correct the port, or use https:// url={url}"),
            is_tls: false,
        }
    } else {
        interrupted(error)
    }
}

pub(super) fn timed_out(endpoint: &str, timeout: Duration) -> AttemptError {
    let after = coracle_api::Span::from(timeout);
    AttemptError::Interrupted {
        detail: format!("no response after={after} endpoint={endpoint}"),
        effect: Effect::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_not_found_code_settles_an_earlier_attempt() {
        let settles = |code: &str| {
            let problem = Problem::parse(404, format!(r#"{{"code":"{code}"}}"#).as_bytes());
            AttemptError::Problem { problem: Box::new(problem), retry_after: None }.is_from_state_machine()
        };
        for code in ["queue_not_found", "schedule_not_found", "rate_not_found"] {
            assert!(settles(code), "{code}");
        }
        assert!(!settles("route_not_found"));
        assert!(!settles("of_the_future"));
    }
}
