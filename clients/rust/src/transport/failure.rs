//! One failed attempt, and what follows from it.

use std::time::Duration;

use coracle_api::{Code, Effect, Problem, Retry};
use coracle_tls::Refusal;

use crate::Error;

/// One failed attempt.
#[derive(Debug, Clone)]
pub(crate) enum Failure {
    /// The node answered with a problem, perhaps with `Retry-After`.
    Problem { problem: Box<Problem>, retry_after: Option<Duration> },
    /// No whole answer.
    Broken { detail: String, effect: Effect },
    /// No connection: it was refused, the name is unknown, or all was silent.
    Absent { detail: String, is_silent: bool },
    /// Certificates, scheme or port do not fit: the same every time.
    Unfit { detail: String, is_tls: bool },
}

impl Failure {
    /// Whether another attempt makes sense, and whether it should go to another node.
    pub(super) fn retry(&self) -> (bool, bool) {
        match self {
            Failure::Broken { .. } | Failure::Absent { .. } | Failure::Unfit { .. } => (true, true),
            Failure::Problem { problem, .. } => match problem.retry {
                // A node that was cut off a moment ago does not know it yet, and waits for its leader in vain.
                Retry::SameRequest => (true, problem.code == Code::CommitTimeout),
                Retry::OtherNode => (true, true),
                Retry::Never | Retry::AfterReread | Retry::AfterChange => (false, false),
            },
        }
    }

    pub(super) fn code(&self) -> Option<Code> {
        let Failure::Problem { problem, .. } = self else { return None };
        Some(problem.code)
    }

    /// Whether authentication failed: a 401, or a TLS handshake that either side rejected.
    pub(super) fn is_rejection(&self) -> bool {
        matches!(self, Failure::Unfit { is_tls: true, .. }) || self.code() == Some(Code::Unauthenticated)
    }

    /// Whether it comes from the log, which knows all attempts under one key. What a node or a proxy refuses at its door
    /// says nothing of the attempts before.
    pub(super) fn is_of_the_log(&self) -> bool {
        let Failure::Problem { problem, .. } = self else { return false };
        match problem.code {
            Code::RouteNotFound | Code::Unrecognised => false,
            code => code == Code::QuotaExceeded || matches!(problem.status, 404 | 409 | 410 | 412),
        }
    }

    /// Up to when keys are forgotten, if that is why the call was refused.
    pub(super) fn forgotten(&self) -> Option<u64> {
        let Failure::Problem { problem, .. } = self else { return None };
        let until =
            problem.extra.get("forgotten_until").filter(|_| problem.code == Code::IdempotencyKeyExpired);
        until?.as_str()?.parse().ok().map(coracle_api::Instant::unix_ms)
    }

    pub(super) fn effect(&self) -> Effect {
        match self {
            Failure::Problem { problem, .. } => problem.effect,
            Failure::Broken { effect, .. } => *effect,
            Failure::Absent { .. } | Failure::Unfit { .. } => Effect::None,
        }
    }

    pub(crate) fn detail(&self) -> String {
        match self {
            Failure::Problem { problem, .. } => problem.to_string(),
            Failure::Broken { detail, .. }
            | Failure::Absent { detail, .. }
            | Failure::Unfit { detail, .. } => detail.clone(),
        }
    }

    /// As the end of a call. `effect` covers all its attempts.
    pub(crate) fn into_error(self, effect: Effect) -> Error {
        match self {
            Failure::Problem { mut problem, .. } => {
                problem.effect = effect;
                Error::Problem(problem)
            }
            // These two errors promise that nothing has happened.
            Failure::Unfit { detail, is_tls: true } if effect == Effect::None => Error::Tls(detail),
            Failure::Unfit { detail, is_tls: false } if effect == Effect::None => Error::Invalid(detail),
            other => Error::Unreachable { detail: other.detail(), effect },
        }
    }
}

fn causes(error: &reqwest::Error) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
    std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source())
}

/// A request may have arrived, and its answer has not.
pub(super) fn broken(error: &reqwest::Error) -> Failure {
    let causes: Vec<String> = causes(error).map(ToString::to_string).collect();
    Failure::Broken { detail: causes.join(": "), effect: Effect::Unknown }
}

/// Whether a connection had ended before the request was put on it. hyper has only these words for it, and drops the cause.
pub(super) fn is_unsent(error: &reqwest::Error) -> bool {
    causes(error).any(|cause| matches!(&*cause.to_string(), "client error (Canceled)" | "channel closed"))
}

/// TLS with the endpoint `url` fails, and will again.
pub(super) fn unfit(refusal: &Refusal, url: &str) -> Failure {
    let advice = match refusal {
        Refusal::NoTls => ": write http://",
        Refusal::Foreign => ": name its authority, or itself, with --cacert (`ca_file` in Rust)",
        Refusal::Ours(_) => {
            ": give one that it takes with --cert and --key (`cert_file`, `key_file` in Rust)"
        }
        Refusal::PeerPort | Refusal::Theirs(_) => "",
    };
    Failure::Unfit { detail: format!("{url}: {refusal}{advice}"), is_tls: true }
}

/// Not even the head of an answer has come from the endpoint `url`.
pub(super) fn unanswered(error: &reqwest::Error, url: &str, was_reached: bool) -> Failure {
    let cause = causes(error).last().unwrap_or(error);
    if let Some(refusal) = Refusal::of(error) {
        unfit(&refusal, url)
    } else if error.is_builder() {
        Failure::Unfit {
            detail: format!("the request cannot be sent, and may be too long: {cause}"),
            is_tls: false,
        }
    } else if error.is_connect() {
        // Only while connecting is it sure that nothing was sent.
        let is_refused =
            cause.downcast_ref().map(std::io::Error::kind) == Some(std::io::ErrorKind::ConnectionRefused);
        let detail = if error.is_timeout() {
            format!("{url} is silent: is the address right, and no firewall between?")
        } else if !is_refused {
            format!("{url} cannot be reached: {cause}")
        } else if was_reached {
            format!("nobody listens at {url} (connection refused)")
        } else if error.url().is_some_and(|url| url.port().is_none()) {
            format!(
                "nobody listens at {url} (connection refused): add the port, 7070 if nobody has changed it"
            )
        } else {
            format!(
                "nobody listens at {url} (connection refused): start a node with `coracle serve`, or correct the URL"
            )
        };
        Failure::Absent { detail, is_silent: error.is_timeout() }
    } else if is_unsent(error) {
        Failure::Broken {
            detail: format!("{url} has closed the connection before the request"),
            effect: Effect::None,
        }
    } else if !was_reached && cause.to_string().starts_with("invalid HTTP version") {
        Failure::Unfit {
            detail: format!("what answers is not HTTP: correct the port, or write https:// url={url}"),
            is_tls: false,
        }
    } else {
        broken(error)
    }
}

pub(super) fn timed_out(endpoint: &str, timeout: Duration) -> Failure {
    let after = coracle_api::Span::from(timeout);
    Failure::Broken {
        detail: format!("no answer after={after} endpoint={endpoint}"),
        effect: Effect::Unknown,
    }
}
