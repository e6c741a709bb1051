//! `--curl`: a command as a line to paste.
//!
//! The client is set to show its first call in place of making it, which is all for a command of one call. Commands that
//! wait in steps or renew something give a [`Request`], the one call that does the same.

use std::fmt::{Display, Write as _};
use std::path::PathBuf;

use coracle_client::Error;
use coracle_client::api::{Span, Value};
use coracle_client::curl::{self, escape, quote};

use crate::access::Auth;
use crate::access::token::Token;
use crate::args::Command;
use crate::connection::Connection;
use crate::exit::Failure;
use crate::snapshot::Snapshot;

/// The most that a server takes for a wait.
const LONGEST_WAIT: Span = Span::from_millis_saturating(600_000);

#[must_use]
pub struct Request {
    method: &'static str,
    target: String,
    body: Option<Value>,
}

impl Request {
    /// The path is given by its segments below `/v1`.
    pub fn new(method: &'static str, path: &[&str]) -> Self {
        let path: Vec<String> = path.iter().copied().map(escape).collect();
        Self { method, target: format!("/v1/{}", path.join("/")), body: None }
    }

    /// A parameter, if it has a value.
    pub fn with(mut self, name: &str, value: Option<impl Display>) -> Self {
        if let Some(value) = value {
            let separator = if self.target.contains('?') { '&' } else { '?' };
            let _ = write!(self.target, "{separator}{name}={}", escape(&value.to_string()));
        }
        self
    }

    /// Wait for so long, if at all.
    pub fn wait(self, wait: Option<Span>) -> Self {
        if wait > Some(LONGEST_WAIT) {
            say!("coracle: one request waits for at most {LONGEST_WAIT}; repeat it to wait longer");
        }
        self.with("wait", wait.map(|wait| wait.min(LONGEST_WAIT)))
    }

    /// Wait for so long, or else for as long as can be.
    pub fn wait_or_longest(self, wait: Option<Span>) -> Self {
        self.wait(wait.or(Some(Span::MAX)))
    }

    /// Held while curl runs, and given back by Ctrl-C.
    pub fn held(self, ttl: Option<Span>) -> Self {
        self.with("hold", Some(true)).with("ttl", ttl).with("on_disconnect", Some("expire"))
    }

    pub fn body(self, body: Value) -> Self {
        Self { body: Some(body), ..self }
    }

    pub fn json(self, body: &impl serde::Serialize) -> Result<Self, Failure> {
        Ok(self.body(Value::new(serde_json::to_vec(body)?, "application/json")))
    }

    /// End the command as the client does when it shows a call.
    pub fn show(self, connection: &Connection) -> Result<(), Failure> {
        if self.target.split(['/', '?']).any(|segment| matches!(segment, "." | "..")) {
            return Err(Failure::Usage(
                "nothing is named . or ..: in a URL they are steps within the path".into(),
            ));
        }
        if connection.stale && self.method != "GET" {
            return Err(Failure::Usage(
                "this would change something, and --stale is only for looking".into(),
            ));
        }
        let Self { method, target, body } = self.with("consistency", connection.stale.then_some("stale"));
        let url = format!("{}{target}", connection.client()?.endpoint());
        let header = body.as_ref().map(|body| ("content-type", &*body.content_type));
        let body = body.as_ref().map(|body| &*body.bytes);
        Err(Error::Shown(curl::line(method, &url, header.as_slice(), body)).into())
    }
}

/// Have `run` show the command, and complete its line.
pub fn show(
    connection: &Connection,
    command: Command,
    run: fn(&Connection, Command) -> Result<(), Failure>,
) -> Result<(), Failure> {
    if matches!(
        command,
        Command::Serve(_)
            | Command::Dev(_)
            | Command::Cert(_)
            | Command::Snapshot(Snapshot::Verify { .. } | Snapshot::Restore(_))
            | Command::Token(Token::Draw | Token::Rescue { .. })
            | Command::Recover(_)
            | Command::Completion { .. }
    ) {
        return Err(Failure::Usage("this command makes no call; there is no curl command for it".into()));
    }
    // These have what they prove in their bodies.
    let is_nameless = matches!(command, Command::Init(_) | Command::Auth(Auth::Login));
    let shown = if is_nameless { connection.nameless() } else { connection.clone() };
    let file = command.value_file().cloned();
    let runs_another = command.may_run_another() && std::env::args_os().any(|word| word == "--");
    match run(connection, command) {
        Err(Failure::Client(Error::Shown(line))) => {
            if runs_another {
                say!("coracle: the line goes on until Ctrl-C, and does not run the command behind --");
            }
            Err(Error::Shown(complete(&shown, line, file.as_ref())).into())
        }
        other => other,
    }
}

/// The line with the TLS files and the token of the connection, and with the `file` that its body is from.
pub fn complete(connection: &Connection, line: String, file: Option<&PathBuf>) -> String {
    let named = |path: Option<&PathBuf>| std::path::absolute(path?).ok()?.into_os_string().into_string().ok();
    // What came through a descriptor cannot be read again.
    let file = named(file.filter(|file| file.is_file() && !file.starts_with("/dev")));
    let mut line = file.and_then(|file| curl::from_file(&line, &file)).unwrap_or(line);
    // For curl a colon begins the password.
    let cert = named(connection.cert.as_ref()).map(|file| file.replace('\\', r"\\").replace(':', r"\:"));
    let key = cert.as_ref().and(named(connection.key.as_ref()));
    for (option, file) in [("cacert", named(connection.cacert.as_ref())), ("cert", cert), ("key", key)] {
        line.extend(file.map(|file| format!(" --{option} {}", quote(&file))));
    }
    let Some(proof) = connection.proof.for_curl() else { return line };
    // A script goes on at URLs that the cluster lists.
    let is_secure = connection.url.trim().to_lowercase().starts_with("https://");
    format!("{line}{} {proof}", if is_secure { " --proto '=https'" } else { "" })
}
