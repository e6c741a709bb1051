//! Keeps browsers from running stored values, and from opening their password dialog.
//!
//! Values share an origin with the console, whose policy trusts the scripts and style sheets of that origin. With
//! `nosniff`, a browser loads a response as one of those only if it has the matching content type. So a request that may
//! be such a load never gets that type, on any route but the console's own. Other clients get the stored type.
//!
//! `Sec-Fetch-Dest` says what a browser is loading, but is absent on plain HTTP beyond localhost. There, every request
//! from a browser counts as a possible load, unless it has a `Coracle-*` header, which only a script can add.
//! `Authorization` proves nothing, because browsers and proxies add it on their own.

use std::convert::Infallible;

use axum::extract::Request;
use axum::response::Response;
use coracle_api::TEXT;
use futures::TryFutureExt;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};

use crate::handlers::docs::console::ConsoleFile;
use crate::middleware::InnerService;

const SEC_FETCH_DEST: &str = "sec-fetch-dest";
const RESOURCE_POLICY: HeaderName = HeaderName::from_static("cross-origin-resource-policy");
/// The console sends this header with every request.
const CONSOLE: &str = "coracle-console";

pub const BEARER_CHALLENGE: &str = r#"Bearer realm="coracle""#;

/// The `Accept` header of a JSON module import (Fetch Standard 4.1).
const ACCEPT_JSON_MODULE: &str = "application/json,*/*;q=0.5";

/// Parts of the content types that a browser may run or apply, or whose real type it takes from the body. A type is
/// searched as a whole, because browsers differ in which entry of a list such as `text/plain, text/javascript` they use.
/// The names of JavaScript are spelled out, because `script` is also part of `subscription+json` and `x-shellscript`.
const ACTIVE_TYPES: [&str; 11] = [
    "javascript",
    "ecmascript",
    "jscript",
    "livescript",
    "css",
    "wasm",
    "xsl",
    "multipart",
    "unknown",
    "webbundle",
    "signed-exchange",
];

pub fn protect(
    request: Request,
    mut next: impl InnerService<Infallible>,
) -> impl Future<Output = Result<Response, Infallible>> {
    let client = BrowserRequest::of(&request);
    next.call(request).map_ok(move |mut response| {
        if let Some(client) = client {
            client.protect(&mut response);
        }
        response
    })
}

/// What a browser may do with a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// It passes the response to a script as data, or shows it in a sandbox.
    Data,
    /// It loads the response as a script, module, worker or style sheet.
    Code,
    Unknown,
}

/// A request that may come from a browser.
#[derive(Debug, Clone, Copy)]
pub struct BrowserRequest {
    purpose: Purpose,
    /// Whether the client is surely a browser. Some other clients also send `Accept-Language` or `Referer`, and send a
    /// password only after a `Basic` challenge.
    is_certain: bool,
}

impl BrowserRequest {
    pub fn of(request: &http::Request<impl Sized>) -> Option<Self> {
        let headers = request.headers();
        // Every browser names Gecko, if only as "like Gecko". PowerShell also starts with `Mozilla/`, but does not.
        let agent = headers.get(header::USER_AGENT).map_or(&[][..], HeaderValue::as_bytes);
        let is_certain = headers.keys().any(|name| matches!(name.as_str(), SEC_FETCH_DEST | CONSOLE))
            || (agent.starts_with(b"Mozilla/") && agent.windows(5).any(|word| word == b"Gecko"));
        // The `fetch` of Node.js and Deno sends `Accept-Language: *`.
        let is_possible = is_certain
            || headers.get(header::ACCEPT_LANGUAGE).is_some_and(|languages| languages != "*")
            || headers.contains_key(header::REFERER);
        let purpose = || if request.method() == Method::GET { purpose(headers) } else { Purpose::Data };
        is_possible.then(|| Self { purpose: purpose(), is_certain })
    }

    /// Adjusts the headers of the final response.
    pub fn protect(self, response: &mut Response<impl Sized>) {
        let is_console = response.extensions().get::<ConsoleFile>().is_some();
        let is_unauthenticated = response.status() == StatusCode::UNAUTHORIZED;
        let headers = response.headers_mut();
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        headers.insert(RESOURCE_POLICY, HeaderValue::from_static("same-origin"));
        let may_run = match self.purpose {
            Purpose::Data => false,
            Purpose::Code => true,
            Purpose::Unknown => headers.get_all(header::CONTENT_TYPE).iter().any(is_active),
        };
        if may_run && !is_console {
            headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(TEXT));
        }
        // A browser keeps a password from its dialog until it exits, and sends it on behalf of any page.
        if is_unauthenticated && self.is_certain {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static(BEARER_CHALLENGE));
        }
    }
}

fn purpose(headers: &HeaderMap) -> Purpose {
    match headers.get(SEC_FETCH_DEST).map(HeaderValue::as_bytes) {
        Some(b"empty" | b"document") => Purpose::Data,
        Some(b"script" | b"style" | b"json" | b"worker" | b"sharedworker" | b"serviceworker") => {
            Purpose::Code
        }
        None if headers.keys().any(|name| name.as_str().starts_with("coracle-")) => Purpose::Data,
        None if headers.get(header::ACCEPT).is_some_and(|accept| accept == ACCEPT_JSON_MODULE) => {
            Purpose::Code
        }
        _ => Purpose::Unknown,
    }
}

/// Whether a browser might run a response of this content type. That includes a malformed type, whose meaning it guesses.
fn is_active(content_type: &HeaderValue) -> bool {
    let text = content_type.to_str().unwrap_or_default().to_ascii_lowercase();
    let is_name = |name: &str| {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".+-_".contains(&byte))
    };
    let essence = text.split(';').next().unwrap_or_default().trim();
    !essence.split_once('/').is_some_and(|(kind, subtype)| is_name(kind) && is_name(subtype))
        || ACTIVE_TYPES.iter().any(|part| text.contains(part))
}
