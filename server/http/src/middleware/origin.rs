//! Checks where a request is addressed and which page sent it, against DNS rebinding and cross-site request forgery.

use axum::extract::Request;
use coracle_api::{ErrorCode, Problem};
use coracle_store::auth::Privilege;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri, Version, header};

use crate::endpoint::permission::Permission;
use crate::message::{AmbiguousFraming, is_overwritten};
use crate::middleware::forwarded::ForwardedHost;
use crate::request::call::{ClientInfo, Context};
use crate::response::problem::{HandlerResult, HttpError, bad_header};
use crate::state::{HttpState, hosts};

const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// Rejects a request that is meant for another host or cluster, or that another site has made a browser send.
pub fn check_destination(call: &Context, request: &Request) -> HandlerResult<()> {
    let Context { state, client, endpoint, .. } = call;
    let is_backup = endpoint.permission == Permission::Privilege(Privilege::Backup);
    check(state, request, client, is_backup)?;
    state.identity.check(state, request.headers())
}

/// Rejects requests for unknown hosts, cross-origin writes and backups, and requests with ambiguous framing.
pub fn check(
    state: &HttpState,
    request: &http::Request<impl Sized>,
    client: &ClientInfo,
    is_backup: bool,
) -> HandlerResult<()> {
    let headers = request.headers();
    let host = authority(request.uri(), headers)?;
    if host.is_none() && (request.version() == Version::HTTP_11 || (state.hosts.is_exact && !client.secure)) {
        return Err(bad_header("host", "required"));
    }
    if request.extensions().get::<AmbiguousFraming>().is_some() {
        let detail = "cannot be combined with transfer-encoding, because the body length would be ambiguous";
        return Err(bad_header("content-length", detail));
    }

    let needs_known_host = || {
        !client.secure && (state.hosts.is_exact || (hosts::is_checked(request) && !state.is_auth_enabled()))
    };
    if let Some(host) = host
        && client.host.get().is_none_or(|known| **known != *host)
    {
        if is_overwritten(host) {
            return Err(bad_header("host", "must be a host name or address with an optional port"));
        }
        if state.hosts.allows(host) {
            let _ = client.host.set(host.into());
        } else if needs_known_host() {
            return Err(state.hosts.reject(host).into());
        }
    }

    // A proxy may have replaced `Host` with this node's address, which is always allowed.
    let forwarded = request.extensions().get().map(|ForwardedHost(host)| host.as_str());
    if let Some(host) = forwarded.filter(|host| !state.hosts.allows(host) && needs_known_host()) {
        return Err(state.hosts.reject(host).into());
    }

    // Another site cannot read a backup, but could make the node produce one with the browser's client certificate.
    let action = match *request.method() {
        Method::GET | Method::HEAD if is_backup => "backups",
        Method::GET | Method::HEAD | Method::OPTIONS => return Ok(()),
        _ => "writes",
    };
    same_origin(action, headers, forwarded.or(host), client.secure)
}

fn authority<'a>(uri: &'a Uri, headers: &'a HeaderMap) -> HandlerResult<Option<&'a str>> {
    if let Some(authority) = uri.authority() {
        return Ok(Some(authority.as_str()));
    }
    let mut hosts = headers.get_all(header::HOST).iter();
    let host = hosts.next().map(HeaderValue::to_str).transpose();
    let host = host.map_err(|_| bad_header("host", "must contain only visible ASCII characters"))?;
    if hosts.next().is_some() {
        return Err(bad_header("host", "must not be repeated"));
    }
    Ok(host)
}

/// Rejects a cross-origin browser request, like Go 1.25's `CrossOriginProtection`. Other clients send neither header.
fn same_origin(action: &str, headers: &HeaderMap, host: Option<&str>, secure: bool) -> HandlerResult<()> {
    let denied = |name: &str, value: &HeaderValue| {
        let header_text = String::from_utf8_lossy(value.as_bytes());
        let problem = Problem::from_code(
            ErrorCode::CrossOriginDenied,
            format!("cross-origin {action} are not allowed {name}={header_text:?}"),
        );
        HttpError::from(problem.with(name, header_text))
    };

    if let Some(site) = headers.get(&SEC_FETCH_SITE) {
        return if matches!(site.as_bytes(), b"same-origin" | b"none") {
            Ok(())
        } else {
            Err(denied("sec-fetch-site", site))
        };
    }

    let Some(origin) = headers.get(header::ORIGIN) else { return Ok(()) };
    let text = origin.to_str().unwrap_or_default();
    // Allow an HTTPS origin on a plain connection, because a proxy may have terminated TLS. Reject an HTTP origin on a
    // TLS connection, because anyone on the network path could have written that page.
    let site = text.strip_prefix("https://").or(text.strip_prefix("http://").filter(|_| !secure));
    let ours = site.zip(host).is_some_and(|(site, host)| site.eq_ignore_ascii_case(host));
    if ours { Ok(()) } else { Err(denied("origin", origin)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cross_origin_writes_are_rejected() {
        let check = |site: Option<&str>, origin: Option<&str>, secure: bool| {
            let mut headers = HeaderMap::new();
            if let Some(site) = site {
                headers.insert("sec-fetch-site", site.parse().unwrap());
            }
            if let Some(origin) = origin {
                headers.insert(header::ORIGIN, origin.parse().unwrap());
            }
            same_origin("writes", &headers, Some("localhost:7070"), secure).is_ok()
        };
        assert!(check(None, None, false));
        assert!(check(Some("same-origin"), Some("http://localhost:7070"), false));
        assert!(check(Some("none"), None, false));
        assert!(check(None, Some("http://localhost:7070"), false));
        assert!(check(None, Some("https://LOCALHOST:7070"), true));
        assert!(check(None, Some("https://localhost:7070"), false), "behind a proxy that terminates TLS");
        assert!(!check(None, Some("http://localhost:7070"), true));
        for site in ["cross-site", "same-site", "anything"] {
            assert!(!check(Some(site), None, false), "{site}");
        }
        for origin in ["null", "http://localhost:7071", "https://localhost", "http://evil.example", ""] {
            assert!(!check(None, Some(origin), false), "{origin}");
        }
    }
}
