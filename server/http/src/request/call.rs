//! Defines [`HttpCall`], which carries one request to its handler together with its auth context and deadline.

use std::collections::HashSet;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use coracle_api::{Problem, Span, ValueEncoding};
use coracle_app::auth::{AuthContext, ClientIdentity};
use coracle_app::request::body_budget::BudgetReservation;
use coracle_app::resources::versions;
use coracle_app::{AdmissionSlot, Caller};
use coracle_store::command::Condition;
use coracle_store::{ClaimId, IdempotencyKey, SessionId, limits};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri, header};
use tokio::time::Instant;

use crate::message::{Incoming, Request};
use crate::request::query::{self, Query};
use crate::response::problem::{HandlerResult, bad_body, bad_query};
use crate::response::respond::CLAIM;
use crate::response::values;
use crate::socket::ClientSocket;
use crate::state::HttpState;

/// The longest `wait` that a request may specify.
pub const WAIT_MAX: Span = match Span::from_secs(600) {
    Some(span) => span,
    None => panic!("ten minutes is a valid duration"),
};

const PREFER: HeaderName = HeaderName::from_static("prefer");
pub const IF_HELD: HeaderName = HeaderName::from_static("if-held");
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
pub const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

/// A type-erased request handler.
pub type Handler = Box<dyn Fn(HttpCall) -> HandlerFuture + Send + Sync>;

/// A running handler. It is boxed because hyper keeps the memory of its future for the lifetime of the connection, and
/// most connections are idle.
pub type HandlerFuture = Pin<Box<dyn Future<Output = HandlerResult> + Send>>;

/// Information about the client, shared by all requests on its connection.
#[derive(Debug, Clone)]
pub struct ClientInfo {
    pub identity: Arc<ClientIdentity>,
    /// Whether the connection uses TLS.
    pub secure: bool,
    /// The local address that the client connected to.
    pub local_ip: Option<IpAddr>,
    /// The first `Host` on this connection that passed the host check, cached to skip the check next time.
    pub host: OnceLock<Box<str>>,
    pub socket: Weak<ClientSocket>,
}

impl ClientInfo {
    /// A client without a certificate.
    #[cfg(test)]
    pub fn anonymous() -> Self {
        Self {
            identity: Arc::new(ClientIdentity::new(None, &[], None, false)),
            secure: false,
            local_ip: None,
            host: OnceLock::new(),
            socket: Weak::new(),
        }
    }
}

/// A request with everything a handler needs.
pub struct HttpCall {
    pub state: HttpState,
    pub method: Method,
    pub uri: Uri,
    pub headers: HeaderMap,
    pub query: Query,
    /// The names of the query parameters that the endpoint accepts.
    pub parameters: &'static [&'static str],
    /// How the response encodes stored values.
    pub values: ValueEncoding,
    /// Unnamed until [`HttpCall::claim_name`] has parsed the parameter.
    claim_name: ClaimId,
    /// Guards that the server adds to those of the client. See [`HttpCall::guard_spelling`].
    pub implied_guards: Vec<Condition>,
    /// The body, or `None` once it has been read.
    pub body: Option<Incoming>,
    pub client: Arc<ClientInfo>,
    pub auth: AuthContext,
    pub received: Instant,
    /// The time by which the request must get a response.
    pub deadline: Instant,
    /// Charges a large body to the node's memory limit while the request is processed.
    pub body_reservation: Option<BudgetReservation>,
    /// The request's admission slot. It is released when the request starts to wait.
    pub admitted: Option<AdmissionSlot>,
}

impl HttpCall {
    /// Parses the query and starts the request's timeout.
    ///
    /// # Errors
    /// Fails if the path or the query is malformed.
    pub fn new(
        state: HttpState,
        request: Request,
        parameters: &'static [&'static str],
        client: Arc<ClientInfo>,
        admitted: Option<AdmissionSlot>,
    ) -> HandlerResult<Self> {
        let (parts, body) = request.into_parts();
        query::check_escapes(parts.uri.path()).map_err(|detail| Problem::invalid("path", "path", detail))?;
        let mut query = Query::parse(&parts.uri)?;
        let values = values::requested(&parts.headers, &mut query, parameters)?;
        let received = Instant::now();
        let deadline = received + state.config.request_timeout.as_duration();
        Ok(Self {
            state,
            method: parts.method,
            uri: parts.uri,
            headers: parts.headers,
            query,
            parameters,
            values,
            claim_name: ClaimId::UNNAMED,
            implied_guards: Vec::new(),
            body: Some(body),
            body_reservation: None,
            auth: client.identity.anonymous_context(),
            client,
            received,
            deadline,
            admitted,
        })
    }

    /// The header's value as text, if it was sent.
    pub fn header(&self, name: &HeaderName) -> HandlerResult<Option<&str>> {
        let Some(value) = self.headers.get(name) else { return Ok(None) };
        let invalid = |_| {
            Problem::invalid("header", name.as_str(), "must contain only visible ASCII characters").into()
        };
        value.to_str().map(Some).map_err(invalid)
    }

    /// Returns a value that can be sent as a query parameter or as a header. If both are present, they must be equal.
    pub fn query_or_header(
        &mut self,
        name: &'static str,
        header: &HeaderName,
    ) -> HandlerResult<Option<String>> {
        let query = self.query.text(name)?;
        let header = self.header(header)?;
        match (query, header) {
            (Some(query), Some(header)) if query != header => {
                Err(bad_query(name, "conflicts with the equivalent header; send only one of them"))
            }
            (Some(query), _) => Ok(Some(query)),
            (None, header) => Ok(header.map(str::to_owned)),
        }
    }

    /// Parses `wait=30s` or `Prefer: wait=30`. A preference that cannot be honored is ignored (RFC 7240).
    pub fn wait(&mut self) -> HandlerResult<Option<Span>> {
        if let Some(wait) = self.query.span("wait", Span::ZERO..=WAIT_MAX)? {
            return Ok(Some(wait));
        }
        let wait = self.preferred_wait().and_then(|text| text.parse().ok());
        // A read at a past revision has nothing to wait for.
        Ok(wait.filter(|wait| *wait <= WAIT_MAX && !self.query.has(&["revision", "cursor"])))
    }

    /// Returns the unparsed value of the first `wait` in the `Prefer` headers.
    pub fn preferred_wait(&self) -> Option<&str> {
        let lines = self.headers.get_all(&PREFER).into_iter().filter_map(|line| line.to_str().ok());
        let mut all = lines.flat_map(|line| line.split([',', ';'])).filter_map(|one| one.split_once('='));
        let (_, wait) = all.find(|(name, _)| name.trim().eq_ignore_ascii_case("wait"))?;
        Some(wait.trim().trim_matches('"'))
    }

    /// Parses a required parameter whose value is a session ID.
    pub fn session(&mut self, name: &'static str) -> HandlerResult<SessionId> {
        self.optional_session(name)?.ok_or_else(|| bad_query(name, "required"))
    }

    pub fn optional_session(&mut self, name: &'static str) -> HandlerResult<Option<SessionId>> {
        let Some(text) = self.query.text(name)? else { return Ok(None) };
        text.parse().map(Some).map_err(|()| bad_query(name, "must be a session ID of 16 hex digits"))
    }

    /// Parses `claim=NAME`, which selects one of a session's claims. The parameter is rejected unless `is_allowed`.
    ///
    /// Returns the name for the `Coracle-Claim` response header, if the cluster's feature level records claim names.
    pub fn claim_name(&mut self, is_allowed: bool) -> HandlerResult<Option<HeaderValue>> {
        let Some(name) = self.query_or_header("claim", &CLAIM)? else { return Ok(None) };
        if !(1..=255).contains(&name.len()) || !name.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(bad_query("claim", "must be 1 to 255 visible ASCII characters, such as a UUID"));
        }
        if !is_allowed {
            return Err(bad_query(
                "claim",
                "requires session, and cannot be combined with ttl, hold, reentrant, convert or rejoin",
            ));
        }
        self.claim_name = ClaimId::from_name(&name);
        Ok(HeaderValue::try_from(name).ok().filter(|_| self.state.tracks_claims()))
    }

    /// Returns the client's idempotency key, if any, with the fingerprint of the request.
    pub fn idempotency(&mut self, body: &[u8]) -> HandlerResult<Option<IdempotencyKey>> {
        let Some(key) = self.query_or_header("idempotency_key", &IDEMPOTENCY_KEY)? else { return Ok(None) };
        if key.is_empty() || key.len() > limits::IDEMPOTENCY_KEY_BYTES {
            let detail = format!("must be 1 to {} bytes", limits::IDEMPOTENCY_KEY_BYTES);
            return Err(Problem::invalid("header", "idempotency-key", detail).into());
        }
        Ok(Some(IdempotencyKey { key: key.into(), fingerprint: self.fingerprint(body, false) }))
    }

    /// Hashes the request. `wait` is left out unless `with_wait` is set, because a retry waits only for its remaining
    /// time.
    fn fingerprint(&self, body: &[u8], with_wait: bool) -> u64 {
        let mut hasher = xxhash_rust::xxh3::Xxh3::new();
        let mut part = |bytes: &[u8]| {
            hasher.update(&(bytes.len() as u64).to_le_bytes());
            hasher.update(bytes);
        };
        part(self.method.as_str().as_bytes());
        part(self.uri.path().as_bytes());
        for (name, value) in
            self.query.canonical().into_iter().filter(|(name, _)| with_wait || *name != "wait")
        {
            part(name.as_bytes());
            part(value.as_bytes());
        }
        for name in [header::IF_MATCH, header::IF_NONE_MATCH, IF_HELD, header::CONTENT_TYPE] {
            self.headers.get_all(name).iter().for_each(|value| part(value.as_bytes()));
        }
        part(body);
        hasher.digest()
    }

    /// Builds the [`Caller`] of a write, with its guards and idempotency key. Call it after all other parameters are
    /// parsed: it rejects those that are left.
    pub fn write_caller(&mut self, body: &[u8]) -> HandlerResult<Caller> {
        let guards = self.guards()?;
        let idempotency = self.idempotency(body)?;
        self.query.finish()?;
        let waits = || self.query.canonical().iter().any(|(name, _)| *name == "wait");
        let former_fingerprint = (idempotency.is_some() && waits()).then(|| self.fingerprint(body, true));
        Ok(Caller { guards, idempotency, legacy_fingerprint: former_fingerprint, ..self.plain_caller() })
    }

    /// Like [`Self::write_caller`], for a write of plain keys, which accepts `comment`.
    pub async fn commented_caller(&mut self, body: &[u8]) -> HandlerResult<Caller> {
        let comment = self.query.text("comment")?.filter(|comment| !comment.is_empty());
        if let Some(comment) = &comment {
            if comment.len() > limits::COMMENT_BYTES {
                let detail =
                    format!("must be at most {} bytes actual={}", limits::COMMENT_BYTES, comment.len());
                return Err(bad_query("comment", detail));
            }
            Box::pin(self.state.require_level(versions::LEVEL, self.deadline)).await?;
        }
        Ok(Caller { comment: comment.map(Into::into), ..self.write_caller(body)? })
    }

    /// Like [`Self::write_caller`], for a write that has no body.
    pub async fn write_caller_no_body(&mut self) -> HandlerResult<Caller> {
        let bytes = self.read_ignored_body().await?;
        self.write_caller(&bytes)
    }

    /// Builds the [`Caller`] of a request that has no body and appends nothing to the log. Rejects unparsed parameters.
    pub async fn read_caller(&mut self) -> HandlerResult<Caller> {
        self.read_ignored_body().await?;
        self.query.finish()?;
        Ok(self.plain_caller())
    }

    /// Builds a [`Caller`] without guards or an idempotency key.
    pub fn plain_caller(&self) -> Caller {
        Caller { claim: self.claim_name, ..self.auth.caller(self.received, self.deadline) }
    }

    /// Prepares for a long wait by releasing the admission slot and the request's URI, headers and body. These are
    /// slices of the connection's read buffer and would keep it allocated.
    pub fn park(&mut self) {
        self.admitted = None;
        self.body_reservation = None;
        (self.uri, self.headers, self.query) = (Uri::default(), HeaderMap::new(), Query::default());
        self.body = None;
    }

    /// Returns a deadline one request timeout from now, for work that starts after a wait.
    pub fn fresh_deadline(&self) -> Instant {
        Instant::now() + self.state.config.request_timeout.as_duration()
    }
}

/// Checks that a name is 1 to 512 bytes without control characters, and is not `.` or `..`, which URL libraries
/// resolve.
pub fn check_name(name: &str) -> Result<(), String> {
    if name.is_empty() || name.len() > limits::NAME_BYTES {
        Err(format!("must be 1 to {} bytes actual={}", limits::NAME_BYTES, name.len()))
    } else if name == "." || name == ".." {
        Err("must not be . or .., because URLs treat them as relative path segments".to_owned())
    } else if !name.bytes().all(|byte| matches!(byte, 0x20..0x7f)) && name.chars().any(char::is_control) {
        Err("must not contain control characters".to_owned())
    } else {
        Ok(())
    }
}

/// Checks that the body field `what` lists at most `most` valid and distinct names. Keeps their order.
pub fn check_names(what: &str, names: Vec<String>, most: usize) -> HandlerResult<Vec<Box<str>>> {
    let error = |detail: String| bad_body(format!("{what}: {detail}"));
    if names.len() > most {
        return Err(error(format!("must have at most {most} names actual={}", names.len())));
    }
    let mut seen = HashSet::with_capacity(names.len());
    for name in &names {
        check_name(name).map_err(error)?;
        if !seen.insert(name.as_str()) {
            return Err(error(format!("a name is listed twice name={name:?}")));
        }
    }
    Ok(names.into_iter().map(Into::into).collect())
}

/// Returns a header's value as UTF-8, for headers that are not limited to ASCII.
pub fn header_text<'a>(name: &HeaderName, value: &'a HeaderValue) -> HandlerResult<&'a str> {
    str::from_utf8(value.as_bytes())
        .map_err(|_| Problem::invalid("header", name.as_str(), "must be valid UTF-8").into())
}

/// The media type without parameters, lower case.
pub fn media_type(headers: &HeaderMap) -> Option<String> {
    let value = headers.get(header::CONTENT_TYPE)?.to_str().ok()?;
    Some(value.split(';').next().unwrap_or_default().trim().to_ascii_lowercase())
}

/// How long a client may take to send a body.
pub fn body_timeout(state: &HttpState) -> Duration {
    state.config.body_timeout.as_duration()
}
