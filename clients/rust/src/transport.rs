//! Sends calls to the cluster, with failover between endpoints, retries and a deadline.

mod affinity;
mod attempt_deadline;
mod balancer;
mod combined;
mod credentials;
mod dns;
mod failure;
mod first_contact;
mod hedge;
mod hurry;
mod liveness;
mod rotation;
mod route;
pub(crate) mod tls;

use std::borrow::Cow;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use coracle_api::{Effect, ErrorCode, Problem};
use reqwest::StatusCode;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

pub(crate) use self::affinity::ClusterAffinity;
use self::attempt_deadline::AttemptDeadline;
pub(crate) use self::combined::{Combining, ShareFn, SharedAttempt, SharedFuture, own_attempt};
pub(crate) use self::credentials::{CredentialSource, Credentials};
pub(crate) use self::failure::AttemptError;
use self::failure::{classify_send_error, interrupted, is_foreign_page, is_unsent, timed_out, tls_failure};
pub(crate) use self::first_contact::{ConnectFailures, FirstContact};
pub(crate) use self::hedge::ResponseTime;
pub(crate) use self::hurry::Hurry;
pub(crate) use self::liveness::{Liveness, NodeSilent, PROBE_INTERVAL};
pub use self::rotation::ROTATION_GRACE;
pub(crate) use self::rotation::{CredentialRotation, ROTATION_POLL};
pub(crate) use self::route::{Route, Routes};
use crate::Error;
use crate::backoff::Backoff;
use crate::call::ApiCall;
use crate::clock::BootInstant;

const DECODED_SLASH_HINT: &str = "; the name contains a /, which was sent as %2F, and a proxy has probably decoded it. \
    Configure the proxy to forward the path unchanged, or use a name without /";

/// The connections and retry state that all clones of a client share.
#[derive(Debug)]
pub(crate) struct Transport {
    pub(crate) routes: Arc<Routes>,
    /// The timeout of one attempt, excluding a requested wait.
    pub(crate) attempt_timeout: Duration,
    pub(crate) credentials: Option<Arc<Credentials>>,
    /// Whether calls return curl commands instead of being sent.
    pub(crate) show_only: bool,
    /// Whether reads are stale (served without the leader) and writes are rejected.
    pub(crate) stale: bool,
    /// The time (Unix milliseconds) up to which the cluster has expired idempotency keys. It matters if it is later
    /// than the local time, which happens after a clock was ahead.
    pub(crate) keys_expired_until: AtomicU64,
    pub(crate) last_delivery_renewal: ResponseTime,
    pub(crate) hurry: Hurry,
    pub(crate) contact: FirstContact,
    pub(crate) affinity: Arc<ClusterAffinity>,
    pub(crate) rotation: CredentialRotation,
    pub(crate) combining: Combining,
    /// Called for each response that warns of the token's expiry.
    pub(crate) on_token_expiry: Option<fn(coracle_api::Instant)>,
}

/// The outcome of one attempt.
pub(crate) type Attempt = Result<ApiResponse, AttemptError>;

/// A successful response.
#[derive(Debug, Clone)]
pub(crate) struct ApiResponse {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    /// When the successful attempt was sent. Validity is counted from this time.
    pub(crate) sent: BootInstant,
}

impl ApiResponse {
    pub(crate) fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        serde_json::from_slice(&self.body).map_err(|error| {
            let start: String = String::from_utf8_lossy(&self.body).chars().take(200).collect();
            Error::Protocol(format!("{error} status={} body={start:?}", self.status))
        })
    }

    /// Returns the earliest time at which the call can have been applied: the send time plus the wait that the server
    /// reports. Returns `None` for a replayed response, which was applied before this attempt.
    pub(crate) fn applied_at(&self) -> Option<BootInstant> {
        let waited = self.text_header("coracle-waited").and_then(|waited| waited.parse().ok());
        let since = self.sent + waited.map_or(Duration::ZERO, coracle_api::Span::as_duration);
        (self.text_header("idempotency-replayed") != Some("true")).then(|| since.min(BootInstant::now()))
    }

    /// Parses a numeric header, ignoring surrounding quotes.
    pub(crate) fn number_header(&self, name: &str) -> Option<u64> {
        self.text_header(name)?.trim_matches('"').parse().ok()
    }

    pub(crate) fn text_header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }
}

impl Transport {
    /// Returns a transport with the same settings and current endpoint, but its own connections.
    pub(crate) fn with_new_connections(&self) -> Self {
        Self {
            routes: Arc::new(self.routes.with_new_connections()),
            credentials: self.credentials.clone(),
            keys_expired_until: self.keys_expired_until.load(Ordering::Relaxed).into(),
            last_delivery_renewal: ResponseTime::default(),
            hurry: Hurry::default(),
            contact: FirstContact::default(),
            affinity: self.affinity.clone(),
            rotation: CredentialRotation::default(),
            combining: Combining::new(self.combining.is_enabled),
            ..*self
        }
    }

    /// Sends a call, retrying and failing over until it has a final result or `deadline` has passed.
    pub(crate) async fn send(&self, call: &ApiCall, deadline: Duration) -> Result<ApiResponse, Error> {
        self.send_with(&self.with_valid_key(call), deadline, None).await
    }

    /// Replaces a call's idempotency key if the cluster would reject it as expired.
    pub(crate) fn with_valid_key<'a>(&self, call: &'a ApiCall) -> Cow<'a, ApiCall> {
        let forgotten = self.keys_expired_until.load(Ordering::Relaxed);
        if forgotten > unix_ms() && !call.has_own_key {
            Cow::Owned(call.clone().with_key_after(forgotten))
        } else {
            Cow::Borrowed(call)
        }
    }

    /// Like [`Self::send`], and makes the attempts through `share` for as long as that can work.
    pub(crate) async fn send_with(
        &self,
        call: &ApiCall,
        deadline: Duration,
        mut share: Option<&ShareFn<'_>>,
    ) -> Result<ApiResponse, Error> {
        let started = Instant::now();
        let waits_until = started + call.wait;
        let end = waits_until + deadline;
        let mut call = Cow::Borrowed(call);

        let mut is_first = true;
        let mut backoff = Backoff::default();
        let mut unknown = false;
        let mut connect_failures = ConnectFailures::default();
        let mut before = None;

        loop {
            let left = end.saturating_duration_since(Instant::now());
            // A requested wait is always allowed in full, even past the deadline, because waiting is not a failure.
            let timeout = self.attempt_timeout.min(if call.wait.is_zero() { left } else { deadline });
            // If the cluster may only be slow, shortened attempts would all fail.
            if call.is_hurried
                && started.elapsed().max(self.routes.last_response.patience()) >= hurry::HURRIED_TIMEOUT
            {
                call.to_mut().is_hurried = false;
            }
            let generation = self.rotation.generation();
            let attempt = match share {
                Some(attempt_shared) => {
                    let shared = match attempt_shared(ApiCall::clone(&call), end).await {
                        Err(Error::Closed { .. }) if unknown => {
                            Err(Error::Closed { effect: Effect::Unknown })
                        }
                        other => other,
                    }?;
                    share.take_if(|_| shared.needs_own_request);
                    shared.attempt
                }
                None => self.send_once(&call, timeout + call.wait).await?,
            };
            let failure = match attempt {
                Ok(response) => return Ok(response),
                Err(failure) => failure,
            };

            if std::mem::take(&mut is_first)
                && !call.has_own_key
                && let Some(forgotten) = failure.keys_expired_until()
            {
                // This was the first attempt, so a new idempotency key cannot cause a duplicate.
                self.keys_expired_until.fetch_max(forgotten, Ordering::Relaxed);
                call = Cow::Owned(call.into_owned().with_key_after(forgotten));
                continue;
            }

            unknown |= failure.effect() == Effect::Unknown;
            if self.should_retry_auth(&failure, generation, deadline) {
                let pause = backoff.next().min(ROTATION_POLL);
                // A waiting write that was rejected partway may already have been applied.
                unknown |= !call.is_read() && !call.wait.is_zero();
                if Instant::now() + pause < end && (!unknown || call.is_repeatable()) {
                    tokio::time::sleep(pause).await;
                    continue;
                }
            }

            if !failure.retry().0 || (call.has_fallback && !unknown) {
                let is_decided = failure.is_from_state_machine() && !call.has_fallback;
                let is_open = unknown && !call.is_read() && !is_decided;
                let effect = if is_open { Effect::Unknown } else { failure.effect() };
                return Err(failure.into_error(effect));
            }

            let pause = pause_after(&failure, &mut backoff);
            let effect = if unknown { Effect::Unknown } else { Effect::None };
            let pause =
                connect_failures.next_delay(self, &failure, pause).map_err(|last| last.into_error(effect))?;

            if Instant::now() + pause >= end || (unknown && !call.is_repeatable()) {
                let reported = most_informative(failure, before, timeout < self.attempt_timeout);
                return Err(self.affinity.explain(reported).into_error(effect));
            }

            before = Some(failure);
            tokio::time::sleep(pause).await;
            if !call.wait.is_zero() && self.may_shorten_wait(&call) {
                call.to_mut().shorten_wait(waits_until.saturating_duration_since(Instant::now()));
            }
        }
    }

    fn may_shorten_wait(&self, call: &ApiCall) -> bool {
        // Servers that predate incarnations can reject a write's idempotency key if `wait` differs.
        call.is_read() || self.affinity.chosen().is_some_and(|cluster| cluster.incarnation.is_some())
    }

    /// Opens a stream on the current route, and fails over if the attempt calls for it.
    pub(crate) async fn open(
        &self,
        call: &ApiCall,
        timeout: Duration,
    ) -> Result<Result<(Route, reqwest::Response), AttemptError>, Error> {
        let (route, request) = self.request(call)?;
        let exchange = async {
            let response = self.send_authenticated(route, call, request).await?;
            if response.status().is_success() {
                Ok((route, response))
            } else {
                Err(read_error_response(response).await)
            }
        };
        Ok(self.attempt(route, call, &AttemptDeadline::after(timeout), Box::pin(exchange)).await)
    }

    /// Makes one attempt on the current route, and fails over if the attempt calls for it.
    async fn send_once(&self, call: &ApiCall, timeout: Duration) -> Result<Attempt, Error> {
        let (route, request) = self.request(call)?;
        let sent = BootInstant::now();
        let deadline = AttemptDeadline::after(timeout);
        let exchange = async {
            let mut response = self.send_authenticated(route, call, request).await?;
            let status = response.status();
            let connection = response.extensions_mut().remove();
            let whole = if call.has_large_response && status.is_success() {
                self.read_large_response(route, response, &deadline).await
            } else {
                read_response(response).await
            };

            if let Some(connection) = connection
                && matches!(whole, Ok(_) | Err(AttemptError::Problem { .. }))
            {
                self.routes.keep(connection, status);
            }
            whole
        };
        let received = self.attempt(route, call, &deadline, Box::pin(exchange)).await;
        Ok(received.map(|(status, headers, body)| ApiResponse { status, headers, body, sent }))
    }

    /// Reads a response of any size. The attempt's timeout applies to each MiB instead of the whole body.
    async fn read_large_response(
        &self,
        route: Route,
        mut response: reqwest::Response,
        deadline: &AttemptDeadline,
    ) -> Result<(StatusCode, HeaderMap, Bytes), AttemptError> {
        let node = self.routes.liveness(route);
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|error| interrupted(&error))? {
            node.note_heard();
            let mebibytes = body.len() >> 20;
            body.extend_from_slice(&chunk);
            if body.len() >> 20 > mebibytes {
                deadline.extend(self.attempt_timeout);
            }
        }
        Ok((response.status(), std::mem::take(response.headers_mut()), body.into()))
    }

    async fn exchange(
        &self,
        route: Route,
        request: reqwest::RequestBuilder,
    ) -> Result<reqwest::Response, AttemptError> {
        let needs_proof = self.routes.balancer().needs_proof();
        let sent =
            if needs_proof { Box::pin(self.routes.send_proven(request)).await } else { request.send().await };

        let error = match sent {
            Ok(response) => {
                self.routes.record_report(response.headers());
                self.routes.note_response(route, &response);
                if let Some(warn) = self.on_token_expiry
                    && let Some(value) = response.headers().get(coracle_api::auth::TOKEN_EXPIRES)
                    && let Some(expires) = value.to_str().ok().and_then(|text| text.parse().ok())
                {
                    warn(expires);
                }
                if response.status().is_success() && is_foreign_page(response.headers()) {
                    self.routes.fail_over(route);
                }
                return Ok(response);
            }
            Err(error) => error,
        };

        let url = self.routes.endpoint(route);
        let was_reached = self.contact.is_made();
        // The TLS alert that rejects the client certificate is seen only if the request wins a race with it, so probe.
        if (!was_reached || self.routes.has_client_certificate())
            && is_unsent(&error)
            && let Some(tls_rejection) = Box::pin(self.routes.probe_tls_rejection(route)).await
        {
            return Err(tls_failure(&tls_rejection, url));
        }
        Err(classify_send_error(&error, url, was_reached))
    }

    async fn attempt<T>(
        &self,
        route: Route,
        call: &ApiCall,
        deadline: &AttemptDeadline,
        exchange: impl Future<Output = Result<T, AttemptError>>,
    ) -> Result<T, AttemptError> {
        let started = Instant::now();
        let pending = self.routes.start_attempt(route, call);
        let node = self.routes.liveness(route);
        let response = pin!(self.while_responsive(&node, exchange));
        let result = self.hurry.limit(call, deadline.limit(response)).await;
        pending.finish();
        self.routes.act_on_report();
        if matches!(result, Some(Ok(Err(AttemptError::Interrupted { .. })))) {
            self.routes.note_broken(route);
        }

        let mut result = match result {
            Some(Ok(result)) => result,
            Some(Err(NodeSilent)) => Err(timed_out(self.routes.endpoint(route), started.elapsed())),
            None => Err(timed_out(self.routes.endpoint(route), deadline.timeout.min(started.elapsed()))),
        };
        if matches!(result, Ok(_) | Err(AttemptError::Problem { .. })) {
            node.note_heard();
        }

        if let Err(failure) = &mut result
            && self.routes.endpoints.len() > 1
        {
            failure.cap_proxy_delay();
        }
        // A local read accepts the node's state, so it also accepts a denial by that state. Repeating a wrong password
        // would make the node throttle the right one.
        if let Err(AttemptError::Problem { problem, .. }) = &mut result
            && self.is_local_read(call)
            && problem.extra.get("reason").is_some_and(|reason| reason == "denied_locally")
        {
            problem.retry = coracle_api::Retry::Never;
        }

        self.contact.record_attempt(result.as_ref().err());
        self.note_outcome(call, started, result.as_ref().err());
        if let Some(failure) = result.as_ref().err().filter(|failure| failure.retry().1) {
            self.routes.leave(route, matches!(failure, AttemptError::Misconfigured { .. }));
        }
        result
    }

    fn is_local_read(&self, call: &ApiCall) -> bool {
        self.stale || call.is_local_read()
    }

    fn request(&self, call: &ApiCall) -> Result<(Route, reqwest::RequestBuilder), Error> {
        let stale = self.stale.then(|| call.stale()).transpose()?;
        self.build(stale.as_ref().unwrap_or(call))
    }

    fn build(&self, call: &ApiCall) -> Result<(Route, reqwest::RequestBuilder), Error> {
        let (route, http) = self.routes.pool_for(call)?;
        let base = self.routes.endpoint(route);
        if has_dot_segment(call.path_without_query()) {
            return Err(Error::Invalid(
                "a name cannot be . or .., because URLs treat them as relative path segments".into(),
            ));
        }
        if self.show_only {
            return Err(Error::Shown(call.as_curl(base)));
        }

        let mut request = http.request(call.method.clone(), format!("{base}{}", call.path));
        for (name, value) in &call.headers {
            let unsendable = |why| Error::Invalid(format!("the header {name:?} cannot be sent: {why}"));
            request = request.header(
                HeaderName::try_from(&**name)
                    .map_err(|_| unsendable("use ASCII letters, digits, - and _ in its name"))?,
                HeaderValue::from_bytes(value.as_bytes())
                    .map_err(|_| unsendable("its value contains a line break or a control character"))?,
            );
        }
        if let Some(body) = &call.body {
            request = request.body(body.clone());
        }
        Ok((route, request))
    }
}

/// Returns the next backoff delay, or the delay that the node has asked for if that is longer.
fn pause_after(failure: &AttemptError, backoff: &mut Backoff) -> Duration {
    match failure {
        AttemptError::Problem { retry_after: Some(retry_after), .. } => (*retry_after).max(backoff.next()),
        _ => backoff.next(),
    }
}

/// Chooses the failure to report. An attempt cut short by the deadline is less informative than the error response
/// before it.
fn most_informative(
    last: AttemptError,
    before: Option<AttemptError>,
    had_short_timeout: bool,
) -> AttemptError {
    let cut_short = matches!(last, AttemptError::Interrupted { .. } | AttemptError::ConnectFailed { .. })
        && had_short_timeout;
    before.filter(|before| cut_short && matches!(before, AttemptError::Problem { .. })).unwrap_or(last)
}

/// Returns whether the path has a `.` or `..` segment, which URL normalization would resolve to a different path.
fn has_dot_segment(path: &str) -> bool {
    path.split('/').any(|segment| matches!(segment, "." | ".."))
}

/// Reads the whole response. An error status becomes a failure with its problem.
async fn read_response(response: reqwest::Response) -> Result<(StatusCode, HeaderMap, Bytes), AttemptError> {
    let status = response.status();
    let headers = response.headers().clone();
    if !status.is_success() && status != StatusCode::NOT_MODIFIED {
        return Err(read_error_response(response).await);
    }
    Ok((status, headers, response.bytes().await.map_err(|error| interrupted(&error))?))
}

async fn read_error_response(response: reqwest::Response) -> AttemptError {
    let seconds =
        response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.trim().parse().ok());
    let status = response.status().as_u16();
    let url = response.url().origin();
    let is_of_checks = response.url().path().ends_with("/readyz");
    let has_escaped_slash = response.url().path().contains("%2F");

    let problem = |body: Bytes| {
        let failed = (is_of_checks && status == 503).then(|| failed_checks(&body)).flatten();
        failed.unwrap_or_else(|| Problem::parse(status, &body))
    };
    match response.bytes().await.map(problem) {
        Ok(problem) if problem.extra.contains_key("wrong_port") => AttemptError::Misconfigured {
            detail: format!("{} url={}", problem.detail, url.ascii_serialization()),
            is_tls: false,
        },
        Ok(mut problem) => {
            let is_misrouted =
                matches!(problem.error_code(), ErrorCode::RouteNotFound | ErrorCode::MethodNotAllowed);
            if is_misrouted && has_escaped_slash && !problem.detail.contains("%2F") {
                problem.detail.push_str(DECODED_SLASH_HINT);
            }
            AttemptError::problem(problem, seconds)
        }
        Err(error) => interrupted(&error),
    }
}

/// Converts the failed checks of `/readyz`, which are text lines such as `[-]read failed: no leader`, into a problem.
fn failed_checks(body: &[u8]) -> Option<Problem> {
    let failed: Vec<_> = str::from_utf8(body).ok()?.lines().filter_map(|it| it.strip_prefix("[-]")).collect();
    (!failed.is_empty()).then(|| Problem::from_code(ErrorCode::NotReady, failed.join("; ")))
}

fn unix_ms() -> u64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

pub(crate) type SharedTransport = Arc<Transport>;
