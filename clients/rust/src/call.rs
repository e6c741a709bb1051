//! Describes an API call. The same request is sent on every attempt.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::time::Duration;

use bytes::Bytes;
use coracle_api::Span;
use reqwest::Method;
use serde::Serialize;

use crate::Error;
use crate::escape::escape;
use crate::fencing_token::Fence;

/// The longest `wait` and heartbeat interval that a server accepts.
pub(crate) const MAX_WAIT: Duration = Duration::from_mins(10);

/// The longest single long poll. It bounds the time lost to a node that fails silently. The waiter keeps its position.
pub(crate) const MAX_LONG_POLL: Duration = Duration::from_secs(10);

/// Any longer duration means "indefinitely". It is capped to this, which can be added to an instant without overflow.
pub(crate) const MAX_DURATION: Duration = Span::MAX.as_duration();

/// An API request, independent of the node that it is sent to.
#[derive(Clone)]
#[expect(clippy::struct_excessive_bools, reason = "the properties are independent")]
pub(crate) struct ApiCall {
    pub(crate) method: Method,
    /// The percent-encoded path and query.
    pub(crate) path: String,
    pub(crate) headers: Vec<(Cow<'static, str>, String)>,
    pub(crate) body: Option<Bytes>,
    /// How long the server is asked to wait, or may need beyond the usual. It is added to the timeouts.
    pub(crate) wait: Duration,
    /// Whether the call is safe to retry even without an idempotency key.
    pub(crate) is_repeatable: bool,
    /// Whether the response has no size limit, so that it may take any time for as long as it keeps arriving.
    pub(crate) has_large_response: bool,
    /// Whether the caller repeats a failed write in another form, and so with another idempotency key. The call is then
    /// retried only after an attempt with an unknown effect, and its effect stays unknown, because that attempt can still
    /// succeed after its retry was rejected.
    pub(crate) has_fallback: bool,
    /// Whether the application has chosen the idempotency key, which is then never replaced.
    pub(crate) has_own_key: bool,
    /// Whether its attempts are shortened while something stops.
    pub(crate) is_hurried: bool,
}

/// Omits the headers and body, which may contain secrets.
impl std::fmt::Debug for ApiCall {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.method, self.path)
    }
}

impl ApiCall {
    pub(crate) fn new(method: Method, path: impl Into<String>) -> Self {
        Self {
            method,
            path: path.into(),
            headers: Vec::new(),
            body: None,
            wait: Duration::ZERO,
            is_repeatable: false,
            has_large_response: false,
            has_fallback: false,
            has_own_key: false,
            is_hurried: false,
        }
    }

    pub(crate) fn get(path: impl Into<String>) -> Self {
        Self::new(Method::GET, path)
    }

    /// Creates a write with a new `Idempotency-Key`, so that it is applied at most once however often it is retried.
    pub(crate) fn write(method: Method, path: impl Into<String>) -> Self {
        Self::new(method, path).header("idempotency-key", uuid::Uuid::now_v7().to_string())
    }

    /// A request that changes the settings in its body, and returns those named in `reset` to their defaults.
    pub(crate) fn settings(path: impl Into<String>, reset: &[&str]) -> Self {
        // Without `merge`, a server before 0.1.8 would silently reset the omitted settings.
        let call = Self::write(Method::PUT, path).flag("merge", true);
        reset.iter().fold(call, |call, setting| call.query("reset", setting))
    }

    /// Uses the application's idempotency key, if it has given one.
    pub(crate) fn own_key(mut self, key: Option<&str>) -> Self {
        let Some(key) = key else { return self };
        self.headers.retain(|(name, _)| name != "idempotency-key");
        Self { has_own_key: true, ..self }.header("idempotency-key", key)
    }

    pub(crate) fn repeatable(self) -> Self {
        Self { is_repeatable: true, ..self }
    }

    pub(crate) fn large_response(self) -> Self {
        Self { has_large_response: true, ..self }
    }

    pub(crate) fn header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// Adds a message header, sent as `Coracle-Meta-{name}`.
    pub(crate) fn message_header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((format!("coracle-meta-{name}").into(), value.to_owned()));
        self
    }

    /// Appends `name=value` to the query. The value may be arbitrary bytes.
    pub(crate) fn query(mut self, name: &str, value: impl AsRef<[u8]>) -> Self {
        let separator = if self.path.contains('?') { '&' } else { '?' };
        let _ = write!(self.path, "{separator}{name}={}", escape(value.as_ref()));
        self
    }

    pub(crate) fn query_some(self, name: &str, value: Option<impl ToString>) -> Self {
        match value {
            Some(value) => self.query(name, value.to_string()),
            None => self,
        }
    }

    pub(crate) fn flag(self, name: &str, set: bool) -> Self {
        if set { self.query(name, "true") } else { self }
    }

    /// Adds a comment for the versions that the write records. An empty one is omitted.
    pub(crate) fn comment(self, comment: &str) -> Self {
        if comment.is_empty() { self } else { self.query("comment", comment) }
    }

    /// Makes the write conditional on these claims still being held.
    pub(crate) fn fences(self, fences: &[Fence]) -> Self {
        fences.iter().fold(self, |call, fence| call.header("if-held", fence.to_string()))
    }

    pub(crate) fn body(mut self, body: Bytes, content_type: &str) -> Self {
        self.body = Some(body);
        self.header("content-type", content_type)
    }

    pub(crate) fn json(self, body: &impl Serialize) -> Result<Self, Error> {
        let body = serde_json::to_vec(body).map_err(|error| Error::Invalid(error.to_string()))?;
        Ok(self.body(body.into(), "application/json"))
    }

    /// Asks the server to wait up to `wait`, and extends the timeouts accordingly.
    pub(crate) fn waiting(mut self, wait: Duration) -> Self {
        self.wait = if wait >= MAX_DURATION { MAX_WAIT } else { wait };
        let wait = Span::from(self.wait).to_string();
        self.query("wait", wait)
    }

    /// Extends the timeouts for work that takes the server up to `time`.
    pub(crate) fn taking(mut self, time: Duration) -> Self {
        self.wait = time;
        self
    }

    /// Reduces the wait to `left`, but never to zero, which would make it a non-waiting call.
    pub(crate) fn shorten_wait(&mut self, left: Duration) {
        self.set_wait(left.max(Duration::from_millis(1)).min(self.wait));
    }

    /// Makes a repeat of a waiting call return at once. Only a receive that does not wait gives up a kept position.
    pub(crate) fn end_wait(&mut self) {
        if self.path.contains("keep=true") {
            self.set_wait(Duration::ZERO);
        } else {
            self.shorten_wait(Duration::ZERO);
        }
    }

    fn set_wait(&mut self, left: Duration) {
        // User data cannot match here, because `=` is percent-encoded in names and values.
        let requested = |wait: Duration| format!("wait={}", Span::from(wait));
        self.path = self.path.replacen(&requested(self.wait), &requested(left), 1);
        self.wait = left;
    }

    /// Converts the call to a stale read, which the responding node serves from its own state. Fails for a write.
    pub(crate) fn stale(&self) -> Result<Self, Error> {
        if !self.is_read() {
            let why = "this is a write, but --stale (`stale` in Rust) allows only reads";
            return Err(Error::Invalid(why.to_owned()));
        }
        // A node answers these routes about itself, without the leader.
        let family = self.path_without_query().strip_prefix("/v1/").and_then(|path| path.split('/').next());
        let is_own = matches!(family, None | Some("members" | "limits" | "maintenance"));
        // User data cannot match here, because `=` is percent-encoded in names and values.
        let has_consistency = self.path.contains("consistency=");
        Ok(if is_own || has_consistency { self.clone() } else { self.clone().query("consistency", "stale") })
    }

    /// Returns whether a node answers this call without a leader.
    pub(crate) fn is_local_read(&self) -> bool {
        let family = self.path_without_query().strip_prefix("/v1/").and_then(|path| path.split('/').next());
        let is_diagnosis =
            matches!(family, Some("cluster" | "members" | "summary" | "limits" | "maintenance"));
        self.is_read() && (is_diagnosis || self.path.contains("consistency=stale"))
    }

    /// Returns the path without the query.
    pub(crate) fn path_without_query(&self) -> &str {
        self.path.split('?').next().unwrap_or_default()
    }

    pub(crate) fn has_wait(&self) -> bool {
        // User data cannot match here, because `=` is percent-encoded in names and values.
        self.path.contains("wait=")
    }

    pub(crate) fn body_bytes(&self) -> usize {
        self.body.as_ref().map_or(0, Bytes::len)
    }

    pub(crate) fn is_read(&self) -> bool {
        self.method == Method::GET || self.method == Method::HEAD
    }

    /// Returns whether the route needs no credentials even when authentication is enabled.
    pub(crate) fn is_public(&self) -> bool {
        matches!(self.path_without_query(), "/version" | "/readyz" | "/v1/auth/login" | "/v1/auth/password")
    }

    /// Returns whether the call renews a session, a registration or a delivery.
    pub(crate) fn is_renewal(&self) -> bool {
        self.method == Method::POST
            && (self.path == "/v1/renewals" || self.path_without_query().ends_with("/renew"))
    }

    /// Returns whether the call is idempotent, and therefore safe to retry.
    pub(crate) fn is_repeatable(&self) -> bool {
        self.is_repeatable
            || self.is_read()
            || self.headers.iter().any(|(name, _)| *name == "idempotency-key")
    }

    /// Replaces the idempotency key with one whose timestamp is later than `time` (milliseconds since the Unix epoch).
    pub(crate) fn with_key_after(mut self, time: u64) -> Self {
        for (name, key) in &mut self.headers {
            if *name == "idempotency-key" {
                let seconds = (time + 1) / 1000;
                let ms = (time + 1) % 1000;
                let nanos = u32::try_from(ms * 1_000_000).unwrap_or_default();
                let made = uuid::Timestamp::from_unix(uuid::NoContext, seconds, nanos);
                *key = uuid::Uuid::new_v7(made).to_string();
            }
        }
        self
    }

    /// Returns the equivalent curl command for the base URL `base`.
    pub(crate) fn as_curl(&self, base: &str) -> String {
        // Omit the idempotency key, or running the command again would only replay the first response.
        let headers = self.headers.iter().filter(|(name, _)| self.has_own_key || name != "idempotency-key");
        let headers: Vec<_> = headers.map(|(name, value)| (&**name, &**value)).collect();
        let line =
            |body| crate::curl::line(self.method.as_str(), &format!("{base}{}", self.path), &headers, body);
        let of_access = self.body.as_deref().filter(|_| self.path.starts_with("/v1/auth/"));
        match of_access.and_then(crate::curl::with_variables) {
            Some(printf) => format!("{printf} | {} --data-binary @-", line(None)),
            None => line(self.body.as_deref()),
        }
    }
}

/// The longest nack reason or progress note that a server accepts, in bytes.
const MAX_TEXT: usize = 512;

/// Truncates a nack reason or progress note to the length that a server accepts, at a character boundary.
pub(crate) fn truncate_text(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_TEXT)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_query_is_escaped_and_joined() {
        let call =
            ApiCall::get("/v1/kv").query("prefix", b"a/\xff&").flag("keys_only", true).flag("x", false);
        assert_eq!(call.path, "/v1/kv?prefix=a%2F%FF%26&keys_only=true");
    }

    #[test]
    fn as_curl_returns_a_runnable_command_line() {
        let call = ApiCall::write(Method::PUT, "/v1/kv/a%2Fb").body("it's".into(), "text/plain");
        assert_eq!(
            call.as_curl("http://h:1"),
            r"curl -X PUT http://h:1/v1/kv/a%2Fb -H 'content-type: text/plain' --data-raw 'it'\''s'"
        );
        assert!(call.is_repeatable());
        assert!(!ApiCall::new(Method::POST, "/x").is_repeatable());
        let list = ApiCall::get("/v1/kv").query("prefix", "a").flag("keys_only", true);
        assert_eq!(list.as_curl("http://h:1"), "curl 'http://h:1/v1/kv?prefix=a&keys_only=true'");
    }
}
