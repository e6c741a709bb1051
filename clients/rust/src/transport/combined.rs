//! Makes the attempts of several sends in one request, and gives each the outcome that it would have had alone.

use std::pin::Pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use coracle_api::{CombinedResult, CombinedResults, CombinedSend, CombinedSends, Effect, ErrorCode, Problem};
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use reqwest::{Method, StatusCode};
use tokio::time::Instant;

use super::{ApiResponse, Attempt, AttemptError, Transport};
use crate::Error;
use crate::call::ApiCall;

/// A larger value gains nothing from a shared request, which has to encode it.
const MAX_VALUE_BYTES: usize = 32 << 10;
/// How long sends travel alone after an older server or a proxy has rejected a shared request.
const UNSUPPORTED_PAUSE: Duration = Duration::from_mins(10);

/// Makes an attempt that may share its request, for a call that ends at the given time.
pub(crate) type ShareFn<'a> = dyn Fn(ApiCall, Instant) -> SharedFuture<'a> + Sync + 'a;
pub(crate) type SharedFuture<'a> =
    Pin<Box<dyn Future<Output = Result<SharedAttempt, Error>> + Send + Sync + 'a>>;

#[derive(Debug)]
pub(crate) struct SharedAttempt {
    pub attempt: Attempt,
    /// Whether another shared request would fail in the same way.
    pub needs_own_request: bool,
}

/// Whether sends may share requests.
#[derive(Debug)]
pub(crate) struct Combining {
    pub(crate) is_enabled: bool,
    unsupported_at: Mutex<Option<Instant>>,
}

impl Combining {
    pub(crate) fn new(is_enabled: bool) -> Self {
        Self { is_enabled, unsupported_at: Mutex::default() }
    }

    fn unsupported_at(&self) -> MutexGuard<'_, Option<Instant>> {
        self.unsupported_at.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Transport {
    pub(crate) fn can_combine(&self, call: &ApiCall) -> bool {
        self.combining.is_enabled
            && self.combining.unsupported_at().is_none_or(|at| at.elapsed() > UNSUPPORTED_PAUSE)
            && !call.has_wait()
            && call.body_bytes() <= MAX_VALUE_BYTES
            && has_distinct_valid_headers(call)
    }

    /// Makes one attempt for each call, which all have the same path. `left` is the shortest time that one has left.
    pub(crate) async fn attempt_together(
        &self,
        calls: &[&ApiCall],
        left: Duration,
    ) -> Vec<Result<SharedAttempt, Error>> {
        let timeout = self.attempt_timeout.min(left);
        let ordinary = |attempt| SharedAttempt { attempt, needs_own_request: false };
        if let [only] = calls {
            return vec![self.send_once(only, timeout).await.map(ordinary)];
        }

        let route = self.routes.in_use();
        let attempts = match self.send_shared(calls, timeout).await {
            Ok(Ok(attempts)) => attempts,
            Ok(Err(failure)) => return calls.iter().map(|_| Ok(ordinary(Err(failure.clone())))).collect(),
            Err(failure) => {
                let alone = || SharedAttempt { attempt: Err(failure.clone()), needs_own_request: true };
                return calls.iter().map(|_| Ok(alone())).collect();
            }
        };
        if attempts.iter().any(|attempt| attempt.as_ref().is_err_and(|failure| failure.retry().1)) {
            self.routes.fail_over(route);
        }
        attempts.into_iter().map(ordinary).map(Ok).collect()
    }

    /// A failure of the shared request says nothing about any one message, so it is always retryable. The outer error is
    /// one that another shared request would repeat.
    async fn send_shared(
        &self,
        calls: &[&ApiCall],
        timeout: Duration,
    ) -> Result<Result<Vec<Attempt>, AttemptError>, AttemptError> {
        let retryable =
            |error: Error| AttemptError::Interrupted { detail: error.to_string(), effect: error.effect() };
        let request = shared_call(calls).map_err(retryable)?;

        let response = match self.send_once(&request, timeout).await.map_err(retryable)? {
            Ok(response) => response,
            Err(failure) if failure.retry().0 => return Ok(Err(failure)),
            Err(failure) => {
                if matches!(failure.code(), Some(ErrorCode::RouteNotFound | ErrorCode::Unrecognised)) {
                    *self.combining.unsupported_at() = Some(Instant::now());
                }
                return Err(AttemptError::Interrupted { detail: failure.detail(), effect: failure.effect() });
            }
        };

        let CombinedResults { results, .. } = response.json().map_err(retryable)?;
        if results.len() != calls.len() {
            let detail =
                format!("there is not one result per send sends={} results={}", calls.len(), results.len());
            return Err(AttemptError::Interrupted { detail, effect: Effect::Unknown });
        }
        Ok(Ok(results.into_iter().map(|result| own_attempt(&response, result)).collect()))
    }
}

/// A shared request has one value per name, and a repeat must have exactly the same headers.
fn has_distinct_valid_headers(call: &ApiCall) -> bool {
    call.headers.iter().enumerate().all(|(index, (name, value))| {
        HeaderName::try_from(&**name).is_ok()
            && HeaderValue::from_bytes(value.as_bytes()).is_ok()
            && call.headers[..index].iter().all(|(earlier, _)| !earlier.eq_ignore_ascii_case(name))
    })
}

fn shared_call(calls: &[&ApiCall]) -> Result<ApiCall, Error> {
    let mut body = CombinedSends::default();
    for call in calls {
        let mut send = CombinedSend::default();
        call.path.split_once('?').unwrap_or_default().1.clone_into(&mut send.query);
        send.headers = call.headers.iter().map(|(name, value)| (name.to_string(), value.clone())).collect();
        send.base64 = BASE64.encode(call.body.as_deref().unwrap_or_default());
        body.sends.push(send);
    }

    let (object, _) = calls[0].path_without_query().rsplit_once('/').unwrap_or_default();
    ApiCall::new(Method::POST, format!("{object}/combined")).json(&body)
}

/// Returns the outcome that a part of a shared request would have had alone.
pub(crate) fn own_attempt(shared: &ApiResponse, result: CombinedResult) -> Attempt {
    let body = Box::<str>::from(result.body).into_boxed_bytes();
    match StatusCode::from_u16(result.status) {
        Ok(status) if status.is_success() => {
            Ok(ApiResponse { status, headers: HeaderMap::new(), body: body.into(), sent: shared.sent })
        }
        _ => Err(AttemptError::problem(Problem::parse(result.status, &body), result.retry_after)),
    }
}
