//! Implements `--curl`, which prints a command as a curl command line instead of running it.
//!
//! The client library is configured to return its first request instead of sending it, which covers all commands that
//! make a single request. Commands that wait in steps or renew something build an equivalent [`CurlRequest`].

use std::fmt::{Display, Write as _};
use std::path::PathBuf;

use coracle_client::Error;
use coracle_client::api::{Span, Value};
use coracle_client::curl::{self, escape, quote};

use crate::support::connection::Connection;
use crate::support::exit::Failure;

/// The longest `wait` that a server accepts.
const LONGEST_WAIT: Span = Span::from_millis_saturating(600_000);

/// An HTTP request that is built only to be printed.
#[must_use]
pub struct CurlRequest {
    method: &'static str,
    target: String,
    body: Option<Value>,
}

impl CurlRequest {
    /// Starts a request. `path` lists the unescaped segments after `/v1`.
    pub fn new(method: &'static str, path: &[&str]) -> Self {
        let path: Vec<String> = path.iter().copied().map(escape).collect();
        Self { method, target: format!("/v1/{}", path.join("/")), body: None }
    }

    /// Adds a query parameter, unless `value` is `None`.
    pub fn with(mut self, name: &str, value: Option<impl Display>) -> Self {
        if let Some(value) = value {
            let separator = if self.target.contains('?') { '&' } else { '?' };
            let _ = write!(self.target, "{separator}{name}={}", escape(&value.to_string()));
        }
        self
    }

    /// Adds the `wait` parameter, if given, capped at [`LONGEST_WAIT`].
    pub fn wait(self, wait: Option<Span>) -> Self {
        if wait > Some(LONGEST_WAIT) {
            report!("coracle: one request waits for at most {LONGEST_WAIT}; repeat it to wait longer");
        }
        self.with("wait", wait.map(|wait| wait.min(LONGEST_WAIT)))
    }

    /// Adds the `wait` parameter, which defaults to [`LONGEST_WAIT`].
    pub fn wait_or_longest(self, wait: Option<Span>) -> Self {
        self.wait(wait.or(Some(Span::MAX)))
    }

    /// Holds the resource for as long as curl runs, and releases it on Ctrl-C.
    pub fn hold_while_connected(self, ttl: Option<Span>) -> Self {
        self.with("hold", Some(true)).with("ttl", ttl).with("on_disconnect", Some("expire"))
    }

    pub fn body(self, body: Value) -> Self {
        Self { body: Some(body), ..self }
    }

    pub fn json(self, body: &impl serde::Serialize) -> Result<Self, Failure> {
        Ok(self.body(Value::new(serde_json::to_vec(body)?, "application/json")))
    }

    /// Returns the command line as `Error::Shown`, the same way that the client library does.
    pub fn show(self, connection: &Connection) -> Result<(), Failure> {
        self.target.split(['/', '?']).try_for_each(reject_dot_segment)?;
        if connection.stale && self.method != "GET" {
            return Err(Failure::stale_write());
        }
        let Self { method, target, body } = self.with("consistency", connection.stale.then_some("stale"));
        let url = format!("{}{target}", connection.client()?.endpoint());
        let header = body.as_ref().map(|body| ("content-type", &*body.content_type));
        let body = body.as_ref().map(|body| &*body.bytes);
        Err(Error::Shown(curl::line(method, &url, header.as_slice(), body)).into())
    }
}

/// Fails for the names `.` and `..`, with which curl would request a different path.
pub fn reject_dot_segment(name: &str) -> Result<(), Failure> {
    if matches!(name, "." | "..") {
        return Err(Failure::Usage(
            "the names . and .. are not allowed, because URLs treat them as relative path segments".into(),
        ));
    }
    Ok(())
}

/// Adds the connection's TLS files and credentials to a curl command, and makes it read its body from `file`.
pub fn add_connection_options(connection: &Connection, line: String, file: Option<&PathBuf>) -> String {
    let named = |path: Option<&PathBuf>| std::path::absolute(path?).ok()?.into_os_string().into_string().ok();
    // Input from a pipe or file descriptor cannot be read a second time.
    let file = named(file.filter(|file| file.is_file() && !file.starts_with("/dev")));
    let mut line = file.and_then(|file| curl::from_file(&line, &file)).unwrap_or(line);
    // In curl's --cert, an unescaped colon starts the password.
    let cert = named(connection.cert.as_ref()).map(|file| file.replace('\\', r"\\").replace(':', r"\:"));
    let key = cert.as_ref().and(named(connection.key.as_ref()));
    for (option, file) in [("cacert", named(connection.cacert.as_ref())), ("cert", cert), ("key", key)] {
        line.extend(file.map(|file| format!(" --{option} {}", quote(&file))));
    }
    let Some(credentials) = connection.credentials.for_curl() else { return line };
    // A script may call URLs from the member list, which must not receive the credentials over plain HTTP.
    let is_secure = connection.url.trim().to_lowercase().starts_with("https://");
    format!("{line}{} {credentials}", if is_secure { " --proto '=https'" } else { "" })
}
