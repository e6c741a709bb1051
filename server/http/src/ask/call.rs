//! ① One request on its way through: who asks, for what, until when.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use coracle_api::{Problem, Span};
use coracle_app::access::{Pass, Visitor};
use coracle_app::unsent::TakenIn;
use coracle_app::{Admitted, Caller};
use coracle_store::command::Condition;
use coracle_store::{ClaimId, Idempotency, SessionId, limits};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri, header};
use tokio::time::Instant;

use crate::ask::query::{self, Query};
use crate::door::edge::Edge;
use crate::door::link::Link;
use crate::door::message::{Incoming, Request};
use crate::say::problem::{Answer, bad_body, bad_query};

/// Waits are at most this long.
pub const WAIT_MAX: Span = match Span::from_secs(600) {
    Some(span) => span,
    None => panic!("ten minutes are a span"),
};

const PREFER: HeaderName = HeaderName::from_static("prefer");
pub const IF_HELD: HeaderName = HeaderName::from_static("if-held");
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
pub const CLAIM: HeaderName = HeaderName::from_static("coracle-claim");
pub const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

/// What a connection knows about its client.
#[derive(Debug, Clone)]
pub struct Peer {
    pub visitor: Arc<Visitor>,
    /// Over TLS.
    pub secure: bool,
    /// The address of this machine that it has reached.
    pub reached: Option<IpAddr>,
    /// The host of its first request that was for one of ours.
    pub host: OnceLock<Box<str>>,
    pub link: Weak<Link>,
}

impl Peer {
    /// A client without a certificate.
    #[cfg(test)]
    pub fn anonymous() -> Self {
        Self {
            visitor: Arc::new(Visitor::new(None, &[], None, false)),
            secure: false,
            reached: None,
            host: OnceLock::new(),
            link: Weak::new(),
        }
    }
}

/// A request with everything a handler needs.
pub struct Call {
    pub edge: Edge,
    pub method: Method,
    pub uri: Uri,
    pub headers: HeaderMap,
    pub query: Query,
    /// Once it is read: see [`Call::claim`].
    claim: ClaimId,
    /// Guards that the caller has not asked for: see [`Call::claims`].
    pub implied: Vec<Condition>,
    /// Until it is read.
    pub body: Option<Incoming>,
    pub peer: Arc<Peer>,
    pub pass: Pass,
    pub received: Instant,
    /// Until when an answer is owed.
    pub deadline: Instant,
    /// A large body, for as long as the call is worked on.
    pub taken_in: Option<TakenIn>,
    /// The place among the requests worked on; given up while it waits.
    pub admitted: Option<Admitted>,
}

impl Call {
    /// # Errors
    /// A path or query that cannot be read.
    pub fn new(edge: Edge, request: Request, peer: Arc<Peer>, admitted: Option<Admitted>) -> Answer<Self> {
        let (parts, body) = request.into_parts();
        query::check_escapes(parts.uri.path()).map_err(|detail| Problem::invalid("path", "path", detail))?;
        let query = Query::parse(&parts.uri)?;
        let received = Instant::now();
        let deadline = received + edge.config.request_timeout.as_duration();
        Ok(Self {
            edge,
            method: parts.method,
            uri: parts.uri,
            headers: parts.headers,
            query,
            claim: ClaimId::UNNAMED,
            implied: Vec::new(),
            body: Some(body),
            taken_in: None,
            pass: peer.visitor.pass(),
            peer,
            received,
            deadline,
            admitted,
        })
    }

    /// The header's value as text, if it was sent.
    pub fn header(&self, name: &HeaderName) -> Answer<Option<&str>> {
        let Some(value) = self.headers.get(name) else { return Ok(None) };
        let invalid = |_| Problem::invalid("header", name.as_str(), "not visible ASCII").into();
        value.to_str().map(Some).map_err(invalid)
    }

    /// A header and its twin in the query: either, or both saying the same.
    pub fn twin(&mut self, name: &'static str, header: &HeaderName) -> Answer<Option<String>> {
        let query = self.query.text(name)?;
        let header = self.header(header)?;
        match (query, header) {
            (Some(query), Some(header)) if query != header => {
                Err(bad_query(name, "the header says something else"))
            }
            (Some(query), _) => Ok(Some(query)),
            (None, header) => Ok(header.map(str::to_owned)),
        }
    }

    /// How long the caller is ready to wait: `wait=30s` or `Prefer: wait=30`. A preference that cannot be met is
    /// no error (RFC 7240).
    pub fn wait(&mut self) -> Answer<Option<Span>> {
        if let Some(wait) = self.query.span("wait", Span::ZERO..=WAIT_MAX)? {
            return Ok(Some(wait));
        }
        let wait = self.preferred_wait().and_then(|text| text.parse().ok());
        // The past does not change.
        Ok(wait.filter(|wait| *wait <= WAIT_MAX && !self.query.has(&["revision", "cursor"])))
    }

    /// The first `wait` of all `Prefer` headers, as it is written.
    pub fn preferred_wait(&self) -> Option<&str> {
        let lines = self.headers.get_all(&PREFER).into_iter().filter_map(|line| line.to_str().ok());
        let mut all = lines.flat_map(|line| line.split([',', ';'])).filter_map(|one| one.split_once('='));
        let (_, wait) = all.find(|(name, _)| name.trim().eq_ignore_ascii_case("wait"))?;
        Some(wait.trim().trim_matches('"'))
    }

    /// `session=ID` where it is required.
    pub fn session(&mut self, name: &'static str) -> Answer<SessionId> {
        self.optional_session(name)?.ok_or_else(|| bad_query(name, "required"))
    }

    pub fn optional_session(&mut self, name: &'static str) -> Answer<Option<SessionId>> {
        let Some(text) = self.query.text(name)? else { return Ok(None) };
        text.parse().map(Some).map_err(|()| bad_query(name, "not a session id of 16 hex digits"))
    }

    /// `claim=NAME`: which of its session's claims the caller speaks of. `fits` is false where the other parameters leave no
    /// room for that. Answers the name, if the log will know it.
    pub fn claim(&mut self, fits: bool) -> Answer<Option<HeaderValue>> {
        let Some(name) = self.twin("claim", &CLAIM)? else { return Ok(None) };
        if !(1..=255).contains(&name.len()) || !name.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(bad_query("claim", "1 to 255 visible characters of ASCII, such as a UUID"));
        }
        if !fits {
            return Err(bad_query(
                "claim",
                "only with session; not with ttl, hold, reentrant, convert or rejoin",
            ));
        }
        self.claim = ClaimId::of(&name);
        Ok(HeaderValue::try_from(name).ok().filter(|_| self.edge.knows_claims()))
    }

    /// The client's name for this call with a hash of what is asked.
    pub fn idempotency(&mut self, body: &[u8]) -> Answer<Option<Idempotency>> {
        let Some(key) = self.twin("idempotency_key", &IDEMPOTENCY_KEY)? else { return Ok(None) };
        if key.is_empty() || key.len() > limits::IDEMPOTENCY_KEY_BYTES {
            let detail = format!("1 to {} bytes", limits::IDEMPOTENCY_KEY_BYTES);
            return Err(Problem::invalid("header", "idempotency-key", detail).into());
        }
        Ok(Some(Idempotency { key: key.into(), fingerprint: self.fingerprint(body, false) }))
    }

    /// A hash of what is asked. How long it waits is no part of that: a retry asks for the rest of its time.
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

    /// The guards and idempotency key of a change, and the end of the parameters: nothing is known beyond them.
    pub fn caller(&mut self, body: &[u8]) -> Answer<Caller> {
        let guards = self.guards()?;
        let idempotency = self.idempotency(body)?;
        self.query.done()?;
        let waits = || self.query.canonical().iter().any(|(name, _)| *name == "wait");
        let former_fingerprint = (idempotency.is_some() && waits()).then(|| self.fingerprint(body, true));
        Ok(Caller { guards, idempotency, former_fingerprint, ..self.plain() })
    }

    /// The caller of a change whose request has no body.
    pub async fn changes(&mut self) -> Answer<Caller> {
        let bytes = self.no_body().await?;
        self.caller(&bytes)
    }

    /// The caller of what changes nothing in the log, and the end of the parameters.
    pub async fn asks(&mut self) -> Answer<Caller> {
        self.no_body().await?;
        self.query.done()?;
        Ok(self.plain())
    }

    /// The caller without conditions.
    pub fn plain(&self) -> Caller {
        Caller { claim: self.claim, ..self.pass.caller(self.received, self.deadline) }
    }

    /// Begin to wait: give up the place among the requests worked on, and all that is left of the request. Its text is
    /// a part of the buffer it was read into.
    pub fn park(&mut self) {
        self.admitted = None;
        self.taken_in = None;
        (self.uri, self.headers, self.query) = (Uri::default(), HeaderMap::new(), Query::default());
        self.body = None;
    }

    /// Time left until an answer is owed, for work that begins after a wait.
    pub fn fresh_deadline(&self) -> Instant {
        Instant::now() + self.edge.config.request_timeout.as_duration()
    }
}

/// UTF-8, 1 to 512 bytes, no control characters, and nothing that clients take out of a URL.
pub fn check_name(name: &str) -> Result<(), String> {
    if name.is_empty() || name.len() > limits::NAME_BYTES {
        Err(format!("1 to {} bytes actual={}", limits::NAME_BYTES, name.len()))
    } else if name == "." || name == ".." {
        Err("no name is . or ..: in a URL they are steps within the path".to_owned())
    } else if !name.bytes().all(|byte| matches!(byte, 0x20..0x7f)) && name.chars().any(char::is_control) {
        Err("control characters are not taken in names".to_owned())
    } else {
        Ok(())
    }
}

/// Names in a body, in their order: `most` of them, each once.
pub fn check_names(what: &str, names: Vec<String>, most: usize) -> Answer<Vec<Box<str>>> {
    let refused = |detail: String| bad_body(format!("{what}: {detail}"));
    if names.len() > most {
        return Err(refused(format!("at most {most} actual={}", names.len())));
    }
    let mut seen = HashSet::with_capacity(names.len());
    for name in &names {
        check_name(name).map_err(refused)?;
        if !seen.insert(name.as_str()) {
            return Err(refused(format!("one is named twice name={name:?}")));
        }
    }
    Ok(names.into_iter().map(Into::into).collect())
}

/// The value of a header that may have any text.
pub fn utf8<'a>(name: &HeaderName, value: &'a HeaderValue) -> Answer<&'a str> {
    str::from_utf8(value.as_bytes())
        .map_err(|_| Problem::invalid("header", name.as_str(), "not UTF-8").into())
}

/// The media type without parameters, lower case.
pub fn essence(headers: &HeaderMap) -> Option<String> {
    let value = headers.get(header::CONTENT_TYPE)?.to_str().ok()?;
    Some(value.split(';').next().unwrap_or_default().trim().to_ascii_lowercase())
}

/// How long a client may take to send a body.
pub fn body_timeout(edge: &Edge) -> Duration {
    edge.config.body_timeout.as_duration()
}
