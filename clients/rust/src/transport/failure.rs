//! One failed attempt, and what follows from it.

use std::time::Duration;

use coracle_api::{Code, Effect, Problem, Retry};

use crate::Error;

/// One failed attempt.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The node answered with a problem, perhaps with `Retry-After`.
    Problem { problem: Box<Problem>, retry_after: Option<Duration> },
    /// No whole answer.
    Broken { detail: String, effect: Effect },
    /// The node's certificate is not trusted: the same every time.
    Untrusted { detail: String },
}

impl Failure {
    /// Whether another attempt makes sense, and whether it should go to another node.
    pub(super) fn retry(&self) -> (bool, bool) {
        match self {
            Failure::Broken { .. } | Failure::Untrusted { .. } => (true, true),
            Failure::Problem { problem, .. } => match problem.retry {
                // A node that was cut off a moment ago does not know it yet, and waits for its leader in vain.
                Retry::SameRequest => (true, problem.code == Code::CommitTimeout),
                Retry::OtherNode => (true, true),
                Retry::Never | Retry::AfterReread | Retry::AfterChange => (false, false),
            },
        }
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
            Failure::Untrusted { .. } => Effect::None,
        }
    }

    /// As the end of a call. `effect` covers all its attempts.
    pub(crate) fn into_error(self, effect: Effect) -> Error {
        match self {
            Failure::Problem { mut problem, .. } => {
                problem.effect = effect;
                Error::Problem(problem)
            }
            Failure::Broken { detail, .. } => Error::Unreachable { detail, effect },
            Failure::Untrusted { detail } => Error::Tls(detail),
        }
    }
}

pub(super) fn broken(error: &reqwest::Error) -> Failure {
    // Only while connecting is it sure that nothing was sent.
    let effect = if error.is_connect() || error.is_builder() { Effect::None } else { Effect::Unknown };
    let mut detail = error.to_string();
    let mut source = std::error::Error::source(error);
    while let Some(cause) = source {
        detail = format!("{detail}: {cause}");
        if is_untrusted(cause) {
            return Failure::Untrusted { detail };
        }
        source = cause.source();
    }
    Failure::Broken { detail, effect }
}

/// Whether TLS refused the other's certificate. Errors of IO hide what they wrap from `source`.
fn is_untrusted(error: &(dyn std::error::Error + 'static)) -> bool {
    if let Some(tls) = error.downcast_ref::<rustls::Error>() {
        return matches!(tls, rustls::Error::InvalidCertificate(_));
    }
    let wrapped = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
    wrapped.is_some_and(|inner| is_untrusted(inner))
}

pub(super) fn timed_out(endpoint: &str, timeout: Duration) -> Failure {
    let after = coracle_api::Span::from(timeout);
    Failure::Broken {
        detail: format!("no answer after={after} endpoint={endpoint}"),
        effect: Effect::Unknown,
    }
}
