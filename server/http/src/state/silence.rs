//! Implements the `Coracle-Silent` header, which tells a client behind a load balancer that some of its connections may
//! lead to a frozen node (`docs/internals/design/clients.md`).

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::extract::Request;
use coracle_app::App;
use coracle_app::cluster::member;
use http::uri::Authority;
use http::{HeaderMap, HeaderName, HeaderValue, header};
use tokio::time::Instant;

use crate::request::call::Context;

const SILENT: HeaderName = HeaderName::from_static("coracle-silent");

/// How long the finding that no member is silent is reused.
const RECHECK_MILLIS: u64 = 50;

/// Decides which responses get the header. While no member is silent, a request costs one atomic load.
pub struct SilenceHeader {
    started: Instant,
    /// The milliseconds after `started` at which to look at the members again.
    next_check: AtomicU64,
}

impl Default for SilenceHeader {
    fn default() -> Self {
        Self { started: Instant::now(), next_check: AtomicU64::new(0) }
    }
}

impl SilenceHeader {
    /// Whether a member is silent, and the request's URL may lead to that member too.
    pub fn applies_to(&self, request: &Request) -> bool {
        let call = Context::of_request(request);
        let now = u64::try_from((call.received - self.started).as_millis()).unwrap_or_default();
        if now < self.next_check.load(Ordering::Relaxed) {
            return false;
        }

        if member::latest_silent(&call.state).is_none() {
            self.next_check.store(now + RECHECK_MILLIS, Ordering::Relaxed);
            return false;
        }
        !is_direct(request, call)
    }

    /// Adds the header, if a member is still silent.
    pub fn add(app: &App, headers: &mut HeaderMap) {
        let Some(silent) = member::latest_silent(app) else { return };
        let text = format!("{}; ms={}", silent.id, silent.since.elapsed().as_millis());
        if let Ok(value) = HeaderValue::try_from(text) {
            headers.insert(SILENT, value);
        }
    }
}

/// Whether the client's URL has this node's own IP address and port.
fn is_direct(request: &Request, call: &Context) -> bool {
    let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
    let authority = host.or(call.uri.authority().map(Authority::as_str));
    let Some(Ok(named)) = authority.map(str::parse::<SocketAddr>) else { return false };

    Some(named.ip()) == call.client.local_ip
        && named.port() == call.state.config.listen.port()
        && !request.headers().contains_key(header::VIA)
}
