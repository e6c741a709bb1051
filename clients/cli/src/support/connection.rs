//! Defines the global options of all client commands, and builds clients from them.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{OsStringValueParser, TypedValueParser};
use coracle_client::api::{ErrorCode, Span};
use coracle_client::{Coracle, Error, ROTATION_GRACE, TlsOptions};

use crate::support::credentials::{self, CliCredentials};
use crate::support::exit::{Failure, UNAVAILABLE, exit_code};
use crate::support::output::{Output, OutputFormat};

pub const DEFAULT_URL: &str = "http://127.0.0.1:7070";
pub const TIMEOUT: Duration = Duration::from_secs(30);

// Clap also reads these variables for `serve`, where a stray value must not prevent startup. So the parsers accept
// anything, and `Connection::resolve` validates the values.
fn any_path() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().map(PathBuf::from)
}

fn any_text() -> impl TypedValueParser<Value = String> {
    OsStringValueParser::new().map(|text| text.to_string_lossy().into_owned())
}

#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Connection and output")]
pub struct Connection {
    /// Base URL of a node, or several URLs separated by commas
    #[arg(long, short = 'u', global = true, env = "CORACLE_URL", default_value = DEFAULT_URL, value_name = "URL", value_parser = any_text())]
    pub url: String,
    /// CA certificate for verifying servers, or the servers' own certificates, in PEM format [default: system CAs]
    #[arg(long, global = true, env = "CORACLE_CACERT", value_name = "FILE", value_parser = any_path())]
    pub cacert: Option<PathBuf>,
    /// Client certificate for mutual TLS, in PEM format
    #[arg(long, global = true, env = "CORACLE_CERT", value_name = "FILE", value_parser = any_path())]
    pub cert: Option<PathBuf>,
    /// Private key of the client certificate, in PEM format [default: read from the --cert file]
    #[arg(
        id = "client_key",
        long = "key",
        global = true,
        env = "CORACLE_KEY",
        value_name = "FILE",
        value_parser = any_path()
    )]
    pub key: Option<PathBuf>,
    #[command(flatten)]
    pub credential_args: credentials::CredentialArgs,
    /// The credentials that result from those flags and their environment variables.
    #[arg(skip)]
    pub credentials: CliCredentials,
    #[arg(long, global = true, value_name = "DURATION")]
    #[arg(
        help = "Timeout for one request including its retries, not counting --wait. If set, the command also waits this long for a node that is not listening yet [env: CORACLE_TIMEOUT] [default: 30s]"
    )]
    pub timeout: Option<Span>,
    /// Read the responding node's local state, which works without a leader but may be out of date
    #[arg(long, global = true)]
    pub stale: bool,
    /// Output format [default: table on a terminal, otherwise json]
    #[arg(long, short = 'o', global = true, value_enum, value_name = "FORMAT")]
    pub output: Option<OutputFormat>,
    /// Print the equivalent curl command instead of sending the request
    #[arg(long, global = true)]
    pub curl: bool,
}

impl Connection {
    /// Validates the options, and resolves the credentials and the timeout.
    ///
    /// An empty environment variable counts as unset, but an empty flag is an error. With `is_long_running`, the command
    /// waits for a node by default, because it may be started before its cluster.
    pub fn resolve(mut self, is_long_running: bool) -> Result<Self, Failure> {
        for (name, _) in std::env::vars_os() {
            if let Some(meant) =
                name.to_str().and_then(closest_variable).filter(|meant| std::env::var_os(meant).is_none())
            {
                report!(
                    "coracle: warning: ignoring the unknown variable {}: the nearest is {meant}",
                    name.display()
                );
            }
        }

        let is_empty = |variable| std::env::var_os(variable).is_some_and(|value| value.is_empty());
        for (file, flag, variable) in [
            (&mut self.cacert, "--cacert", "CORACLE_CACERT"),
            (&mut self.cert, "--cert", "CORACLE_CERT"),
            (&mut self.key, "--key", "CORACLE_KEY"),
        ] {
            if file.take_if(|file| file.as_os_str().is_empty()).is_some() && !is_empty(variable) {
                return Err(Failure::Usage(format!("{flag} must not be empty: specify a file")));
            }
        }
        if self.key.is_some() && self.cert.is_none() {
            report!(
                "coracle: warning: --key is a TLS key file, and has no use without --cert; a message's key is --about"
            );
        }

        if self.url.is_empty() && is_empty("CORACLE_URL") {
            DEFAULT_URL.clone_into(&mut self.url);
        }

        self.credentials = self.credential_args.resolve(self.url == DEFAULT_URL)?;

        let variable = std::env::var_os("CORACLE_TIMEOUT").filter(|text| !text.is_empty());
        if self.timeout.is_none()
            && let Some(text) = variable
        {
            let timeout = text.to_string_lossy().parse();
            self.timeout =
                Some(timeout.map_err(|error| Failure::Usage(format!("CORACLE_TIMEOUT: {error}")))?);
        }
        self.timeout = self.timeout.or(is_long_running.then(|| TIMEOUT.into()));
        Ok(self)
    }

    /// Prints hints for a command that could not reach any node.
    pub fn print_unreachable_hints(&self) {
        if self.url == DEFAULT_URL {
            report!("coracle: {DEFAULT_URL} is the default URL; specify another node with -u or CORACLE_URL");
        }
        if self.timeout.is_none() {
            report!("coracle: to wait for a node that is still starting, add --timeout 1m");
        }
    }

    /// Builds a client for the cluster. It continues the trace in `TRACEPARENT`, if that is set.
    pub fn client(&self) -> Result<Coracle, Failure> {
        let client = self
            .builder(&self.url)?
            .on_waiting(|why| report!("coracle: still trying: {why}"))
            .on_rejected(|why| {
                report!("coracle: authentication failed; waiting for new credentials in the files: {why}");
            })
            .build()?
            .with_warnings(|warning| report!("coracle: warning: {warning}"));
        // An invalid value is ignored, as it is by the server.
        Ok(match std::env::var("TRACEPARENT").ok().and_then(|text| text.parse().ok()) {
            Some(trace) => client.with_traceparent(trace),
            None => client,
        })
    }

    /// How long a command that has nothing else to do waits for rejected credentials to be replaced.
    pub fn rotation_grace(&self) -> Duration {
        ROTATION_GRACE.min(self.timeout.map_or(TIMEOUT, Span::as_duration))
    }

    /// Builds a client for only `url`, for requests about that particular node.
    pub fn client_for_node(&self, url: &str, deadline: Duration) -> Result<Coracle, Failure> {
        Ok(self.builder(url)?.deadline(deadline).build()?)
    }

    /// Returns a copy for requests that need no authentication, so that there is no password prompt and no file is
    /// read. A token that was given directly is kept, because a proxy may require it.
    pub fn anonymous(&self) -> Self {
        let token = Some(self.credentials.clone()).filter(|it| matches!(it, CliCredentials::Token(_)));
        Self { credentials: token.unwrap_or_default(), ..self.clone() }
    }

    /// Whether credentials may be sent to `urls`. Each must either be in `--url` or use the same scheme as all URLs
    /// there.
    fn is_trusted(&self, urls: &str) -> bool {
        let each = |urls: &str| -> Vec<String> {
            let urls = urls.split(',').map(|url| url.trim().trim_end_matches('/').to_lowercase());
            urls.filter(|url| !url.is_empty()).collect()
        };
        let named = each(&self.url);
        let is_secure = |url: &String| url.starts_with("https://");
        each(urls)
            .iter()
            .all(|url| named.contains(url) || named.iter().all(|it| is_secure(it) == is_secure(url)))
    }

    fn builder(&self, urls: &str) -> Result<coracle_client::Builder, Failure> {
        let tls = TlsOptions {
            ca_file: self.cacert.clone(),
            cert_file: self.cert.clone(),
            key_file: self.key.clone(),
        };
        let builder = Coracle::builder()
            .endpoints([urls])
            .tls(tls)
            .deadline(self.timeout.map_or(TIMEOUT, Span::as_duration))
            .fail_fast(self.timeout.is_none())
            .on_token_expiry(crate::support::token_expiry::warn_token_expiry)
            .stale(self.stale)
            .show_only(self.curl);
        if self.curl || !self.is_trusted(urls) { Ok(builder) } else { self.credentials.apply_to(builder) }
    }

    pub fn output(&self) -> Output {
        Output::new(self.output)
    }
}

/// Returns the connection variable that `name` matches, or of which it is probably a misspelling.
fn closest_variable(name: &str) -> Option<String> {
    let rest = name.strip_prefix("CORACLE_")?.replace('_', "").to_uppercase();
    let is_url = ["ADDR", "ADDRESS", "HTTPADDR", "ENDPOINT", "ENDPOINTS"].contains(&&*rest);
    let is_near = |known: &&str| {
        strsim::osa_distance(&rest, &known.replace('_', "")) <= 1 || (is_url && *known == "URL")
    };
    let known = ["URL", "CACERT", "CERT", "KEY", "TOKEN", "TOKEN_FILE", "USER", "PASSWORD_FILE", "TIMEOUT"];
    let known = known.into_iter().find(is_near).or((rest == "PASSWORD").then_some("PASSWORD_FILE"))?;
    Some(format!("CORACLE_{known}"))
}

/// Returns whether a new call can succeed without anyone changing the command or its permissions.
pub fn may_pass(error: &Error) -> bool {
    error.is_temporary()
        || exit_code(error) == UNAVAILABLE
        // A read of several pages starts over at the latest revision.
        || matches!(error.error_code(), Some(ErrorCode::Compacted | ErrorCode::CursorExpired))
}

/// Retries `call` for as long as its error [may pass](may_pass). Used by commands that must survive an outage.
pub async fn retry_while_unavailable<T, F>(call: impl Fn() -> F) -> Result<T, Error>
where
    F: IntoFuture<Output = Result<T, Error>>,
{
    retry_while(may_pass, call).await
}

/// Retries `call` for as long as `should_retry` accepts its error, and reports each such error.
pub async fn retry_while<T, F>(
    should_retry: impl Fn(&Error) -> bool,
    call: impl Fn() -> F,
) -> Result<T, Error>
where
    F: IntoFuture<Output = Result<T, Error>>,
{
    loop {
        let pause = match call().await {
            Err(error) if should_retry(&error) => {
                report!("coracle: retrying: {error}");
                error.retry_after().unwrap_or_default()
            }
            answer => return answer,
        };
        tokio::time::sleep(pause.max(Duration::from_millis(500))).await;
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::args::Args;

    #[test]
    fn credentials_are_sent_only_over_the_given_scheme() {
        for (named, listed, is_trusted) in [
            ("https://a:1", "https://b:1", true),
            ("a:1", "http://b:1", true),
            ("https://a:1", "http://a:1", false),
            ("HTTPS://a:1", "b:1", false),
            ("https://a:1", "https://b:1,http://c:1", false),
            ("https://a:1,http://b:1", "http://b:1/", true),
            ("https://a:1,http://b:1", "http://c:1", false),
        ] {
            let connection = Args::parse_from(["coracle", "whoami", "-u", named]).connection;
            assert_eq!(connection.is_trusted(listed), is_trusted, "{named} {listed}");
        }
    }
}
